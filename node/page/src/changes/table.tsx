// The tables of changes. Each count leads to its lines.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { many } from "../number";
import { brief, clock, dayNumber, dayShort, minutes } from "../when";
import { Count, Hide, More, Sample, Title, Trend } from "./cells";
import { rangeOf, sourceOf, toMs, type Change, type Comparison } from "./model";

/** So many rows of a group are shown at first, besides the notable ones. */
const SHOWN_MIN = 3;
const COLUMNS = 7;

interface Props {
  readonly groups: readonly Change[];
  readonly comparison: Comparison;
}

interface RowProps {
  readonly row: Change;
  readonly comparison: Comparison;
  /** The source in the heading above the row. */
  readonly heading?: string;
  readonly hasSample: boolean;
}

function ChangeRow({ row, heading, hasSample, comparison: { selected, baseline, exact } }: RowProps): JSX.Element {
  const isSameDay = (ms: number): boolean => dayNumber(ms) === dayNumber(toMs(selected.start));
  const time = (ms: number): string => (isSameDay(ms) ? minutes(ms) : `${dayShort(ms)} ${minutes(ms)}`);
  const since = toMs(row.since);
  const notes = [
    sourceOf(row) !== heading && sourceOf(row),
    row.pause && row.pause.end !== selected.end && `until ${time(toMs(row.pause.end))}`,
    row.alsoAt.length > 0 && `also at ${row.alsoAt.map(toMs).map(time).join(", ")}`,
  ];

  return (
    <tr class={row.verdict}>
      <td><b class={row.error ? "is-error" : ""}>{row.change}</b></td>
      <td class="n" data-label="lines"><Count row={row} lines={row.count} range={rangeOf(selected)} exact={exact} /></td>
      <td class="n" data-label="before"><Count row={row} lines={row.baselineCount} range={rangeOf(baseline)} exact={exact} /></td>
      <td><Trend row={row} hasBaseline isError={row.error} /></td>
      <td data-label="since" title={brief(since)}>{isSameDay(since) ? clock(since).slice(0, 8) : time(since)}</td>
      <td class="fill">
        <Title row={row} text={row.title} range={rangeOf(row.count ? selected : baseline)} /> <small>{notes.filter(Boolean).join(" · ")}</small>
        {hasSample && <Sample row={row} />}
      </td>
      <td><Hide row={row} /></td>
    </tr>
  );
}

function Head(): JSX.Element {
  return (
    <thead><tr>
      <th scope="col">change</th><th scope="col" class="n">lines</th><th scope="col" class="n">before</th><th scope="col">before and now</th>
      <th scope="col">since</th><th scope="col">message or value</th><th scope="col"><span class="unseen">actions</span></th>
    </tr></thead>
  );
}

function Group({ first, comparison }: { readonly first: Change; readonly comparison: Comparison }): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const rows = [first, ...first.related];
  const shown = rows.filter((row, at) => showsAll || at < SHOWN_MIN || row.notable);
  const heading = sourceOf(first);

  return (
    <tbody>
      {heading && <tr><th scope="rowgroup" colSpan={COLUMNS} title={first.hosts.join(", ")}>{heading}</th></tr>}
      {shown.map((row, at) => <ChangeRow row={row} comparison={comparison} heading={heading} hasSample={showsAll || at < SHOWN_MIN || row.error} />)}
      <More count={rows.length - shown.length} columns={COLUMNS} show={() => setShowsAll(true)} />
    </tbody>
  );
}

export function ChangeTable({ groups, comparison }: Props): JSX.Element {
  return <table class="changes by-source stacked"><Head />{groups.map((first) => <Group key={first.query} first={first} comparison={comparison} />)}</table>;
}

/** The differences that do not stand out, with one line each. The list is closed at first. */
export function OrdinaryTable({ groups, comparison }: Props): JSX.Element {
  const rows = groups.flatMap((first) => [first, ...first.related]);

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
