// Splits JSON and logfmt into keys and values as they are written, to lay out a line. Fields come from the node; see `line-fields.ts`.

import { findJson, members } from "./details/json";

/** Longer lines are not split. This is four times the default `limits.max_line_size`. */
export const PARSED_MAX = 1 << 20;
/** Maximum length of one key in a title. Nested members repeat the keys above them. */
const KEY_MAX = 256;

/** Matches a logfmt pair, or else a word to skip. */
const PAIR = /([a-zA-Z_@][\w.@/-]*)=(?:("[^"\\]*(?:\\.[^"\\]*)*")|(\S*))|\S+/g;

export interface Pair {
  /** The key, such as `http.status`. */
  readonly title: string;
  readonly value: string;
  /** The key and the value as they are in the text. */
  readonly written: string;
  /** Whether it is an array, null or an empty string, which a label filter cannot select. */
  readonly needsTextSearch: boolean;
}

function unquoted(text: string): string {
  try {
    return JSON.parse(text) as string;
  } catch {
    return text.slice(1, -1);
  }
}

export function* pairsOf(text: string): Generator<Pair> {
  if (text.length > PARSED_MAX) return;
  const json = findJson(text);

  for (const [written, title, quoted, bare = ""] of (json ? json.prefix : text).matchAll(PAIR)) {
    if (title) yield { title, value: quoted ? unquoted(quoted) : bare, written, needsTextSearch: quoted === "\"\"" };
  }

  for (const { path, value, isScalar, raw } of json ? members(json) : []) {
    const keys = path.map((key) => key.slice(0, KEY_MAX).trim()).filter(Boolean);
    yield { title: keys.join("."), value, written: raw, needsTextSearch: !isScalar || !value };
  }
}
