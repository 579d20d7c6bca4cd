// Finds the time of the oldest stored line, where "All time" starts and where scrolling ends.

import { ask, bounds, Refused, type StreamsAnswer } from "./api";
import { countOf } from "./counts";
import { linesOf } from "./line";
import { SERVICE } from "./query";
import type { Warning } from "./warnings";
import { brief, HOUR, QUERY_LENGTH_MAX } from "./when";

const ALL = `{${SERVICE}=~".+"}`;

export interface Oldest {
  /** A time just before the oldest line, or undefined if there are no lines. */
  readonly from: number | undefined;
  /** Explains why there may be older lines nevertheless. */
  readonly warning: Warning | undefined;
}

/** Whether there are lines in the 30 days before `end`. It reads only the index. */
export async function hasLinesInMonth(end = Date.now() + HOUR): Promise<boolean> {
  return Boolean((await ask<{ data?: unknown[] }>("loki/api/v1/labels", bounds(end - QUERY_LENGTH_MAX, end))).data?.length);
}

export async function findOldest(): Promise<Oldest> {
  // An empty node is polled. With a rounded end the queries stay the same, so the audit trail can combine them.
  const now = Math.ceil(Date.now() / HOUR) * HOUR + HOUR;
  const warnings: Warning[] = [];
  let from = now;
  while (from > 0 && (await hasLinesInMonth(from).catch(() => false))) from -= QUERY_LENGTH_MAX;
  try {
    // There can be older lines beyond a gap of any length. Usually there are none, and then this count reads nothing.
    if (from > 0 && (await countOf(ALL, 0, from, warnings))) from = await firstMonth(from, warnings);
    else if (from === now) return { from: undefined, warning: warnings[0] };
  } catch (error) {
    from -= QUERY_LENGTH_MAX;
    return { from, warning: { text: `lines before ${brief(from)} were not searched: ${error instanceof Refused ? error.message : String(error)}` } };
  }
  const params = { query: ALL, ...bounds(from, from + QUERY_LENGTH_MAX), limit: 1, direction: "forward" };
  const [first] = await ask<StreamsAnswer>("loki/api/v1/query_range", params).then(linesOf, () => []);
  return { from: Math.max(0, (first?.ms ?? from) - 1), warning: warnings[0] };
}

/** Bisects the time before `end`, which must have lines, and returns the start of a month that has the oldest one. */
async function firstMonth(end: number, warnings: Warning[]): Promise<number> {
  let [low, high] = [0, end];
  while (high - low > QUERY_LENGTH_MAX) {
    const middle = Math.floor((low + high) / 2);
    if (await countOf(ALL, low, middle, warnings)) high = middle;
    else low = middle;
  }
  return low;
}
