// Pins the current search to a dashboard.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Select } from "../charts/controls";
import { readRanking } from "../charts/measure";
import { measureOf } from "../charts/view";
import { asText } from "../filters";
import { page } from "../page";
import { may } from "../session";
import { shown } from "../when";
import { listDashboards } from "./client";
import { dashboardLink } from "./links";
import { addPanel, EMPTY, NEW_PANEL, type Dashboard, type Panel } from "./model";
import { PanelEditor } from "./panel-editor";
import { savedForms } from "./settings";
import { nameOf, saveTo, scopeOf, TargetControls, type Target } from "./target";

/** The dashboard that was last pinned to, which is offered first. */
let lastTarget = "";

function currentPanel(): Panel {
  const { search, isMetric } = page;
  const type = isMetric || search.view === "chart" ? "chart" : search.view === "values" ? "top" : "lines";

  // A saved filter has one name and one value, so the other filters become part of the query.
  const filters = search.kept.filter(({ source, others }) => source !== "term" && !others);
  const query = asText(search.text, search.kept.filter((filter) => !filters.includes(filter)));
  return { ...NEW_PANEL, ...measureOf(search), ...readRanking(search.params), type, query, filters };
}

function PinDialog({ dashboards, done, close }: { readonly dashboards: readonly Dashboard[]; done(): void; close(): void }): JSX.Element {
  const [target, setTarget] = useState<Target>({ existing: dashboards.find(({ name }) => name === lastTarget) ?? dashboards[0], newName: "" });
  const [now] = useState(Date.now);
  const { range: searched, live } = page.search;
  const ranges = live ? [searched.words || EMPTY.range] : savedForms(searched, now);
  const [range, setRange] = useState(ranges[0] ?? EMPTY.range);

  const settings = target.existing?.definition ?? { ...EMPTY, range };
  const scope = scopeOf(settings, now);
  const rangeNames = Object.fromEntries(ranges.map((one) => [one, shown(scopeOf({ ...EMPTY, range: one }, now).range, now)]));

  const save = async (panel: Panel): Promise<void> => {
    await saveTo(target, settings, addPanel(panel));
    lastTarget = nameOf(target);
    done();
  };

  return (
    <PanelEditor title="Pin to dashboard" action="Pin" initial={currentPanel()} scope={scope} save={save} close={close}>
      <TargetControls dashboards={dashboards} target={target} scope={scope} change={setTarget}>
        {ranges.length > 1 && <Select<string> label="Time range" value={range} options={rangeNames} change={setRange} />}
      </TargetControls>
    </PanelEditor>
  );
}

export function PinButton(): JSX.Element | null {
  const [dashboards, setDashboards] = useState<Dashboard[]>();
  const [pinned, setPinned] = useState<typeof page.search>();
  if (!may("write")) return null;
  // If the list cannot be loaded, saving reports the error.
  const open = async (): Promise<void> => setDashboards(await listDashboards().catch(() => []));
  return (
    <>
      {pinned === page.search && <span class="pinned" role="status">Pinned to <a class="do" href={dashboardLink(lastTarget)}>{lastTarget}</a></span>}
      <button type="button" aria-haspopup="dialog" onClick={() => void open()}>Pin to dashboard</button>
      {dashboards && <PinDialog dashboards={dashboards} done={() => setPinned(page.search)} close={() => setDashboards(undefined)} />}
    </>
  );
}
