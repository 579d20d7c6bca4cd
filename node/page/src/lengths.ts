// Parses and names lengths of time, such as `1h30m` and `two months`.

export type Unit = "s" | "m" | "h" | "d" | "w" | "mo" | "y";

export interface Length {
  readonly count: number;
  readonly unit: Unit;
}

/** The seconds of a month apply only to a fraction of one, or together with a shorter unit. */
export const UNITS: Readonly<Record<Unit, { readonly seconds: number; readonly name: string; readonly spelling: RegExp }>> = {
  s: { seconds: 1, name: "second", spelling: /^(s|secs?|seconds?)$/ },
  m: { seconds: 60, name: "minute", spelling: /^(m|mins?|minutes?)$/ },
  h: { seconds: 3600, name: "hour", spelling: /^(h|hrs?|hours?)$/ },
  d: { seconds: 86_400, name: "day", spelling: /^(d|days?)$/ },
  w: { seconds: 7 * 86_400, name: "week", spelling: /^(w|wks?|weeks?)$/ },
  mo: { seconds: 30 * 86_400, name: "month", spelling: /^(mos?|mths?|months?)$/ },
  y: { seconds: 365 * 86_400, name: "year", spelling: /^(y|yrs?|years?)$/ },
};

const NUMBERS: readonly string[] = "one two three four five six seven eight nine ten eleven twelve".split(" ");
const PART: RegExp = /(\d{1,9}(?:\.\d+)?) ?([a-z]+)(?:,? and |,? |(?=\d)|$)/gy;

/** Gives each unit a count in digits. */
const withDigits = (text: string): string =>
  text
    .replace(/^half an? /, "0.5 ")
    .replace(/\ban? /g, "1 ")
    .replace(/\b[a-z]+(?= )/g, (word) => (NUMBERS.includes(word) ? String(NUMBERS.indexOf(word) + 1) : word))
    .replace(/^(?=[a-z])/, "1")
    .replace(/(?<=\dh\d\d)$/, "m");

/** Parses a text in lower case. A sum or a fraction becomes a whole number of one unit, so `1h30m` is 90 minutes. */
export function parseLength(written: string): Length | undefined {
  const text: string = withDigits(written);
  const matches: RegExpExecArray[] = [...text.matchAll(PART)];
  if (matches.map(([part]) => part).join("") !== text) return undefined;

  const parts: Length[] = [];
  for (const [, count, name = ""] of matches) {
    const unit: Unit | undefined = (Object.keys(UNITS) as Unit[]).find((one) => UNITS[one].spelling.test(name));
    if (!unit) return undefined;
    parts.push({ count: Number(count), unit });
  }

  const length: Length = sumOf(parts);
  return length.count > 0 ? length : undefined;
}

function sumOf(parts: readonly Length[]): Length {
  const [first] = parts;
  if (first && parts.length === 1 && Number.isInteger(first.count)) return first;

  const total = (size: (unit: Unit) => number): number => parts.reduce((sum, { count, unit }) => sum + count * size(unit), 0);
  const months: number = total((unit) => (unit === "y" ? 12 : unit === "mo" ? 1 : Number.NaN));
  if (Number.isInteger(months)) return { count: months, unit: "mo" };

  const seconds: number = Math.round(total((unit) => UNITS[unit].seconds));
  const unit: Unit = (["d", "h", "m"] as const).find((one) => seconds % UNITS[one].seconds === 0) ?? "s";
  return { count: seconds / UNITS[unit].seconds, unit };
}

/** The length in the `words` of a range. */
export function lengthOf(words: string): Length | undefined {
  const [, count, unit] = /^(\d+)(mo|[smhdwy])$/.exec(words) ?? [];

  return unit ? { count: Number(count), unit: unit as Unit } : undefined;
}

export const wordsOf = ({ count, unit }: Length): string => `${count}${unit}`;

/** The text after "Last". A single month keeps its count, because "last month" is the previous calendar month. */
export function nameOf({ count, unit }: Length): string {
  const { name } = UNITS[unit];

  return count !== 1 ? `${count} ${name}s` : unit === "mo" ? `1 ${name}` : name;
}
