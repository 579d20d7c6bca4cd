// The definition of a dashboard, and the edits that the UI makes to it.

import { describe, isMetricQuery, LINE_COUNT, ORDERS, type Measure, type Ranking } from "../charts/measure";
import { ERRORS } from "../error-terms";
import { DETECTED_SERVICE, SERVICE, type Kept } from "../query";

export const PANEL_TYPES = { lines: "Log lines", number: "Number", top: "Top values", chart: "Chart", silent: "Silent hosts" } as const;

export interface Panel extends Measure, Ranking {
  readonly title: string;
  readonly type: keyof typeof PANEL_TYPES;
  /** Search terms or LogQL. */
  readonly query: string;
  readonly filters: readonly Kept[];
  readonly wide: boolean;
}

/** What applies to all panels. */
export interface Settings {
  readonly range: string;
  readonly refresh_seconds: number;
  readonly filters: readonly Kept[];
}

export interface Definition extends Settings {
  readonly panels: readonly Panel[];
}

export interface Dashboard {
  /** It is empty for the built-in overview. */
  readonly name: string;
  readonly version: string;
  readonly definition: Definition;
}

export const NEW_PANEL: Panel = { title: "", type: "chart", query: "", filters: [], ...LINE_COUNT, wide: false };
export const EMPTY: Definition = { range: "1h", refresh_seconds: 0, filters: [], panels: [] };

const OVERVIEW_PANELS: readonly Partial<Panel>[] = [
  { title: "Lines", type: "number" },
  { title: "Errors", type: "number", query: ERRORS },
  { title: "Silent hosts", type: "silent" },
  { title: "Volume by service", by: DETECTED_SERVICE },
  { title: "Errors by service", by: DETECTED_SERVICE, query: ERRORS },
  { title: "Latest errors", type: "lines", query: ERRORS, wide: true },
];
export const OVERVIEW: Dashboard = { name: "", version: "", definition: { ...EMPTY, panels: OVERVIEW_PANELS.map((panel) => ({ ...NEW_PANEL, ...panel })) } };

/** The parts of a panel's measure that apply to its type and query. */
export function panelMeasure({ type, query, function: name, field, unit, by }: Panel): Measure {
  if (type === "lines" || isMetricQuery(query)) return LINE_COUNT;
  if (type === "silent") return { ...LINE_COUNT, by };
  return { function: name, field, unit, by: type === "number" ? "" : type === "top" ? by || SERVICE : by };
}

/** The panel without the settings that do not apply to it. An older node rejects `order` and `containing`, so they are omitted if empty. */
export function normalized({ order, containing, ...panel }: Panel): Panel {
  const isTop = panel.type === "top";
  return { ...panel, ...panelMeasure(panel), ...(isTop && order && { order }), ...(isTop && containing && !isMetricQuery(panel.query) && { containing }) };
}

export function titleOf(panel: Panel): string {
  const { title, type, query, filters, order, containing } = normalized(panel);
  if (title.trim() || isMetricQuery(query)) return title.trim() || query;
  const what = type === "lines" || type === "silent" ? PANEL_TYPES[type] : describe(panelMeasure(panel));
  const ranking = [containing && `with “${containing}”`, order && ORDERS[order].toLowerCase()];
  const terms = [query, ...filters.map(({ value, not }) => (not ? `not ${value}` : value)), ...ranking].filter(Boolean);
  return terms.length ? `${what}: ${terms.join(", ")}` : what;
}

/** An edit is applied to the latest version, so it keeps the changes of other users. It throws a `Conflict` if it would undo one. */
export type Edit = (latest: Definition) => Definition;

export class Conflict extends Error {}

export const isEqual = (one: unknown, other: unknown): boolean => JSON.stringify(one) === JSON.stringify(other);

/** Finds in the latest version the panel that the user saw at an index. */
function locate(latest: Definition, seen: Definition, index: number): number {
  const isSame = (panel: Panel | undefined): boolean => isEqual(panel, seen.panels[index]);
  const found = isSame(latest.panels[index]) ? index : latest.panels.findIndex(isSame);
  if (found < 0) throw new Conflict("Someone else has changed or removed this panel, so your change was not saved.");
  return found;
}

export const addPanel = (panel: Panel): Edit => (latest) => ({ ...latest, panels: [...latest.panels, panel] });

export const replacePanel = (seen: Definition, index: number, panel: Panel): Edit => (latest) =>
  ({ ...latest, panels: latest.panels.with(locate(latest, seen, index), panel) });

export const removePanel = (seen: Definition, index: number): Edit => (latest) =>
  ({ ...latest, panels: latest.panels.toSpliced(locate(latest, seen, index), 1) });

export const movePanel = (seen: Definition, index: number, distance: number): Edit => (latest) => {
  const [panels, from] = [[...latest.panels], locate(latest, seen, index)];
  panels.splice(Math.max(0, from + distance), 0, ...panels.splice(from, 1));
  return { ...latest, panels };
};

export const setDefaults = (seen: Definition, settings: Settings): Edit => (latest) => {
  if (!isEqual({ ...seen, panels: [] }, { ...latest, panels: [] })) throw new Conflict("Someone else has changed the defaults. Save again to replace them.");
  return { ...latest, ...settings };
};
