// The rows of the results list: log lines, and the date separators and notices between them.

import type { Feed } from "./feed";
import type { Line } from "./line";
import { brief, dayName, dayNumber, zone } from "./when";

/** A sentence among the lines. */
export interface Told {
  readonly id: string;
  readonly told: string;
  readonly tone: "warn" | "";
  /** The lines that this row stands for. */
  readonly folded?: readonly Line[];
}

export type Row = Line | Told;

export const isTold = (row: Row): row is Told => "told" in row;

/** The lines of these rows, including the folded ones. */
export const linesIn = (rows: readonly Row[]): Line[] => rows.flatMap((row) => (isTold(row) ? (row.folded ?? []) : row));

/** What was made before, to which older lines are added. */
interface Made {
  readonly feed: Feed;
  readonly lines: readonly Line[];
  readonly count: number;
  readonly notes: number;
  readonly zone: string;
  readonly rows: Row[];
}

let made: Made | undefined;

/** The rows of a feed: the same array for as long as it only grows at its end, so that nothing is made twice while one scrolls. */
export function currentRows(feed: Feed, hasRange: boolean): readonly Row[] {
  const { lines, notes } = feed;
  const before = made?.feed === feed && made.notes === notes.length && made.zone === zone.name ? made : undefined;
  const known = before?.lines === lines ? before.count : -1;
  if (before && known === lines.length) return before.rows;
  const isLonger = before && known > 0 && notes.length === 0;
  const rows = isLonger ? addRows(before.rows, feed, hasRange, known) : addRows([], feed, hasRange, 0);
  made = { feed, lines, count: lines.length, notes: notes.length, zone: zone.name, rows };
  return rows;
}

/** Lines with their days, with what is missing where it is missing, and with the end of the range that was asked. */
function addRows(rows: Row[], feed: Feed, hasRange: boolean, from: number): Row[] {
  const notes = [...feed.notes].sort((one, other) => (one.t < other.t === feed.isForward ? -1 : 1));
  const before = feed.lines[from - 1];
  let day = dayNumber(before?.ms ?? Date.now());
  const sideOf = ({ ms }: Line): number => (!hasRange ? 0 : ms < feed.from ? -1 : ms >= feed.to ? 1 : 0);
  const edge = (told: string): void => void rows.push({ id: told, told, tone: "" });
  let side = before ? sideOf(before) : 0;
  for (const line of from ? feed.lines.slice(from) : feed.lines) {
    while (notes[0] && (feed.isForward ? notes[0].t <= `${line.t}+` : notes[0].t > line.t)) told(rows, notes.shift());
    if (side !== sideOf(line)) {
      side = sideOf(line);
      if (side < 0) edge(`Older than the selected time range, which starts at ${brief(feed.from)}`);
      else edge(side ? `Newer than the selected time range, which ends at ${brief(feed.to)}` : "In the selected time range");
    }
    // The zone moves by whole quarters of an hour, so most lines need no look at the calendar.
    const own = dayNumber(line.ms);
    if (own !== day) rows.push({ id: `day ${own}`, told: dayName(line.ms), tone: "" });
    day = own;
    rows.push(line);
  }
  notes.forEach((note) => told(rows, note));
  return rows;
}

function told(rows: Row[], note: Feed["notes"][number] | undefined): void {
  if (note) rows.push({ id: `${note.t} ${note.text}`, told: note.text, tone: note.tone });
}
