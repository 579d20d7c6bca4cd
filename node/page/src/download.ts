// Exports all matching lines as text, JSON lines or CSV. CSV cells are escaped against formula injection.

import { ask, timestamp, toNs, type StreamsAnswer } from "./api";
import { fieldOf, hostOf, levelOf, linesOf, serviceOf, type Line } from "./line";
import { distinct, warningsOf, type Warning } from "./warnings";

export type Format = "text" | "json" | "csv";

export const FORMATS: readonly (readonly [Format, string, string])[] = [
  ["text", "Text", "txt"], ["json", "JSON lines", "jsonl"], ["csv", "CSV for spreadsheets", "csv"],
];

const PAGE = 5000;

/** `2026-12-18T15:10:44.318123456Z` */
const exact = (line: Line): string => new Date(line.ms).toISOString().replace("Z", `${line.t.slice(-6)}Z`);

/** Quotes a CSV cell. A leading apostrophe keeps spreadsheets from evaluating it as a formula. */
export function cell(text: string): string {
  const safe = /^[=+\-@\t\r\n＝＋－＠]/.test(text) ? `'${text}` : text;
  return `"${safe.replaceAll("\"", "\"\"")}"`;
}

/** Formats lines for a file. */
export function written(lines: readonly Line[], format: Format, columns: readonly string[]): string {
  if (format === "text") return lines.map((line) => `${line.text}\n`).join("");
  if (format === "json") return lines.map((line) => `${JSON.stringify({ time: exact(line), labels: { ...line.stream, ...line.more }, line: line.text })}\n`).join("");
  const row = (line: Line): string[] => [exact(line), levelOf(line), hostOf(line), serviceOf(line), ...columns.map((name) => fieldOf(line, name)), line.text];
  return lines.map((line) => `${row(line).map(cell).join(",")}\r\n`).join("");
}

export function heading(format: Format, columns: readonly string[]): string {
  return format === "csv" ? `\ufeff${["time", "level", "host", "service", ...columns, "line"].map(cell).join(",")}\r\n` : "";
}

/** Fetches all lines, oldest first, and saves them as a file. Returns the warnings of the queries. */
export async function download(
  query: string, from: number, to: number, format: Format, columns: readonly string[], signal: AbortSignal, told: (lines: number) => void,
): Promise<Warning[]> {
  const parts: BlobPart[] = [heading(format, columns)];
  let warnings: Warning[] = [];
  let count = 0;
  // This is the default `limits.max_query_length`.
  const month = toNs(30 * 86_400_000);
  const end = toNs(Math.ceil(to));
  for (let start = toNs(from); start < end; start += month) {
    const stop = start + month < end ? start + month : end;
    let cursor = "start";
    while (cursor) {
      const params = { query, start: timestamp(start), end: timestamp(stop), limit: PAGE, direction: "forward", cursor };
      const answer = await ask<StreamsAnswer>("loki/api/v1/query_range", params, signal);
      const lines = linesOf(answer, true);
      warnings = distinct([...warnings, ...warningsOf(answer)]);
      parts.push(new Blob([written(lines, format, columns)]));
      told((count += lines.length));
      cursor = answer.data.next ?? "";
    }
  }
  const name = `lines-${new Date(from).toISOString().slice(0, 16).replace(":", "")}.${FORMATS.find(([name]) => name === format)?.[2] ?? "txt"}`;
  saveFile(new Blob(parts, { type: "application/octet-stream" }), name);
  return warnings;
}

export function saveFile(file: Blob, name: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(file);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
