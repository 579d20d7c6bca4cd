// The table of patterns, grouped by service.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Count, Hide, More, Sample, Title, Trend } from "../changes/cells";
import { hostsOf, rangeOf, sourceOf, type Messages, type Row } from "../changes/model";
import type { CsvRow } from "../csv";
import type { Subject } from "../formats/dialog";
import { tone } from "../line";
import { may } from "../session";
import { TableDownload } from "../table-download";
import type { Range } from "../when";

/** The number of rows that are shown at first. The services share them, but each has at least the second number. */
const ROWS_SHOWN = 40;
const GROUP_ROWS_MIN = 5;
const COLUMNS = 6;

interface Props {
  readonly messages: Messages;
  readonly range: Range;
  nameFields(subject: Subject): void;
}

function csvRows({ groups, exact }: Messages): CsvRow[] {
  return [
    ["pattern", "level", "lines", "accuracy", "source"],
    ...groups.flat().map((row) => [row.value, row.levels.join(", "), row.count, exact ? "exact" : "at least", sourceOf(row)]),
  ];
}

function PatternRow({ row, range, nameFields, messages: { baseline, exact } }: Props & { readonly row: Row }): JSX.Element {
  const canName = may("write") && /<[_*]>/.test(row.value) && !row.builtInFormat;

  return (
    <tr class="pattern">
      <td class="n" data-label="lines"><Count row={row} lines={row.count} range={range} exact={exact} /></td>
      <td class="n" data-label="before">{baseline && <Count row={row} lines={row.baselineCount} range={rangeOf(baseline)} exact={exact} />}</td>
      <td><Trend row={row} hasBaseline={baseline !== null} isError={/error|critical|fatal/.test(row.levels[0] ?? "")} /></td>
      <td class="pattern-levels">{row.levels.map((level, at) => <>{at > 0 && ", "}<span class={tone(level)}>{level}</span></>)}</td>
      <td class="fill"><Title row={row} text={row.value} range={range} /> <small>{hostsOf(row)}</small><Sample row={row} /></td>
      <td>{canName && <button type="button" class="do" onClick={() => nameFields({ row, range })}>Name fields</button>} <Hide row={row} /></td>
    </tr>
  );
}

function Group({ rows, ...props }: Props & { readonly rows: Messages["groups"][number] }): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const shown = showsAll ? rows : rows.slice(0, Math.max(GROUP_ROWS_MIN, ROWS_SHOWN / props.messages.groups.length));

  return (
    <tbody>
      <tr><th scope="rowgroup" colSpan={COLUMNS}>{sourceOf(rows[0], "") || "No service"}</th></tr>
      {shown.map((row) => <PatternRow key={row.query} row={row} {...props} />)}
      <More count={rows.length - shown.length} columns={COLUMNS} show={() => setShowsAll(true)} />
    </tbody>
  );
}

export function PatternTable(props: Props): JSX.Element {
  return (
    <>
      <table class="patterns by-source stacked">
        <thead><tr>
          <th scope="col" class="n">lines</th><th scope="col" class="n">before</th><th scope="col">before and now</th>
          <th scope="col">level</th><th scope="col">pattern</th><th scope="col"><span class="unseen">actions</span></th>
        </tr></thead>
        {props.messages.groups.map((rows) => <Group key={rows[0].query} rows={rows} {...props} />)}
      </table>
      <TableDownload name="patterns" time={props.range.from} rows={() => csvRows(props.messages)} />
    </>
  );
}
