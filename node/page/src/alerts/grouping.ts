// Adds the parser that a rule needs for its fields. Without it, all lines would form one group, and the rule would fire falsely.

import { labelNames } from "../complete";
import { findExtraction, lacking, mayBeField, type Extraction } from "../extraction";
import { countLines } from "../intervals";
import { fetcherOf } from "../loader";
import { page } from "../page";
import { parserFor } from "../query";
import { DAY } from "../when";
import { logQuery, varyingNames, type Condition, type Threshold } from "./condition";
import { usePreview } from "./requests";

interface Findings {
  readonly extraction: Extraction;
  /** The grouping names that some lines do not have. */
  readonly missing: readonly string[];
}

/** Without lines to inspect, a rule always parses its lines. */
const UNKNOWN: Findings = { extraction: "any", missing: [] };

const fieldsOf = (condition: Threshold): string[] => [...varyingNames(condition), ...(condition.function === "count" ? [] : [condition.field])].filter(mayBeField);
const inputOf = (condition: Condition): string => (typeof condition === "object" ? JSON.stringify([condition.search, fieldsOf(condition)]) : "");

/** Inspects the last day of the search's time range. */
async function inspect(condition: Threshold, signal?: AbortSignal): Promise<Findings> {
  const [query, names, { to }] = [logQuery(condition), fieldsOf(condition), page.search.range];
  if (!names.length) return { extraction: "line", missing: [] };
  let isPartial = false;
  const [fetcher, range, labels] = [fetcherOf(signal, () => (isPartial = true)), { from: to - DAY, to }, await labelNames()];
  const areLabels = names.every((name) => labels.includes(name));
  if (!(await countLines(fetcher, query, range))) return UNKNOWN;
  const extraction = areLabels ? await findExtraction(fetcher, query, names, range) : "any";
  const groups = varyingNames(condition).filter(mayBeField);
  const counts = await Promise.all(groups.map((name) => countLines(fetcher, query + parserFor(extraction) + lacking([name]), range)));
  return { extraction: isPartial ? UNKNOWN.extraction : extraction, missing: groups.filter((_, at) => counts[at]) };
}

export interface Extracted {
  readonly condition: Condition;
  readonly missing: readonly string[];
  readonly isPending: boolean;
  /** The condition once its lines have been inspected. */
  settled(): Promise<Condition>;
}

/** A stored rule never loses its parser, because the inspected day may lack a format that it was made for. */
export function useExtraction(draft: Condition, stored: Condition | undefined): Extracted {
  const load = async (signal?: AbortSignal): Promise<Findings> => (typeof draft === "string" ? UNKNOWN : inspect(draft, signal).catch(() => UNKNOWN));
  const { data, isStale } = usePreview(inputOf(draft), load);
  if (typeof draft === "string") return { condition: draft, missing: [], isPending: false, settled: async () => draft };
  const { extraction = draft.extraction, missing = [] } = data ?? {};
  const using = (found: Extraction): Threshold => {
    const needed = [fieldsOf(draft).length ? found : "line", typeof stored === "object" ? stored.extraction : "line"];
    return { ...draft, extraction: needed.includes("any") ? "any" : "line" };
  };
  return { condition: using(extraction), missing, isPending: isStale, settled: async () => using(isStale ? (await load()).extraction : extraction) };
}
