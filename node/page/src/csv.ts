// Writes CSV in which a spreadsheet evaluates no text as a formula, and rounds no ID.

/** Only what the UI computed is a number. Everything from a log is a string. */
export type Cell = string | number | null | undefined;
export type CsvRow = readonly Cell[];

/** Without it, Excel does not read the file as UTF-8. */
export const BYTE_ORDER_MARK = "\ufeff";

/** A spreadsheet skips some control characters, such as NUL, and would then find a formula behind them. */
const CONTROL = /(?![\t\r\n])\p{Cc}/gu;
const FORMULA = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/;
/** A spreadsheet that expects another separator ignores the quotes, and starts a cell at that separator or a line break. */
const INNER_FORMULA = /([;\t\r\n](?:[^\S\t\r\n]|")*)([=+\-@＝＋－＠])/g;
/** A spreadsheet drops leading zeros, keeps 15 digits, and reads a hexadecimal ID such as `12e45` as a power of ten. Decimals are
 * amounts, and must stay numbers. */
const ALTERED_ID = /^(?:0\d+|\d{16,}|\d+e\d+)$/i;

/** Quotes a cell. A leading apostrophe makes a spreadsheet treat it as text. */
export function cell(value: Cell): string {
  if (typeof value !== "string") return Number.isFinite(value) ? String(value) : "";

  const text = value.replace(CONTROL, (control) => `\\x${control.charCodeAt(0).toString(16).padStart(2, "0")}`);
  const apostrophe = FORMULA.test(text) || ALTERED_ID.test(text) ? "'" : "";
  const safe = apostrophe + text.replace(INNER_FORMULA, "$1'$2");
  return `"${safe.replaceAll("\"", "\"\"")}"`;
}

export const csv = (rows: readonly CsvRow[]): string => rows.map((row) => `${row.map(cell).join(",")}\r\n`).join("");
