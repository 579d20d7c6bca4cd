// Finds the fields that a search tests and that none of the selected lines has.

import { newestLines } from "./charts/long-ranges";
import { spoken } from "./field-names";
import type { Fetcher } from "./loader";
import { isLogQL, logql, termsOf, testedNames, type Kept } from "./query";
import type { Range } from "./when";

/** The check for a missing field reads the whole range. */
const NAMES_MAX = 5;

/** The selection consists of the range, the filters and the terms that name a source. `fetcher` must reject partial results. */
export async function findMissingFields(fetcher: Fetcher, text: string, kept: readonly Kept[], range: Range, labels: readonly string[]): Promise<string[]> {
  if (isLogQL(text)) return [];

  const sources = new Set([...labels, ...labels.map(spoken), "log_format", "program"]);
  const isSource = (term: string): boolean => !term.startsWith("(") && testedNames(term).some((name) => sources.has(name));
  const terms = termsOf(text);
  const selection = terms.includes("OR") || terms.includes("||") || terms.some((term) => /\(.*\(/.test(term)) ? [] : terms.filter(isSource);
  const hasLine = async (...search: string[]): Promise<boolean> => (await newestLines(fetcher, logql(search.join(" "), kept), range, 1)).length > 0;

  const missing: string[] = [];
  for (const name of testedNames(text).slice(0, NAMES_MAX)) {
    const others = selection.filter((term) => !testedNames(term).includes(name));
    if (!(await hasLine(...others, `${name}:*`)) && (await hasLine(...others))) missing.push(name);
  }
  return missing;
}
