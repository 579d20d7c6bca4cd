// Counts the results by time, level and label with metric queries, starting from the newest interval.

import { ask, bounds, hub, instantBefore, isAborted, Refused, type NumbersAnswer, type Series } from "./api";
import { FAILURES } from "./error-terms";
import { findMixedLabels, mayBeField } from "./extraction";
import { overRange, perInterval, type Span } from "./intervals";
import { HOSTS, levelOf, tone, type Line } from "./line";
import { fetcherOf, messageOf, type Fetcher } from "./loader";
import { DETECTED_SERVICE, LEVEL, searchStage, SERVICE, SITE, type Source } from "./query";
import { findServiceLabel, serviceLabel } from "./services";
import { timeGrid, type TimeGrid } from "./time-grid";
import { warningsOf, type Warning } from "./warnings";
import { DAY, HOUR } from "./when";

export interface Bar {
  readonly at: number;
  readonly end: number;
  error: number;
  warn: number;
  other: number;
  /** How many of `error` are failures with a lower level. */
  failed: number;
}

const emptyBar = (at: number, end: number): Bar => ({ at, end, error: 0, warn: 0, other: 0, failed: 0 });

/** A value, and how many lines have it. */
export type Valued = readonly [string, number];

/** The values of one label in the sidebar. */
export interface Facet {
  readonly name: string;
  readonly values: readonly Valued[];
  /** The kind of filter that finds the lines of a value. */
  readonly source: Source;
  /** Whether rarer values may have been left out. */
  readonly isTruncated?: boolean;
  /** Whether the values are still being counted. */
  readonly isPending?: boolean;
  readonly warning?: string;
}

/** Longer ranges are counted in several requests, to show progress. */
const AT_ONCE = 3 * HOUR;
/** The default `limits.max_query_length`. */
const AT_ONCE_MAX = 30 * DAY;
/** The number of values to request for a label: the default `limits.max_query_series`, or a few if the node rejects that. */
const VALUES_MAX = 500;
const VALUES_MIN = 10;
/** Maximum number of labels in the sidebar. */
const LABELS = 6;
/** Labels with more values are not useful for grouping. */
const CARDINALITY_MAX = 500;
/** Counting failures reads the fields of every line, so beyond these limits it waits for the user. */
const FAILED_LINES_MAX = 200_000;
const FAILED_RANGE_MAX = DAY;

export class Counts {
  bars: Bar[] = [];
  facets: Facet[] = [];
  total = 0;
  /** The time back to which lines have been counted. */
  back: number;
  isDone = false;
  /** Whether all requests for counts and values have ended. */
  isSettled = false;
  /** The warnings by their text. */
  readonly warnings = new Map<string, Warning>();
  problem = "";
  /** Whether failures count as errors in the bars. With "offered" and "failed", the user can ask for it. */
  failures: "none" | "offered" | "counting" | "counted" | "failed" = "none";
  leftMs = 0;
  /** Incremented on each change. */
  changes = 0;
  private readonly grid: TimeGrid;
  private readonly stopping = new AbortController();
  private readonly fetcher = fetcherOf(this.stopping.signal, (warning) => this.warnings.set(warning.text, warning));

  constructor(readonly query: string, readonly from: number, readonly to: number, readonly step: number, private readonly draw: () => void) {
    this.back = to;
    this.grid = timeGrid(from, to, step);
    this.bars = this.grid.edges.slice(1).map((end, index) => emptyBar(this.grid.edges[index] ?? end, end));
  }

  /** Whether the bars still start at round times. Another time zone can need other bars. */
  get isAligned(): boolean {
    return timeGrid(this.from, this.to, this.step).edges.join() === this.grid.edges.join();
  }

  private changed(): void {
    this.changes++;
    this.draw();
  }

  stop(): void {
    this.stopping.abort();
  }

  /** The names of labels come from the month before `sampleEnd`. `unfiltered` has the query that counts the values of each
   * name that the search filters by. */
  async count(sampleEnd = this.to, unfiltered: ReadonlyMap<string, string> = new Map()): Promise<void> {
    const began = performance.now();
    let width = this.to - this.from <= AT_ONCE ? this.bars.length : 4;
    try {
      while (this.back > this.from) {
        // On a hub, each request is a round trip to every site.
        if (hub.hasSites) width = this.bars.length;
        const count = Math.min(width, Math.max(1, Math.floor(AT_ONCE_MAX / this.step)));
        const from = Math.max(this.from, this.grid.edges.filter((at) => at < this.back).at(-count) ?? this.from);
        const started = performance.now();
        await this.part(from, this.back);
        this.back = from;
        const took = performance.now() - started;
        width = took < 500 ? width * 3 : took > 3000 ? Math.max(1, Math.floor(width / 2)) : width;
        this.leftMs = ((performance.now() - began) / (this.to - from)) * (from - this.from);
        this.changed();
      }
      this.isDone = true;
      this.changed();
      await Promise.all([this.values(sampleEnd, unfiltered), this.offerFailures()]);
      this.changed();
      await Promise.all([...unfiltered].map(([name, query]) => this.countAlternatives(name, query)));
    } catch (error) {
      if (!isAborted(error)) this.problem = error instanceof Refused ? error.message : String(error);
    }
    this.isSettled = true;
    this.changed();
  }

