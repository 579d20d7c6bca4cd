// Reads and writes dashboards through the API.

import { ask, change, Refused } from "../api";
import { Conflict, type Dashboard, type Edit } from "./model";

/** How often an edit is tried while other writes keep coming between its read and its write. */
const ATTEMPTS_MAX = 5;

/** The dashboard no longer exists under its name. */
export class Gone extends Error {}

const isConflict = (error: unknown): boolean => error instanceof Refused && error.status === 409;

function pathOf(name: string): string {
  // The browser would resolve these to another route.
  if (/^\.{0,2}$/.test(name)) throw new Error("Enter a name for the dashboard.");
  return `dashboards/${encodeURIComponent(name)}`;
}

export const listDashboards = async (): Promise<Dashboard[]> => (await ask<{ dashboards: Dashboard[] }>("dashboards")).dashboards;

/** The node validates the definition. */
export async function createDashboard(name: string, definition: unknown): Promise<void> {
  await change("PUT", pathOf(name), definition).catch((error: unknown) => {
    throw isConflict(error) ? new Conflict("A dashboard with this name already exists.") : error;
  });
}

export async function deleteDashboard({ name, version }: Dashboard): Promise<void> {
  await change("DELETE", pathOf(name), undefined, { version }).catch((error: unknown) => {
    throw isConflict(error) ? new Conflict(`Someone else has changed “${name}”, so it was not deleted.`) : error;
  });
}

async function latest(name: string): Promise<Dashboard> {
  const found = (await listDashboards()).find((dashboard) => dashboard.name === name);
  if (!found) throw new Gone("Someone else has deleted or renamed this dashboard.");
  return found;
}

export async function renameDashboard(from: string, to: string): Promise<void> {
  if (from === to) return;
  const dashboard = await latest(from);
  await createDashboard(to, dashboard.definition);
  await deleteDashboard(dashboard);
}

export async function editDashboard(name: string, edit: Edit, attempt = 1): Promise<void> {
  const { definition, version } = await latest(name);
  try {
    await change("PUT", pathOf(name), edit(definition), { version });
  } catch (error) {
    if (!isConflict(error) || attempt === ATTEMPTS_MAX) throw error;
    await editDashboard(name, edit, attempt + 1);
  }
}
