// Finds the text that the lines of a pattern share. A format must match their header too, which the pattern leaves out.

import { bounds } from "../api";
import type { Row } from "../changes/model";
import { newestLines } from "../charts/long-ranges";
import { findJson } from "../details/json";
import { labelName } from "../field-names";
import { hostOf, MESSAGE_FIELDS, SHOWN_MAX, type Line } from "../line";
import type { Fetcher } from "../loader";
import { pairsOf } from "../pairs";
import { FIELDS_STAGE, quoted } from "../query";
import { LOGFMT } from "../summary";
import { DAY, SECOND, type Range } from "../when";
import { patternOf } from "./definition";
import { generalized, withoutNumbers, withPlaceholdersOf } from "./generalize";
import { COLOR_CODE, hasPattern, templateOf, type Example, type Part } from "./template";

/** How often the lines are searched for those that the template misses, and how many of them each search returns. */
const ROUNDS_MAX = 6;
const MISSED_MAX = 100;

/** The field with the quoted message of a JSON or logfmt line. */
export function messageField(line: string): string | undefined {
  const names: string[] = [...pairsOf(line)].filter(({ value, written }) => value && written.endsWith('"')).map(({ title }) => labelName(title));

  // In a line of plain text, a field such as `error` is only a detail of the message.
  const isStructured: boolean = findJson(line) !== undefined || LOGFMT.test(line);
  const candidates: string[] = isStructured ? MESSAGE_FIELDS : MESSAGE_FIELDS.slice(0, MESSAGE_FIELDS.indexOf("event"));

  return candidates.find((name) => names.includes(name));
}

/** The most frequent pattern in the time of the examples, which start with the newest. */
async function minePattern(fetcher: Fetcher, query: string, examples: readonly Line[]): Promise<string> {
  const range = bounds(examples.at(-1)?.ms ?? 0, (examples[0]?.ms ?? 0) + 1);
  const { data } = await fetcher<{ data: { pattern: string }[] }>("patterns", { query, ...range, step: DAY / SECOND, min_lines: 1 });

  return withoutNumbers(data[0]?.pattern ?? "");
}

/** The parts of a pattern's lines, or of a field of them. They are derived from the newest lines, and widened until they fit the others. */
export async function findTemplate(fetcher: Fetcher, row: Row, range: Range, newest: readonly Line[], field: string | undefined): Promise<Part[]> {
  const query = `${row.query}${field ? `${FIELDS_STAGE} | line_format ${quoted(`{{.${field}}}`)}` : ""} | decolorize`;
  const usable = (examples: Example[]): Example[] => examples.filter(({ text }) => text.length <= SHOWN_MAX);
  const textOf = (line: Line): string => (field ? (line.parsed?.[field] ?? "") : line.text).replace(COLOR_CODE, "");

  const examples = usable(newest.map((line) => ({ text: textOf(line), host: hostOf(line) })));
  let pattern = withPlaceholdersOf(row.value, await minePattern(fetcher, query, newest));
  let parts = templateOf(pattern, examples);

  let unread = range;
  for (let round = 0; round < ROUNDS_MAX && parts.length; round++) {
    const fitting = `(?s)^${patternOf(parts, []).replaceAll("%{timestamp}", ".+?")}\\s*$`;
    const missed = await newestLines(fetcher, `${query} !~ ${quoted(fitting)}`, unread, MISSED_MAX);

    for (const example of usable(missed.map((line) => ({ text: line.text, host: hostOf(line) })))) {
      const wider = hasPattern(pattern, example.text) ? pattern : generalized(pattern, example.text);
      if (!wider) continue;

      pattern = wider;
      examples.push(example);
    }
    parts = templateOf(pattern, examples);

    // Lines with another layout never fit, so the next round continues before them.
    const oldest = missed[MISSED_MAX - 1];
    if (!oldest) break;
    unread = { ...range, to: oldest.ms + 1 };
  }

  return parts;
}
