// Infinite scrolling in both directions: fetches pages of lines from the API and keeps a limited number of them in order.
//
// The list always runs from high to low positions. A position is a timestamp in nanoseconds, which is mirrored for oldest-first order.

import { hub, isAborted, Refused, SUMMARIES, timestamp, toNs, type StreamsAnswer } from "./api";
import { countOf } from "./counts";
import { identity, linesOf, sorted, type Line } from "./line";
import { findOldest, type Oldest } from "./oldest";
import { lineKey } from "./shown-lines";
import { askLines, type Snapshot } from "./sites/progress";
import { condensed, withoutSites } from "./sites/warnings";
import { warningsOf, type Warning } from "./warnings";
import { DAY, HOUR, MINUTE } from "./when";

/** Lines per request. The first page fills the screen, and later ones are small enough to process within a frame. */
const FIRST = 200;
const PAGE = 500;
/** Every site sends up to a whole page, so a hub keeps its pages small. */
const pageSize = (): number => (hub.hasSites ? FIRST : PAGE);
/** Limits on the lines in memory. Those farthest from the viewport are evicted, and fetched again when needed. */
const LINES_MAX = 200_000;
const CHARACTERS_MAX = 40_000_000;
const NS = 1_000_000n;
/** The default `limits.max_query_length`. */
const WINDOW_MAX = 30 * DAY;
/** The time window of a request grows after a faster response and shrinks after a slower one. Both are in milliseconds. */
const QUICK = 400;
const SLOW = 3000;

/** A notice in the list, above the lines that follow the time `t`. */
export interface Note {
  readonly t: string;
  readonly text: string;
  readonly tone: "warn" | "";
}

const padded = (t: bigint): string => (t < 0n ? 0n : t).toString().padStart(19, "0");

/** The characters that a line keeps in memory. */
const sizeOf = ({ text, summary }: Line): number => text.length + (summary?.message ?? summary?.detail ?? "").length + (summary?.text?.length ?? 0);

/** The number of lines that fit the limits, counted from the newest or the oldest. One line always fits. */
export function fitting(lines: readonly Line[], most: number, characters: number, isFromOldest = false): number {
  let count = 0;
  for (let left = characters; count < lines.length && count < most; count++) {
    left -= sizeOf(lines[isFromOldest ? lines.length - 1 - count : count] as Line);
    if (left < 0) break;
  }
  return Math.min(lines.length, Math.max(1, count));
}

let made = 0;

export class Feed {
  /** Unique within this tab. */
  readonly id = ++made;
  /** The array keeps its identity while lines are only appended. */
  lines: Line[] = [];
  notes: Note[] = [];
  readonly warnings: Warning[] = [];
  problem: Refused | undefined;
  /** Whether more lines are being fetched. `readTo` is the time that has been reached. */
  isReading = false;
  readTo: number;
  /** Whether the whole range has been fetched. `isExhausted` means that there are no lines beyond it either. */
  isComplete = false;
  isExhausted = false;
  /** Whether the lines become rows, which need summaries. */
  isDisplayed = true;
  /** The sites that have not yet responded to the request for more lines. */
  pending: readonly string[] = [];
  /** Whether lines that appear at the top come from slower sites, rather than from scrolling up. */
  isMerging = false;
  /** The lines of the last snapshot, which the next one or the complete page replaces. */
  private provisional: readonly Line[] = [];
  /** The positions from `tail` until before `head` have been fetched. The range ends at `floor`. */
  private head: bigint;
  private tail: bigint;
  private floor: bigint;
  private next: { cursor: string; start: bigint; end: bigint } | undefined;
  private previous: Feed["next"];
  private window: number;
  private windowMax = WINDOW_MAX;
  private oldest: Oldest | undefined;
  private isReadingPrevious = false;
  private isHalted = false;
  private hasCursors = true;
  private hasLateLines = false;
  private characters = 0;
  private stopping = new AbortController();

  /** The range includes `from` and excludes `to`. Scrolling can continue beyond both ends. */
  constructor(readonly query: string, public from: number, readonly to: number, private readonly changed: () => void, readonly isForward = false) {
    [this.floor, this.tail] = this.mirrored(toNs(from), toNs(Math.ceil(to)));
    this.head = this.tail;
    this.readTo = isForward ? from : to;
    this.window = Math.max(HOUR, Math.min(WINDOW_MAX, (to - from) / 20));
  }

  /** Converts a range of times to positions, or back. */
  private mirrored(start: bigint, end: bigint): [bigint, bigint] {
    return this.isForward ? [-end, -start] : [start, end];
  }

  private position({ t }: Line): bigint {
    return this.isForward ? -BigInt(t) - 1n : BigInt(t);
  }

