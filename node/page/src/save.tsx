// The download menu, which saves all results of a search to a file.

import { Component, type JSX } from "preact";
import { hub, isAborted } from "./api";
import { download, FORMATS, type Format } from "./download";
import { many } from "./number";
import { page } from "./page";
import { SITE } from "./query";
import { condensed } from "./sites/warnings";

interface State {
  isOpen: boolean;
  lines: number | undefined;
  says: string;
}

export class Download extends Component<object, State> {
  override state: State = { isOpen: false, lines: undefined, says: "" };
  private stopping = new AbortController();

  private async save(format: Format): Promise<void> {
    const { counts, search, query } = page;
    if (!counts) return;
    this.stopping = new AbortController();
    this.setState({ lines: 0, says: "" });
    try {
      const columns = [...new Set([...(hub.hasSites ? [SITE] : []), ...search.columns.map(({ name }) => name)])];
      const warnings = await download(query, counts.from, counts.to, format, columns, this.stopping.signal, (lines) => this.setState({ lines }));
      this.setState({ isOpen: warnings.length > 0, says: warnings.length ? `The file is incomplete: ${condensed(warnings).join("; ")}` : "" });
    } catch (error) {
      this.setState({ says: isAborted(error) ? "" : String(error) });
    }
    this.setState({ lines: undefined });
  }

  override render(): JSX.Element {
    const { isOpen, lines, says } = this.state;
    return (
      <span class="menu" onKeyDown={(event) => event.key === "Escape" && this.setState({ isOpen: false })}>
        <button type="button" aria-expanded={isOpen} onClick={() => this.setState({ isOpen: !isOpen })}>Download</button>
        {isOpen && <div class="fits">
          {says && <p class="warn" role="alert">{says}</p>}
          {lines !== undefined
            ? <p role="status">{many(lines, "line")} <button type="button" class="do" onClick={() => this.stopping.abort()}>Stop</button></p>
            : <ul>{FORMATS.map(([format, says]) => <li key={format}><button type="button" onClick={() => void this.save(format)}>{says}</button></li>)}</ul>}
        </div>}
      </span>
    );
  }
}
