// Finds the fields of a query's lines, and the cheapest parsers that extract them from every line that has them.

import { ask, hub, isAborted, type Params } from "./api";
import { countLines, overRange, type Span } from "./intervals";
import type { Fetcher } from "./loader";
import { DROP_ERRORS, EMBEDDED_JSON, LEVEL, logql, parsers, quoted, selectorOf, SERVICE, SITE } from "./query";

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

/** The stage that puts empty values in the group of missing ones. LogQL groups them separately, but a filter matches both. */
export const dropEmpty = (names: readonly string[]): string => names.filter(mayBeField).map((name) => ` | drop ${name}=""`).join("");

const ADDS_LABELS = /\|\s*(json|logfmt|pattern|regexp|unpack|label_format)\b/;

/** The stream labels that some lines may have as structured metadata or as a parsed field instead. A selector would miss those lines.
 * The check reads only the streams without the label. If it fails, every label counts as mixed, which is slower but correct. */
export async function findMixedLabels(fetcher: Fetcher, query: string, labels: readonly string[], range: Span): Promise<string[]> {
  const names = labels.filter((name) => mayBeField(name) && !(name === SITE && hub.hasSites));
  if (!names.length) return [];
  // Without line filters, the node does not need to read the text.
  const lines = ADDS_LABELS.test(query) ? query : selectorOf(query);
  const example = (name: string, window: string): string =>
    `topk(1, sum by (${name}) (count_over_time(${logql(lines, [{ name, value: "", not: false, source: "label" }])} | ${name}!="" ${window})))`;
  try {
    const series = await overRange(fetcher, (window) => names.map((name) => example(name, window)).join(" or "), range);
    return series.flatMap(({ metric }) => Object.keys(metric));
  } catch (error) {
    if (isAborted(error)) throw error;
    return names;
  }
}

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