  private timeAt(position: bigint): bigint {
    return this.isForward ? -position : position;
  }

  /** The end of a month in the range that has lines. Labels and fields are detected in it, because the node rejects longer ranges. */
  get sampleEnd(): number {
    const first = this.lines[0]?.ms ?? this.to;
    return Math.min(this.to, Math.max(this.from, first) + (this.isForward ? WINDOW_MAX : 1));
  }

  /** Moves the start of a range that is read newest first. */
  startAt(from: number): void {
    [this.from, this.floor] = [from, toNs(from)];
    this.isComplete = this.tail <= this.floor;
  }

  stop(): void {
    this.stopping.abort();
  }

  /** Lets a stopped feed fetch lines again. */
  resume(): void {
    this.stopping = new AbortController();
  }

  /** The number of characters in memory. */
  get size(): number {
    return this.characters;
  }

  /** Stops fetching until the user scrolls again. */
  halt(): void {
    this.isHalted = true;
  }

  get signal(): AbortSignal {
    return this.stopping.signal;
  }

  /** Whether only the user may ask for more lines. */
  get isPaused(): boolean {
    return this.isHalted || this.isStopped || this.problem !== undefined;
  }

  get isStopped(): boolean {
    return this.stopping.signal.aborted;
  }

  /** Fetches lines for the end of the list. With `beyond`, it continues past the range. */
  async loadMore(beyond = false): Promise<void> {
    if (this.isReading || this.isExhausted || (this.isComplete && !beyond)) return;
    this.isReading = true;
    this.isHalted = false;
    this.problem = undefined;
    const before = this.lines.length;
    // A full page is a little shorter than its limit, which is no reason to query all sites again.
    const wanted = (): number => before + (hub.hasSites ? FIRST / 2 : before ? PAGE : FIRST);
    const now = Date.now();
    this.changed();
    try {
      while (this.lines.length < wanted() && !this.isHalted && !this.isExhausted && !(this.isComplete && !beyond)) {
        await this.nextPage(this.lines.length ? pageSize() : FIRST, now);
      }
    } catch (error) {
      this.pending = [];
      // The lines of a cancelled search stay visible until the next search has some.
      if (!isAborted(error)) {
        this.supersede([]);
        this.problem = error instanceof Refused ? error : new Refused(0, String(error));
      }
    }
    this.isReading = false;
    this.changed();
  }

  /** Looks for lines that arrived after an oldest-first list reached the present. */
  checkAgain(): Promise<void> {
    this.isExhausted = false;
    return this.loadMore(true);
  }

  private async nextPage(limit: number, now: number): Promise<void> {
    if (this.isComplete && !this.isForward) this.oldest ??= await findOldest();
    const floor = !this.isComplete ? this.floor : this.isForward ? -toNs(now) : toNs(this.oldest?.from ?? this.from);
    if (this.isComplete && !this.next && this.tail <= floor) {
      if (this.oldest?.warning && !this.isForward) this.note(padded(floor), `The list may be incomplete: ${this.oldest.warning.text}`, "warn");
      this.isExhausted = true;
      return;
    }
    // On a hub, the slowest link decides how long a request takes, so shorter windows would only add round trips.
    if (hub.hasSites) this.window = this.windowMax;
    const span = toNs(this.window);
    const end = this.next?.end ?? this.tail;
    const start = this.next?.start ?? (end - span > floor ? end - span : floor);
    const began = performance.now();
    const answer = await this.page(start, end, limit, this.isForward, this.next?.cursor).catch((error: unknown) => this.narrower(error));
    if (!answer) return;
    const found = this.supersede(linesOf(answer, this.isForward));
    const last = found.at(-1);
    this.warn(answer, found[0]?.t ?? padded(this.timeAt(end)));
    this.add(found);
    const rest = this.hasCursors || !last ? end : this.position(last);
    this.next = answer.data.next ? { cursor: answer.data.next, start, end: rest } : undefined;
    if (!this.next) {
      this.tail = start;
      const took = performance.now() - began;
      if (took < QUICK && found.length < limit) this.window = Math.min(WINDOW_MAX, this.window * 4);
      else if (took > SLOW) this.window = Math.max(MINUTE, this.window / 4);
    }
    this.readTo = this.next && last ? last.ms : Number(this.timeAt(start) / NS);
    if (!this.next && start <= floor) this.isComplete = true;
    this.changed();
    if (!this.next && !found.length && this.window === WINDOW_MAX) await this.skipGap(Number(floor / NS));
  }

