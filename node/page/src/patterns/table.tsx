// The table of patterns. It replaces estimates with exact values as they arrive.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { isAborted } from "../api";
import type { CsvRow } from "../csv";
import type { Subject } from "../formats/dialog";
import { countLines } from "../intervals";
import { tone } from "../line";
import { ShortLine } from "../line-text";
import { fetcherOf, messageOf } from "../loader";
import { grouped } from "../number";
import { page } from "../page";
import { may } from "../session";
import { TableDownload } from "../table-download";
import { withCode } from "../warning";
import type { Range } from "../when";
import type { Row } from "./groups";

/** The rows that one click adds. Each row needs a query. */
const ROWS_STEP = 40;

interface Props {
  readonly range: Range;
  /** The largest first. */
  readonly rows: readonly Row[];
  /** Whether to count exactly without being asked. */
  readonly isCheap: boolean;
  nameFields(subject: Subject): void;
}

/** Verifies one row after another, and returns the error that stopped it, if any. */
function useVerification(rows: readonly Row[], range: Range, countsAll: boolean): string {
  const [{ problem }, setState] = useState({ problem: "" });

  useEffect(() => {
    const controller = new AbortController();
    const fetcher = fetcherOf(controller.signal, (warning) => { throw new Error(warning.text); });
    const load = async (): Promise<void> => {
      setState({ problem: "" });
      for (const row of countsAll ? rows : []) {
        row.exact ??= await countLines(fetcher, row.query, range);
        setState({ problem: "" });
      }
    };

    load().catch((error: unknown) => isAborted(error) || setState({ problem: messageOf(error) }));
    return () => controller.abort();
  }, [rows[0], rows.length, countsAll]);

  return problem;
}

/** A row is left out if all its lines turn out to belong to more specific patterns. */
const hasLines = (row: Row): boolean => row.exact !== 0;

const levelsOf = (row: Row): string[] => row.levels.filter((level) => level !== "unknown");

function csvRows(rows: readonly Row[]): CsvRow[] {
  return [
    ["pattern", "level", "lines", "accuracy"],
    ...rows.filter(hasLines).map((row) => [row.pattern, levelsOf(row).join(", "), row.exact ?? row.count, row.exact === undefined ? "estimate" : "exact"]),
  ];
}

/** Quotes the placeholders of numbers, so that a pattern of JSON lines is JSON too. */
const readable = (pattern: string): string => pattern.replace(/(": ?)<_>(?=[,}])/g, "$1\"<_>\"");

function PatternRow({ row, range, nameFields }: Pick<Props, "range" | "nameFields"> & { readonly row: Row }): JSX.Element {
  const open = (): void => page.go({ text: row.text, view: "lines", range });

  return (
    <tr>
      <td class="n" data-label="lines"><button type="button" class="count" onClick={open}>{row.exact === undefined && "≈ "}{grouped(row.exact ?? row.count)}</button></td>
      <td>{levelsOf(row).map((level, at) => <>{at > 0 && ", "}<span class={tone(level)}>{level}</span></>)}</td>
      <td class="fill">
        <button type="button" class="code" title={row.pattern.slice(0, 2000)} onClick={open}><ShortLine line={{ text: readable(row.pattern) }} /></button>
      </td>
      <td>{may("write") && row.pattern.includes("<_>") && <button type="button" class="do" onClick={() => nameFields({ row, range })}>Name fields</button>}</td>
    </tr>
  );
}

export function PatternTable(props: Props): JSX.Element {
  const { rows, range, isCheap } = props;
  const [steps, setSteps] = useState(1);
  const [requested, request] = useState<readonly Row[]>();
  const countsAll = isCheap || requested === rows;

  const shown = rows.slice(0, steps * ROWS_STEP);
  const problem = useVerification(shown, range, countsAll);

  return (
    <>
      {!countsAll && <p>Values with ≈ are estimates. <button type="button" class="do" onClick={() => request(rows)}>Count exactly</button></p>}
      {problem && <p class="warn">Values with ≈ remain estimates: {withCode(problem)}</p>}
      <table class="patterns stacked">
        <thead><tr>
          <th scope="col" class="n">lines</th>
          <th scope="col">level</th><th scope="col">pattern</th><th scope="col"><span class="unseen">actions</span></th>
        </tr></thead>
        <tbody>{shown.filter(hasLines).map((row) => <PatternRow key={row.filter} row={row} range={range} nameFields={props.nameFields} />)}</tbody>
      </table>
      {rows.length > shown.length && <p><button type="button" class="do" onClick={() => setSteps(steps + 1)}>Show more ({rows.length - shown.length} left)</button></p>}
      <TableDownload name="patterns" time={range.from} rows={() => csvRows(rows)} />
    </>
  );
}
