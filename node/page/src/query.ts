// Builds a LogQL query from the search text and the filters that were added by clicking.

import { isLogQL, isMetric } from "./is-logql";

export { isLogQL, isMetric };

/** Where a value comes from: a stream label, the line's structured metadata, or any of these and the fields in its text.
 * In a filter, "json" and "logfmt" mean the same as "any". With "term", the value is a search term and the name is empty. */
export type Source = "label" | "line" | "json" | "logfmt" | "any" | "term";

/** A filter that keeps or excludes a value. */
export interface Kept {
  readonly name: string;
  readonly value: string;
  /** Further values, any of which also matches. */
  readonly others?: readonly string[];
  readonly not: boolean;
  readonly source: Source;
}

/** A label that the node gives to every stream. */
export const SERVICE = "service_name";
/** Its value if the sender has named no service. */
export const NO_SERVICE = "unknown_service";
/** The service that the node derives for a line, such as its unit. It is no stream label, and older releases leave it empty. */
export const DETECTED_SERVICE = "detected_service";
export const LEVEL = "detected_level";
/** The label that a hub gives to the streams of its sites. */
export const SITE = "site";

/** The filter with which a hub queries only one site, or only itself if the name is empty. */
export const ofSite = (value: string): Kept => ({ name: SITE, value, not: false, source: "label" });

/** The filter for the lines of a service. A stored name has a selector, which is faster and works on older releases. */
export const ofService = (value: string, isDerived: boolean): Kept =>
  ({ name: isDerived ? DETECTED_SERVICE : SERVICE, value, not: false, source: isDerived ? "line" : "label" });

/** Text as LogQL quotes it. */
export function quoted(text: string): string {
  // The node rejects unpaired surrogates.
  return JSON.stringify(text.replace(/[\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff]/g, "\ufffd"));
}

/** Quotes any text as one literal search term. Backslashes are escapes only directly before a quote. */
export const phrase = (text: string): string => `"${text.replace(/\\+/g, (run: string, at: number) => (/^"?$/.test(text.charAt(at + run.length)) ? run + run : run)).replaceAll("\"", "\\\"")}"`;