  private readonly preview = (snapshot: Snapshot): void => {
    this.provisional = this.supersede(linesOf(snapshot, this.isForward));
    this.lines.push(...this.provisional);
    [this.pending, this.isMerging] = [snapshot.pending, true];
    this.changed();
  };

  /** Removes the provisional lines and returns their successors. A line that remains keeps its object, and so its selection. */
  private supersede(found: Line[]): Line[] {
    const previous = new Set(this.provisional);
    [this.provisional, this.pending] = [[], []];
    if (!previous.size) return found;
    this.lines = this.lines.filter((one) => !previous.has(one));
    const key = (one: Line): string => `${one.t} ${identity(one)} ${JSON.stringify(one.more)}`;
    const known = new Map([...previous].map((one) => [key(one), one]));
    return found.map((one) => {
      const same = known.get(key(one));
      return same?.text === one.text && previous.delete(same) ? same : one;
    });
  }

  /** Skips months without matches by an exponential search. Unlike a range query, a count can cover more than `WINDOW_MAX`. */
  private async skipGap(floor: number): Promise<void> {
    for (let [length, factor] = [2 * WINDOW_MAX, 2]; length >= WINDOW_MAX && !this.isHalted; length *= factor) {
      const to = Number(this.tail / NS) + 1;
      const from = this.isForward ? -to : to - length;
      const warnings: Warning[] = [];
      const count = to - length > floor ? await countOf(this.query, from, from + length, warnings, this.stopping.signal).catch(() => undefined) : undefined;
      // A site that the list already reports as absent would be missing from the range queries too.
      if (count === 0 && warnings.every(({ text, about }) => about && this.warnings.some((known) => known.text === text))) this.tail = toNs(to - length);
      else factor = 0.5;
    }
  }

  /** Shrinks the window if the node has a lower `limits.max_query_length` than the default. */
  private narrower(error: unknown): undefined {
    const isTooLong = error instanceof Refused && /time range exceeds the limit/.test(error.message);
    if (!isTooLong || this.window <= MINUTE) throw error;
    this.windowMax = this.window /= 4;
    return undefined;
  }

  /** Fetches lines for the top of the list, as far as the time `until`. By default that is now, or the oldest stored line. */
  async loadPrevious(until?: number): Promise<void> {
    if (this.isReadingPrevious) return;
    this.isReadingPrevious = true;
    const limit = this.isForward ? -toNs(until ?? (this.oldest ??= await findOldest()).from ?? this.from) : toNs(until ?? Date.now()) + 1n;
    const hasMore = this.head < limit;
    try {
      while (this.head < limit && !(await this.previousPage(limit)));
    } catch (error) {
      if (!isAborted(error)) this.problem = error instanceof Refused ? error : new Refused(0, String(error));
    }
    this.isReadingPrevious = false;
    if (hasMore) this.changed();
  }

  /** Returns the number of lines that it added. */
  private async previousPage(limit: bigint): Promise<number> {
    const widest = this.head + toNs(this.windowMax);
    const { start = this.head, end = limit < widest ? limit : widest, cursor } = this.previous ?? {};
    const answer = await this.page(start, end, pageSize(), !this.isForward, cursor).catch((error: unknown) => this.narrower(error));
    if (!answer) return 0;
    const found = linesOf(answer, !this.isForward).reverse();
    const [first, { next }] = [found[0], answer.data];
    this.warn(answer, first?.t ?? padded(this.timeAt(start)));
    this.previous = next && this.hasCursors ? { cursor: next, start, end } : undefined;
    if (!this.previous) this.head = next && first ? this.position(first) + 1n : end;
    this.isMerging = false;
    this.put(found);
    return found.length;
  }

  private async page(low: bigint, high: bigint, limit: number, isForward: boolean, cursor = "start"): Promise<StreamsAnswer> {
    const [start, end] = this.mirrored(low, high);
    const params = { ...(this.isDisplayed && SUMMARIES), query: this.query, start: timestamp(start), end: timestamp(end), limit, direction: isForward ? "forward" : "backward" };
    if (!this.hasCursors) return this.pageWithout(params, limit);
    try {
      return await askLines({ ...params, cursor }, this.stopping.signal, isForward === this.isForward ? this.preview : undefined);
    } catch (error) {
      if (!(error instanceof Refused) || !error.message.includes("`cursor` is an extension")) throw error;
      this.hasCursors = false;
      return this.pageWithout(params, limit);
    }
  }

