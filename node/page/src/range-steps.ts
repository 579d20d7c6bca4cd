// Moves and widens a time range. Each function returns undefined if the range cannot change in that way.

import { lengthOf, wordsOf } from "./lengths";
import { last, type Range } from "./when";

/** Whether less than a bar of the histogram has passed since the end of a range. */
const endsNow = ({ from, to }: Range, now: number): boolean => now - to < (to - from) / 60;

const endingAt = (to: number, length: number): Range => ({ words: "", from: Math.max(0, to - length), to });

export function earlier({ from, to }: Range): Range | undefined {
  return from > 0 ? endingAt(from, to - from) : undefined;
}

export function later(range: Range, now = Date.now()): Range | undefined {
  const length = range.to - range.from;
  return endsNow(range, now) ? undefined : endingAt(Math.min(now, range.to + length), length);
}

/** Doubles a range around its middle, without extending it into the future. */
export function wider(range: Range, now = Date.now()): Range | undefined {
  const { words, from, to } = range;
  if (from <= 0) return undefined;

  const length = lengthOf(words);
  if (length && endsNow(range, now)) return last(wordsOf({ ...length, count: 2 * length.count }), now);

  return endingAt(Math.max(to, Math.min(now, to + Math.ceil((to - from) / 2))), 2 * (to - from));
}
