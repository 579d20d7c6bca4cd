// Compares a pattern's lines in the time range with those in the baseline, the period of the same length before it.

import { bounds, type StreamsAnswer } from "../api";
import { countLines, type Span } from "../intervals";
import { linesOf } from "../line";
import type { Fetcher } from "../loader";
import { grouped } from "../number";
import type { Range } from "../when";
import type { Group } from "./groups";

export interface Periods {
  readonly range: Range;
  /** It is undefined if it could not be read. */
  readonly baseline: Range | undefined;
}

/** The node's counts and times are those of its sample, clusters and intervals. `exact` has those of the row's own query. */
export interface Row extends Group {
  /** The search for the row's lines. Search terms cannot express a pattern, so it is LogQL. */
  readonly text: string;
  /** The same with the clicked filters. */
  readonly query: string;
  readonly exact: { count?: number; before?: number; first?: number | undefined };
}

export const countOf = (row: Row): number => row.exact.count ?? row.count;
export const beforeOf = (row: Row): number => row.exact.before ?? row.before;

export const precedingPeriod = ({ from, to }: Span): Range => ({ words: "", from: Math.max(0, 2 * from - to), to: from });

/** A pattern is "new" or "stopped" only after a complete query has found no line in the other period. */
export function describeChange(row: Row): string {
  const count = countOf(row);
  const before = beforeOf(row);
  if (!count && !before) return "";
  if (!before) return row.exact.before === 0 ? "new" : "possibly new";
  if (!count) return row.exact.count === 0 ? "stopped" : "possibly stopped";

  const mark = row.exact.count === undefined || row.exact.before === undefined ? "≈ " : "";
  // Rounding must not suggest that all lines are gone.
  const percent = Math.max(-99, Math.round((100 * (count - before)) / before));
  return `${mark}${percent > 0 ? "+" : percent < 0 ? "−" : ""}${grouped(Math.abs(percent))}%`;
}

/** Fills in `row.exact`. Without `countsAll`, it counts only a period in which the pattern seems to be absent. `fetcher` must
 * reject partial results. */
export async function verify(fetcher: Fetcher, row: Row, { range, baseline }: Periods, countsAll: boolean): Promise<void> {
  const { query, exact } = row;
  if (baseline && (countsAll || !row.before)) exact.before ??= await countLines(fetcher, query, baseline);
  if (countsAll || !row.count) exact.count ??= await countLines(fetcher, query, range);

  if (exact.before === 0 && exact.first === undefined) {
    const params = { query, ...bounds(range.from, range.to), limit: 1, direction: "forward" };
    exact.first = linesOf(await fetcher<StreamsAnswer>("query_range", params))[0]?.ms;
    if (exact.first === undefined) exact.count = 0;
  }
}
