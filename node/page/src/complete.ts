// Autocompletion: the names of labels and fields, values, stages and functions, and labels whose value matches a search term.

import { ask, hub, tenant } from "./api";
import type { Facet } from "./counts";
import { recentBounds } from "./charts/long-ranges";
import { detectFields } from "./extraction";
import { COMMON_NAMES, labelName, spoken } from "./field-names";
import { many } from "./number";
import { isUnfinishedMetric } from "./is-logql";
import { DETECTED_SERVICE, isLogQL, LEVEL, logql, ofSite, phrase, SITE, type Kept } from "./query";
import type { Range } from "./when";

export interface Offer {
  readonly text: string;
  readonly says: string;
  /** What takes the place of the text from `from` to the caret, ... */
  readonly insert?: string;
  /** ... or what is kept instead of the word. */
  readonly keep?: Kept;
}

export interface Offers {
  readonly from: number;
  readonly items: readonly Offer[];
}

export const STAGES: readonly (readonly [string, string])[] = [
  ["json", "parse JSON"], ["logfmt", "parse key=value pairs"], ["pattern", "extract fields with a pattern"],
  ["regexp", "extract fields with a regular expression"], ["unpack", "reverse an agent's pack stage"], ["line_format", "rewrite the line with a template"],
  ["label_format", "rename or set a field"], ["unwrap", "use a field as the sample value"], ["decolorize", "remove ANSI color codes"],
  ["drop", "remove fields"], ["keep", "remove all other fields"],
];

export const FUNCTIONS: readonly (readonly [string, string])[] = [
  ["count_over_time", "lines per interval"], ["rate", "lines per second"], ["bytes_rate", "bytes per second"], ["bytes_over_time", "bytes per interval"],
  ["sum", "sum of series"], ["topk", "largest k series"], ["bottomk", "smallest k series"], ["avg", "average of series"], ["max", "maximum of series"], ["min", "minimum of series"],
  ["count", "number of series"], ["sum_over_time", "sum of an unwrapped field"], ["avg_over_time", "average of an unwrapped field"], ["max_over_time", "maximum of an unwrapped field"], ["min_over_time", "minimum of an unwrapped field"],
  ["quantile_over_time", "quantile of an unwrapped field"], ["absent_over_time", "1 if there are no lines"], ["sort_desc", "sort in descending order"],
];

const OFFERS_MAX = 9;
const NONE: Offers = { from: 0, items: [] };

const lists = new Map<string, Promise<string[]>>();

/** Requests a list of names or values at most once a minute for each tenant. */
function listAt(path: string): Promise<string[]> {
  const key = `${tenant.name} ${path}`;
  let known = lists.get(key);
  if (!known) {
    lists.set(key, (known = ask<{ data?: string[] }>(path).then(({ data }) => data ?? [], () => [])));
    setTimeout(() => lists.delete(key), 60_000);
  }
  return known;
}

export const labelNames = (): Promise<string[]> => listAt("loki/api/v1/labels");

const valuesOf = (name: string): Promise<string[]> => listAt(`loki/api/v1/label/${encodeURIComponent(name)}/values`);

/** What a search applies to besides its text. */
export interface Scope {
  readonly kept: readonly Kept[];
  readonly range: Range;
  readonly facets: readonly Facet[];
}

/** The number of lines in which the names of fields are detected. */
const SAMPLE_LINES = 500;
const fields = new Map<string, Promise<readonly string[]>>();

/** The fields of the newest lines. They do not depend on the typed text, which is unfinished. */
function fieldNames({ kept, range }: Scope): Promise<readonly string[]> {
  // A hub would fetch lines from all its sites.
  if (hub.hasSites) return Promise.resolve(COMMON_NAMES);

  const query = logql("", kept);
  const key = `${tenant.name} ${query} ${range.words || `${range.from} ${range.to}`}`;
  let known = fields.get(key);
  if (!known) {
    known = detectFields(query, recentBounds(range), SAMPLE_LINES).then((found) => found.map(({ label }) => label), () => []);
    fields.set(key, known);
    setTimeout(() => fields.delete(key), 60_000);
  }
  return known;
}