/** The text between the quotes of a phrase, without its escapes. */
export const unescapePhrase = (text: string): string =>
  text.replace(/\\+/g, (run: string, at: number) => (/^"?$/.test(text.charAt(at + run.length)) ? run.slice(0, run.length / 2) : run));

const HEX_GROUP: string = /[\da-fA-F]{1,4}/.source;
/** An IPv6 address or network whose first group looks like the name of a field. */
const IPV6: string = String.raw`[\da-fA-F]{4}(?:(?::${HEX_GROUP}){7}|(?::${HEX_GROUP}){0,6}:(?::|(?::${HEX_GROUP}){1,6}))(?:\.\d+){0,3}(?:/\d+)?\)*(?!\S)`;
const FIELD_NAME: string = /[\p{Alphabetic}_@][\p{Alphabetic}\p{N}_.@/-]*/u.source;
const OPERATOR: string = /:?[<>]=?|[=!]~|:\[[^\s\]]+ TO |[!=:]?=|:(?!\/\/)/.source;

/** A negation, a field name with its operator, and a phrase or a word. A negated group is one match. */
const TERM: RegExp = new RegExp(
  String.raw`(?:-|NOT\s+)\([^)]*\)?|\(*(-(?!-)|NOT\s+)?((?!${IPV6})${FIELD_NAME}(?:${OPERATOR})\(?)?(?:"((?:\\[^]|[^"\\])+)"\)*(?=\s|$)|(\S+))`,
  "gu",
);

/** The texts that a term looks for. The node decides which lines match. */
function soughtTexts([, negation, field = "", inQuotes, word = ""]: RegExpExecArray): string[] {
  if (negation || /[!<>~[]|^_exists_:|^(detected_)?level[:=]/.test(field) || /^(OR|AND|&&|\|\|)$/.test(word)) return [];
  if (inQuotes) return [unescapePhrase(inQuotes)];
  return (word.includes("(") ? word : word.replace(/\)+$/, "")).split("*").filter(Boolean);
}

/** The texts to highlight for a search. A term on the service or on one of the `labels` selects a source, and not a text. */
export function words(search: string, labels: readonly string[] = []): { text: string; isWhole: boolean }[] {
  return [...search.matchAll(TERM)].flatMap((term) => {
    const [, , field = "", , word = ""] = term;
    if (["service", ...labels].includes(field.replace(/[:=(]+$/, ""))) return [];

    return soughtTexts(term).map((text) => ({ text, isWhole: field !== "" && !word.includes("*") }));
  });
}

const wholeWord = (text: string): string => escaped(text).replace(/^(?=\w)|(?<=\w)$/g, "\\b");

/** The terms and operators of a search. Phrases, ranges and groups stay whole. */
export const termsOf = (text: string): string[] => text.match(/(?:NOT\s+)?(?:"(?:\\[^]|[^"\\])*"|\([^()]*\)|\[[^\s\]]+ TO |\S)+/g) ?? [];

export const escaped = (word: string): string => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

export const valuesOf = ({ value, others = [] }: Kept): string[] => [value, ...others];

function matcher(filter: Kept): string {
  const { name, value, others, not } = filter;
  if (!others) return `${name}${not ? "!=" : "="}${quoted(value)}`;

  return `${name}${not ? "!~" : "=~"}${quoted(valuesOf(filter).map(escaped).join("|"))}`;
}

/** The text of a filter whose source is "term". */
export const termOf = ({ value, not }: Kept): string => (!not ? value : /^[\w"(]/.test(value) ? `-${value}` : `NOT ${value}`);

/** Joins the typed terms and those of the filters. The typed ones come last, because they can be unfinished. */
export function withTerms(text: string, kept: readonly Kept[]): string {
  const terms = kept.filter(({ source }) => source === "term").map(termOf);
  if (!terms.length) return text;

  // At the start of a search, an operator is an ordinary word.
  return [...terms, text.trim().replace(/^(OR|AND|[|&]{2}|[<>=!~:]+)(?=\s|$)/, '"$1"')].join(" ").trim();
}

/** Where each selector of a query ends, braces within quotes aside. */
function selectorEnds(query: string): number[] {
  const ends: number[] = [];
  let quote = "";
  let isInside = false;
  for (let at = 0; at < query.length; at++) {
    const character = query[at] ?? "";
    if (quote) {
      if (character === "\\" && quote === "\"") at++;
      else if (character === quote) quote = "";
    } else if (character === "\"" || character === "`") quote = character;
    else if (character === "{") isInside = true;
    else if (character === "}" && isInside) {
      isInside = false;
      ends.push(at);
    }
  }
  return ends;
}

/** A log query without its pipeline. */
export const selectorOf = (query: string): string => query.slice(0, (selectorEnds(query)[0] ?? query.length) + 1);

/** Extracts the fields of a line as a search does, in any format. It never sets `__error__`. */
export const FIELDS_STAGE = ' | __fields__="*"';

/** With this stage, `detected_level` is the level that a search uses, even if there are no terms. */
export const searchStage = (terms: string): string => ` | __search__=${quoted(terms.trim())}`;

/** The stage that extracts the values of these sources, if they need one. */
export const parserFor = (...sources: readonly Source[]): string => (sources.some((source) => source !== "label" && source !== "line") ? FIELDS_STAGE : "");

function stages(kept: readonly Kept[]): string {
  const condition = (one: Kept): string =>
    valuesOf(one).map((value) => `${one.name}${one.not ? "!=" : "="}${quoted(value)}`).join(one.not ? " and " : " or ");

  return parserFor(...kept.map((one) => one.source)) + kept.map((one) => ` | ${condition(one)}`).join("");
}

/** The LogQL for the text of the search box and the filters. */
export function logql(text: string, kept: readonly Kept[]): string {
  const labels = kept.filter((one) => one.source === "label");
  const others = stages(kept.filter((one) => one.source !== "label" && one.source !== "term"));
  if (isLogQL(text)) {
    let query = text.trim();
    if (labels.length) {
      for (const end of selectorEnds(query).reverse()) {
        const isEmpty = /\{\s*$/.test(query.slice(0, end));
        query = query.slice(0, end) + (isEmpty ? "" : ", ") + labels.map(matcher).join(", ") + query.slice(end);
      }
    }

    const terms = withTerms("", kept);
    return isMetric(query) ? query : query + (terms && searchStage(terms)) + others;
  }
  // A selector needs at least one matcher that rejects the empty value.
  const all = labels.some((one) => !one.not && one.value) ? [] : [`${SERVICE}=~".+"`];
  return `{${[...all, ...labels.map(matcher)].join(", ")}}${searchStage(withTerms(text, kept))}${others}`;
}

/** An expression for the text to highlight. It uses only literals, because a shared link could contain a slow expression. */
export function marker(text: string, labels: readonly string[] = []): RegExp | undefined {
  const sought: string[] = [];
  if (!isLogQL(text)) sought.push(...words(text, labels).map(({ text, isWhole }) => (isWhole ? wholeWord(text) : escaped(text))));
  else {
    for (const [, operator, double, back] of text.matchAll(/(\|=|\|~)\s*(?:"((?:[^"\\]|\\.)*)"|`([^`]*)`)/g)) {
      let found = back ?? "";
      if (double !== undefined) {
        try {
          found = JSON.parse(`"${double}"`) as string;
        } catch {
          continue;
        }
      }
      if (operator === "|=") sought.push(escaped(found));
      else if (/^(\(\?i\))?([\w\s\-:/@=,#%&;!<>'"|]|\\\W)+$/.test(found)) sought.push(found.replace("(?i)", ""));
    }
  }
  const parts = sought.filter(Boolean);
  return parts.length ? new RegExp(parts.join("|"), "gi") : undefined;
}
