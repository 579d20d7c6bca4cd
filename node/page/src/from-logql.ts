// Recovers the terms and filters of a search from its LogQL, such as the query of an alert.

import type { Filters } from "./address";
import { escaped, isLogQL, LEVEL, SERVICE, type Kept, type Source } from "./query";

const STRING = /"(?:[^"\\]|\\.)*"/g;
const CONDITION = new RegExp(`(\\w+) ?(==?|!=|=~|!~) ?(${STRING.source})`, "g");
/** The supported queries, with `@` for each condition. */
const SHAPE = /^\{(@(?:,@)*)\}(?:\|@(?:or@)*)*$/;

function filterOf(name: string, operator: string, text: string, source: Source): Kept | undefined {
  const not = operator.startsWith("!");
  if (!operator.endsWith("~")) return { name, value: text, not, source };

  const values = text.split("|").map((part) => part.replace(/\\(.)/g, "$1"));
  const [value = "", ...others] = values;
  const isList = source === "label" && others.length > 0 && values.every(Boolean) && values.map(escaped).join("|") === text;
  return isList ? { name, value, others, not, source } : undefined;
}

function parse(query: string): Filters | undefined {
  const shape = query.replace(CONDITION, "@").replace(/\s/g, "");
  const labelCount = SHAPE.exec(shape)?.[1]?.split(",").length;
  if (!labelCount) return undefined;

  const separators = shape.split("@");
  const kept: Kept[] = [];
  let text: string | undefined;
  let source: Source = "line";
  let hasAllServices = false;

  for (const [index, [, name = "", operator = "", literal = ""]] of [...query.matchAll(CONDITION)].entries()) {
    const value = JSON.parse(literal) as string;
    const isLabel = index < labelCount;
    const isEqual = /^=+$/.test(operator);
    const isAlone = separators[index + 1] !== "or";

    if (separators[index] === "or") {
      const previous = kept.pop();
      if (previous?.name !== name || previous.not || !previous.value || !isEqual || !value) return undefined;
      kept.push({ ...previous, others: [...(previous.others ?? []), value] });
    } else if (isLabel && name + operator + value === `${SERVICE}=~.+`) hasAllServices = true;
    else if (/^__search\d*__$/.test(name) && isEqual && isAlone && text === undefined) text = value;
    else if (name === "__fields__" && value === "*" && isAlone && kept.every((one) => one.source === "label")) source = "any";
    else {
      const filter = filterOf(name, operator, value, isLabel ? "label" : source);
      if (!filter || name.startsWith("__")) return undefined;
      kept.push(filter);
    }
  }

  // A search has its own definition of levels.
  const changesLevels = text === undefined && kept.some(({ name }) => name === LEVEL);
  const hasStreams = hasAllServices || kept.some((one) => one.source === "label" && !one.not && one.value);
  return hasStreams && !changesLevels && !isLogQL(text ?? "") ? { text: text ?? "", kept } : undefined;
}

/** A query that no search can express stays as it is. */
export function fromLogQL(query: string): Filters {
  try {
    return parse(query) ?? { text: query, kept: [] };
  } catch {
    // LogQL has more escapes than JSON.
    return { text: query, kept: [] };
  }
}
