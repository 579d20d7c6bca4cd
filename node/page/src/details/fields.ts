// Lists the fields of a line: its labels, its structured metadata, and the JSON, logfmt or access log fields in its text.

import type { Labels } from "../api";
import type { Line } from "../line";
import type { Source } from "../query";
import { findJson, members } from "./json";

/** Longer lines are not parsed. This is four times the default `limits.max_line_size`. */
export const PARSED_MAX = 1 << 20;
/** Maximum length of one key in a field's name. Nested fields repeat the keys above them. */
const KEY_MAX = 256;

export interface Field {
  /** The name as it is written, such as `http.status`. */
  readonly title: string;
  /** The name in LogQL, such as `http_status`. */
  readonly name: string;
  readonly value: string;
  readonly source: Source;
  /** The text to search for instead, if LogQL's parsers do not extract this field. LogQL treats an empty field as missing. */
  readonly raw?: string;
  /** The key and the value as they are written in the text. */
  readonly written?: string;
  /** Whether a stage of the query made this field. */
  readonly isComputed?: boolean;
}

/** Converts a key to a label name as LogQL's parsers do. */
export const labelName = (key: string): string => key.trim().replace(/\W/gu, "_").replace(/^\d/, "_$&");

/** Matches a logfmt pair, or else a word to skip. */
const PAIR = /([a-zA-Z_@][\w.@/-]*)=(?:("[^"\\]*(?:\\.[^"\\]*)*")|(\S*))|\S+/g;

function* logfmtFields(text: string): Generator<Field> {
  for (const [raw, title, quoted, bare = ""] of text.matchAll(PAIR)) {
    if (!title) continue;
    const value = quoted ? unquoted(quoted) : /^([^="\x00-\x1f]+=*)?$/.test(bare) ? bare : undefined;
    yield { title, name: labelName(title), value: value ?? quoted?.slice(1, -1) ?? bare, source: "logfmt", written: raw, ...((value === undefined || quoted === "\"\"") && { raw }) };
  }
}

function unquoted(text: string): string | undefined {
  try {
    return JSON.parse(text) as string;
  } catch {
    return undefined;
  }
}

/** The JSON and logfmt fields of a text, in their order. */
export function* textFields(text: string): Generator<Field> {
  if (text.length > PARSED_MAX) return;
  const json = findJson(text);
  yield* logfmtFields(json ? json.prefix : text);
  if (!json) return;
  const names = new Set<string>();
  for (const { path, value, isScalar, raw } of members(json)) {
    const keys = path.map((key) => key.slice(0, KEY_MAX).trim()).filter(Boolean);
    const name = labelName(keys.join("_"));
    const isExtracted = isScalar && value !== "" && !json.prefix.includes("{") && name !== "" && !names.has(name) && path.every((key) => key.length <= KEY_MAX);
    names.add(name);
    yield { title: keys.join("."), name, value, source: "json", written: raw, ...(!isExtracted && { raw }) };
  }
}

const COLOR_CODE = /\x1b\[[\d;:]*[a-zA-Z]/g;
/** The common log format, with which the combined format also starts. It may follow a prefix. The path excludes the query string. */
const ACCESS_LOG = /^(?:[^"]*\s)?(?<client>[^\s"]+) [^\s"]+ [^\s"]+ \[[^\]"]{1,64}\] "(?:(?<method>[A-Z]+) (?<path>(?:[^\s"\\?]|\\.)+)(?=[ "?]))?(?:[^"\\]|\\.)*" (?<status>\d{3}) (?:(?<size>\d+)|-)/;

/** The fields that a search finds in a text. Unlike `textFields`, it ignores color codes and reads access logs. */
export function* searchFields(text: string): Generator<Field> {
  if (text.length > PARSED_MAX) return;
  const plain = text.replace(COLOR_CODE, "");
  for (const [name, value] of Object.entries(ACCESS_LOG.exec(plain)?.groups ?? {})) if (value) yield { title: name, name, value, source: "any" };
  yield* textFields(plain);
}

const labelFields = (labels: Labels, source: Source): Field[] => Object.entries(labels).map(([name, value]) => ({ title: name, name, value, source }));

export function fieldsOf({ text, stream, more = {}, parsed = {} }: Line): Field[] {
  const isStored = (name: string): boolean => Object.hasOwn(stream, name) || (Object.hasOwn(more, name) && !Object.hasOwn(parsed, name));
  const inText = [...searchFields(text)].map((field) => (isStored(field.name) ? { ...field, name: `${field.name}_extracted` } : field));
  // A query with a parser returns the fields of the text a second time.
  const listed = new Map(inText.map(({ name, value }) => [name, value]));
  const metadata = labelFields(more, "line").filter(({ name, value }) => listed.get(name) !== value)
    .map((field) => ({ ...field, isComputed: Object.hasOwn(parsed, field.name) }));
  return [...inText, ...metadata, ...labelFields(stream, "label")];
}
