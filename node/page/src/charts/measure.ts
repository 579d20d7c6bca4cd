// What a number, a table or a chart computes from log lines, and the LogQL for it.

import { shownName } from "../field-names";
import { isLogQL, isMetric } from "../query";

export const FUNCTIONS = {
  count: "Line count", sum: "Sum", avg: "Average", min: "Minimum", max: "Maximum",
  p50: "Median", p90: "90th percentile", p95: "95th percentile", p99: "99th percentile",
} as const;
export const UNITS = { number: "Number", duration: "Duration (250ms)", bytes: "Size (3MB)" } as const;
export type Unit = keyof typeof UNITS;

export interface Measure {
  readonly function: keyof typeof FUNCTIONS;
  /** The numeric field. A count ignores it. */
  readonly field: string;
  /** The format of the field's values. */
  readonly unit: Unit;
  /** The labels or fields to group by, separated by commas, or empty for a total. */
  readonly by: string;
}

export const ORDERS = { "": "Highest first", lowest: "Lowest first", name: "By name" } as const;

/** Which values a table of top values lists. */
export interface Ranking {
  /** "name" sorts the values with the highest results by their names. */
  readonly order?: keyof typeof ORDERS;
  /** Keeps the groups that have this text in a value, in any case. */
  readonly containing?: string;
}

export const LINE_COUNT: Measure = { function: "count", field: "", unit: "number", by: "" };

export const isMetricQuery = (text: string): boolean => isMetric(text) && isLogQL(text);

/** Whether results can be added up, in which case a missing result means zero. */
export const isAdditive = (measure: Measure): boolean => measure.function === "count" || measure.function === "sum";

export const unitOf = (measure: Measure): Unit => (measure.function === "count" ? "number" : measure.unit);

/** The name that LogQL's parsers give to a field: `http.status` becomes `http_status`. */
export const fieldName = (text: string): string => text.trim().replace(/\W/g, "_").replace(/^\d/, "_$&");

/** The distinct names in a list that is separated by commas or spaces. */
export const groupNames = (by: string): string[] => [...new Set(by.split(/[\s,]+/).filter(Boolean).map(fieldName))];

const BASE_UNITS: Readonly<Record<Unit, string>> = { number: "", duration: " (seconds)", bytes: " (bytes)" };

/** The heading of a column whose values are not formatted. */
export const withBaseUnit = (heading: string, measure: Measure): string => heading + BASE_UNITS[unitOf(measure)];

const keyOf = <K extends string>(options: Readonly<Record<K, string>>, text = ""): K | undefined => (Object.hasOwn(options, text) ? (text as K) : undefined);

/** Reads a measure from untrusted text, such as URL parameters. */
export function readMeasure(given: Readonly<Record<string, string | undefined>>, by: string): Measure {
  return { function: keyOf(FUNCTIONS, given.function) ?? "count", field: fieldName(given.field ?? ""), unit: keyOf(UNITS, given.unit) ?? "number", by };
}

export const readRanking = (given: Readonly<Record<string, string | undefined>>): Required<Ranking> =>
  ({ order: keyOf(ORDERS, given.order) ?? "", containing: given.containing ?? "" });

/** For example `Average of took by service`. */
export function describe(measure: Measure): string {
  const what = measure.function === "count" ? "Lines" : `${FUNCTIONS[measure.function]} of ${shownName(measure.field)}`;
  return measure.by ? `${what} by ${groupNames(measure.by).map(shownName).join(" and ")}` : what;
}

/** The metric query that applies a measure to the lines of a log query, which must extract its fields. */
export function metricQuery(query: string, { function: name, field, unit, by }: Measure, window: string): string {
  const sum = by ? `sum by (${by}) ` : "sum";
  if (name === "count") return `${sum}(count_over_time(${query} ${window}))`;
  const values = `${query} | unwrap ${unit === "number" ? field : `${unit}(${field})`} | __error__="" ${window}`;
  if (name === "sum") return `${sum}(sum_over_time(${values}))`;
  // The range aggregation itself must group. An average of the streams' averages would be wrong.
  return name.startsWith("p") ? `quantile_over_time(0.${name.slice(1)}, ${values}) by (${by})` : `${name}_over_time(${values}) by (${by})`;
}

const SCALES: Readonly<Record<Unit, readonly (readonly [number, string])[]>> = {
  number: [],
  duration: [[3600, " h"], [60, " min"], [1, " s"], [1e-3, " ms"], [1e-6, " µs"], [1e-9, " ns"]],
  bytes: [[1e12, " TB"], [1e9, " GB"], [1e6, " MB"], [1e3, " kB"], [1, " B"]],
};

/** Formats a value with four significant digits, but keeps all digits before the decimal point. */
export function formatValue(value: number | null | undefined, unit: Unit): string {
  if (typeof value !== "number" || !Number.isFinite(value)) return "–";
  const [scale, suffix] = SCALES[unit].find(([scale]) => Math.abs(value) >= scale) ?? [1, ""];
  const digits = Math.abs(value / scale) >= 1000 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 4 };
  return (value / scale).toLocaleString("en", digits) + suffix;
}
