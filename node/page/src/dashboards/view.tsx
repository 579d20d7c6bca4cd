// The Dashboards view: loads and lists the tenant's dashboards, and shows the one that the URL names.

import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { needsLogin, Refused } from "../api";
import { messageOf } from "../loader";
import { page } from "../page";
import { may } from "../session";
import { TenantForm } from "../tenant-form";
import { createDashboard, listDashboards } from "./client";
import { DashboardPage } from "./dashboard";
import { dashboardLink } from "./links";
import { EMPTY, OVERVIEW, type Dashboard } from "./model";
import { ImportDialog, NameDialog } from "./name-dialogs";
import { PanelDialog } from "./panel-dialog";

interface Listing {
  /** After an error, these are the last ones that were loaded. */
  readonly dashboards: readonly Dashboard[];
  readonly error?: unknown;
  /** The value of `page.turn` when the request began. */
  readonly turn: number;
}

/** Loads the dashboards at each navigation and refresh. */
function useListing(): [Listing, () => Promise<void>] {
  const [listing, setListing] = useState<Listing>({ dashboards: [], turn: -1 });
  const requests = useRef(0);
  const reload = async (): Promise<void> => {
    const [request, turn] = [++requests.current, page.turn];
    const outcome = await listDashboards().then((dashboards) => ({ dashboards, error: undefined }), (error: unknown) => ({ error }));
    if (request === requests.current) setListing((before) => ({ ...before, ...outcome, turn }));
  };
  useLayoutEffect(() => void reload(), [page.turn]);
  return [listing, reload];
}

export function DashboardsView(): JSX.Element {
  const [{ dashboards, error, turn }, reload] = useListing();
  const [dialog, setDialog] = useState<JSX.Element>();
  const now = useMemo(() => Date.now(), [page.turn]);
  const close = (): void => setDialog(undefined);
  const wanted = page.search.params.dashboard ?? "";
  const all = [OVERVIEW, ...dashboards.toSorted((one, other) => one.name.localeCompare(other.name))];
  const current = all.find(({ name }) => name === wanted);
  // Without the panels and their auto-refresh, no further request counts as a failed login.
  if (error instanceof Refused && error.status === 401) {
    return <div class="page"><p class="error" role="alert">{error.message}</p>{!needsLogin(error) && <TenantForm />}</div>;
  }
  return (
    <div class="dashboards">
      <nav aria-label="Dashboards">
        <ul>{all.map(({ name }) => <li key={name}><a href={dashboardLink(name)} aria-current={name === wanted ? "page" : undefined}>{name || "Overview"}</a></li>)}</ul>
        {may("write") && <>
          <button type="button" class="do" onClick={() => setDialog(<NameDialog action="Create" save={(name) => createDashboard(name, EMPTY)} close={close} />)}>New dashboard</button>
          <button type="button" class="do" onClick={() => setDialog(<ImportDialog close={close} />)}>Import</button>
        </>}
      </nav>
      <div class="dashboard">
        {error !== undefined && <p class="error" role="alert">Failed to load the dashboards: {messageOf(error)} <button type="button" class="do" onClick={() => page.start()}>Retry</button></p>}
        {current && <DashboardPage key={wanted} dashboard={current} now={now} reload={reload} editPanel={(index, settings, scope) => setDialog(
          // The dialog is outside the dashboard, so that its draft outlasts a rename or a deletion.
          <PanelDialog dashboard={current} index={index} settings={settings} scope={scope} known={all.map(({ name }) => name)} reload={reload} close={close} />,
        )} />}
        {!current && !error && <p role="status">{turn === page.turn ? `There is no dashboard named “${wanted}”. It may have been renamed or deleted.` : "Loading…"}</p>}
      </div>
      {dialog}
    </div>
  );
}
