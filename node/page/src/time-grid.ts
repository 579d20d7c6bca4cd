// Divides a time range into the intervals of a histogram or a chart, which start at round times in the selected time zone.

import { DAY, fromLocal, HOUR, MINUTE, offset, SECOND } from "./when";

export interface TimeGrid {
  /** The usual length of an interval. One in which the clocks change is shorter or longer. */
  readonly step: number;
  /** The start of each interval, and the end of the last one. They enclose the range. */
  readonly edges: readonly number[];
}

const STEPS: readonly number[] = [
  ...[10, 20, 50, 100, 200, 500],
  ...[SECOND, MINUTE].flatMap((unit) => [1, 2, 5, 10, 15, 30].map((count) => count * unit)),
  ...[1, 2, 3, 6, 12].map((count) => count * HOUR),
  ...[1, 2, 7, 14, 30, 60, 120].map((count) => count * DAY),
];
/** A range that does not start at a round time has one more. */
const INTERVALS_MAX = 60;
const FIRST_MONDAY = 4 * DAY;

export const stepFor = (from: number, to: number): number =>
  STEPS.find((step) => (to - from) / step <= INTERVALS_MAX) ?? 365 * DAY;

/** The round times, from one that is not after `from`. */
function* roundTimes(from: number, step: number): Generator<number> {
  // An hour that the clocks repeat gets its own short intervals, but is part of a longer one.
  if (step <= HOUR) {
    const floor = (at: number): number => Math.floor((at + offset(at)) / step) * step - offset(at);
    for (let at = floor(from); ; at = floor(at) + step) yield at;
  }

  const origin = step % (7 * DAY) ? 0 : FIRST_MONDAY;
  const first = Math.floor((from + offset(from) - origin) / step) * step + origin;
  for (let local = first - step; ; local += step) yield fromLocal(local);
}

export function timeGrid(from: number, to: number, step: number = stepFor(from, to)): TimeGrid {
  let edges: number[] = [];

  for (const at of roundTimes(from, step)) {
    if (at <= from) edges = [at];
    else if (at !== edges.at(-1)) edges.push(at);
    if (!(at < to)) break;
  }

  return { step, edges };
}
