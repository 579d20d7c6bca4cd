// Builds the query for the lines of a service that have the same message as a given line, apart from numbers.

import { patternOf, type Line } from "./line";
import { pairsOf } from "./pairs";
import { escaped, quoted, searchStage, SERVICE } from "./query";
import { messageField } from "./summary";

/** Only the start of a longer message is compared. */
const COMPARED_MAX = 300;

/** A regular expression for the message field of a line as it is written, if the line has one. */
export function messageExpression(text: string): string | undefined {
  const written = messageField([...pairsOf(text)])?.written;
  if (!written) return undefined;
  const [start = ""] = [...written].slice(0, COMPARED_MAX).join("").split("\\n");
  const parts = start.split(/(\\u\w{4}|[\w.-]+)/).map((part) => (/^[\w.-]*\d/.test(part) ? "[\\w.-]+" : escaped(part)));
  return parts.join("") + (start === written && /\w$/.test(start) ? "\\b" : "");
}

export function similarLines({ stream, text }: Line): string {
  const [service, message] = [stream[SERVICE], messageExpression(text)];
  return `{${SERVICE}${service ? `=${quoted(service)}` : "=~\".+\""}} ${message ? `|~ ${quoted(message)}` : `|> ${quoted(patternOf(text))}`}${searchStage("")}`;
}
