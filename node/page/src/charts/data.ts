// Runs the metric queries for numbers, tables and charts.

import { Refused, type Labels } from "../api";
import { dropEmpty, findExtraction, type Extraction } from "../extraction";
import { shownName, shownValue, spoken } from "../field-names";
import { atIntervalEnds, overRange, perInterval, windowOf, type IntervalSeries, type Windowed } from "../intervals";
import type { Fetcher } from "../loader";
import { DETECTED_SERVICE, escaped, parserFor, quoted } from "../query";
import { findServiceLabel } from "../services";
import { findSpellings, respell } from "../spelling";
import { timeGrid, type TimeGrid } from "../time-grid";
import type { Range } from "../when";
import { groupFilters, groupKey } from "./group-filters";
import { groupNames, isAdditive, isMetricQuery, metricQuery, type Measure, type Ranking } from "./measure";

export interface DataRequest extends Ranking {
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
  /** The name in a download, and the one in the legend. */
  readonly name: string;
  readonly title: string;
  /** One for each time of the chart. */
  readonly values: (number | null)[];
}

export const seriesName = (labels: Labels, nameOf = spoken): string => Object.entries(labels).map(([name, value]) => `${nameOf(name)} ${value}`).join(", ");

export interface Curves {
  /** The starts and the ends of the intervals, in milliseconds. For a metric query, both are the times of its results. */
  readonly starts: number[];
  readonly times: number[];
  readonly step: number;
  /** The largest first. */
  readonly curves: Curve[];
  /** The number of series, including those that were left out. */
  readonly total: number;
  /** The query, unless the chart needs several. */
  readonly logql: string | undefined;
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

/** Replaces the derived service in the grouping with the stored one, if that suits the lines better. */
export async function withServiceLabel(fetcher: Fetcher, request: DataRequest): Promise<DataRequest> {
  const { query, measure, range } = request;
  const names = groupNames(measure.by);
  if (!names.includes(DETECTED_SERVICE)) return request;

  const by = names.with(names.indexOf(DETECTED_SERVICE), await findServiceLabel(fetcher, query, range)).join();
  return { ...request, measure: { ...measure, by: groupNames(by).join() } };
}

async function extractionOf(fetcher: Fetcher, { query, measure, range }: DataRequest): Promise<Extraction> {
  if (isMetricQuery(query)) return "line";
  return measure.function === "count" ? findExtraction(fetcher, query, groupNames(measure.by), range) : "any";
}

function windowed({ query, measure, containing }: DataRequest, stages: string): Windowed {
  if (isMetricQuery(query)) return () => query;

  const names = groupNames(measure.by);
  const tests = containing ? names.map((name) => `${name}=~${quoted(`(?is).*${escaped(containing)}.*`)}`).join(" or ") : "";
  return (window) => metricQuery(query + stages + (tests && ` | ${tests}`) + dropEmpty(names), measure, window);
}

/** The series of only these groups, and the queries for them. */
async function fetchGroupSeries(
  fetcher: Fetcher, request: DataRequest, extraction: Extraction, groups: readonly Group[], grid: TimeGrid,
): Promise<{ series: IntervalSeries[]; queries: Windowed[] }> {
  const names = groupNames(request.measure.by);
  const [series, queries]: [IntervalSeries[], Windowed[]] = [[], []];

  for (const filter of groupFilters(names, groups.map(({ labels }) => labels))) {
    const query = windowed(request, parserFor(extraction) + filter.stage);
    const keys = new Set(filter.groups.map((labels) => groupKey(names, labels)));
    series.push(...(await perInterval(fetcher, query, request.range, grid)).filter(({ metric }) => keys.has(groupKey(names, metric))));
    queries.push(query);
  }

  return { series, queries };
}

/** The number of groups, without the one that has no value. */
export async function countGroups(fetcher: Fetcher, request: DataRequest, extraction: Extraction): Promise<number> {
  const hasValue = groupNames(request.measure.by).map((name) => `${name}!=""`).join(" or ");
  const query = windowed(request, `${parserFor(extraction)} | ${hasValue}`);
  const [count] = await overRange(fetcher, (window) => `count(${query(window)})`, request.range);
  return Number(count?.value?.[1] ?? 0);
}

/** For each group, its result in each interval of the histogram. */
export async function fetchTrends(
  fetcher: Fetcher, request: DataRequest, extraction: Extraction, groups: readonly Group[],
): Promise<number[][]> {
  const { range, measure: { by } } = request;
  const grid = timeGrid(range.from, range.to);
  const { series } = await fetchGroupSeries(fetcher, request, extraction, groups, grid);
  const names = groupNames(by);
  const byKey = new Map(series.map(({ metric, values }) => [groupKey(names, metric), values]));

  return groups.map(({ labels }) => {
    const values = byKey.get(groupKey(names, labels));
    return grid.edges.slice(1).map((_, index) => values?.get(index) ?? 0);
  });
}

/** The groups with the highest or lowest results over the whole range, in that order. */
export async function fetchGroups(fetcher: Fetcher, request: DataRequest, limit: number, known?: Extraction): Promise<{ groups: Group[]; extraction: Extraction }> {
  const extraction = known ?? await extractionOf(fetcher, request);
  const query = windowed(request, parserFor(extraction));
  const [select, sign] = request.order === "lowest" ? ["bottomk", -1] : ["topk", 1];
  // The user's own query is not wrapped, so that the positions in its errors are correct.
  const series = await overRange(fetcher, isMetricQuery(request.query) ? query : (window) => `${select}(${limit}, ${query(window)})`, request.range);
  const groups = series.map(({ metric, value }) => ({ labels: metric, value: Number(value?.[1]) }));
  return { groups: groups.sort((one, other) => sign * (other.value - one.value)).slice(0, limit), extraction };
}

/** All series, or the largest ones if there are more than `limits.max_query_series`. */
async function fetchSeries(fetcher: Fetcher, request: DataRequest, grid: TimeGrid): Promise<{ series: IntervalSeries[]; total: number; queries: Windowed[] }> {
  const { range, measure: { by } } = request;
  const extraction = await extractionOf(fetcher, request);
  const all = windowed(request, parserFor(extraction));
  try {
    const series = await (isMetricQuery(request.query) ? atIntervalEnds(fetcher, request.query, range, grid) : perInterval(fetcher, all, range, grid));
    return { series, total: series.length, queries: [all] };
  } catch (error) {
    const limit = seriesLimit(error);
    if (!limit || !by) throw error;
    const [{ groups }, [count]] = await Promise.all([
      fetchGroups(fetcher, request, Math.min(SERIES_MAX, limit), extraction), overRange(fetcher, (window) => `count(${all(window)})`, range),
    ]);
    return { ...(await fetchGroupSeries(fetcher, request, extraction, groups, grid)), total: Number(count?.value?.[1]) };
  }
}

export async function fetchCurves(fetcher: Fetcher, request: DataRequest): Promise<Curves> {
  const { measure, range } = request;
  const isMetric = isMetricQuery(request.query);
  const grid = timeGrid(range.from, range.to);
  const { step, edges } = grid;
  const times = edges.slice(1).map((end) => (isMetric ? Math.min(end, range.to) : end));
  const { series, total, queries } = await fetchSeries(fetcher, request, grid);
  const missing = !isMetric && isAdditive(measure) ? 0 : null;
  const curves = series.map(({ metric, values: byIndex }): Curve => {
    const values = times.map((_, index) => byIndex.get(index) ?? missing).map((value) => (Number.isFinite(value) ? value : null));
    const shown = Object.fromEntries(Object.entries(metric).map(([name, value]) => [name, shownValue(name, value)]));
    const describe = (labels: typeof metric, nameOf: typeof spoken): string =>
      seriesName(labels, nameOf) || (measure.by ? `no ${groupNames(measure.by).map(nameOf).join(" or ")}` : "all");
    return { name: describe(metric, spoken), title: describe(shown, shownName), values };
  });
  const size = ({ values }: Curve): number => values.reduce<number>((sum, value) => sum + Math.abs(value ?? 0), 0);
  return {
    starts: isMetric ? times : edges.slice(0, -1),
    times,
    step,
    curves: curves.sort((one, other) => size(other) - size(one)).slice(0, SERIES_MAX),
    total,
    logql: queries.length === 1 ? queries[0]?.(windowOf(step)) : undefined,
  };
}
