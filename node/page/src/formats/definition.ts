// Writes the definition of a format from the parts of a pattern and the names of its placeholders.

import { escaped } from "../query";
import type { Part } from "./template";

/** These have another meaning in a definition or in a search. */
const RESERVED = ["level", "time", "log_format", "word", "message"];

const DATE_NAME = /^(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|Mon|Tue|Wed|Thu|Fri|Sat|Sun)$/;
const ZONE_OR_HALF_DAY = /^(?:GMT|BST|[CEW]ES?T|(?:[ECMP]|AE|NZ)[SD]T|[AP]M)$/;
/** The characters that JSON and logfmt encoders may write as an escape. */
const MAY_BE_ESCAPED = /["\\/<>&'=+`]|[^ -~]/;

/** Escaping `{` also disables `%{`. A literal string of TOML can hold neither an apostrophe nor control characters. */
function character(text: string): string {
  if (/['\x00-\x1f\x7f]/.test(text)) return `\\x${text.charCodeAt(0).toString(16).padStart(2, "0")}`;
  // The node returns invalid bytes as the replacement character.
  return text === "\ufffd" ? "[\\x80-\\xff]+" : escaped(text);
}

/** Numbers, padding and the names in dates can be constant in one time range and differ in the next. */
function literal(text: string, isQuoted: boolean): string {
  return text.replace(/\d+| +|[a-zA-Z]+|[^]/gu, (token) => {
    if (/^\d/.test(token)) return "\\d+";
    if (token.startsWith(" ")) return " +";
    if (DATE_NAME.test(token) || ZONE_OR_HALF_DAY.test(token)) return "[A-Z][A-Za-z]+";
    return isQuoted && MAY_BE_ESCAPED.test(token) ? `(?:${character(token)}|\\\\[^u]|(?:\\\\u\\w{4})+)` : character(token);
  });
}

function expression({ kind, text }: Part, name: string | undefined, isQuoted: boolean, previous?: Part): string {
  if (kind === "literal") return literal(text, isQuoted);
  if (kind === "timestamp") return "%{timestamp}";

  // In `<_>:<_>`, the colons of an IPv6 address belong to the first placeholder.
  const excluded = kind === "text" ? "" : previous?.text === ":" ? "\\s:" : "\\s";
  const value = isQuoted ? `(?:[^"\\\\${excluded}]|\\\\.)+?` : excluded ? `[^${excluded}]+?` : ".+?";
  return name ? `(?<${name}>${value})` : value;
}

/** `names` has the field for each part, if any. With `messageField`, the parts describe that JSON or logfmt field instead of the line. */
export function patternOf(parts: readonly Part[], names: readonly string[], messageField?: string): string {
  const body = parts.map((part, at) => expression(part, names[at], messageField !== undefined, parts[at - 1])).join("");
  if (!messageField) return body;
  return `(?:.*?[\\s{,])??"?${messageField.replace(/^_/, "[@_]")}"?\\s*[:=]\\s*"${body}(?: |\\\\[nrt])*".*`;
}

/** It has no sample, because every user of the tenant can read it, including those who may not read the line. */
export const definitionOf = (name: string, pattern: string): string => `name = ${JSON.stringify(name)}\n\n[[messages]]\npattern = '${pattern}'\n`;

/** What is wrong with the names, if anything. `labels` are the labels and metadata of the lines. */
export function nameProblem(format: string, fields: readonly string[], labels: readonly string[]): string | undefined {
  if (!fields.length) return "Name at least one placeholder.";

  for (const [at, name] of fields.entries()) {
    if (!/^[a-zA-Z]\w*$/.test(name)) return `Invalid field name “${name}”. Use letters, digits and underscores, and start with a letter.`;
    if (RESERVED.includes(name.toLowerCase())) return `The field name “${name}” is reserved. Choose another one.`;
    if (labels.includes(name)) return `These lines already have “${name}” as a label or as metadata. Choose another name.`;
    if (fields.indexOf(name) < at) return `Two placeholders have the name “${name}”. Rename one of them.`;
  }

  return /^[a-z0-9_-]+$/.test(format) ? undefined : `Invalid format name “${format}”. Use lowercase letters, digits, hyphens and underscores.`;
}
