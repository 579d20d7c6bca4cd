// The choice of the dashboard, existing or new, to which a panel is saved.

import type { JSX } from "preact";
import { Select, TextInput } from "../charts/controls";
import { describeFilter } from "../filters";
import { last, shown } from "../when";
import { createDashboard, editDashboard } from "./client";
import { type Dashboard, type Edit, EMPTY, type Settings } from "./model";
import type { Scope } from "./panel";
import { parseRange } from "./settings";

export interface Target {
  /** It is undefined for a new dashboard. */
  readonly existing: Dashboard | undefined;
  readonly newName: string;
}

export const nameOf = ({ existing, newName }: Target): string => existing?.name ?? newName;

/** How a dashboard with these settings shows its panels. */
export function scopeOf({ range, filters }: Settings, now: number): Scope {
  return { range: parseRange(range, now) ?? last(EMPTY.range, now), filters, now };
}

/** A new dashboard gets the settings. */
export function saveTo({ existing, newName }: Target, settings: Settings, edit: Edit): Promise<void> {
  return existing ? editDashboard(existing.name, edit) : createDashboard(newName, edit({ ...settings, panels: [] }));
}

interface Props {
  readonly dashboards: readonly Dashboard[];
  readonly target: Target;
  /** The scope of the preview. */
  readonly scope: Scope;
  /** A control for the settings of a new dashboard. */
  readonly children?: JSX.Element | false;
  change(target: Target): void;
}

export function TargetControls({ dashboards, target, scope, children, change }: Props): JSX.Element {
  const { existing, newName } = target;
  const options = { ...Object.fromEntries(dashboards.map(({ name }) => [name, name])), "": "New dashboard…" };
  const choose = (chosen: string): void => change({ newName, existing: dashboards.find(({ name }) => name === chosen) });
  const rename = (name: string): void => change({ existing, newName: name.trim() });

  return (
    <>
      <div class="controls">
        {dashboards.length > 0 && (
          <Select<string> label="Dashboard" value={existing?.name ?? ""} options={options} change={choose} />
        )}
        {!existing && <TextInput label="Name of the new dashboard" value={newName} required change={rename} />}
        {!existing && children}
      </div>
      <p>This dashboard shows: {[shown(scope.range, scope.now), ...scope.filters.map(describeFilter)].join(", ")}</p>
    </>
  );
}
