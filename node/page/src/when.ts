// Parses and formats times and time ranges in the selected time zone.

import { MONTH_NAMES, parsePeriod, type CalendarDate } from "./calendar";
import { lengthOf, nameOf, parseLength, UNITS, wordsOf, type Length } from "./lengths";
import { clocksOf, isClock, normalized, possibleSidesOf, sidesOf, withMinutes } from "./range-text";

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;
/** The default `limits.max_query_length`. It applies to range and label queries, but not to instant queries. */
export const QUERY_LENGTH_MAX = 30 * DAY;

/** A time range. `words` is a duration such as "1h", a calendar period such as "previous month", or empty for two fixed times. */
export interface Range {
  readonly words: string;
  readonly from: number;
  readonly to: number;
}

/** The selected time zone. It is empty for the browser's zone, to avoid the slow first use of `Intl`. */
export const zone = { name: "" };
/** The name of the browser's time zone. */
export const ownZone = (): string => Intl.DateTimeFormat().resolvedOptions().timeZone || "UTC";

/** The name of the selected time zone, unless it is the browser's. A zone can have several names. */
export function foreignZone(): string {
  return zone.name && format({}).resolvedOptions().timeZone !== ownZone() ? zone.name : "";
}

const formats = new Map<string, Intl.DateTimeFormat>();

function format(options: Intl.DateTimeFormatOptions): Intl.DateTimeFormat {
  const key = zone.name + JSON.stringify(options);
  let found = formats.get(key);
  if (!found) formats.set(key, (found = new Intl.DateTimeFormat("en-GB", { ...options, timeZone: zone.name || undefined })));
  return found;
}

const offsets = new Map<string, number>();
/** Caches the last result, because consecutive lines have similar times. */
let latest = { quarter: Number.NaN, zone: "", offset: 0 };

/** The zone's UTC offset in milliseconds. Offsets change only on quarter hours. */
export function offset(at: number): number {
  const quarter = Math.floor(at / (15 * MINUTE));
  if (latest.quarter !== quarter || latest.zone !== zone.name) latest = { quarter, zone: zone.name, offset: lookUp(quarter) };
  return latest.offset;
}

function lookUp(quarter: number): number {
  const moment = quarter * 15 * MINUTE;
  if (!zone.name) return -new Date(moment).getTimezoneOffset() * MINUTE;
  const key = `${zone.name} ${quarter}`;
  const known = offsets.get(key);
  if (known !== undefined) return known;
  if (offsets.size > 10_000) offsets.clear();
  const part: Record<string, number> = {};
  const fields = { year: "numeric", month: "numeric", day: "numeric", hour: "numeric", minute: "numeric", second: "numeric", hourCycle: "h23" } as const;
  for (const { type, value } of format(fields).formatToParts(moment)) part[type] = Number(value);
  const shown = Date.UTC(part.year ?? 0, (part.month ?? 1) - 1, part.day, part.hour, part.minute, part.second);
  offsets.set(key, shown - moment);
  return shown - moment;
}

/** The local time, such as `2026-12-18T15:10:44.318`. */
function local(at: number): string {
  return new Date(at + offset(at)).toISOString().slice(0, 23);
}

/** `2026-12-18T15:10:44.318+01:00`. `digits` continue the fraction below a millisecond. */
export function rfc3339(at: number, digits = ""): string {
  const ahead = offset(at);
  const suffix = ahead ? `${ahead < 0 ? "-" : "+"}${new Date(Math.abs(ahead)).toISOString().slice(11, 16)}` : "Z";
  return local(at) + digits + suffix;
}

/** `15:10:44.318` */
export const clock = (at: number): string => local(at).slice(11);
/** `15:10` */
export const minutes = (at: number): string => local(at).slice(11, 16);
/** The number of local days since 1970. */
export const dayNumber = (at: number): number => Math.floor((at + offset(at)) / DAY);

const DAY_NAMES = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/** `Friday 18 December 2026`. It avoids `Intl`, whose first use would interrupt scrolling. */
export function dayName(at: number): string {
  const date = new Date(at + offset(at));
  return [DAY_NAMES[date.getUTCDay()], date.getUTCDate(), MONTH_NAMES[date.getUTCMonth()], date.getUTCFullYear()].join(" ");
}

/** `18 Dec` */
export const dayShort = (at: number): string => dayName(at).replace(/^\w+ (\d+ \w{3}).*/, "$1");

/** Converts a local time, given as if it were UTC, to a timestamp. When the clocks change, a repeated time means its first
 * occurrence, and a skipped time moves forward. */
