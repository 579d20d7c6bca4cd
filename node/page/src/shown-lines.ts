// Remembers the lines that a live tail has shown, because a new connection or a query can repeat some of them.

import type { Labels } from "./api";
import { metadataOf, type Line } from "./line";
import { DETECTED_SERVICE, LEVEL } from "./query";

/** The minimum number of remembered lines. The maximum is twice that. */
const REMEMBERED = 25_000;

const pairs = (labels: Labels, isKept: (name: string) => boolean): string =>
  JSON.stringify(
    Object.entries(labels)
      .filter(([name]) => isKept(name))
      .sort(),
  );

/** Identifies a line by its timestamp, and a 64-bit hash of its labels, its stored metadata and its whole text. */
export function lineKey(one: Line): string {
  const isStored = (name: string): boolean => name !== DETECTED_SERVICE && name !== LEVEL && one.parsed?.[name] === undefined;
  const whole = pairs(one.stream, () => true) + pairs(metadataOf(one), isStored) + one.text;

  let [low, high] = [0x811c9dc5, whole.length];
  for (let at = 0; at < whole.length; at++) {
    low = Math.imul(low ^ whole.charCodeAt(at), 0x01000193);
    high = Math.imul(high ^ low, 0x85ebca6b) ^ (high >>> 15);
  }
  return `${one.t} ${low.toString(36)} ${high.toString(36)}`;
}

export class ShownLines {
  /** The keys and times of the shown lines, oldest first. */
  private shown: [string, number][] = [];
  /** How often each of them may still be repeated. */
  private repeatable = new Map<string, number>();
  /** No line after this time has been forgotten. */
  completeFrom = 0;

  /** Any line that was shown may come once more. */
  expectRepeats(): void {
    this.repeatable = new Map();
    for (const [key] of this.shown) this.repeatable.set(key, (this.repeatable.get(key) ?? 0) + 1);
  }

  /** Returns the lines that are no repetitions, and remembers them. Equal lines that arrive together are all new. */
  add(lines: readonly Line[]): Line[] {
    const news = lines.filter((one) => {
      const key = lineKey(one);
      const left = this.repeatable.get(key) ?? 0;
      if (left) this.repeatable.set(key, left - 1);
      else this.shown.push([key, one.ms]);
      return !left;
    });

    if (this.shown.length > 2 * REMEMBERED) {
      const forgotten = this.shown.splice(0, this.shown.length - REMEMBERED);
      this.completeFrom = forgotten.reduce((from, [, ms]) => Math.max(from, ms + 1), this.completeFrom);
    }
    return news;
  }
}
