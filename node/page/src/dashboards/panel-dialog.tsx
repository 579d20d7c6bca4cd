// The dialog that adds a panel to a dashboard or edits one. It keeps the draft if someone else changes, renames or deletes the dashboard.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { editDashboard, Gone, listDashboards } from "./client";
import { openDashboard } from "./links";
import {
  addPanel,
  Conflict,
  type Dashboard,
  type Edit,
  isEqual,
  NEW_PANEL,
  type Panel,
  replacePanel,
  type Settings,
} from "./model";
import type { Scope } from "./panel";
import { PanelEditor } from "./panel-editor";
import { nameOf, saveTo, scopeOf, type Target, TargetControls } from "./target";

interface Props {
  /** The version that the user saw. */
  readonly dashboard: Dashboard;
  /** The panel to edit, or undefined to add one. */
  readonly index: number | undefined;
  readonly settings: Settings;
  readonly scope: Scope;
  /** The names of the dashboards that were listed when the dialog opened. */
  readonly known: readonly string[];
  reload(): Promise<void>;
  close(): void;
}

export function PanelDialog({
  dashboard: { name, definition },
  index,
  settings,
  scope,
  known,
  reload,
  close,
}: Props): JSX.Element {
  const [hasConflict, setConflict] = useState(false);
  // These are set once the dashboard is gone.
  const [others, setOthers] = useState<readonly Dashboard[]>();
  const [target, setTarget] = useState<Target>({ existing: undefined, newName: name });

  const original = index === undefined ? undefined : definition.panels[index];
  const hasOriginal = !others || target.existing?.definition.panels.some((panel) => isEqual(panel, original));
  const replaced = hasOriginal && !hasConflict ? index : undefined;

  const offerOthers = async (): Promise<void> => {
    const dashboards = await listDashboards();
    // A dashboard with a new name is probably the renamed one. The user confirms that by saving again.
    const added = dashboards.filter((other) => !known.includes(other.name));
    setTarget({ ...target, existing: added.find((other) => isEqual(other.definition, definition)) ?? added[0] });
    setOthers(dashboards);
  };

  const save = async (panel: Panel): Promise<void> => {
    const edit: Edit = replaced === undefined ? addPanel(panel) : replacePanel(definition, replaced, panel);

    try {
      await (others ? saveTo(target, settings, edit) : editDashboard(name, edit));
      if (others) openDashboard(nameOf(target));
    } catch (error) {
      if (error instanceof Conflict && replaced !== undefined) setConflict(true);
      if (!(error instanceof Gone)) throw error;

      await offerOthers();
      throw new Error(`${error.message} Choose where to save the panel.`);
    } finally {
      await reload();
    }
  };

  const previewed = others ? scopeOf(target.existing?.definition ?? settings, scope.now) : scope;
  const action = !original ? "Add" : replaced === undefined ? "Save as a new panel" : "Save";

  return (
    <PanelEditor
      title={original ? "Edit panel" : "Add panel"}
      action={action}
      initial={original ?? NEW_PANEL}
      scope={previewed}
      save={save}
      close={close}
    >
      {others && <TargetControls dashboards={others} target={target} scope={previewed} change={setTarget} />}
    </PanelEditor>
  );
}
