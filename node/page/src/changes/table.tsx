// The timeline of changes, and the list of those that are set aside. Each count leads to its lines.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { many } from "../number";
import { brief, clock, dayNumber, dayShort, minutes, type Range } from "../when";
import { Count, Hide, Sample, Title, Trend } from "./cells";
import { rangeOf, sourceOf, toMs, type Change, type Comparison, type Event } from "./model";

interface RowProps {
  readonly row: Change;
  readonly comparison: Comparison;
  /** The first row of the event, unless it is this one. */
  readonly first?: Change | undefined;
  readonly hasSample: boolean;
  readonly children?: JSX.Element | false;
}

/** The period that has the row's lines. */
function periodOf(row: Change, { selected, baseline }: Comparison): Range {
  const range = rangeOf(selected);
  if (row.lead) return { ...range, from: Math.min(range.from, toMs(row.since)) };
  return row.count ? range : rangeOf(baseline);
}

function ChangeRow({ row, first, hasSample, comparison, children }: RowProps): JSX.Element {
  const { selected, baseline, exact } = comparison;
  const isSameDay = (ms: number): boolean => dayNumber(ms) === dayNumber(toMs(selected.start));
  const time = (ms: number): string => (isSameDay(ms) ? minutes(ms) : `${dayShort(ms)} ${minutes(ms)}`);
  const since = toMs(row.since);
  const notes = [
    row.related.length > 0 && `with ${row.related.map(({ title }) => title).join(", ")}`,
    row.pause && row.pause.end !== selected.end && `until ${time(toMs(row.pause.end))}`,
    row.alsoAt.length > 0 && `also at ${row.alsoAt.map(toMs).map(time).join(", ")}`,
  ];

  return (
    <tr class={row.verdict}>
      <td title={brief(since)}>{isSameDay(since) ? clock(since).slice(0, 8) : time(since)}</td>
      <td class="source" title={row.hosts.join(", ")}>{(!first || sourceOf(first) !== sourceOf(row)) && sourceOf(row)}</td>
      <td><b class={row.error ? "is-error" : ""}>{row.change}</b></td>
      <td class="fill">
        <Title row={row} text={row.title} range={periodOf(row, comparison)} /> <small>{notes.filter(Boolean).join(" · ")}</small> {children}
        {hasSample && <Sample row={row} />}
      </td>
      <td class="n" data-label="lines"><Count row={row} lines={row.count} range={rangeOf(selected)} exact={exact} /></td>
      <td class="n" data-label="before"><Count row={row} lines={row.baselineCount} range={rangeOf(baseline)} exact={exact} /></td>
      <td><Trend row={row} hasBaseline isError={row.error} /></td>
      <td><Hide row={row} /></td>
    </tr>
  );
}

function Head(): JSX.Element {
  return (
    <thead><tr>
      <th scope="col">since</th><th scope="col">where</th><th scope="col">change</th><th scope="col">message or value</th>
      <th scope="col" class="n">lines</th><th scope="col" class="n">before</th><th scope="col">before and now</th>
      <th scope="col"><span class="unseen">actions</span></th>
    </tr></thead>
  );
}

/** The further messages of an event are folded, unless they are errors. */
function EventRows({ rows, comparison }: { readonly rows: Event; readonly comparison: Comparison }): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const [first, ...others] = rows;
  const shown = others.filter((row) => showsAll || row.error || row.kind !== "message");
  const folded = others.length - shown.length;

  return (
    <tbody>
      <ChangeRow row={first} comparison={comparison} hasSample>
        {folded > 0 && <button type="button" class="do" onClick={() => setShowsAll(true)}>Show {folded} more</button>}
      </ChangeRow>
      {shown.map((row) => <ChangeRow key={row.query} row={row} first={first} comparison={comparison} hasSample />)}
    </tbody>
  );
}

export function Timeline({ events, comparison }: { readonly events: readonly Event[]; readonly comparison: Comparison }): JSX.Element {
  return <table class="changes by-source stacked"><Head />{events.map((rows) => <EventRows key={rows[0].query} rows={rows} comparison={comparison} />)}</table>;
}

/** The differences that do not stand out, with one line each. The list is closed at first. */
export function OrdinaryTable({ rows, comparison }: { readonly rows: readonly Change[]; readonly comparison: Comparison }): JSX.Element {
  return (
    <details class="set-aside">
      <summary>Recurring or rare: {many(rows.length, "change")}</summary>
      <table class="ordinary by-source stacked">
        <Head />
        <tbody>{rows.map((row) => <ChangeRow row={row} comparison={comparison} hasSample={false} />)}</tbody>
      </table>
    </details>
  );
}
