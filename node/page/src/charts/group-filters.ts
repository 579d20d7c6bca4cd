// Writes the LogQL stages that keep only the lines of given groups, within the node's limits on a query.

import type { Labels } from "../api";
import { escaped, quoted } from "../query";

/** The node allows 128 KiB in a query, which also has the search. Each further stage costs another query. */
const BYTES_MAX = 64 << 10;
/** A longer value is selected by its start, so that any group fits into a query. */
const VALUE_LENGTH_MAX = 1000;

export interface GroupFilter {
  /** It can also keep other groups whose values have the same start. */
  readonly stage: string;
  readonly groups: readonly Labels[];
}

const valueIn = (labels: Labels, name: string): string => (Object.hasOwn(labels, name) && labels[name]) || "";

export const groupKey = (names: readonly string[], labels: Labels): string =>
  JSON.stringify(names.map((name) => valueIn(labels, name)));

function condition(name: string, value: string): string {
  // The node returns invalid bytes as the replacement character, which does not equal them.
  const [start = ""] = value.slice(0, VALUE_LENGTH_MAX).split(/[\ufffd\p{Surrogate}]/u);
  return start === value ? `${name}=${quoted(value)}` : `${name}=~${quoted(`(?s)${escaped(start)}.*`)}`;
}

/** The tests form a balanced tree, because the node limits the depth of a filter, and a chain is as deep as it is long. */
function anyOf(tests: readonly string[]): string {
  if (tests.length < 2) return tests.join("");

  const half = tests.length >> 1;
  return `(${anyOf(tests.slice(0, half))}) or (${anyOf(tests.slice(half))})`;
}

/** Each group is in one of the filters. */
export function groupFilters(names: readonly string[], groups: readonly Labels[]): GroupFilter[] {
  const batches: { tests: string[]; groups: Labels[]; bytes: number }[] = [];

  for (const labels of groups) {
    const test = names.map((name) => condition(name, valueIn(labels, name))).join(" and ");
    const bytes = new TextEncoder().encode(test).length;

    const last = batches.at(-1);
    if (last && last.bytes + bytes <= BYTES_MAX) {
      last.tests.push(test);
      last.groups.push(labels);
      last.bytes += bytes;
    } else batches.push({ tests: [test], groups: [labels], bytes });
  }

  return batches.map(({ tests, groups }) => ({ stage: ` | ${anyOf(tests)}`, groups }));
}
