// The menu that saves the table or the chart of any panel as CSV.

import type { JSX } from "preact";
import { Menu } from "../menu";
import { reportDownload, saveTable, type Table } from "../table-download";
import { titleOf, type Panel } from "./model";

/** The tables of the panels that have loaded one, by the JSON of the panel. */
export type PanelTables = Map<string, Table>;

interface Props {
  readonly panels: readonly Panel[];
  readonly tables: PanelTables;
}

/** This renders when the menu opens, so it sees the panels that have loaded by then. */
function Choices({ panels, tables }: Props): JSX.Element {
  const choices = panels.flatMap((panel, index) => {
    const table = tables.get(JSON.stringify(panel));
    if (!table) return [];

    const save = (): void => void reportDownload(saveTable(table));
    return (
      <li key={index}>
        <button type="button" onClick={save}>
          {titleOf(panel)}
        </button>
      </li>
    );
  });

  return choices.length ? <ul aria-label="Panels to save as CSV">{choices}</ul> : <p>No panel has a table or a chart.</p>;
}

export const PanelDownloads = (props: Props): JSX.Element => (
  <Menu class="download" label="Download CSV">
    <Choices {...props} />
  </Menu>
);
