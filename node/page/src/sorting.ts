// Sorts the loaded lines by a column. The node sorts only by time.

import type { Feed } from "./feed";
import type { Line } from "./line";
import { fieldOf, type ColumnLoader } from "./line-fields";
import { grouped } from "./number";
import type { Row } from "./rows";

export interface Sort {
  readonly name: string;
  readonly isDescending: boolean;
}

/** Sorting loads about this many lines. The user can load more. */
export const SORTED_LINES = 5000;

const FACTORS = new Map(Object.entries({
  ns: 1e-9, us: 1e-6, µs: 1e-6, ms: 1e-3, s: 1, m: 60, h: 3600, b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40,
}));

/** The value of a number, a duration or a size, or NaN. */
function quantity(text: string): number {
  if (!/^([\d.]+ ?[a-zµ]+)+$/i.test(text)) return Number(text);
  return [...text.toLowerCase().matchAll(/([\d.]+) ?([a-zµ]+)/g)].reduce((sum, [, count, unit = ""]) => sum + Number(count) * (FACTORS.get(unit) ?? NaN), 0);
}

/** Quantities come first, then texts, then the lines without the field. */
export function sortLines(lines: readonly Line[], { name, isDescending }: Sort): Line[] {
  const { compare } = new Intl.Collator("en", { numeric: true });
  const keyed = lines.map((line) => {
    const text = fieldOf(line, name) ?? "";
    const value = quantity(text);
    return { line, text, value, kind: text ? Number(Number.isNaN(value)) : 2 };
  });
  return keyed.sort((one, other) => one.kind - other.kind || (isDescending ? -1 : 1) * (one.value - other.value || compare(one.text, other.text))).map(({ line }) => line);
}

let cached: { readonly key: string; readonly rows: readonly Row[] } | undefined;

/** The sorted lines, below a warning unless they are all `total` lines of the range. */
export function sortedRows(feed: Feed, sort: Sort, total: number, values?: ColumnLoader): readonly Row[] {
  const isAll = feed.isComplete && feed.lines.length >= total;
  const key = JSON.stringify([feed.id, feed.lines.length, isAll, sort, values?.count, values?.isLoading]);
  if (cached?.key !== key) {
    const warning: Row = { id: "sorted", told: `Only the ${grouped(feed.lines.length)} loaded lines are sorted. Narrow the search to sort all.`, tone: "warn" };
    const loading: Row = { id: "sorting", told: "Loading the values to sort by…", tone: "warn" };
    cached = { key, rows: [...(values?.isLoading ? [loading] : isAll ? [] : [warning]), ...sortLines(feed.lines, sort)] };
  }
  return cached.rows;
}
