// Evaluates metric queries over exactly a time range, as a whole or in intervals. A range includes its start and excludes its end.

import { instantBefore, type NumbersAnswer, type Series } from "./api";
import { mergeSeries, rangeSeries } from "./charts/long-ranges";
import type { Fetcher } from "./loader";
import { SECOND, type Range } from "./when";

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

/** Each value has the time at which its whole interval ends. The node aligns a range query to multiples of the step, so the
 * partial intervals at both ends need instant queries. */
export async function perInterval(fetcher: Fetcher, query: Windowed, { from, to }: Span, step: number): Promise<Series[]> {
  const first = Math.min(to, Math.ceil(from / step) * step);
  const last = Math.max(first, Math.floor(to / step) * step);
  const partial = async (part: Span): Promise<Series[]> => (part.from < part.to ? await overRange(fetcher, query, part) : [])
    .map(({ metric, value }) => ({ metric, values: value ? [[(Math.ceil(part.to / step) * step) / SECOND, value[1]]] : [] }));
  const whole = rangeSeries(fetcher, query(`${windowOf(step)} offset 1ns`), first + step, last, step);
  return mergeSeries((await Promise.all([partial({ from, to: first }), whole, partial({ from: last, to })])).flat());
}
