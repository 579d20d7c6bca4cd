// Chooses the labels of the histogram's axes.

import { clock, DAY, dayName, dayShort, fromLocal, HOUR, MINUTE, minutes, offset, SECOND } from "./when";

export interface Tick {
  readonly at: number;
  readonly text: string;
}

const STEPS = [
  ...[SECOND, MINUTE].flatMap((unit) => [1, 2, 5, 10, 15, 30].map((count) => count * unit)),
  ...[1, 2, 3, 6, 12].map((count) => count * HOUR),
  ...[1, 2, 5, 10, 30, 90, 365, 730, 1826, 3652].map((count) => count * DAY),
];
const TICKS_MAX = 7;
/** The width of the longest label, which has eight characters, and a gap. */
const LABEL_PIXELS = 64;

function label(at: number, step: number): string {
  if (step >= 90 * DAY) return dayName(at).replace(/^\w+ \d+ (\w{3})\w*/, "$1");
  if (step < MINUTE) return clock(at).slice(0, 8);
  return step >= DAY || minutes(at) === "00:00" ? dayShort(at) : minutes(at);
}

/** The top of the scale: a round number of at least `count`, whose half is a whole number. */
export function scaleTop(count: number): number {
  const unit = 10 ** Math.floor(Math.log10(Math.max(1, count)));
  const tops = [10, 12, 16, 20, 30, 40, 50, 60, 80].map((tenths) => (tenths * unit) / 10);
  return tops.find((top) => top >= count && top % 2 === 0) ?? 10 * unit;
}

/** A round count in a few characters, such as `1.5k`. */
export function scaleLabel(count: number): string {
  const [unit, suffix] = ([[1e9, "G"], [1e6, "M"], [1e3, "k"]] as const).find(([unit]) => count >= unit) ?? [1, ""];
  return `${count / unit}${suffix}`;
}

/** Round local times whose labels fit on an axis of `width` pixels. */
export function ticks(from: number, to: number, width: number): Tick[] {
  const intervals = Math.min(TICKS_MAX, width / LABEL_PIXELS);
  const step = STEPS.find((length) => (to - from) / length <= intervals);
  if (!step) return [];

  const found: Tick[] = [];
  const ahead = offset(from);
  for (let local = Math.ceil((from + ahead) / step) * step; local - ahead <= to; local += step) {
    // Long steps follow a change of the clocks. Short ones would then be too close together.
    const at = step >= 6 * HOUR ? fromLocal(local) : local - ahead;
    const share = (at - from) / (to - from);
    if (Math.min(share, 1 - share) * width >= LABEL_PIXELS / 2) found.push({ at, text: label(at, step) });
  }

  return found;
}
