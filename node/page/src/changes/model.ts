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
  /** What the sample says. A node of release 0.5.0 does not send it. */
  readonly summary?: string | null;
  /** Whether it is a first-time message before another change. Its lines can be before the range, and outside the search. */
  readonly lead?: boolean;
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
  /** The event. A node of release 0.5.0 sends its other rows in `related` instead. */
  readonly group?: number;
  /** The values that have the same lines. */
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

export type Event = readonly [Change, ...Change[]];

export const ownRows = (row: Change): Change[] => (row.group === undefined ? [{ ...row, related: [] }, ...row.related] : [row]);

/** The significant rows of each event, in the order of time. */
export function eventsOf({ changes }: Comparison): Event[] {
  const events: [Change, ...Change[]][] = [];

  for (const row of changes) {
    const [first = row, ...others] = ownRows(row);
    const last = events.at(-1);
    if (last && row.group !== undefined && last[0].group === row.group) last.push(row);
    else events.push([first, ...others]);
  }
  return events;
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
