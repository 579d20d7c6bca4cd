// Writes CSV in which a spreadsheet evaluates no text as a formula, and rounds no ID.

/** Only what the UI computed is a number. Everything from a log is a string. */
export type Cell = string | number | null | undefined;
export type CsvRow = readonly Cell[];

/** Without it, Excel does not read the file as UTF-8. */
export const BYTE_ORDER_MARK = "\ufeff";

const FORMULA = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/;
/** A spreadsheet drops leading zeros, keeps 15 digits, and reads a hexadecimal ID such as `12e45` as a power of ten. */
const ALTERED_NUMBER = /^(?:0\d+|\d{16,}|\d+e\d+)$/i;

/** Quotes a cell. A leading apostrophe makes a spreadsheet treat it as text. */
export function cell(value: Cell): string {
  if (typeof value !== "string") return Number.isFinite(value) ? String(value) : "";

  const safe = FORMULA.test(value) || ALTERED_NUMBER.test(value) ? `'${value}` : value;
  return `"${safe.replaceAll("\"", "\"\"")}"`;
}

export const csv = (rows: readonly CsvRow[]): string => rows.map((row) => `${row.map(cell).join(",")}\r\n`).join("");
