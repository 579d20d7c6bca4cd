// Runs the metric queries for numbers, tables and charts.

import type { Labels, NumbersAnswer, Series } from "../api";
import { spoken } from "../complete";
import { inBars } from "../counts";
import type { Fetcher } from "../loader";
import { withField } from "../query";
import { SECOND, type Range } from "../when";
import { rangeSeries } from "./long-ranges";
import { isAdditive, isMetricQuery, metricQuery, type Measure } from "./measure";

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

/** Evaluates a request. A count parses the lines only if some have no label or metadata to group by, because parsing is slow. */
async function evaluate(
  { query, measure }: DataRequest, ms: number, run: (logql: string) => Promise<Series[]>,
): Promise<{ series: Series[]; logql: string; isParsed: boolean }> {
  if (isMetricQuery(query)) return { series: await run(query), logql: query, isParsed: false };
  const isParsed = measure.function !== "count";
  const plain = metricQuery(query, measure, ms);
  const series = await run(plain);
  if (isParsed || !measure.by || series.every(({ metric }) => metric[measure.by])) return { series, logql: plain, isParsed };
  const logql = metricQuery(withField(query, measure.by), measure, ms);
  return { series: await run(logql), logql, isParsed: true };
}

/** The groups with the highest values over the whole range, in descending order. */
export async function fetchGroups(fetcher: Fetcher, request: DataRequest, limit: number): Promise<{ groups: Group[]; isParsed: boolean }> {
  const { from, to } = request.range;
  // The user's own query is not wrapped, so that the positions in its errors are correct.
  const top = (logql: string): string => (logql === request.query ? logql : `topk(${limit}, ${logql})`);
  const run = async (logql: string): Promise<Series[]> => (await fetcher<NumbersAnswer>("query", { query: top(logql), time: to / SECOND })).data.result;
  const { series, isParsed } = await evaluate(request, to - from, run);
  const groups = series.map(({ metric, value }) => ({ labels: metric, value: Number(value?.[1]) }));
  return { groups: groups.sort((one, other) => other.value - one.value).slice(0, limit), isParsed };
}

/** The series over time, the largest first. `times` are the ends of the intervals, in milliseconds. */
export async function fetchCurves(fetcher: Fetcher, request: DataRequest): Promise<{ times: number[]; step: number; curves: Curve[]; logql: string }> {
  const { query, measure, range } = request;
  // The node evaluates a query at multiples of the step, so the last interval can end in the future.
  const { from, to: end, step } = inBars(range.from, range.to);
  const start = from + step;
  const times = Array.from({ length: (end - from) / step }, (_, index) => start + index * step);
  const { series, logql } = await evaluate(request, step, (logql) => rangeSeries(fetcher, logql, start, end, step));
  const missing = !isMetricQuery(query) && isAdditive(measure) ? 0 : null;
  // A query with a short window has no result in the future. That does not mean that its series have ended.
  if (missing === null && end > Date.now() && !series.some(({ values }) => values?.at(-1)?.[0] === end / SECOND)) times.pop();
  const curves = series.map(({ metric, values: samples = [] }): Curve => {
    const byIndex = new Map(samples.map(([at, value]) => [Math.round((at * SECOND - start) / step), Number(value)]));
    const values = times.map((_, index) => byIndex.get(index) ?? missing).map((value) => (Number.isFinite(value) ? value : null));
    return { name: seriesName(metric) || (measure.by ? `no ${spoken(measure.by)}` : "all"), values };
  });
  const size = ({ values }: Curve): number => values.reduce<number>((sum, value) => sum + Math.abs(value ?? 0), 0);
  return { times, step, curves: curves.sort((one, other) => size(other) - size(one)), logql };
}
