// Replaces the dates and times that nodes and sites before release 0.4.0 leave in a mined pattern.

const MONTH = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)";
const WEEKDAY = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)";
const NUMBER = "(?:\\d+|<_>)";
const CLOCK = "\\d\\d:\\d\\d:\\d\\d(?:[.,]\\d+)?";
const TIME = `(?:${CLOCK}|<_>)`;

const FORMATS = [
  // `Dec  9 14:00:00` and `Wed Dec 09 14:00:00`
  `(?:(?:${WEEKDAY}|<_>) )?${MONTH} +${NUMBER} ${TIME}`,
  // The same at the start of a line, in a period with two months.
  `^<_> +${NUMBER} ${TIME}`,
  // `09/Dec/2026:14:00:00`
  `${NUMBER}/${MONTH}/${NUMBER}(?::${TIME})?`,
  // `2026-12-09`, `2026/12/09` and `2026-12-09T14:00:00Z`
  `\\d{4}[-/]\\d\\d[-/]\\d\\d(?:T${CLOCK}(?:Z|[+-]\\d\\d:?\\d\\d)?)?`,
  CLOCK,
];
const TIMESTAMP = new RegExp(`(?<![\\w>:])(?:${FORMATS.join("|")})(?![\\w<:])`, "g");

export const maskTimestamps = (pattern: string): string => pattern.replace(TIMESTAMP, "<_>");
