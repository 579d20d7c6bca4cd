// Runs the metric queries for numbers, tables and charts.

import { Refused, type Labels, type Series } from "../api";
import { spoken } from "../complete";
import { inBars } from "../counts";
import { dropEmpty, findExtraction, type Extraction } from "../extraction";
import { overRange, perInterval, windowOf, type Windowed } from "../intervals";
import type { Fetcher } from "../loader";
import { parserFor, quoted } from "../query";
import { findSpellings, respell } from "../spelling";
import { SECOND, type Range } from "../when";
import { groupNames, isAdditive, isMetricQuery, metricQuery, type Measure } from "./measure";

export interface DataRequest {
  /** A log query, or a metric query, which replaces the measure. */
  readonly query: string;
  readonly measure: Measure;
  readonly range: Range;
}

export interface Group {
  readonly labels: Labels;
  readonly value: number;
}

export interface Curve {
  readonly name: string;
  /** One for each time of the chart. */
  readonly values: (number | null)[];
}

export const seriesName = (labels: Labels): string => Object.entries(labels).map(([name, value]) => `${spoken(name)} ${value}`).join(", ");

export interface Curves {
  /** The ends of the intervals, in milliseconds. */
  readonly times: number[];
  readonly step: number;
  /** The largest first. */
  readonly curves: Curve[];
  /** The number of series, including those that were left out. */
  readonly total: number;
  readonly logql: string;
}

/** More series would make drawing and hovering slow. */
const SERIES_MAX = 100;

/** The value of `limits.max_query_series`, if a query failed because of it, and otherwise 0. */
export const seriesLimit = (error: unknown): number => (error instanceof Refused ? Number(/maximum number of series \((\d+)\)/.exec(error.message)?.[1] ?? 0) : 0);

/** The measure of a request, with its names as the lines spell them. */
export async function resolveMeasure(fetcher: Fetcher, { query, measure, range }: DataRequest): Promise<Measure> {
  const names = [...groupNames(measure.by), measure.function === "count" ? "" : measure.field];
  const resolved = respell(measure, await findSpellings(fetcher, query, names, range));
  return { ...resolved, by: groupNames(resolved.by).join() };
}

async function extractionOf(fetcher: Fetcher, { query, measure, range }: DataRequest): Promise<Extraction> {
  if (isMetricQuery(query)) return "line";
  return measure.function === "count" ? findExtraction(fetcher, query, groupNames(measure.by), range) : "any";
}

const windowed = ({ query, measure }: DataRequest, stages: string): Windowed => (window) => (isMetricQuery(query) ? query : metricQuery(query + stages + dropEmpty(groupNames(measure.by)), measure, window));

/** The groups with the highest values over the whole range, in descending order. */
export async function fetchGroups(fetcher: Fetcher, request: DataRequest, limit: number, known?: Extraction): Promise<{ groups: Group[]; extraction: Extraction }> {
  const extraction = known ?? await extractionOf(fetcher, request);
  const query = windowed(request, parserFor(extraction));
  // The user's own query is not wrapped, so that the positions in its errors are correct.
  const series = await overRange(fetcher, isMetricQuery(request.query) ? query : (window) => `topk(${limit}, ${query(window)})`, request.range);
  const groups = series.map(({ metric, value }) => ({ labels: metric, value: Number(value?.[1]) }));
  return { groups: groups.sort((one, other) => other.value - one.value).slice(0, limit), extraction };
}

/** All series, or the largest ones if there are more than `limits.max_query_series`. */
async function fetchSeries(fetcher: Fetcher, request: DataRequest, step: number): Promise<{ series: Series[]; total: number; query: Windowed }> {
  const { range, measure: { by } } = request;
  const extraction = await extractionOf(fetcher, request);
  const all = windowed(request, parserFor(extraction));
  try {
    const series = await perInterval(fetcher, all, range, step);
    return { series, total: series.length, query: all };
  } catch (error) {
    const limit = seriesLimit(error);
    if (!limit || !by) throw error;
    const [{ groups }, [count]] = await Promise.all([
      fetchGroups(fetcher, request, Math.min(SERIES_MAX, limit), extraction), overRange(fetcher, (window) => `count(${all(window)})`, range),
    ]);
    const matchers = ({ labels }: Group): string => `(${groupNames(by).map((name) => `${name}=${quoted(labels[name] ?? "")}`).join(" and ")})`;
    const query = windowed(request, `${parserFor(extraction)} | ${groups.map(matchers).join(" or ")}`);
    return { series: await perInterval(fetcher, query, range, step), total: Number(count?.value?.[1]), query };
  }
}

export async function fetchCurves(fetcher: Fetcher, request: DataRequest): Promise<Curves> {
  const { measure, range } = request;
  const isMetric = isMetricQuery(request.query);
  const { from, to, step } = inBars(range.from, range.to);
  const start = from + step;
  const times = Array.from({ length: (to - from) / step }, (_, index) => Math.min(start + index * step, isMetric ? range.to : to));
  const { series, total, query } = await fetchSeries(fetcher, request, step);
  const missing = !isMetric && isAdditive(measure) ? 0 : null;
  const curves = series.map(({ metric, values: samples = [] }): Curve => {
    const byIndex = new Map(samples.map(([at, value]) => [Math.round((at * SECOND - start) / step), Number(value)]));
    const values = times.map((_, index) => byIndex.get(index) ?? missing).map((value) => (Number.isFinite(value) ? value : null));
    return { name: seriesName(metric) || (measure.by ? `no ${groupNames(measure.by).map(spoken).join(" or ")}` : "all"), values };
  });
  const size = ({ values }: Curve): number => values.reduce<number>((sum, value) => sum + Math.abs(value ?? 0), 0);
  return { times, step, curves: curves.sort((one, other) => size(other) - size(one)).slice(0, SERIES_MAX), total, logql: query(windowOf(step)) };
}