export function fromLocal(time: number): number {
  const withOldOffset = time - offset(time - DAY);
  const withNewOffset = time - offset(time + DAY);
  return [withOldOffset, withNewOffset].find((at) => at + offset(at) === time) ?? withOldOffset;
}

/** Converts a local date and time to a timestamp. */
function moment(year: number, month: number, day: number, hour = 0, minute = 0, second = 0, ms = 0): number {
  return fromLocal(Date.UTC(year, month, day, hour, minute, second, ms));
}

function dateOf(at: number): CalendarDate {
  const date = new Date(at + offset(at));
  return [date.getUTCFullYear(), date.getUTCMonth(), date.getUTCDate()];
}

/** A local day does not always have 24 hours. */
const endOfDay = (at: number): number => fromLocal((dayNumber(at) + 1) * DAY);

/** The part of a calendar period, such as "last month", that is in the past. */
export function calendarRange(text: string, now = Date.now()): Range | undefined {
  const period = parsePeriod(text, dateOf(now));
  if (!period) return undefined;

  const from = Math.max(0, moment(...period.start));
  return from < now ? { words: period.words, from, to: Math.min(now, moment(...period.end)) } : undefined;
}

/** `November 2026`, if the range is exactly that month. */
function monthLabel({ from, to }: Range): string | undefined {
  const [year, month] = dateOf(from);
  return from === moment(year, month, 1) && to === moment(year, month + 1, 1) ? `${MONTH_NAMES[month]} ${year}` : undefined;
}

/** Formats a time, with the date only if it is not today. */
export function brief(at: number, now = Date.now()): string {
  const time = local(at).slice(11, 19).replace(/:00$/, "");
  if (dayNumber(at) === dayNumber(now)) return time;
  const year = local(at).slice(0, 4) === local(now).slice(0, 4) ? "" : ` ${local(at).slice(0, 4)}`;
  return `${dayShort(at)}${year} ${time}`;
}

/** The label of a time range. */
export function shown(range: Range, now = Date.now()): string {
  const isNow = Math.abs(now - range.to) < 2 * MINUTE;
  if (range.words === "all") return isNow ? "All time" : `All time until ${brief(range.to, now)}`;
  if (range.words && isNow && !calendarRange(range.words, now)) return `Last ${spoken(range.words)}`;

  const to = dayNumber(range.from) === dayNumber(range.to) ? brief(range.to, range.from) : brief(range.to, now);
  return monthLabel(range) ?? (isNow ? `Since ${brief(range.from, now)}` : `${brief(range.from, now)} – ${to}`);
}

/** A range as the user could type it. */
export function typedRange({ words, from, to }: Range, now = Date.now()): string {
  if (words && Math.abs(last(words, now).to - to) < 2 * MINUTE) return words;

  return [from, to].map((at) => local(at).replace("T", " ").replace(/(:00)?\.000$/, "")).join(" to ");
}

function spoken(words: string): string {
  const length = lengthOf(words);
  return length ? nameOf(length) : words;
}

/** The time that is a length before `now`. Months follow the calendar, so one month before 31 March is the end of February. */
function before({ count, unit }: Length, now: number): number {
  if (unit !== "mo") return Math.max(0, now - count * UNITS[unit].seconds * SECOND);

  const [year, month, day] = dateOf(now);
  if (count > 12 * (year - 1970) + month) return 0;

  const date = Math.min(Date.UTC(year, month - count, day), Date.UTC(year, month - count + 1, 0));
  return Math.max(0, fromLocal(date + ((now + offset(now)) % DAY)));
}

/** Parses the length of a range that ends now, such as `last 2 hours`, `-2h` or `now-2h`. */
const recentLength = (text: string): Length | undefined => parseLength(text.replace(/^(last |past |previous (?=\d)|(now ?)?- ?)/, ""));

/** A length of time in words: `a minute`, `20 seconds`. */
export function lasted(ms: number): string {
  const { seconds, name } = [UNITS.d, UNITS.h, UNITS.m].find((unit) => ms >= unit.seconds * SECOND * 0.95) ?? UNITS.s;
  const count = ms < SECOND ? Math.round(ms / 10) / 100 : Math.round(ms / (seconds * SECOND));
  return count === 1 ? `${name === "hour" ? "an" : "a"} ${name}` : `${count} ${name}s`;
}

const MONTHS = MONTH_NAMES.map((name) => name.slice(0, 3).toLowerCase());
const DAYS = DAY_NAMES.map((name) => name.slice(0, 3).toLowerCase());
/** A parsed time. `length` is the precision with which it was written. */
interface Moment {
  at: number;
  length: number;
}