/** The names of labels and fields, each with its kind. */
async function allNames(scope: Scope): Promise<(readonly [string, string])[]> {
  const [labels, detected] = await Promise.all([labelNames(), fieldNames(scope)]);
  const others = [LEVEL, ...detected.toSorted()].filter((name) => !labels.includes(name));
  return [...labels.map((name) => [name, "label"] as const), ...[...new Set(others)].map((name) => [name, "field"] as const)];
}

/** Those that begin with a text, then those that hold it. */
function fitting(all: readonly (readonly [string, string])[], begun: string): (readonly [string, string])[] {
  const low = begun.toLowerCase();
  const first = all.filter(([name]) => name.toLowerCase().startsWith(low));
  const later = low ? all.filter(([name]) => !name.toLowerCase().startsWith(low) && name.toLowerCase().includes(low)) : [];
  return [...first, ...later].filter(([name]) => name !== begun).slice(0, OFFERS_MAX);
}

/** What fits behind `text`, which ends at the caret. */
export async function offers(text: string, scope: Scope): Promise<Offers> {
  if (!isLogQL(text) && !isUnfinishedMetric(text)) return (await ofField(text, scope.facets)) ?? ofTerm(text, scope);
  const bare = text.replace(/"(?:[^"\\]|\\.)*"|`[^`]*`/g, (quoted) => "_".repeat(quoted.length));
  const value = /([a-zA-Z_]\w*)\s*(?:=~|!~|!=|=)\s*"([^"]*)$/.exec(text);
  if (value && bare.lastIndexOf("{") > bare.lastIndexOf("}")) {
    const [, name = "", begun = ""] = value;
    const found = fitting((await valuesOf(name)).map((one) => [one, ""] as const), begun);
    return { from: text.length - begun.length, items: found.map(([one]) => ({ text: one, says: "", insert: `${JSON.stringify(one).slice(1, -1)}"` })) };
  }
  const word = /[a-zA-Z_]\w*$/.exec(bare)?.[0] ?? "";
  const from = text.length - word.length;
  const before = bare.slice(0, from).trimEnd();
  const make = (found: readonly (readonly [string, string])[], end: string): Offers =>
    ({ from, items: found.map(([name, says]) => ({ text: name, says, insert: name + end })) });
  if (/[{,]$/.test(before) && bare.lastIndexOf("{") > bare.lastIndexOf("}")) {
    return make(fitting((await labelNames()).map((name) => [name, ""] as const), word), "=\"");
  }
  if (/\b(by|without)\s*\([\w\s,]*$|\bunwrap$/.test(before)) return make(fitting(await allNames(scope), word), "");
  if (before.endsWith("|")) {
    const stages = make(fitting(STAGES, word), " ");
    return stages.items.length ? stages : make(fitting(await allNames(scope), word), "");
  }
  if (word && /(^|[(,])$/.test(before)) return make(fitting(FUNCTIONS, word), "(");
  return NONE;
}

const LEVELS: readonly string[] = ["error", "warn", "info", "debug", "trace", "critical", "fatal"];

/** The values for a search term such as `host:we`, if its name is that of a label. */
async function ofField(text: string, facets: readonly Facet[]): Promise<Offers | undefined> {
  const [, name, begun = ""] = /(?:^|[\s(])-?([a-zA-Z_]\w*)(?::|[!>]?=)([^\s"]*)$/.exec(text) ?? [];
  if (!name) return undefined;
  const label = [LEVEL, ...(await labelNames())].find((known) => known === name || spoken(known) === name);
  if (!label) return undefined;
  const derived = name === spoken(DETECTED_SERVICE) ? facets.find((facet) => facet.name === DETECTED_SERVICE)?.values ?? [] : [];
  const known = label === LEVEL ? LEVELS : [...new Set([...derived.map(([value]) => value), ...await valuesOf(label)])];
  const found = fitting(known.map((one) => [one, ""] as const), begun);
  const before = text.slice(0, -`${SITE}:${begun}`.length);
  // Unlike a search term, a filter keeps a hub from querying its other sites. It cannot replace an operand.
  if (hub.hasSites && label === SITE && !text.endsWith(`>=${begun}`) && !/\S$|[("]|\b(OR|AND|NOT)\b/.test(before)) {
    return { from: before.length, items: found.map(([site]) => ({ text: site, says: "query only this site", keep: ofSite(site) })) };
  }
  const items = found.map(([one]): Offer => ({ text: one, says: "", insert: `${/^[\w.-]+$/.test(one) ? one : phrase(one)} ` }));
  return { from: text.length - begun.length, items };
}

/** The labels whose value contains the last word, and the names that it starts. */
async function ofTerm(text: string, scope: Scope): Promise<Offers> {
  const values = ofWord(text, scope.facets);
  const [, signs = "", begun = ""] = /(?:^|\s)([-(]*)([a-zA-Z_@][\w.@-]+)$/.exec(text) ?? [];
  const isInPhrase = text.split('"').length % 2 === 0;
  if (!begun || isInPhrase) return values;

  // A search finds a field by its short name, also if a label has the same one.
  const names = new Map((await allNames(scope)).map(([name, kind]) => [spoken(name), kind]));
  const start = `_${labelName(begun).toLowerCase()}`;
  const candidates = [...names].filter(([name]) => !name.endsWith("_extracted") && `_${name.toLowerCase()}`.includes(start));
  // `level:error` would leave out the more severe lines.
  const items = fitting(candidates.map(([name, kind]) => [name === spoken(LEVEL) ? `${name}>=` : `${name}:`, kind]), labelName(begun))
    .map(([name, says]): Offer => ({ text: name, says, insert: signs + name }));

  return { from: text.length - signs.length - begun.length, items: [...values.items, ...items].slice(0, OFFERS_MAX) };
}

function ofWord(text: string, facets: readonly Facet[]): Offers {
  const word = /\S+$/.exec(text)?.[0] ?? "";
  // A filter applies to the whole search, so it cannot replace an operand.
  if (word.length < 2 || /^-|^(OR|AND|NOT)$/.test(word) || /\b(OR|NOT)\s+\S+$/.test(text)) return NONE;
  const items = facets.flatMap(({ name, values, source }) => values.filter(([value]) => value.toLowerCase().includes(word.toLowerCase())).slice(0, 3).map(([value, count]) => ({
    text: `${spoken(name)} is ${value}`,
    says: many(count, "line"),
    keep: { name, value, not: false, source: name === LEVEL ? "line" : source } as const,
  })));
  return { from: text.length - word.length, items: items.slice(0, 5) };
}

/** How many letters differ. */
function distance(one: string, other: string): number {
  let row = Array.from({ length: other.length + 1 }, (_, at) => at);
  for (let at = 1; at <= one.length; at++) {
    const next = [at];
    for (let to = 1; to <= other.length; to++) {
      const change = (row[to - 1] ?? 0) + (one[at - 1] === other[to - 1] ? 0 : 1);
      next.push(Math.min(change, (row[to] ?? 0) + 1, (next[to - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[other.length] ?? 0;
}

/** Names that somebody may have meant. */
export function near(word: string, known: readonly string[]): string[] {
  const most = Math.max(1, Math.floor(word.length / 3));
  return known.map((name) => [distance(word, name), name] as const).filter(([far]) => far > 0 && far <= most)
    .sort(([one], [other]) => one - other).slice(0, 3).map(([, name]) => name);
}

/** Where a query is wrong, as the node says it, and what may have been meant there. */
export function mistake(query: string, says: string): { at: number; length: number; near: string[] } | undefined {
  const [, row, column] = /line (\d+), col (\d+)/.exec(says) ?? [];
  if (!column) return undefined;
  const lines = query.split("\n").slice(0, Number(row) - 1);
  const start = lines.reduce((sum, one) => sum + one.length + 1, 0) + Number(column) - 1;
  // The node may point at the end of the word that it did not understand.
  const names = [...query.matchAll(/[a-zA-Z_]\w*/g)];
  // What it stumbled over may be right, and the stage before it none.
  const stage = names.findLast(({ index, 0: name }) => index < start && /\|\s*$/.test(query.slice(0, index)) && !query.slice(index + name.length, start).trim());
  const isNone = stage && !STAGES.some(([name]) => name === stage[0]);
  const word = isNone ? stage : names.find((match) => match.index <= start && match.index + match[0].length >= start);
  const [at, length] = word ? [word.index, word[0].length] : [Math.min(start, query.length), 1];
  return { at, length, near: word ? near(word[0], [...STAGES, ...FUNCTIONS].map(([name]) => name)) : [] };
}
