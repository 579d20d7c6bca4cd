// Finds the fields of a query's lines, and the cheapest parsers that extract them from every line that has them.

import { ask, type Params } from "./api";
import { countLines, type Span } from "./intervals";
import type { Fetcher } from "./loader";
import { DROP_ERRORS, EMBEDDED_JSON, LEVEL, parsers, quoted, SERVICE } from "./query";

/** No parser, JSON and logfmt, or also JSON after a prefix. */
export type Extraction = "line" | "any" | "embedded";

export interface DetectedField {
  readonly label: string;
  readonly type: string;
  /** The number of values in the sample. */
  readonly cardinality: number;
}

/** The fields in a sample of the newest lines. */
export async function detectFields(query: string, bounds: Params, lines: number, signal?: AbortSignal): Promise<DetectedField[]> {
  const params = { query: query + EMBEDDED_JSON + DROP_ERRORS, ...bounds, line_limit: lines };
  return (await ask<{ fields?: DetectedField[] }>("loki/api/v1/detected_fields", params, signal)).fields ?? [];
}

/** Whether a name can be something other than a label that the node gives to every line. */
export const mayBeField = (name: string): boolean => name !== "" && name !== SERVICE && name !== LEVEL;

/** The stage that keeps the lines that lack any of these fields. */
export const lacking = (names: readonly string[]): string => ` | ${names.map((name) => `${name}=""`).join(" or ")}`;

export async function findExtraction(fetcher: Fetcher, query: string, fields: readonly string[], range: Span, atLeast: "line" | "any" = "line"): Promise<Extraction> {
  const names = fields.filter(mayBeField);
  if (!names.length) return atLeast;
  const without = (stages: string): Promise<number> => countLines(fetcher, query + stages + lacking(names), range);
  const unparsed = atLeast === "line" ? await without("") : undefined;
  if (unparsed === 0) return "line";
  const parsed = await without(parsers("any"));
  // An underscore can stand for nesting or punctuation, so only the parts between underscores occur in the line.
  const keys = names.map((name) => name.split("_").find(Boolean) ?? "");
  if (parsed && (await without(` |~ ${quoted(`(?s)^[^{]+[{].*(${keys.join("|")})`)}${parsers("any")}`))) return "embedded";
  return parsed === unparsed && names.length === 1 ? "line" : "any";
}