  /** Counts the lines of a log query by bar and level. */
  private async byLevel(lines: string, range: Span): Promise<{ bar: Bar; kind: "error" | "warn" | "other"; count: number }[]> {
    const query = (window: string): string => `sum by (${LEVEL}) (count_over_time(${lines} ${window}))`;
    return (await perInterval(this.fetcher, query, range, this.grid)).flatMap(({ metric, values }) => [...values].flatMap(([index, count]) => {
      const bar = this.bars[index];
      return bar ? [{ bar, kind: tone(metric[LEVEL] ?? "") || "other", count } as const] : [];
    }));
  }

  private async part(from: number, to: number): Promise<void> {
    for (const { bar, kind, count } of await this.byLevel(this.query, { from, to })) {
      bar[kind] += count;
      this.total += count;
    }
  }

  private async offerFailures(): Promise<void> {
    // In a query without a search, a search stage could change the levels.
    if (!this.query.includes("| __search__=") || !this.bars.some(({ warn, other }) => warn + other > 0)) return;

    this.failures = "offered";
    const isCheap = !hub.hasSites && this.total <= FAILED_LINES_MAX && this.to - this.from <= FAILED_RANGE_MAX;
    if (isCheap) await this.countFailures();
  }

  /** Moves the failures to the errors of their bars. It is a query of its own, because the node's summaries have no status. */
  async countFailures(): Promise<void> {
    this.failures = "counting";
    this.changed();

    const found = await this.byLevel(this.query + searchStage(FAILURES), this).catch(() => undefined);
    for (const { bar, kind, count } of found ?? []) {
      if (kind === "error") continue;

      // Late lines may have arrived since the bars were counted.
      const moved = Math.min(count, bar[kind]);
      bar[kind] -= moved;
      bar.error += moved;
      bar.failed += moved;
    }
    this.failures = found ? "counted" : "failed";
    this.changed();
  }

  /** Counts a tailed line, and drops the bars that have left the range. */
  follow(line: Line): void {
    const { ms } = line;
    this.changes++;
    const first = this.bars[0];
    if (!first) return;
    for (let { end } = this.bars.at(-1) ?? first; ms >= end; end += this.step) {
      const gone = this.bars.shift();
      if (gone) this.total -= gone.error + gone.warn + gone.other;
      this.bars.push(emptyBar(end, end + this.step));
    }
    const bar = this.bars[Math.floor((ms - (this.bars[0]?.at ?? 0)) / this.step)];
    if (!bar) return;
    const isFailure = line.summary?.failure === "true" || /^5\d\d$/.test(line.summary?.status ?? "");
    bar[isFailure ? "error" : tone(levelOf(line)) || "other"]++;
    this.total++;
  }

  private async values(sampleEnd: number, unfiltered: ReadonlyMap<string, string>): Promise<void> {
    if (!this.total) return;
    const names = await this.labels(sampleEnd);
    const by = [...new Set([LEVEL, ...(hub.hasSites ? [SITE] : []), ...names])];
    const mixed = await findMixedLabels(this.fetcher, this.query, by, this);
    // The list of services must keep the label by which the user has selected one.
    const withService = (label: string): string[] =>
      by.with(by.indexOf(SERVICE), unfiltered.has(DETECTED_SERVICE) ? DETECTED_SERVICE : label);
    try {
      // One query counts all labels. The node rejects it if there are too many series.
      const all = [...by, DETECTED_SERVICE].join(", ");
      const series = await overRange(this.fetcher, (window) => `sum by (${all}) (count_over_time(${this.query} ${window}))`, this);
      this.facets = tidy(withService(serviceLabel(series)).map((name) => (
        { name, values: tally(series, name), source: sourceOf(name, mixed), isPending: unfiltered.has(name) }
      )));
    } catch (error) {
      if (!(error instanceof Refused) || error.status !== 400) throw error;
      for (const name of withService(await findServiceLabel(this.fetcher, this.query, this))) {
        this.facets = [...this.facets, await topValues(this.fetcher, name, sourceOf(name, mixed), this.query, this)];
        this.changed();
      }
    }
  }

