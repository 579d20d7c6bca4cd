// The matches of a search in one line, including the values of fields and networks that only the node can test.

import type { LineSummary } from "./api";
import { clean, IS_ID, oneLine } from "./line";
import { escaped } from "./query";

/** The maximum number of hidden matches that a row adds, and of the characters on each side of one. */
const EXCERPTS_MAX = 3;
const MARGIN = 30;

/** An expression for a value that is no part of a longer word, number, time or address. The node cuts long values. */
export function wholeValue(value: string): string {
  const [before, after] = /^\d+$/.test(value) ? [/(?<!\w|\w\.|\b\d\d:(?=\d\d\b)(?<!\.\d\d:))/, /(?!\w|[.:]\d)/] : [/(?<!\w)/, /(?!\w)/];

  return before.source + (/.…$/.test(value) ? escaped(clean(value.slice(0, -1))) : escaped(clean(value)) + after.source);
}

/** The expression for all text to highlight in a line. */
export function soughtIn(summary: LineSummary | undefined, sought: RegExp | undefined): RegExp | undefined {
  // If a word of the search is in a value, it is the more precise match.
  const values = summary?.matches?.map(([, value]) => value).filter((value) => clean(value) && !(sought && value.search(sought) >= 0)) ?? [];

  return values.length ? new RegExp([...values.map(wholeValue), ...(sought ? [sought.source] : [])].join("|"), sought?.flags ?? "gi") : sought;
}

/** Excerpts of a text with the matches that its short form lacks. */
export function hiddenMatches(text: string, shown: string, summary: LineSummary | undefined, sought: RegExp): string[] {
  const visible = new Set(shown.match(sought)?.map((match) => match.toLowerCase()));
  const excerpts: string[] = [];

  for (const { 0: match, index } of text.matchAll(new RegExp(sought))) {
    if (visible.has(match.toLowerCase()) || IS_ID.test(match)) continue;

    const name = summary?.matches?.find(([, value]) => value === match)?.[0];
    const before = /[^\s"]*$/.exec(text.slice(Math.max(0, index - MARGIN), index))?.[0] ?? "";
    const after = /^[^\s"]*/.exec(text.slice(index + match.length, index + match.length + MARGIN))?.[0] ?? "";
    const excerpt = name ? `${name}=${match}` : before + match + after;

    for (const one of [match, ...(excerpt.match(sought) ?? [])]) visible.add(one.toLowerCase());
    if (excerpts.push(oneLine(excerpt)) === EXCERPTS_MAX) break;
  }

  return excerpts;
}
