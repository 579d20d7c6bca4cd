// Rewrites the ways in which people type a time range into the few forms that `when.ts` parses.

import { MONTH_NAMES } from "./calendar";

const SEPARATOR: string = / (?:to|until|till|through|thru|-) | ?(?:–|—|->|→|\.{2,3}) ?/.source;
const ANY_SEPARATOR: string = `(?:${SEPARATOR}| ?- ?)`;
const CLOCK: string = /(?:\d{1,2}(?::[\d:.]+)?(?: ?[ap]m)?|noon|midnight)/.source;
const MONTH: string = `(?:${MONTH_NAMES.map((name) => name.slice(0, 3).toLowerCase()).join("|")})[a-z]*\\.?`;

const TIME_THEN_DAY: RegExp = new RegExp(`^(?:at )?(${CLOCK}(?:${ANY_SEPARATOR}${CLOCK})?),? (?:on )?(.+)$`);
const MONTH_THEN_DAYS: RegExp = new RegExp(`^(${MONTH}) (\\d{1,2})${ANY_SEPARATOR}(\\d{1,2})(,? \\d{4})?$`);
const DAYS_THEN_MONTH: RegExp = new RegExp(`^(\\d{1,2})${ANY_SEPARATOR}(\\d{1,2}) (${MONTH}(?: \\d{4})?)$`);

/** Each hyphen costs a parse. No valid range has more. */
const HYPHENS_MAX: number = 8;

/** Returns lower case without filler words, with the day before the time. `isDay` tells whether a text names a day. */
export function normalized(written: string, isDay: (text: string) => boolean): string {
  const text: string = written
    // As in Grafana, `now-6M` counts months.
    .replace(/(now-\d+)M\b/g, "$1mo")
    .toLowerCase()
    .replace(/\s+/g, " ")
    .trim()
    .replace(/^between (.+?) and /, "$1 to ")
    .replace(/^(from|since|on|(in |over |for )?the) /, "")
    .replace(/\b(from|between) (?=\d)/, "")
    .replace(/(?<=\d ?)([ap])\.m\.?/g, "$1m")
    .replace(/(?<=\d)(st|nd|rd|th)\b( of)?/g, "")
    .replace(MONTH_THEN_DAYS, "$1 $2$4 to $1 $3$4")
    .replace(DAYS_THEN_MONTH, "$1 $3 to $2 $3");

  const [, time, day = ""] = TIME_THEN_DAY.exec(text) ?? [];
  return time && isDay(day) ? `${day} ${time}` : text;
}

/** The two sides of "A to B", if the text has a separator that cannot be part of a time. */
export function sidesOf(text: string): [string, string] | undefined {
  const [, start, end] = new RegExp(`^(.+?)(?:${SEPARATOR})(.+)$`).exec(text) ?? [];

  return start && end ? [start, end] : undefined;
}

/** The ways to divide a text at a hyphen or a slash, which also occur in dates. */
export const possibleSidesOf = (text: string): [string, string][] =>
  [...text.matchAll(/(?<=.) ?[-/] ?(?=.)/g)]
    .slice(0, HYPHENS_MAX)
    .map(({ 0: separator, index }) => [text.slice(0, index), text.slice(index + separator.length)]);

/** Completes a start that ends with a bare hour. Before `am` or `pm`, as in `9-11pm`, it gives the shorter range. */
export function withMinutes(start: string, end: string): string {
  const [, day = "", hour] = /^(.+ )?(\d{1,2})$/.exec(start) ?? [];
  if (!hour || !isClock(end)) return start;

  const [, endHour, half] = /^(\d+).*([ap])m$/.exec(end) ?? [];
  if (!half || !isTwelveHour(hour)) return `${day}${hour}:00`;

  const until: number = (Number(endHour) % 12) + (half === "p" ? 12 : 0);
  const hours: number = (until - Number(hour) + 24) % 12 || (end.includes(":") ? 0 : 12);
  return `${day}${(until - hours + 24) % 24}:00`;
}

export const isClock = (text: string): boolean => new RegExp(`^${CLOCK}$`).test(text);

const isTwelveHour = (text: string): boolean => /^([1-9]|1[0-2])$/.test(text);

/** The times of day that the end of a range can mean. In `9 to 5`, it is the afternoon. */
export function clocksOf(end: string): string[] {
  if (isTwelveHour(end)) return [`${end}am`, `${end}pm`];
  if (/^24(:00){0,2}$/.test(end)) return ["0:00"];

  return [/^\d+$/.test(end) ? `${end}:00` : end];
}
