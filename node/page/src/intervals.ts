// Evaluates metric queries over exactly a time range, as a whole or in intervals. A range includes its start and excludes its end.

import { instantBefore, toNs, type Labels, type NumbersAnswer, type Series } from "./api";
import { mergeSeries, rangeSeries } from "./charts/long-ranges";
import type { Fetcher } from "./loader";
import type { TimeGrid } from "./time-grid";
import { DAY, SECOND, type Range } from "./when";

export type Span = Pick<Range, "from" | "to">;
/** Builds a metric query for a window such as `[60s]`. */
export type Windowed = (window: string) => string;

export const windowOf = (ms: number): string => (ms % SECOND ? `[${Math.ceil(ms)}ms]` : `[${ms / SECOND}s]`);

export async function overRange(fetcher: Fetcher, query: Windowed, { from, to }: Span): Promise<Series[]> {
  return (await fetcher<NumbersAnswer>("query", { query: query(windowOf(Math.ceil(to) - Math.floor(from))), time: instantBefore(to) })).data.result;
}

export async function countLines(fetcher: Fetcher, query: string, range: Span): Promise<number> {
  const [total] = await overRange(fetcher, (window) => `sum(count_over_time(${query} ${window}))`, range);
  return Number(total?.value?.[1] ?? 0);
}

export interface IntervalSeries {
  readonly metric: Labels;
  /** The results by the index of their interval. */
  readonly values: ReadonlyMap<number, number>;
}

/** Successive whole intervals of the usual length, or a single other one. `end` is the end of the last interval, even if the range cuts it. */
interface Run {
  readonly from: number;
  to: number;
  end: number;
  readonly isRegular: boolean;
}

function runsOf(range: Span, { step, edges }: TimeGrid): Run[] {
  const runs: Run[] = [];

  for (const [index, end] of edges.slice(1).entries()) {
    const start = edges[index] ?? end;
    const [from, to] = [Math.max(start, range.from), Math.min(end, range.to)];
    if (from >= to) continue;

    const isRegular = from === start && to === end && end - start === step;
    const last = runs.at(-1);
    if (isRegular && last?.isRegular) last.to = last.end = end;
    else runs.push({ from, to, end, isRegular });
  }

  return runs;
}

/** The samples of the runs, whose times are the ends of intervals. Others are dropped. */
async function collect(
  fetcher: Fetcher, query: Windowed, range: Span, grid: TimeGrid, regular: (run: Span) => Promise<Series[]>,
): Promise<IntervalSeries[]> {
  const single = async (run: Run): Promise<Series[]> =>
    (await overRange(fetcher, query, run)).map(({ metric, value }) => ({ metric, values: value ? [[run.end / SECOND, value[1]]] : [] }));
  const parts = await Promise.all(runsOf(range, grid).map((run) => (run.isRegular ? regular(run) : single(run))));

  const indexes = new Map(grid.edges.slice(1).map((end, index) => [end, index]));
  const indexed = ([at, value]: readonly [number, string]): [number, number][] => {
    const index = indexes.get(Math.round(at * SECOND));
    return index === undefined ? [] : [[index, Number(value)]];
  };
  return mergeSeries(parts.flat())
    .map(({ metric, values = [] }) => ({ metric, values: new Map(values.flatMap(indexed)) }))
    .filter(({ values }) => values.size > 0);
}

/** Evaluates a query over the part of each interval that is in the range. */
export function perInterval(fetcher: Fetcher, query: Windowed, range: Span, grid: TimeGrid): Promise<IntervalSeries[]> {
  const { step } = grid;

  return collect(fetcher, query, range, grid, async ({ from, to }) => {
    // The node evaluates a range query at multiples of the step. The offset moves its windows back to the intervals.
    const shift = Math.ceil(to / step) * step - to;
    const series = await rangeSeries(fetcher, query(`${windowOf(step)} offset ${toNs(shift) + 1n}ns`), from + step + shift, to + shift, step);
    return series.map(({ metric, values = [] }) => ({ metric, values: values.map(([at, value]) => [at - shift / SECOND, value]) }));
  });
}

const commonDivisor = (one: number, other: number): number => (other ? commonDivisor(other, one % other) : one);

/** Evaluates a query that has its own windows at the end of each interval. */
export function atIntervalEnds(fetcher: Fetcher, query: string, range: Span, grid: TimeGrid): Promise<IntervalSeries[]> {
  const { step } = grid;

  return collect(fetcher, () => query, range, grid, async ({ from, to }) => {
    // The multiples of a shorter step include the local times. Between longer intervals, there would be too many of them.
    const shorter = commonDivisor(to, step);
    if (step <= DAY || shorter === step) return rangeSeries(fetcher, query, from + step, to, shorter);

    const series: Series[] = [];
    for (let end = from + step; end <= to; end += step) series.push(...(await rangeSeries(fetcher, query, end, end, shorter)));
    return series;
  });
}
