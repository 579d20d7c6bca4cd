// One dashboard: its heading and actions, its toolbar and its panels.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { saveFile } from "../download";
import { FormDialog } from "../form-dialog";
import { messageOf, SharedWarnings } from "../loader";
import { withFilter } from "../filters";
import { page } from "../page";
import { may } from "../session";
import { createDashboard, deleteDashboard, editDashboard, renameDashboard } from "./client";
import { PanelDownloads, type PanelTables } from "./downloads";
import { Grid } from "./grid";
import { openDashboard } from "./links";
import { isEqual, setDefaults, type Dashboard, type Edit, type Settings } from "./model";
import { NameDialog } from "./name-dialogs";
import type { Scope } from "./panel";
import { parseRange, readSettings } from "./settings";
import { scopeOf } from "./target";
import { setFilters, setRange, Toolbar } from "./toolbar";

interface Props {
  readonly dashboard: Dashboard;
  /** The time of the last refresh. */
  readonly now: number;
  /** Loads the definitions again. */
  reload(): Promise<void>;
  /** Opens the dialog for a panel, or without an index for a new one. */
  editPanel(index: number | undefined, settings: Settings, scope: Scope): void;
}

export function DashboardPage({ dashboard, now, reload, editPanel }: Props): JSX.Element {
  const { name, definition } = dashboard;
  const [isEditing, setEditing] = useState(false);
  const [dialog, setDialog] = useState<JSX.Element>();
  const [error, setError] = useState("");
  const [tables] = useState<PanelTables>(() => new Map());
  const [title, isWritable] = [name || "Overview", name !== "" && may("write")];
  const settings = readSettings(page.search.params, definition);
  const range = parseRange(settings.range, now);
  const scope: Scope = { ...scopeOf(settings, now), zoom: setRange, filter: (kept) => setFilters(withFilter(settings.filters, kept)) };
  // A copy has the time range and the filters on the screen.
  const copy = { ...definition, ...settings };

  const close = (): void => setDialog(undefined);
  const report = (cause: unknown): void => setError(messageOf(cause));
  const apply = (edit: Edit): Promise<void> => editDashboard(name, edit).then(() => setError("")).finally(reload);
  const remove = (): Promise<void> => deleteDashboard(dashboard).then(() => openDashboard("")).finally(reload);
  const download = (): void => saveFile(new Blob([`${JSON.stringify(copy, null, 2)}\n`], { type: "application/json" }), `${title}.json`);
  const opener = (text: string, opened: JSX.Element): JSX.Element => <button type="button" class="do" onClick={() => setDialog(opened)}>{text}</button>;
  return (
    <>
      <div class="dashboard-heading">
        <h1>{title}</h1>
        {isEditing && opener("Rename", <NameDialog action="Rename" initial={name} save={(to) => renameDashboard(name, to)} close={close} />)}
        {isEditing && opener("Delete", <FormDialog title="Delete dashboard" action="Delete" submit={remove} close={close}><p>This deletes “{name}” for all users.</p></FormDialog>)}
        {isWritable && <button type="button" class="do" onClick={() => editPanel(undefined, settings, scope)}>Add panel</button>}
        {may("write") && opener("Duplicate", <NameDialog action="Duplicate" initial={`${title} copy`} save={(to) => createDashboard(to, copy)} close={close} />)}
        <PanelDownloads panels={definition.panels} tables={tables} />
        <button type="button" class="do" onClick={download}>Export</button>
        {isWritable && <button type="button" class={isEditing ? "button primary" : "button"} onClick={() => setEditing(!isEditing)}>{isEditing ? "Done" : "Edit"}</button>}
      </div>
      <Toolbar settings={settings} range={scope.range} refresh={() => page.start()}>
        {!isEqual(settings, readSettings({}, definition)) && <>
          <button type="button" class="do" onClick={() => openDashboard(name)}>Reset</button>
          {isWritable && <button type="button" class="do" onClick={() => void apply(setDefaults(definition, settings)).catch(report)}>Save as default</button>}
        </>}
      </Toolbar>
      {error && <p class="error" role="alert">{error}</p>}
      {!range && <p class="warn" role="alert">The time range “{settings.range}” is invalid. Showing the last hour.</p>}
      {!definition.panels.length && <p>This dashboard has no panels.{isWritable && " Choose Add panel, or run a search and choose Pin to dashboard."}</p>}
      <SharedWarnings retry={() => page.start()}>
        <Grid definition={definition} scope={scope} isEditing={isEditing} tables={tables} apply={apply} edit={(index) => editPanel(index, settings, scope)} report={report} />
      </SharedWarnings>
      {dialog}
    </>
  );
}