  /** Replaces the values of a label with those that it has without its own filters. */
  private async countAlternatives(name: string, query: string): Promise<void> {
    const selected = this.facets.find((facet) => facet.name === name);
    if (!selected) return;

    // These queries read other streams, so their warnings do not apply to the search.
    let warning = "";
    const fetcher = fetcherOf(this.stopping.signal, ({ text }) => (warning = text));
    let facet = selected;
    try {
      const mixed = await findMixedLabels(fetcher, query, [name], this);
      facet = await topValues(fetcher, name, sourceOf(name, mixed), query, this);
    } catch (error) {
      if (isAborted(error)) throw error;
      warning = messageOf(error);
    }

    this.facets = this.facets.map((one) => (one === selected ? { ...facet, warning, isPending: false } : one));
    this.changed();
  }

  private async labels(sampleEnd: number): Promise<string[]> {
    const selector = /\{[^}]*\}/.exec(this.query)?.[0];
    type Detected = { detectedLabels?: { label: string; cardinality: number }[] };
    // The node rejects longer ranges.
    const end = Math.min(this.to, sampleEnd);
    const params = { query: selector, ...bounds(Math.max(this.from, end - AT_ONCE_MAX), end) };
    const found = await ask<Detected>("loki/api/v1/detected_labels", params, this.stopping.signal).catch(() => ask<Detected>("loki/api/v1/detected_labels", {}, this.stopping.signal));
    // `job` says how lines were collected, or repeats the service.
    const useful = (found.detectedLabels ?? [])
      .filter(({ label, cardinality }) => mayBeField(label) && label !== "job" && cardinality <= CARDINALITY_MAX);
    const rank = (label: string): number => (HOSTS.includes(label) ? 0 : label === "unit" ? 1 : 2);
    useful.sort((one, other) => rank(one.label) - rank(other.label) || one.cardinality - other.cardinality);

    // The order must not depend on the filters, or a list would move when one of its values is selected.
    const names = useful.slice(0, LABELS).map(({ label }) => label).sort();
    return [SERVICE, ...names.sort((one, other) => rank(one) - rank(other))];
  }
}

/** The kind of filter for a label of the sidebar. `mixed` has the labels that some lines have as metadata. */
const sourceOf = (name: string, mixed: readonly string[]): Source =>
  (name === DETECTED_SERVICE || mixed.includes(name) ? "line" : "label");

/** Counts the lines from `from` until before `to`. Warnings about a partial result are appended to `warnings`. */
export async function countOf(query: string, from: number, to: number, warnings: Warning[] = [], signal?: AbortSignal): Promise<number> {
  const length = Math.max(1, Math.round(to - from));
  const response = await ask<NumbersAnswer>("loki/api/v1/query", { query: `sum(count_over_time(${query} [${length}ms]))`, time: instantBefore(to) }, signal);
  warnings.push(...warningsOf(response));
  return Number(response.data.result[0]?.value?.[1] ?? 0);
}

/** The most frequent values of a label in the lines of a log query. */
export async function topValues(fetcher: Fetcher, name: string, source: Source, query: string, range: Span): Promise<Facet> {
  const top = async (limit: number): Promise<Facet> => {
    const series = await overRange(fetcher, (window) => `topk(${limit}, sum by (${name}) (count_over_time(${query} ${window})))`, range);
    return { name, values: tally(series, name), source, isTruncated: series.length >= limit };
  };
  return top(VALUES_MAX).catch((error: unknown) => (error instanceof Refused && error.status === 400 ? top(VALUES_MIN) : Promise.reject(error)));
}

function tally(series: readonly Series[], name: string): Valued[] {
  const sums = new Map<string, number>();
  for (const { metric, value } of series) {
    const named = metric[name] ?? "";
    if (value) sums.set(named, (sums.get(named) ?? 0) + Number(value[1]));
  }
  const rank = (value: string): number => (name === LEVEL ? ["error", "warn", ""].indexOf(tone(value)) : 0);
  // Levels are sorted by severity first.
  return [...sums].filter(([named]) => named).sort(([value, one], [than, other]) => rank(value) - rank(than) || other - one);
}

/** Omits labels that repeat the values of an earlier one, such as the label that `service_name` is derived from. */
function tidy(facets: readonly Facet[]): Facet[] {
  const seen = new Set<string>();
  return facets.filter(({ name, values, isPending }) => {
    const said = values.map(([value, count]) => `${value} ${count}`);
    const isNews = said.some((one) => !seen.has(one));
    said.forEach((one) => seen.add(one));
    return isNews || isPending || name === LEVEL || (name === SITE && hub.hasSites);
  }).filter(({ values }) => values.length);
}
