// Exports all matching lines as text, JSON lines or CSV.

import { bounds, hub, SUMMARIES } from "./api";
import { BYTE_ORDER_MARK, csv } from "./csv";
import { exported } from "./export";
import { hostOf, levelOf, metadataOf, oneLine, serviceOf, siteOf, type Line } from "./line";
import { fieldOf } from "./line-fields";
import { FIELDS_STAGE, SITE } from "./query";
import { distinct, type Warning } from "./warnings";
import { rfc3339 } from "./when";

export type Format = "text" | "prefixed" | "json" | "csv";

export const FORMATS: readonly (readonly [Format, string, string])[] = [
  ["text", "Text", "txt"], ["prefixed", "Text with time and source", "txt"], ["json", "JSON lines", "jsonl"], ["csv", "CSV for spreadsheets", "csv"],
];

/** `2026-12-18T15:10:44.318123456Z` */
const utcTime = (line: Line): string => new Date(line.ms).toISOString().replace("Z", `${line.t.slice(-6)}Z`);

const localTime = (line: Line): string => rfc3339(line.ms, line.t.slice(-6));

/** The host and the service, after the site on a hub. Each is one word, so that tools such as `cut` can split the line. */
function sourceOf(line: Line): string {
  const names = [siteOf(line), hostOf(line), serviceOf(line)].filter((name) => name !== undefined);
  return names.map((name) => oneLine(name).replace(/\s/g, "_") || "-").join(" ");
}

/** Formats lines for a file. */
export function written(lines: readonly Line[], format: Format, columns: readonly string[]): string {
  if (format === "text") return lines.map((line) => `${line.text}\n`).join("");
  if (format === "prefixed") return lines.map((line) => `${localTime(line)} ${sourceOf(line)} ${line.text}\n`).join("");
  if (format === "json") return lines.map((line) => `${JSON.stringify({ time: utcTime(line), labels: { ...line.stream, ...metadataOf(line) }, line: line.text })}\n`).join("");
  const row = (line: Line): string[] => [localTime(line), levelOf(line), hostOf(line), serviceOf(line), ...columns.map((name) => fieldOf(line, name) ?? ""), line.text];
  return csv(lines.map(row));
}

export function heading(format: Format, columns: readonly string[]): string {
  return format === "csv" ? BYTE_ORDER_MARK + csv([["time", "level", "host", "service", ...columns, "line"]]) : "";
}

/** Fetches all lines, oldest first, and saves them as a file. Returns the warnings of the queries. */
export async function download(
  query: string, from: number, to: number, format: Format, columns: readonly string[], signal: AbortSignal, told: (lines: number) => void,
): Promise<Warning[]> {
  const parts: BlobPart[] = [heading(format, columns)];
  const needsFields = (format === "csv" || format === "json") && columns.some((name) => name !== SITE || !hub.hasSites);
  let warnings: Warning[] = [];
  let count = 0;

  const params = { query: needsFields ? query + FIELDS_STAGE : query, ...bounds(from, to), direction: "forward", ...(format !== "text" && SUMMARIES) };
  for await (const batch of exported(params, signal)) {
    warnings = distinct([...warnings, ...batch.warnings]);
    parts.push(new Blob([written(batch.lines, format, columns)]));
    told((count += batch.lines.length));
  }

  const name = fileName("lines", from, FORMATS.find(([name]) => name === format)?.[2] ?? "txt");
  saveFile(new Blob(parts, { type: "application/octet-stream" }), name);
  return warnings;
}

/** `lines-2026-11-01T0000.csv`, in the selected zone. */
export const fileName = (name: string, time: number, extension: string): string => `${name}-${rfc3339(time).slice(0, 16).replace(":", "")}.${extension}`;

export function saveFile(file: Blob, name: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(file);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
