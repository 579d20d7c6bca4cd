// Converts between a rule's LogQL expression and the fields of the rule editor.

import { isLogQL, isMetric, logql } from "../query";
import { DAY, HOUR, MINUTE, SECOND } from "../when";

/** A condition on the number of lines that a search finds. */
export interface LineCount {
  /** Search terms or a log query. */
  readonly search: string;
  readonly test: "more" | "fewer" | "none";
  readonly threshold: string;
  readonly window: string;
  /** Label names, separated by commas. They apply only to "more", because a stream without lines has no series. */
  readonly by: string;
}

/** A line count, or any LogQL expression. */
export type Condition = LineCount | string;

const STRINGS = /"(?:[^"\\]|\\.)*"|`[^`]*`/gs;
const UNITS = [["y", 365 * DAY], ["w", 7 * DAY], ["d", DAY], ["h", HOUR], ["m", MINUTE], ["s", SECOND], ["ms", 1]] as const;
/** Matches a Prometheus duration, such as `1h30m`. */
export const DURATION_PATTERN = UNITS.map(([unit]) => `(?:(\\d+)${unit})?`).join("");

/** A duration in milliseconds, or 0 if it is invalid. */
export function durationMs(text: string): number {
  const counts = new RegExp(`^${DURATION_PATTERN}$`).exec(text) ?? [];
  return UNITS.reduce((sum, [, length], at) => sum + length * Number(counts[at + 1] ?? 0), 0);
}

/** The structure of a query, without the text in its strings. */
const outline = (query: string): string => query.replace(STRINGS, '""');
/** Ends a comment, which would otherwise swallow what is appended. */
const closed = (query: string): string => (/#.*$/.test(outline(query)) ? `${query}\n` : query);

export function toExpression(condition: Condition): string {
  if (typeof condition === "string") return condition;
  const { search, test, threshold, window, by } = condition;
  const range = `${closed(logql(search, []))} [${window}]`;
  if (test === "none") return `absent_over_time(${range})`;
  if (test === "fewer") return `(sum(count_over_time(${range})) or vector(0)) < ${threshold}`;
  const labels = by.split(/[\s,]+/).filter(Boolean).join(", ");
  return `sum${labels && ` by (${labels}) `}(count_over_time(${range})) > ${threshold}`;
}

const RANGE = String.raw`(?<search>\{.*) \[(?<window>\w+)\]`;
const SHAPES = [
  ["more", String.raw`sum(?: by \((?<by>[\w, ]+)\) )?\(count_over_time\(${RANGE}\)\) > (?<threshold>\d+)`],
  ["fewer", String.raw`\(sum\(count_over_time\(${RANGE}\)\) or vector\(0\)\) < (?<threshold>\d+)`],
  ["none", String.raw`absent_over_time\(${RANGE}\)`],
] as const;

/** The search terms from which a query was generated, or else the query itself. */
function searchTerms(query: string): string {
  const terms = query.match(STRINGS)?.at(-1)?.slice(1, -1).replace(/\\(.)/g, "$1") ?? "";
  return ["", terms].find((text) => logql(text, []) === query) ?? query;
}

/** The fields that produce exactly this expression, or else the expression itself. */
export function fromExpression(expr: string): Condition {
  for (const [test, shape] of SHAPES) {
    const { search = "", window = "", by = "", threshold = "0" } = new RegExp(`^${shape}$`).exec(expr)?.groups ?? {};
    const count = { search: searchTerms(search), test, threshold, window, by };
    if (durationMs(window) && !outline(search).includes("[") && toExpression(count) === expr) return count;
  }
  return expr;
}

/** The condition for a search. It keeps the other fields of `previous`. */
export function fromSearch(search: string, previous?: Condition): Condition {
  if (isMetric(search) && isLogQL(search)) return fromExpression(withThreshold(search));
  if (typeof previous === "object") return { ...previous, search };
  // The alert keeps the labels that the selector fixes, so that receivers and silences can match them.
  const [selector = ""] = outline(logql(search, [])).split("}");
  const by = [...new Set(selector.match(/\w+(?=\s*=\s*")/g))].join(", ");
  return { search, test: "more", threshold: "0", window: "5m", by };
}

function withThreshold(query: string): string {
  const operators = outline(query).replace(/\{[^[]*\[/g, "");
  if (/[<>]|[=!]=|^\s*absent_over_time/.test(operators)) return query;
  return /\b(or|and|unless)\b/.test(operators) ? `(${closed(query)}) > 0` : `${closed(query)} > 0`;
}
