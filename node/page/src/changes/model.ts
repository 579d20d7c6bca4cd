// The response of `/changes`, and its numbers as text.

import type { CsvRow } from "../csv";
import type { Range } from "../when";

export const BASELINES = { previous: "The preceding period", day: "A day before", week: "A week before" } as const;
export type Baseline = keyof typeof BASELINES;

/** Times are in nanoseconds. */
export interface Period {
  readonly start: string;
  readonly end: string;
}

export interface Change {
  readonly change: string;
  readonly verdict: "significant" | "recurring" | "rare";
  readonly kind: "message" | "label" | "field" | "total";
  readonly name: string;
  readonly value: string;
  readonly count: number;
  readonly baselineCount: number;
  readonly first: string | null;
  readonly query: string;
  readonly related: readonly Change[];
}

export interface Comparison {
  readonly selected: Period;
  readonly baseline: Period;
  readonly count: number;
  readonly baselineCount: number;
  readonly exact: boolean;
  readonly truncated: boolean;
  readonly changes: readonly Change[];
  readonly ordinary: readonly Change[];
}

export const toMs = (nanoseconds: string): number => Number(BigInt(nanoseconds) / 1_000_000n);
export const rangeOf = ({ start, end }: Period): Range => ({ words: "", from: toMs(start), to: toMs(end) });

/** A percentage that is 0 or 100 only if that is exact. */
export function share(part: number, whole: number): string {
  const percent = (100 * part) / Math.max(1, whole);
  return part > 0 && percent < 1 ? "<1%" : part < whole && percent > 99 ? ">99%" : `${Math.round(percent)}%`;
}

/** The columns are those of `grapevine changes`. Related changes have the rank of their row. */
export function csvRows({ changes, ordinary, exact }: Comparison): CsvRow[] {
  const cells = (one: Change): CsvRow => [one.change, one.verdict, one.kind, one.name, one.value, one.count, one.baselineCount, exact ? "exact" : "at least", one.query];

  return [
    ["rank", "change", "verdict", "kind", "name", "value", "lines", "lines before", "accuracy", "query"],
    ...[...changes, ...ordinary].flatMap((row, at) => [row, ...row.related].map((one) => [at + 1, ...cells(one)])),
  ];
}
