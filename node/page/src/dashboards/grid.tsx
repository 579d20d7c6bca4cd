// Lays out the panels of a dashboard, with the controls that edit, move and remove them.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Palette, SharedPalette } from "../charts/colors";
import { FormDialog } from "../form-dialog";
import { OfferTable } from "../table-download";
import type { PanelTables } from "./downloads";
import { searchLink } from "./links";
import { movePanel, removePanel, titleOf, type Definition, type Edit, type Panel } from "./model";
import { PanelContent, searchOf, type Scope } from "./panel";

interface Props {
  readonly definition: Definition;
  readonly scope: Scope;
  readonly isEditing: boolean;
  readonly tables: PanelTables;
  apply(edit: Edit): Promise<void>;
  edit(index: number): void;
  report(error: unknown): void;
}

export function Grid({ definition, scope, isEditing, tables, apply, edit, report }: Props): JSX.Element {
  const [palette] = useState(() => new Palette());
  // The element keeps the version that the user saw, even if a refresh loads another one.
  const [dialog, setDialog] = useState<JSX.Element>();
  const close = (): void => setDialog(undefined);
  const tools = (panel: Panel, index: number): JSX.Element => {
    // An element loses the focus when it is moved in the document.
    const move = (distance: number, button: HTMLElement): void => void apply(movePanel(definition, index, distance)).then(() => setTimeout(() => button.focus()), report);
    const removal = <FormDialog title="Remove panel" action="Remove" submit={() => apply(removePanel(definition, index))} close={close}><p>This removes “{titleOf(panel)}” for all users.</p></FormDialog>;
    return (
      <div class="panel-tools">
        <button type="button" class="do" aria-label="Move earlier" title="Move earlier" aria-disabled={index === 0} onClick={(event) => move(-1, event.currentTarget)}>←</button>
        <button type="button" class="do" aria-label="Move later" title="Move later" aria-disabled={index === definition.panels.length - 1} onClick={(event) => move(1, event.currentTarget)}>→</button>
        <button type="button" class="do" onClick={() => edit(index)}>Edit</button>
        <button type="button" class="do" onClick={() => setDialog(removal)}>Remove</button>
      </div>
    );
  };
  // Keys follow the content, so that a panel that moves keeps its result.
  const keys = definition.panels.map((panel) => JSON.stringify(panel)).map((json, index, all) => (all.indexOf(json) === index ? json : index));
  return (
    <SharedPalette.Provider value={palette}>
      <div class="dashboard-grid">{definition.panels.map((panel, index) => (
        <section key={keys[index]} class="dashboard-panel" data-size={panel.wide ? "full" : panel.type === "number" ? "small" : "normal"} aria-label={titleOf(panel)}>
          <div class="panel-heading">
            <h2><a href={searchLink(searchOf(panel, scope))} title={`Open in ${searchOf(panel, scope).view === "hosts" ? "Hosts" : "Search"}: ${titleOf(panel)}`}>{titleOf(panel)}</a></h2>
            {isEditing && tools(panel, index)}
          </div>
          <OfferTable.Provider value={(table) => void (table ? tables.set(JSON.stringify(panel), table) : tables.delete(JSON.stringify(panel)))}>
            <PanelContent panel={panel} scope={scope} />
          </OfferTable.Provider>
        </section>
      ))}</div>
      {dialog}
    </SharedPalette.Provider>
  );
}
