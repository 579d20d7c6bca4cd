// A table of changes. Each count leads to its lines.

import type { JSX } from "preact";
import { grouped } from "../number";
import { page } from "../page";
import { brief } from "../when";
import { rangeOf, share, toMs, type Change, type Comparison, type Period } from "./model";

interface RowProps {
  readonly row: Change;
  readonly comparison: Comparison;
  readonly isRelated?: boolean;
}

const nameOf = ({ kind, name, value }: Change): string => (kind === "total" ? "all lines" : kind === "message" ? value : `${name}=${value}`);

function detailOf({ row, comparison }: RowProps): string {
  if (row.kind === "label" || row.kind === "field") {
    return `${share(row.count, comparison.count)} of lines, before ${share(row.baselineCount, comparison.baselineCount)}`;
  }
  return row.first && !row.baselineCount ? `first at ${brief(toMs(row.first))}` : "";
}

function ChangeRow(props: RowProps): JSX.Element {
  const { row, isRelated, comparison: { selected, baseline, exact } } = props;

  // The row's query already contains the clicked filters.
  const open = (period: Period): void => page.go({ text: row.query, kept: [], view: "lines", range: rangeOf(period) });
  const count = (period: Period, lines: number): JSX.Element => <button type="button" class="count" onClick={() => open(period)}>{grouped(lines)}{!exact && "+"}</button>;

  return (
    <tr class={isRelated ? "related" : ""}>
      <td>{!isRelated && <b class={row.change === "new" && row.verdict === "significant" ? "new" : ""}>{row.change}{row.verdict !== "significant" && ` (${row.verdict})`}</b>}</td>
      <td class="n" data-label="lines">{count(selected, row.count)}</td>
      <td class="n" data-label="before">{count(baseline, row.baselineCount)}</td>
      <td class="fill">
        <button type="button" class="code" onClick={() => open(row.count ? selected : baseline)}>{nameOf(row)}</button> <small>{detailOf(props)}</small>
      </td>
    </tr>
  );
}

export function ChangeTable({ rows, comparison }: { readonly rows: readonly Change[]; readonly comparison: Comparison }): JSX.Element {
  return (
    <table class="changes stacked">
      <thead><tr><th scope="col">change</th><th scope="col" class="n">lines</th><th scope="col" class="n">before</th><th scope="col">message or value</th></tr></thead>
      {rows.map((row) => (
        <tbody key={row.query}>
          <ChangeRow row={row} comparison={comparison} />
          {row.related.map((related) => <ChangeRow key={related.query} row={related} comparison={comparison} isRelated />)}
        </tbody>
      ))}
    </table>
  );
}
