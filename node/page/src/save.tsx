// The download menu, which saves the table of the view, or all lines of the search, to a file.

import { Component, type JSX } from "preact";
import { hub } from "./api";
import { download, FORMATS, type Format } from "./download";
import { many } from "./number";
import { page } from "./page";
import { SITE } from "./query";
import { reportDownload, saveTable, type Table } from "./table-download";
import type { Warning } from "./warnings";

interface State {
  isOpen: boolean;
  /** Empty unless a download is running. */
  progress: string;
}

let viewTable: Table | undefined;
let menu: Download | undefined;

/** Sets the table that the menu offers. */
export function offerTable(table: Table | undefined): void {
  viewTable = table;
  menu?.forceUpdate();
}

export class Download extends Component<object, State> {
  override state: State = { isOpen: false, progress: "" };
  private stopping = new AbortController();

  override componentDidMount(): void {
    menu = this;
  }

  override componentWillUnmount(): void {
    menu = undefined;
  }

  private async run(save: (signal: AbortSignal) => Promise<Warning[]>): Promise<void> {
    this.stopping = new AbortController();
    this.setState({ progress: "Loading…" });

    await reportDownload(save(this.stopping.signal));
    this.setState({ isOpen: false, progress: "" });
  }

  private saveLines(format: Format): void {
    const { counts, search, query } = page;
    if (!counts) return;

    const columns = [...new Set([...(hub.hasSites ? [SITE] : []), ...search.columns.map(({ name }) => name)])];
    const report = (lines: number): void => this.setState({ progress: many(lines, "line") });
    void this.run((signal) => download(query, counts.from, counts.to, format, columns, signal, report));
  }

  private choices(): JSX.Element {
    const table = viewTable;

    return (
      <>
        {table && <ul><li><button type="button" onClick={() => void this.run((signal) => saveTable(table, signal))}>This {table.name === "chart" ? "chart" : "table"} as CSV</button></li></ul>}
        {page.isMetric ? !table && <p>There is no result to download.</p> : <>
          <p><small>All matching lines</small></p>
          <ul>{FORMATS.map(([format, label]) => <li key={format}><button type="button" onClick={() => this.saveLines(format)}>{label}</button></li>)}</ul>
        </>}
      </>
    );
  }

  override render(): JSX.Element {
    const { isOpen, progress } = this.state;

    return (
      <span class="menu download" onKeyDown={(event) => event.key === "Escape" && this.setState({ isOpen: false })}>
        <button type="button" aria-expanded={isOpen} onClick={() => this.setState({ isOpen: !isOpen })}>Download</button>
        {isOpen && <div class="fits">
          {progress ? <p role="status">{progress} <button type="button" class="do" onClick={() => this.stopping.abort()}>Stop</button></p> : this.choices()}
        </div>}
      </span>
    );
  }
}