/** Parses a time. An ambiguous one is taken to be in the past. */
export function readMoment(written: string, now = Date.now()): Moment | undefined {
  let text = written.trim().toLowerCase();
  if (text === "now") return { at: now, length: 0 };
  const ago = recentLength(text.replace(/ ago$/, ""));
  if (ago) return { at: before(ago, now), length: 0 };
  if (/^\d{9,10}(\.\d+)?$/.test(text)) return { at: Number(text) * SECOND, length: SECOND };
  if (/^\d{12,19}$/.test(text)) return { at: Number(text.slice(0, text.length - digitsBelowMs(text.length))), length: 1 };
  // In `2026-12-18 10:00-11:00`, the hyphen separates two times. After seconds, it starts an offset.
  text = text.replace(/^(\d{4}-\d\d-\d\d)[ t]([\d:.]+) ?(?:z|utc|gmt)$/, "$1t$2z").replace(/^(\d{4}-\d\d-\d\d) ([\d:.]+) ?(\+\d\d:?\d\d|-\d{4}|(?<=:\d\d:[\d.]+ ?)-\d\d:\d\d)$/, "$1t$2$3");
  if (/^[\d-]+t[\d:.]+(z|[+-]\d\d:?\d\d)$/.test(text)) {
    const at = Date.parse(text.toUpperCase());
    return Number.isNaN(at) ? undefined : { at, length: SECOND };
  }
  // After the time of day is removed, the rest of the text is the date.
  let [hour, minute, second, ms, length] = [0, 0, 0, 0, DAY];
  const time = /(?:^|[ t,]|\bat )(?:(\d{1,2}):(\d\d)(?::(\d\d)(?:[.,](\d{1,3})\d{0,6})?)? ?(am|pm)?|(\d{1,2}) ?(am|pm)|(noon)|(midnight))$/.exec(text);
  if (time) {
    text = text.slice(0, time.index).replace(/[ ,]+(at)?$/, "");
    [hour, minute, second] = [Number(time[1] ?? time[6] ?? 0), Number(time[2] ?? 0), Number(time[3] ?? 0)];
    ms = Number((time[4] ?? "").padEnd(3, "0"));
    const half = time[5] ?? time[7];
    if (half && (hour < 1 || hour > 12)) return undefined;
    if (half) hour = (hour % 12) + (half === "pm" ? 12 : 0);
    if (time[8]) hour = 12;
    length = time[3] ? SECOND : time[1] ? MINUTE : HOUR;
  }
  if (hour > 23 || minute > 59 || second > 59) return undefined;
  const day = readDay(text, now);
  if (!day) return undefined;
  let at = moment(day[0], day[1], day[2], hour, minute, second, ms);
  // A time of day that is still to come means yesterday.
  if (!text && at > now) at = moment(day[0], day[1], day[2] - 1, hour, minute, second, ms);
  return { at, length };
}

const digitsBelowMs = (digits: number): number => (digits >= 18 ? 6 : digits >= 15 ? 3 : 0);

function readDay(text: string, now: number): [number, number, number] | undefined {
  const [year, month, today] = local(now).slice(0, 10).split("-").map(Number) as [number, number, number];
  if (text === "" || text === "today") return [year, month - 1, today];
  if (text === "yesterday") return [year, month - 1, today - 1];
  const named = DAYS.indexOf(text.replace(/^last /, "").slice(0, 3));
  if (named >= 0 && /^(last )?(sun|mon|tues?|wed(nes)?|thu(rs)?|fri|satur|sat)(day)?$/.test(text)) {
    const weekday = new Date(Date.UTC(year, month - 1, today)).getUTCDay();
    return [year, month - 1, today - ((weekday - named + 7) % 7 || 7)];
  }
  const iso = /^(\d{4})[-/](\d{1,2})[-/](\d{1,2})$/.exec(text.replace(/^(\d{1,2})\.(\d{1,2})\.(\d{4})$/, "$3-$2-$1"));
  const spelled = /^(\d{1,2})\.? ?([a-z]{3})[a-z]*\.?(?: (\d{4}))?$/.exec(text) ?? undefined;
  const turned = /^([a-z]{3})[a-z]*\.? (\d{1,2})(?:,? (\d{4}))?$/.exec(text) ?? undefined;
  if (iso) return valid(Number(iso[1]), Number(iso[2]) - 1, Number(iso[3]));
  const [name, day, said] = spelled ? [spelled[2], spelled[1], spelled[3]] : turned ? [turned[1], turned[2], turned[3]] : [];
  const index = MONTHS.indexOf(name ?? "");
  if (index < 0) return undefined;
  const isAhead = index > month - 1 || (index === month - 1 && Number(day) > today);
  return valid(said ? Number(said) : year - (isAhead ? 1 : 0), index, Number(day));
}

