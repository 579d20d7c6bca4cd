// Writes CSV in which a spreadsheet evaluates no text as a formula, and rounds no ID.

/** Only what the UI computed is a number. Everything from a log is a string. */
export type Cell = string | number | null | undefined;
export type CsvRow = readonly Cell[];

/** Without it, Excel does not read the file as UTF-8. */
export const BYTE_ORDER_MARK = "\ufeff";

/** The number of digits that a spreadsheet keeps. */
const DIGITS_MAX = 15;

/** A spreadsheet skips some control characters, such as NUL, and would then find a formula behind them. */
const CONTROL = /(?![\t\r\n])\p{Cc}/gu;
const FORMULA = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/;
/** A spreadsheet that expects another separator ignores the quotes, and starts a cell at that separator or a line break. */
const INNER_FORMULA = /([;\t\r\n](?:[^\S\t\r\n]|")*)([=+\-@＝＋－＠])/g;
const NUMBER = /^(\d*)(?:[.,](\d*))?(e[+-]?\d+)?$/i;

/** Whether a spreadsheet reads the text as a number with other digits. A hexadecimal ID such as `12e45` is a power of ten. */
function losesDigits(text: string): boolean {
  const [, whole = "", fraction = "", exponent = ""] = NUMBER.exec(text.trim()) ?? [];
  const digits = whole.length + fraction.length;

  return digits > DIGITS_MAX || (digits > 0 && exponent !== "") || /^0./.test(whole) || fraction.endsWith("0");
}

/** Quotes a cell. A leading apostrophe makes a spreadsheet treat it as text. */
export function cell(value: Cell): string {
  if (typeof value !== "string") return Number.isFinite(value) ? String(value) : "";

  const text = value.replace(CONTROL, (control) => `\\x${control.charCodeAt(0).toString(16).padStart(2, "0")}`);
  const apostrophe = FORMULA.test(text) || losesDigits(text) ? "'" : "";
  const safe = apostrophe + text.replace(INNER_FORMULA, "$1'$2");
  return `"${safe.replaceAll("\"", "\"\"")}"`;
}

export const csv = (rows: readonly CsvRow[]): string => rows.map((row) => `${row.map(cell).join(",")}\r\n`).join("");