  /** Pages without cursors, for a node in strict mode. The lines with the last timestamp of a full page are left to the next page. */
  private async pageWithout(params: { start: string; end: string; direction: string }, limit: number): Promise<StreamsAnswer> {
    const answer = await askLines({ ...params, limit }, this.stopping.signal);
    const times = answer.data.result.flatMap(({ values }) => values.map(([t]) => t)).sort();
    const isBackward = params.direction === "backward";
    const last = (isBackward ? times[0] : times.at(-1)) ?? "";
    if (times.length < limit || times[0] === times.at(-1)) return answer;
    const result = answer.data.result.map(({ stream, values }) => ({ stream, values: values.filter(([t]) => t !== last) }));
    return { ...answer, data: { ...answer.data, result, next: "by time" } };
  }

  private warn(answer: StreamsAnswer, t: string): void {
    // The text of a warning about a site changes with the time at which it was last seen.
    const subject = ({ text, about }: Warning): string => about?.site ?? text;
    const known = new Set(this.warnings.map(subject));
    const news = warningsOf(answer).filter((warning) => !known.has(subject(warning)));
    this.warnings.push(...news);
    // The notice above the list already names the sites that are missing from the first page.
    this.noteIncomplete(t, this.lines.length ? condensed(news) : withoutSites(news));
  }

  /** Puts notes above the first line of a partial response. */
  noteIncomplete(t: string, reasons: readonly string[]): void {
    for (const text of reasons) this.note(`${t}+`, `Lines below this point may be incomplete: ${text}`, "warn");
  }

  note(t: string, text: string, tone: Note["tone"] = ""): void {
    this.notes.push({ t, text, tone });
  }

  /** Appends lines, and evicts the first ones if there are too many. */
  private add(page: Line[]): void {
    const found = this.withLateLines(page);
    // Copying the array for each page would cause garbage collection pauses.
    this.lines.push(...found);
    this.characters += found.reduce((sum, one) => sum + sizeOf(one), 0);
    if (!this.isFull(LINES_MAX, CHARACTERS_MAX)) return;
    let count = this.lines.length - fitting(this.lines, LINES_MAX * 0.75, CHARACTERS_MAX * 0.75, true);
    while (count < this.lines.length - 1 && this.lines[count]?.t === this.lines[count - 1]?.t) count++;
    this.forget(this.lines.slice(0, count));
    this.lines = this.lines.slice(count);
    if (this.lines[0]) [this.head, this.previous] = [this.position(this.lines[0]) + 1n, undefined];
  }

  /** A live tail can put late lines below the fetched ones. Moves those into the page that reaches them, which may have them too. */
  private withLateLines(page: Line[]): Line[] {
    const [first, last] = [page[0], this.lines.at(-1)];
    if (!first || !last || !this.hasLateLines || this.position(last) > this.position(first)) return page;

    const kept = this.lines.findLastIndex((one) => this.position(one) > this.position(first)) + 1;
    const late = this.lines.slice(kept);
    const known = new Set(late.map(lineKey));
    this.lines = this.lines.slice(0, kept);
    this.forget(late);
    return sorted([...late, ...page.filter((one) => !known.has(lineKey(one)))], this.isForward);
  }

  /** Inserts lines near the top, and evicts the last ones if there are too many. */
  put(found: readonly Line[], most = LINES_MAX, characters = CHARACTERS_MAX): void {
    const lowest = found.at(-1);
    if (!lowest) return;
    let at = 0;
    while (at < this.lines.length && this.position(this.lines[at] as Line) >= this.position(lowest)) at++;
    this.hasLateLines ||= at === this.lines.length;
    const mixed = at === 0 ? [...found] : sorted([...found, ...this.lines.slice(0, at)], this.isForward);
    this.lines = mixed.concat(at === 0 ? this.lines : this.lines.slice(at));
    this.characters += found.reduce((sum, one) => sum + sizeOf(one), 0);
    if (!this.isFull(most, characters)) return;
    let keep = fitting(this.lines, most * 0.9, characters * 0.9);
    while (keep > 1 && this.lines[keep]?.t === this.lines[keep - 1]?.t) keep--;
    this.forget(this.lines.splice(keep));
    const last = this.lines.at(-1);
    if (!last) return;
    // Evicted lines are fetched again when the user scrolls to them.
    this.tail = this.position(last);
    this.next = undefined;
    this.readTo = last.ms;
    this.isExhausted = false;
    this.isComplete = this.tail <= this.floor;
  }

  private isFull(most: number, characters: number): boolean {
    return this.lines.length > most || (this.characters > characters && this.lines.length > 1);
  }

  private forget(gone: readonly Line[]): void {
    this.characters -= gone.reduce((sum, one) => sum + sizeOf(one), 0);
  }

  /** Records that the live tail has delivered the lines up to this time. */
  seenUntil(ms: number): void {
    const until = toNs(ms);
    if (until > this.head) this.head = until;
  }
}
