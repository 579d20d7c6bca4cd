// Finds how the lines spell a name. A search ignores the case of names, but LogQL's grouping and `unwrap` do not.

import { isAborted } from "./api";
import { newestLines } from "./charts/long-ranges";
import { fieldName, type Measure } from "./charts/measure";
import { labelNames } from "./complete";
import { mayBeField } from "./extraction";
import { spoken } from "./field-names";
import type { Span } from "./intervals";
import type { Fetcher } from "./loader";
import { FIELDS_STAGE, searchStage } from "./query";

/** Maps each typed name that no line has to the name that the lines have instead. */
export type Spellings = ReadonlyMap<string, string>;

/** More than one, because a line can match a field's search term as text. */
const EXAMPLES = 5;

async function findSpelling(fetcher: Fetcher, query: string, name: string, range: Span): Promise<string> {
  const namesInLines = async (filter: string, limit: number): Promise<string[]> => {
    const lines = await newestLines(fetcher, query + searchStage(`${name}:*`) + FIELDS_STAGE + filter, { ...range, words: "" }, limit);
    return lines.flatMap(({ stream, more }) => Object.keys({ ...stream, ...more }));
  };

  const names = await namesInLines("", EXAMPLES);
  const lowercase = name.toLowerCase();
  const other = names.find((one) => one.toLowerCase() === lowercase) ?? names.find((one) => spoken(one) === lowercase);
  if (!other || names.includes(name)) return name;

  // The typed spelling wins if any line has it.
  return (await namesInLines(` | ${name}!=""`, 1)).length ? name : other;
}

export async function findSpellings(fetcher: Fetcher, query: string, names: readonly string[], range: Span): Promise<Spellings> {
  const spellings = new Map<string, string>();

  for (const name of names.filter(mayBeField)) {
    if ((await labelNames()).includes(name)) continue;

    try {
      const spelling = await findSpelling(fetcher, query, name, range);
      if (spelling !== name) spellings.set(name, spelling);
    } catch (error) {
      // The query that uses the name reports its own errors.
      if (isAborted(error)) throw error;
    }
  }

  return spellings;
}

export function respell<M extends Measure>(measure: M, spellings: Spellings): M {
  const replace = (text: string): string => text.replace(/[^\s,]+/g, (name) => spellings.get(fieldName(name)) ?? name);
  return { ...measure, by: replace(measure.by), field: replace(measure.field) };
}
