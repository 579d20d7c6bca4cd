// Counts the bytes and the errors of hosts, one batch at a time.

import type { Series } from "../api";
import { rangeSeries } from "../charts/long-ranges";
import { ERRORS } from "../error-terms";
import { windowOf } from "../intervals";
import { fetcherOf, messageOf } from "../loader";
import { logql, selectorOf } from "../query";
import type { Warning } from "../warnings";
import { last, SECOND, type Range } from "../when";
import { firstBatch, seriesByHost } from "./batches";
import { keyOf, type Host } from "./model";

export const PERIODS = { "1h": "Last hour", "24h": "Last 24 hours", "7d": "Last 7 days" } as const;
export type Period = keyof typeof PERIODS;

/** The number of bars in a trend. */
export const INTERVALS = 24;

export interface Count {
  readonly total: number;
  /** One value for each interval, oldest first. */
  readonly values: readonly number[];
  /** Whether the values are lower bounds. */
  readonly isPartial: boolean;
}

/** A count is undefined if its query failed, or if a partial result has nothing for the host. */
export interface Activity {
  readonly range: Range;
  readonly bytes: Count | undefined;
  readonly errors: Count | undefined;
}

/** What the hosts that were counted together have in common. */
interface Outcome {
  readonly warnings: Warning[];
  readonly failures: string[];
  /** The earliest time at which they are counted again. */
  expiresAt: number;
}

/** Counts are kept for at least this long, and for this multiple of the time that counting took. That limits the load on the node. */
const KEPT_MS_MIN = 10 * SECOND;
const KEPT_FACTOR = 20;

export class ActivityLoader {
  private isLoading = false;
  private readonly loaded = new Map<string, Activity & { readonly outcome: Outcome }>();
  private readonly stopping = new AbortController();
  private wanted: readonly Host[] = [];
  /** The time of the last call of `expire`. */
  private checkedAt = 0;

  constructor(private readonly period: Period, private readonly changed?: () => void) {}

  get(host: Host): Activity | undefined {
    return this.loaded.get(keyOf(host));
  }

  private get outcomes(): Outcome[] {
    return [...new Set(this.wanted.flatMap((host) => this.loaded.get(keyOf(host))?.outcome ?? []))];
  }

  get warnings(): Warning[] {
    return this.outcomes.flatMap(({ warnings }) => warnings);
  }

  get failures(): Set<string> {
    return new Set(this.outcomes.flatMap(({ failures }) => failures));
  }

  stop(): void {
    this.stopping.abort();
  }

  /** Makes `load` replace the counts that are old enough. They remain available until then. */
  expire(): void {
    if (!this.isLoading) this.checkedAt = Date.now();
  }

  /** A host at a site is counted only once, because the queries cross its link. */
  private isDue(host: Host): boolean {
    const outcome = this.loaded.get(keyOf(host))?.outcome;

    return !outcome || (!host.site && outcome.expiresAt < this.checkedAt);
  }

  /** Counts the hosts that have no current result. If an earlier call is still running, it continues with these hosts instead. */
  async load(hosts: readonly Host[]): Promise<void> {
    this.wanted = hosts;
    if (this.isLoading) return;

    this.isLoading = true;
    const startedAt = Date.now();
    const outcomes: Outcome[] = [];
    while (!this.stopping.signal.aborted) {
      const batch = firstBatch(this.wanted.filter((host) => this.isDue(host)));
      if (!batch.length) break;

      const range = { ...last(this.period), words: "" };
      const outcome: Outcome = { warnings: [], failures: [], expiresAt: Infinity };
      const [bytes, errors] = await Promise.all([
        this.count(batch, "bytes_over_time", selectorOf(logql("", [])), range, outcome),
        this.count(batch, "count_over_time", logql(ERRORS, []), range, outcome),
      ]);
      batch.forEach((host, at) => this.loaded.set(keyOf(host), { range, bytes: bytes[at], errors: errors[at], outcome }));
      outcomes.push(outcome);
      this.changed?.();
    }

    const expiresAt = startedAt + Math.max(KEPT_MS_MIN, KEPT_FACTOR * (Date.now() - startedAt));
    for (const outcome of outcomes) outcome.expiresAt = expiresAt;
    this.isLoading = false;
  }

  private async count(batch: readonly Host[], aggregation: string, query: string, range: Range, outcome: Outcome): Promise<(Count | undefined)[]> {
    const warnings: Warning[] = [];
    const fetcher = fetcherOf(this.stopping.signal, (warning) => warnings.push(warning));

    // The node evaluates at multiples of the step. The offset makes the last interval end with the range, so none is partial.
    const step = (range.to - range.from) / INTERVALS;
    const end = Math.ceil(range.to / step) * step;
    const start = end - (INTERVALS - 1) * step;
    const window = `${windowOf(step)} offset ${(end - range.to) * 1e6 + 1}ns`;
    const run = (lines: string, by: string): Promise<Series[]> =>
      rangeSeries(fetcher, `sum by (${by}) (${aggregation}(${lines} ${window}))`, start, end, step);

    const series = await seriesByHost(batch, query, run).catch((error: unknown) => void outcome.failures.push(messageOf(error)));
    if (!series) return [];

    outcome.warnings.push(...warnings);
    return batch.map((host) => {
      const samples = new Map(series.get(keyOf(host))?.values);
      const values = Array.from({ length: INTERVALS }, (_, at) => Number(samples.get((start + at * step) / SECOND) ?? 0));
      const total = values.reduce((sum, value) => sum + value);
      const isPartial = warnings.some(({ about }) => !about || about.site === host.site);

      return isPartial && !total ? undefined : { total, values, isPartial };
    });
  }
}
