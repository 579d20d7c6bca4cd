// Pins the current search to a dashboard.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Select, TextInput } from "../charts/controls";
import { measureOf } from "../charts/view";
import { asText } from "../filters";
import { page } from "../page";
import { may } from "../session";
import { createDashboard, editDashboard, listDashboards } from "./client";
import { dashboardLink } from "./links";
import { addPanel, EMPTY, NEW_PANEL, type Panel } from "./model";
import { PanelEditor } from "./panel-editor";

/** The dashboard that was last pinned to, which is offered first. */
let lastTarget = "";

function currentPanel(): Panel {
  const { search, isMetric } = page;
  const type = isMetric || search.view === "chart" ? "chart" : search.view === "values" ? "top" : "lines";

  // A saved filter has one name and one value, so the other filters become part of the query.
  const filters = search.kept.filter(({ source, others }) => source !== "term" && !others);
  const query = asText(search.text, search.kept.filter((filter) => !filters.includes(filter)));
  return { ...NEW_PANEL, ...measureOf(search), type, query, filters };
}

function PinDialog({ names, done, close }: { readonly names: readonly string[]; done(): void; close(): void }): JSX.Element {
  const [target, setTarget] = useState(names.includes(lastTarget) ? lastTarget : names[0] ?? "");
  const [newName, setNewName] = useState("");
  const { range } = page.search;
  const save = async (panel: Panel): Promise<void> => {
    if (target) await editDashboard(target, addPanel(panel));
    else await createDashboard(newName, { ...EMPTY, range: range.words || EMPTY.range, panels: [panel] });
    lastTarget = target || newName;
    done();
  };
  const options = { ...Object.fromEntries(names.map((name) => [name, name])), "": "New dashboard…" };
  return (
    <PanelEditor title="Pin to dashboard" action="Pin" initial={currentPanel()} scope={{ range, filters: [], now: range.to }} save={save} close={close}>
      <div class="controls">
        {names.length > 0 && <Select<string> label="Dashboard" value={target} options={options} change={setTarget} />}
        {!target && <TextInput label="Name of the new dashboard" value={newName} required change={(name) => setNewName(name.trim())} />}
      </div>
    </PanelEditor>
  );
}

export function PinButton(): JSX.Element | null {
  const [names, setNames] = useState<string[]>();
  const [pinned, setPinned] = useState<typeof page.search>();
  if (!may("write")) return null;
  // If the list cannot be loaded, saving reports the error.
  const open = async (): Promise<void> => setNames((await listDashboards().catch(() => [])).map(({ name }) => name));
  return (
    <>
      {pinned === page.search && <span class="pinned" role="status">Pinned to <a class="do" href={dashboardLink(lastTarget)}>{lastTarget}</a></span>}
      <button type="button" aria-haspopup="dialog" onClick={() => void open()}>Pin to dashboard</button>
      {names && <PinDialog names={names} done={() => setPinned(page.search)} close={() => setNames(undefined)} />}
    </>
  );
}
