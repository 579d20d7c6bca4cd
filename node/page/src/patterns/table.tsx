// The table of patterns: new ones, then those that stopped, then all others. It replaces estimates with exact values as they arrive.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { hub, isAborted } from "../api";
import type { CsvRow } from "../csv";
import type { Subject } from "../formats/dialog";
import { tone } from "../line";
import { ShortLine } from "../line-text";
import { fetcherOf, messageOf } from "../loader";
import { grouped } from "../number";
import { page } from "../page";
import { may } from "../session";
import { TableDownload } from "../table-download";
import { withCode } from "../warning";
import { brief, rfc3339, type Range } from "../when";
import { beforeOf, countOf, describeChange, verify, type Periods, type Row } from "./comparison";

/** The rows of each kind that one click adds. Each row needs up to three queries. */
const NEW_STEP = 30;
const STOPPED_STEP = 10;
const OTHERS_STEP = 20;

interface Props extends Periods {
  /** The largest first. */
  readonly rows: readonly Row[];
  /** Whether to count exactly without being asked. */
  readonly isCheap: boolean;
  nameFields(subject: Subject): void;
}

/** Verifies one row after another, and returns the error that stopped it, if any. */
function useVerification(rows: readonly Row[], periods: Periods, countsAll: boolean): string {
  const [{ problem }, setState] = useState({ problem: "" });

  useEffect(() => {
    const controller = new AbortController();
    const fetcher = fetcherOf(controller.signal, (warning) => { throw new Error(warning.text); });
    const load = async (): Promise<void> => {
      setState({ problem: "" });
      for (const row of countsAll || !hub.hasSites ? rows : []) {
        await verify(fetcher, row, periods, countsAll);
        setState({ problem: "" });
      }
    };

    load().catch((error: unknown) => isAborted(error) || setState({ problem: messageOf(error) }));
    return () => controller.abort();
  }, [rows[0], rows.length, countsAll]);

  return problem;
}

/** A row is left out if all its lines turn out to belong to more specific patterns. */
function arranged(rows: readonly Row[]): Row[] {
  const rank = (row: Row): number => (!beforeOf(row) ? 0 : !countOf(row) ? 1 : 2);
  return rows.filter(({ exact }) => exact.count !== 0 || exact.before !== 0).sort((one, other) => rank(one) - rank(other));
}

const levelsOf = (row: Row): string[] => row.levels.filter((level) => level !== "unknown");

function csvRows({ rows, baseline }: Props): CsvRow[] {
  const accuracy = (exact: number | undefined): string => (exact === undefined ? "estimate" : "exact");
  const comparison = (row: Row): CsvRow => [
    beforeOf(row), accuracy(row.exact.before), countOf(row) && beforeOf(row) ? "" : describeChange(row), row.exact.first && rfc3339(row.exact.first),
  ];

  return [
    ["pattern", "level", "lines", "accuracy", ...(baseline ? ["lines before", "accuracy before", "change", "first seen"] : [])],
    ...arranged(rows).map((row) => [row.pattern, levelsOf(row).join(", "), countOf(row), accuracy(row.exact.count), ...(baseline ? comparison(row) : [])]),
  ];
}

/** Quotes the placeholders of numbers, so that a pattern of JSON lines is JSON too. */
const readable = (pattern: string): string => pattern.replace(/(": ?)<_>(?=[,}])/g, "$1\"<_>\"");

function Change({ row }: { readonly row: Row }): JSX.Element {
  const change = describeChange(row);
  const { first } = row.exact;
  if (change === "new") return <b class="new">new{first !== undefined && `, ${brief(first)}`}</b>;
  return change === "stopped" ? <b>{change}</b> : <>{change}</>;
}

function PatternRow({ row, range, baseline, nameFields }: Periods & Pick<Props, "nameFields"> & { readonly row: Row }): JSX.Element {
  const withLines = baseline && !countOf(row) ? baseline : range;
  const open = (period: Range): void => page.go({ text: row.text, view: "lines", range: period });
  const count = (period: Range, exact: number | undefined, estimate: number): JSX.Element =>
    <button type="button" class="count" onClick={() => open(period)}>{exact === undefined && "≈ "}{grouped(exact ?? estimate)}</button>;

  return (
    <tr>
      <td class="n" data-label="lines">{count(range, row.exact.count, row.count)}</td>
      {baseline && <td class="n" data-label="before">{count(baseline, row.exact.before, row.before)}</td>}
      {baseline && <td><Change row={row} /></td>}
      <td>{levelsOf(row).map((level, at) => <>{at > 0 && ", "}<span class={tone(level)}>{level}</span></>)}</td>
      <td class="fill">
        <button type="button" class="code" title={row.pattern.slice(0, 2000)} onClick={() => open(withLines)}><ShortLine line={{ text: readable(row.pattern) }} /></button>
      </td>
      <td>{may("write") && row.pattern.includes("<_>") && <button type="button" class="do" onClick={() => nameFields({ row, range: withLines })}>Name fields</button>}</td>
    </tr>
  );
}

export function PatternTable(props: Props): JSX.Element {
  const { rows, range, baseline, isCheap } = props;
  const [steps, setSteps] = useState(1);
  const [requested, request] = useState<readonly Row[]>();
  const countsAll = isCheap || requested === rows;

  const shown = [
    ...rows.filter(({ before }) => !before).slice(0, steps * NEW_STEP),
    ...rows.filter(({ count, before }) => !count && before).slice(0, steps * STOPPED_STEP),
    ...rows.filter(({ count, before }) => count && before).slice(0, steps * OTHERS_STEP),
  ];
  const problem = useVerification(shown, props, countsAll);

  return (
    <>
      {!countsAll && <p>Values with ≈ are estimates. <button type="button" class="do" onClick={() => request(rows)}>Count exactly</button></p>}
      {problem && <p class="warn">Values with ≈ remain estimates: {withCode(problem)}</p>}
      <table class="patterns stacked">
        <thead><tr>
          <th scope="col" class="n">lines</th>
          {baseline && <><th scope="col" class="n">before</th><th scope="col">change</th></>}
          <th scope="col">level</th><th scope="col">pattern</th><th scope="col"><span class="unseen">actions</span></th>
        </tr></thead>
        <tbody>{arranged(shown).map((row) => <PatternRow key={row.filter} row={row} range={range} baseline={baseline} nameFields={props.nameFields} />)}</tbody>
      </table>
      {rows.length > shown.length && <p><button type="button" class="do" onClick={() => setSteps(steps + 1)}>Show more ({rows.length - shown.length} left)</button></p>}
      <TableDownload name="patterns" time={range.from} rows={() => csvRows(props)} />
    </>
  );
}
