// Parses calendar periods such as `last month` and `2026-11` into dates. `when.ts` applies the time zone.

export const MONTH_NAMES = ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];

/** As in `Date.UTC`, January is 0, and a month or day outside its range carries over. */
export type CalendarDate = readonly [year: number, month: number, day: number];

export interface Period {
  /** The normalized text, for URLs and saved searches. */
  readonly words: string;
  readonly start: CalendarDate;
  /** The first day after the period. */
  readonly end: CalendarDate;
}

/** Timestamps cannot be negative. */
const YEAR_MIN = 1970;

function months(words: string, year: number, first: number, count: number): Period | undefined {
  return year < YEAR_MIN ? undefined : { words, start: [year, first, 1], end: [year, first + count, 1] };
}

/** Parses `this week` or `previous quarter`. Weeks start on Monday, as in ISO 8601. */
function relativePeriod(text: string, [year, month, day]: CalendarDate): Period | undefined {
  const [, current, unit] = /^(?:(this|current)|last|previous) (day|week|month|quarter|year)$/.exec(text) ?? [];
  if (!unit) return undefined;

  const words = `${current ? "this" : "previous"} ${unit}`;
  if (unit === "day" || unit === "week") {
    const days = unit === "week" ? 7 : 1;
    const elapsed = unit === "week" ? (new Date(Date.UTC(year, month, day)).getUTCDay() + 6) % 7 : 0;
    const first = day - elapsed - (current ? 0 : days);
    return { words, start: [year, month, first], end: [year, month, first + days] };
  }

  const count = unit === "year" ? 12 : unit === "quarter" ? 3 : 1;
  return months(words, year, month - (month % count) - (current ? 0 : count), count);
}

function monthPeriod(year: number, month: number): Period | undefined {
  return month >= 0 && month < 12 ? months(`${year}-${String(month + 1).padStart(2, "0")}`, year, month, 1) : undefined;
}

/** Parses the name of a month or quarter. Without a year, it is the latest one that has begun, or with `last`, that has ended. */
function namedPeriod(text: string, [thisYear, thisMonth]: CalendarDate): Period | undefined {
  const yearLast = text.replace(/^(\d{4})[ -](.+)/, "$2 $1");
  const [, last, quarter, name, givenYear] = /^(last )?(?:q([1-4])|([a-z]{3,})\.?)(?:,? (\d{4}))?$/.exec(yearLast) ?? [];
  const first = quarter ? 3 * (Number(quarter) - 1) : MONTH_NAMES.findIndex((month) => name && month.toLowerCase().startsWith(name));
  if (first < 0) return undefined;

  const count = quarter ? 3 : 1;
  const isAhead = first + (last ? count : 0) > thisMonth;
  const year = givenYear ? Number(givenYear) : thisYear - Number(isAhead);
  return quarter ? months(`${year}-Q${quarter}`, year, first, count) : monthPeriod(year, first);
}

export function parsePeriod(input: string, today: CalendarDate): Period | undefined {
  const text = input.trim().toLowerCase().replace(/\s+/g, " ");
  const [, year, month] = /^(\d{4})(?:-(\d\d?))?$/.exec(text) ?? [];
  if (year) return month ? monthPeriod(Number(year), Number(month) - 1) : months(year, Number(year), 0, 12);

  return relativePeriod(text, today) ?? namedPeriod(text, today);
}
