// Adapts "All time" and other long ranges to what a query can cover.

import { bounds, type NumbersAnswer, type Params, type Series, type StreamsAnswer } from "../api";
import { linesOf, type Line } from "../line";
import type { Fetcher } from "../loader";
import { findOldest, type Oldest } from "../oldest";
import type { Warning } from "../warnings";
import { HOUR, QUERY_LENGTH_MAX, SECOND, type Range } from "../when";

/** The bounds of the newest part of a range that one query may cover. */
export const recentBounds = ({ from, to }: Range): Params => bounds(Math.max(from, to - QUERY_LENGTH_MAX), to);

/** The panels of one refresh have the same end time, and share one search for the oldest line. */
let cached: { readonly to: number; readonly oldest: Promise<Oldest> } | undefined;

/** Makes "All time" start at the oldest line. */
export async function resolveRange(range: Range, warn: (warning: Warning) => void): Promise<Range> {
  const { words, to } = range;
  if (words !== "all") return range;
  if (cached?.to !== to) cached = { to, oldest: findOldest() };
  const { from = to, warning } = await cached.oldest;
  if (warning) warn(warning);
  return { words, from: Math.min(from, to - HOUR), to };
}

/** The newest lines of a range of any length. */
export async function newestLines(fetcher: Fetcher, query: string, range: Range, limit: number): Promise<Line[]> {
  const lines: Line[] = [];
  for (let { to } = range; to > range.from && lines.length < limit; to -= QUERY_LENGTH_MAX) {
    lines.push(...linesOf(await fetcher<StreamsAnswer>("query_range", { query, ...recentBounds({ ...range, to }), limit: limit - lines.length })));
  }
  return lines;
}

/** Evaluates a metric query at each step from `start` to `end`, in as many requests as the length needs. */
export async function rangeSeries(fetcher: Fetcher, query: string, start: number, end: number, step: number): Promise<Series[]> {
  const length = Math.floor(QUERY_LENGTH_MAX / step) * step;
  const parts: Series[] = [];
  for (let from = start; from <= end; from += length + step) {
    parts.push(...(await fetcher<NumbersAnswer>("query_range", { query, ...bounds(from, Math.min(end, from + length)), step: step / SECOND })).data.result);
  }
  return mergeSeries(parts);
}

/** Joins the values of series with the same labels. */
export function mergeSeries(parts: readonly Series[]): Series[] {
  const merged = new Map<string, Series>();
  for (const { metric, values = [] } of parts) {
    const key = JSON.stringify(metric);
    merged.set(key, { metric, values: [...(merged.get(key)?.values ?? []), ...values] });
  }
  return [...merged.values()];
}
