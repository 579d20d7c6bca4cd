// Converts between a rule's LogQL expression and the fields of the rule editor.

import { groupNames, LINE_COUNT, metricQuery, readMeasure, type Measure } from "../charts/measure";
import { dropEmpty, type Extraction } from "../extraction";
import { FIELDS_STAGE, isMetric, LEVEL, logql, parserFor, searchStage } from "../query";
import { DAY, HOUR, MINUTE, SECOND } from "../when";

/** A condition on the lines that a search finds. */
export interface Threshold extends Measure {
  /** Search terms or a log query. */
  readonly search: string;
  readonly test: "more" | "fewer" | "none";
  readonly threshold: string;
  readonly window: string;
  readonly extraction: Extraction;
  /** How long the alert for a group without lines lasts. */
  readonly forgetAfter?: string;
}

/** Each evaluation counts the lines of this period, so a longer one costs more. */
export const FORGET_AFTER = "7d";

/** The fields of the form, or any LogQL expression. */
export type Condition = Threshold | string;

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

/** The labels to which the selector of a search gives one value. */
function fixedLabels(search: string): string[] {
  const [selector = ""] = outline(logql(search, [])).split("}");
  return selector.match(/\w+(?=\s*=\s*")/g) ?? [];
}

/** The grouping names that can have several values. */
export const varyingNames = ({ search, by }: Threshold): string[] => groupNames(by).filter((name) => !fixedLabels(search).includes(name));

export function logQuery(condition: Threshold): string {
  const query = closed(logql(condition.search, []));
  return query.includes(LEVEL) || varyingNames(condition).includes(LEVEL) ? query : withoutEmptySearch(query);
}

/** An empty search only defines the level. A rule without it is plain LogQL. */
const withoutEmptySearch = (query: string): string => query.replace(`}${searchStage("")}`, "}");

/** The parsers in rules that earlier releases saved. The form replaces them with `FIELDS_STAGE`. */
const LEGACY_PARSERS = [
  " | regexp `^(?P<_prefix>[^{]+)[{]` | line_format `{{trimPrefix ._prefix __line__}}` | json | line_format `{{._prefix}}{{__line__}}` | drop _prefix",
  " | json",
].map((json) => `${json} | logfmt | drop __error__, __error_details__`);

/** The stages that extract the fields of a condition. Stream labels need no parser, and are never empty. */
const fieldStages = (condition: Threshold, parser: string): string => parser && parser + dropEmpty(varyingNames(condition));

export const toExpression = (condition: Condition): string => (typeof condition === "string" ? condition : expressionWith(condition, parserFor(condition.extraction)));

function expressionWith(condition: Threshold, parser: string): string {
  const { test, threshold, window, forgetAfter = FORGET_AFTER } = condition;
  const lines = logQuery(condition) + fieldStages(condition, parser);
  const measure = { ...condition, by: groupNames(condition.by).join(", ") };
  const absence = `absent_over_time(${lines} [${window}])`;

  if (test === "none" && varyingNames(condition).length) {
    // A group without lines has no series, so earlier lines name the groups. If there are none, the whole search is absent.
    const earlier = metricQuery(lines, measure, `[${forgetAfter}] offset ${window}`);
    return `(${earlier} unless ${metricQuery(lines, measure, `[${window}]`)}) or on () ${absence}`;
  }

  if (test === "more" || measure.function !== "count" || varyingNames(condition).length) {
    return `${metricQuery(lines, measure, `[${window}]`)} ${test === "more" ? ">" : "<"} ${threshold}`;
  }
  return test === "none" ? absence : `(sum(count_over_time(${lines} [${window}])) or vector(0)) < ${threshold}`;
}

/** The search terms from which a query was generated, or else the query itself. */
function searchTerms(query: string): string {
  const terms = query.match(STRINGS)?.at(-1)?.slice(1, -1).replace(/\\(.)/g, "$1") ?? "";
  return ["", terms].find((text) => [logql(text, []), withoutEmptySearch(logql(text, []))].includes(query)) ?? query;
}

/** The fields that produce exactly this expression, apart from a legacy parser, or else the expression itself. */
export function fromExpression(expr: string): Condition {
  // Blanking the strings keeps the offsets of everything else.
  const bare = expr.replace(STRINGS, (text) => `"${" ".repeat(text.length - 2)}"`);
  const [, by = ""] = /by \(([\w, ]*)\)/.exec(bare) ?? [];
  const [, name, percentile] = /([a-z]+)_over_time\((?:0\.(\d+),)?/.exec(bare) ?? [];
  const [, unit, field] = /unwrap (?:(\w+)\()?(\w+)/.exec(bare) ?? [];
  const [, window = ""] = /\[(\w+)\]\)/.exec(bare) ?? [];
  const [, forgetAfter] = /\[(\w+)\] offset /.exec(bare) ?? [];
  const measure = readMeasure({ function: percentile ? `p${percentile}` : name, field, unit }, by);
  const [, operator, threshold = "0"] = (measure.function === "count" ? / ([<>]) (\d+)$/ : / ([<>]) (-?[\d.]+)$/).exec(bare) ?? [];
  const test = operator === ">" ? "more" : operator ? "fewer" : "none";
  const lines = expr.slice(bare.indexOf("{"), bare.search(/ \| unwrap | \[/));
  const whole: Threshold = { ...measure, search: lines, test, threshold, window, extraction: "line", ...(forgetAfter && { forgetAfter }) };
  const parser = [FIELDS_STAGE, ...LEGACY_PARSERS].find((one) => lines.endsWith(fieldStages(whole, one))) ?? "";
  const condition: Threshold = { ...whole, search: searchTerms(lines.slice(0, lines.length - fieldStages(whole, parser).length)), extraction: parser ? "any" : "line" };
  return durationMs(window) && expressionWith(condition, parser) === expr ? condition : expr;
}

/** The condition for a search and the measure of its view. It keeps the other fields of `previous`. */
export function fromSearch(search: string, previous?: Condition, measure = LINE_COUNT): Condition {
  if (isMetric(search)) return fromExpression(withThreshold(search));
  if (typeof previous === "object") return { ...previous, search };
  // The alert keeps the labels that the selector fixes, so that receivers and silences can match them.
  const by = groupNames([...fixedLabels(search), measure.by].join()).join(", ");
  return { ...measure, search, test: "more", threshold: "0", window: "5m", by, extraction: "line" };
}

function withThreshold(query: string): string {
  const operators = outline(query).replace(/\{[^[]*\[/g, "");
  if (/[<>]|[=!]=|^\s*absent_over_time/.test(operators)) return query;
  return /\b(or|and|unless)\b/.test(operators) ? `(${closed(query)}) > 0` : `${closed(query)} > 0`;
}
