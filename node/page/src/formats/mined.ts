// Finds the text that the lines of a pattern share. A format must match their header too, which the pattern leaves out.

import { bounds } from "../api";
import { findJson } from "../details/json";
import { labelName } from "../field-names";
import { MESSAGE_FIELDS, type Line } from "../line";
import type { Fetcher } from "../loader";
import { pairsOf } from "../pairs";
import { FIELDS_STAGE, quoted } from "../query";
import { LOGFMT } from "../summary";
import { DAY, SECOND } from "../when";

/** The field with the quoted message of a JSON or logfmt line. */
export function messageField(line: string): string | undefined {
  const names: string[] = [...pairsOf(line)].filter(({ value, written }) => value && written.endsWith('"')).map(({ title }) => labelName(title));

  // In a line of plain text, a field such as `error` is only a detail of the message.
  const isStructured: boolean = findJson(line) !== undefined || LOGFMT.test(line);
  const candidates: string[] = isStructured ? MESSAGE_FIELDS : MESSAGE_FIELDS.slice(0, MESSAGE_FIELDS.indexOf("event"));

  return candidates.find((name) => names.includes(name));
}

/** The most frequent pattern of whole lines, or of a field, in the time of the examples. They start with the newest. */
export async function minePattern(fetcher: Fetcher, query: string, examples: readonly Line[], field: string | undefined): Promise<string> {
  const stages = field ? `${FIELDS_STAGE} | line_format ${quoted(`{{.${field}}}`)}` : "";
  const range = bounds(examples.at(-1)?.ms ?? 0, (examples[0]?.ms ?? 0) + 1);
  const { data } = await fetcher<{ data: { pattern: string }[] }>("patterns", { query: query + stages, ...range, step: DAY / SECOND, min_lines: 1 });

  // A number can be constant in these lines, or on one node. Color codes are matched so that their digits do not count.
  const masked = data[0]?.pattern.replace(/\x1b\[[\d;:]*[a-zA-Z]|\w+(?:[.-]\w+)*/g, (word) => (/^[\w.-]*\d/.test(word) ? "<_>" : word));
  return masked?.replace(/(<_>)+/g, "<_>") ?? "";
}
