// Recovers the search text and the filters from the LogQL that was built from them, so that an alert opens as a simple search.

import type { Filters } from "./address";
import { escaped, FIELDS_STAGE, isLogQL, LEVEL, SERVICE, type Kept } from "./query";

/** A matcher with the text before it. Earlier releases print the search stages with `==`. */
const MATCHER = /(^\{|, | (?:or|and|,) |\}? \| (?:drop )?)(\w+)(==|=~|!~|!=|=)("(?:[^"\\]|\\.)*")/gy;

/** Returns undefined for the escapes that only LogQL has. */
function unquoted(text: string): string | undefined {
  try {
    return JSON.parse(text) as string;
  } catch {
    return undefined;
  }
}

/** The texts of an expression that only lists alternatives. */
function alternatives(expression: string): string[] {
  const texts = (expression.match(/(?:\\.|[^\\|])+/g) ?? []).map((text) => text.replace(/\\(.)/g, "$1"));
  return texts.map(escaped).join("|") === expression ? texts : [];
}

function parse(printed: string): Filters | undefined {
  // The node puts joined matchers in parentheses. They do not matter, because a filter has only one kind of operator.
  const query = printed.replace(/("(?:[^"\\]|\\.)*")|\( | \)/g, "$1");
  const matches = [...query.matchAll(MATCHER)];
  if (matches.map(([whole]) => whole).join("") !== query.replace(/\}$/, "")) return undefined;

  const kept: Kept[] = [];
  let text: string | undefined;
  let source: Kept["source"] = "label";
  let selectsAll = false;
  // The filter that the next matcher can add a value to.
  let open: Kept | undefined;
  for (const [, before = "", name = "", operator = "", literal = ""] of matches) {
    const value = unquoted(literal);
    const not = operator.startsWith("!");
    if (value === undefined || (before === ", " && source !== "label")) return undefined;
    if (before.startsWith("}")) source = "line";

    const previous: Kept | undefined = open;
    open = undefined;

    if (operator === "=~" && source === "label" && name === SERVICE && value === ".+") {
      selectsAll = true;
    } else if (operator.endsWith("~")) {
      const [first = "", ...others] = alternatives(value);
      if (source !== "label" || !others.length) return undefined;
      kept.push({ name, value: first, others, not, source });
    } else if (/^ (or|and|,) $/.test(before)) {
      if (previous?.name !== name || previous.not !== not || not === (before === " or ")) return undefined;
      if (!previous.value || !value) return undefined;
      open = { ...previous, others: [...previous.others ?? [], value] };
      kept[kept.length - 1] = open;
    } else if (before.endsWith("drop ")) {
      if (not || value) return undefined;
    } else if (before === "} | " && /^__search\d*__$/.test(name) && !not) {
      text = value;
    } else if (` | ${name}=${literal}` === FIELDS_STAGE && !not) {
      // A search extracts fields before all filters, so an earlier filter would match more lines.
      if (kept.some((one) => one.source === "line" && one.name !== LEVEL)) return undefined;
      source = "any";
    } else if (name.startsWith("__") || (name === LEVEL && text === undefined)) {
      return undefined;
    } else if (!kept.some((one) => one.name === name && one.value === value && !one.others && !one.not && !not && value)) {
      open = { name, value, not, source };
      kept.push(open);
    }
  }

  const needsAll = !kept.some((one) => one.source === "label" && !one.not && one.value);
  return selectsAll === needsAll && !isLogQL(text ?? "") ? { text: text ?? "", kept } : undefined;
}

/** The simple search that selects the same lines as a query, or else the query itself. */
export const fromLogQL = (query: string): Filters => parse(query) ?? { text: query, kept: [] };
