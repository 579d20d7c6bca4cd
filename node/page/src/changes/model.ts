// The responses of `/changes` and `/messages`.

import type { CsvRow } from "../csv";
import type { Range } from "../when";

export const BASELINES = { previous: "The preceding period", day: "A day before", week: "A week before" } as const;
export type Baseline = keyof typeof BASELINES;

/** Times are in nanoseconds. */
export interface Period {
  readonly start: string;
  readonly end: string;
}

/** The lines of a service that have one message or value. */
export interface Row {
  readonly kind: "message" | "label" | "field" | "total";
  readonly name: string;
  readonly value: string;
  readonly site: string;
  readonly service: string;
  readonly hosts: readonly string[];
  readonly hostCount: number;
  readonly levels: readonly string[];
  readonly count: number;
  readonly baselineCount: number;
  readonly chart: readonly number[];
  readonly baselineChart: readonly number[];
  readonly sample: string | null;
  /** For a pattern with a sample, whether a built-in format already names its fields. */
  readonly builtInFormat?: boolean | null;
  readonly query: string;
  readonly terms: string;
}

export interface Change extends Row {
  readonly change: string;
  readonly title: string;
  readonly verdict: "significant" | "recurring" | "rare";
  readonly notable: boolean;
  readonly error: boolean;
  readonly since: string;
  readonly alsoAt: readonly string[];
  readonly pause: Period | null;
  /** A node of release 0.5.0 sends the other rows of the group in `related` instead. */
  readonly group?: number;
  readonly related: readonly Change[];
}

export interface Report {
  readonly selected: Period;
  readonly baseline: Period | null;
  readonly count: number;
  readonly baselineCount: number;
  readonly exact: boolean;
  readonly truncated: boolean;
}

export interface Comparison extends Report {
  readonly baseline: Period;
  readonly changes: readonly Change[];
  readonly ordinary: readonly Change[];
}

export interface Messages extends Report {
  readonly groups: readonly (readonly [Row, ...Row[]])[];
}

/** The first row of each group, with the others in `related`. */
export function groupsOf({ changes, ordinary }: Comparison): Change[] {
  const groups: Change[] = [];

  for (const [at, row] of [...changes, ...ordinary].entries()) {
    const first = groups[row.group ?? at];
    groups[row.group ?? at] = first ? { ...first, related: [...first.related, row] } : row;
  }
  return groups;
}

const HOSTS_SHOWN = 3;

export const toMs = (nanoseconds: string): number => Number(BigInt(nanoseconds) / 1_000_000n);
export const rangeOf = ({ start, end }: Period): Range => ({ words: "", from: toMs(start), to: toMs(end) });

export const hostsOf = ({ hosts, hostCount }: Row): string => hosts.slice(0, HOSTS_SHOWN).join(", ") + (hostCount > HOSTS_SHOWN ? ` +${hostCount - HOSTS_SHOWN}` : "");

/** Such as "nginx on web-1, web-2 at berlin". */
export const sourceOf = (row: Row, hosts: string = hostsOf(row)): string => [[row.service, hosts].filter(Boolean).join(" on "), row.site].filter(Boolean).join(" at ");

/** The columns are those of `grapevine changes`. Related changes have the rank of their row. */
export function csvRows({ changes, ordinary, exact }: Comparison): CsvRow[] {
  const cells = (one: Change): CsvRow =>
    [one.change, one.verdict, one.kind, one.name, one.value, one.count, one.baselineCount, exact ? "exact" : "at least", one.query, sourceOf(one), one.sample ?? ""];

  return [
    ["rank", "change", "verdict", "kind", "name", "value", "lines", "lines before", "accuracy", "query", "source", "sample"],
    ...[...changes, ...ordinary].flatMap((row, at) => [row, ...row.related].map((one) => [at + 1, ...cells(one)])),
  ];
}
