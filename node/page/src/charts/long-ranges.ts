// Adapts "All time" and other long ranges to what a query can cover.

import { bounds, type Params } from "../api";
import { findOldest, type Oldest } from "../oldest";
import { DAY, HOUR, type Range } from "../when";

/** The default `limits.max_query_length`. */
export const QUERY_LENGTH_MAX = 30 * DAY;

/** The bounds of the newest part of a range that one query may cover. */
export const recentBounds = ({ from, to }: Range): Params => bounds(Math.max(from, to - QUERY_LENGTH_MAX), to);

/** The panels of one refresh have the same end time, and share one search for the oldest line. */
let cached: { readonly to: number; readonly oldest: Promise<Oldest> } | undefined;

/** Makes "All time" start at the oldest line. */
export async function resolveRange(range: Range, warn: (text: string) => void): Promise<Range> {
  const { words, to } = range;
  if (words !== "all") return range;
  if (cached?.to !== to) cached = { to, oldest: findOldest() };
  const { from = to, warning } = await cached.oldest;
  if (warning) warn(warning);
  return { words, from: Math.min(from, to - HOUR), to };
}