function valid(year: number, month: number, day: number): [number, number, number] | undefined {
  const date = new Date(Date.UTC(year, month, day));
  return date.getUTCMonth() === month && date.getUTCDate() === day ? [year, month, day] : undefined;
}

/** A time range and its description. */
export interface Offer {
  says: string;
  range: Range;
}

/** The range for the `words` of a `Range`, such as "1h", "all" or "previous month". */
export function last(words: string, now = Date.now()): Range {
  const period = calendarRange(words, now);
  if (period) return period;

  return { words, from: words === "all" ? 0 : before(lengthOf(words) ?? { count: 1, unit: "h" }, now), to: now };
}

/** The first time after `from` at which the clock shows `end`. */
function nextClock(end: string, from: number): number | undefined {
  const times = [from, endOfDay(from)].flatMap((day) => clocksOf(end).map((time) => readMoment(`${local(day).slice(0, 10)} ${time}`)?.at ?? Number.NaN));
  const [sameDay = Number.NaN] = times;

  // `15:20 to 15:10` is more likely a mistake than almost a day.
  return end.includes(":") && sameDay < from && from - sameDay < HOUR ? undefined : times.find((at) => at > from);
}

/** Parses the end of a range. One that names a day or a longer period includes all of it. */
function readEnd(end: string, from: number, now: number): number | undefined {
  const endAt = (today: number): number | undefined => {
    const time = readMoment(end, today);
    return time?.length === DAY ? endOfDay(time.at) : time?.at;
  };
  const to = calendarRange(end, now)?.to ?? endAt(now);

  // On a Wednesday, the latest Friday is before the start of `monday to friday`.
  return to !== undefined && to <= from && DAYS.includes(end.slice(0, 3)) ? endAt(from + 7 * DAY) : to;
}

/** Parses the two sides of "A to B". The end can omit the date, as in "yesterday 22:00 to 6:00". */
function readBounds([start, end]: readonly [string, string], now: number): Offer[] {
  const period = calendarRange(start, now);
  const first = period ? { at: period.from, length: DAY } : (readMoment(start, now) ?? readMoment(withMinutes(start, end), now));
  // After a date, a bare number is no hour: `2026-02-30` is not a range.
  if (!first || first.at < 0 || (first.length === DAY && /^\d{1,2}$/.test(end))) return [];

  const from = first.at;
  const to = isClock(end) ? nextClock(end, from) : readEnd(end, from, now);
  return to !== undefined && from < to ? [{ says: `${brief(from, now)} until ${brief(to, now)}`, range: { words: "", from, to } }] : [];
}

/** The possible meanings of a typed time range, most likely first. */
export function readRange(written: string, now = Date.now()): Offer[] {
  const text = normalized(written, (day) => readDay(day, now) !== undefined);
  if (/^(all( time)?|everything|ever)$/.test(text)) return [{ says: "All time", range: last("all", now) }];

  const period = calendarRange(text, now);
  if (period && /^\s*since /i.test(written)) return readBounds([text, "now"], now);

  const periods: Offer[] = period ? [{ says: shown(period, now), range: period }] : [];
  const length = recentLength(text.replace(/^(now-.+) to now$/, "$1"));
  const lengths: Offer[] = length ? [{ says: `Last ${nameOf(length)}`, range: last(wordsOf(length), now) }] : [];
  // "Last week" is seven days, but "last month" is the previous month.
  if (period || length) return length?.unit === "mo" ? [...periods, ...lengths] : [...lengths, ...periods];

  const sides = sidesOf(text);
  if (sides) return readBounds(sides, now);

  const found = readMoment(text, now);
  if (!found) return possibleSidesOf(text).flatMap((possible) => readBounds(possible, now)).slice(0, 1);
  if (found.at < 0 || found.at >= now) return [];

  const only = Math.max(found.length, MINUTE);
  const since = { says: `${dayName(found.at)}, ${minutes(found.at)}, until now`, range: { words: "", from: found.at, to: now } };
  if (found.length === 0) return [since];
  const end = Math.min(only === DAY ? endOfDay(found.at) : found.at + only, now);
  const name = only === DAY ? "Only that day" : only === HOUR ? "Only that hour" : "Only that minute";
  const alone = { says: `${name}: ${brief(found.at, now)} to ${brief(end, now)}`, range: { words: "", from: found.at, to: end } };
  const around = { says: `Five minutes around ${brief(found.at, now)}`, range: { words: "", from: found.at - 2.5 * MINUTE, to: Math.min(found.at + 2.5 * MINUTE, now) } };
  return only === DAY ? [since, alone] : [since, alone, around];
}
