// The short form of a line: its message first, the other fields dimmed, and a mark in place of a stack trace.

import { findJson } from "./details/json";
import { layoutPrefix } from "./layout";
import { clean, coloured, folded, inked, IS_ID, SHOWN_MAX, type Line, type Piece } from "./line";
import { pairsOf, type Pair } from "./pairs";

/** The names of the message, in order of preference. */
const MESSAGES = ["msg", "message", "@message", "@m", "@mt", "fields.message", "short_message", "log", "event", "body"];
/** Fields that repeat a column or say little about the event. They come last. */
const ROUTINE = /^(@?(t|ts|time|timestamp)|(log\.)?level|lvl|severity|.*(trace|span)[\W_]?(id|parent))$/i;
const LOGFMT = /^(?:[a-zA-Z_@][\w.@/-]*=(?:"(?:[^"\\]|\\.)*"|[^\s"]*)(?:\s+|$))+$/;

/** Longer lines are shown as they are. */
const JSON_MAX = 100_000;

interface Summary {
  readonly message: string;
  readonly rest: string;
  /** The number of text lines that were left out. */
  readonly hidden: number;
}

export function messageField<F extends Pick<Pair, "title" | "value">>(fields: readonly F[]): F | undefined {
  const rank = ({ title }: F): number => MESSAGES.indexOf(title.toLowerCase());
  return fields.filter((field) => field.value.trim() && rank(field) >= 0).sort((one, other) => rank(one) - rank(other))[0];
}

const firstLine = (text: string): string => /^(?:\s*\n)?([^\n]*)/.exec(text)?.[1] ?? "";
const extraLines = (text: string): number => (text.includes("\n") ? text.trim().split("\n").length - 1 : 0);
const pair = ({ title, value }: Pair): string => `${firstLine(title)}=${/\s|^$/.test(value) ? `"${firstLine(value)}"` : value}`;

function summarize(text: string): Summary {
  const json = text.length <= JSON_MAX ? findJson(text) : undefined;
  const fields = json ? [...pairsOf(json.source)] : text.length <= SHOWN_MAX && LOGFMT.test(text) ? [...pairsOf(text)] : [];
  if (!fields.length) {
    const prefix = layoutPrefix(text);
    return { message: firstLine(text.slice(prefix.length)), rest: prefix.trim(), hidden: extraLines(text) };
  }
  const message = messageField(fields);
  const pairs = (isRoutine: boolean): string[] => fields.filter((field) => field !== message && ROUTINE.test(field.title) === isRoutine).map(pair);
  const prefix = json?.prefix.trim() ?? "";
  // A prefix with words in it is part of the message. A time and a level are not.
  const [before, after] = /\p{Ll}|\p{Lo}/u.test(prefix) ? [[firstLine(prefix)], []] : [[], [firstLine(prefix)]];
  return {
    message: [...before, ...(message ? [firstLine(message.value)] : pairs(false))].join(" "),
    rest: [...(message ? pairs(false) : []), ...pairs(true), ...after].join(" ").trim(),
    hidden: fields.reduce((sum, { value }) => sum + extraLines(value), extraLines(prefix)),
  };
}

/** Visible rows are rendered again in each frame while the list scrolls. */
const cache = new Map<string, Summary>();
const CACHED_MAX = 300;

/** The short form in at most `width` characters. */
export function shortForm({ text, more }: Pick<Line, "text"> & Partial<Line>, sought: RegExp | undefined, width: number): Piece[] {
  if (cache.size > CACHED_MAX) cache.clear();
  const summary = cache.get(text) ?? summarize(text);
  if (text.length <= JSON_MAX) cache.set(text, summary);
  const hidden = summary.hidden + extraLines(`.\n${more?.exception_stacktrace ?? ""}`);
  const mark = hidden ? ` +${hidden} ${hidden === 1 ? "line" : "lines"}` : "";
  const message = inked(summary.message);
  let shown = [message.text, clean(summary.rest)].filter(Boolean).join("  ");
  if (sought && summary.hidden && shown.search(sought) < 0) {
    // The match is in the stack trace, so the row shows that line of it too.
    const matching = clean(text).split(/\n|\\n/).find((line) => line.match(sought)?.some((match) => !IS_ID.test(match)));
    if (matching) shown += ` ⏎ ${matching.trim()}`;
  }
  const inks = [...message.inks, { from: message.text.length, to: shown.length, as: "dim" }];
  return [...coloured(folded(shown, sought, width - mark.length, message.text.length), inks), ...(mark ? [{ text: mark, is: "more" } as const] : [])];
}
