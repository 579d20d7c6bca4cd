// Loads and shows the content of one panel.

import type { JSX } from "preact";
import { blank, contextOf, type Search } from "../address";
import { newestLines, resolveRange } from "../charts/long-ranges";
import { loadChart } from "../charts/chart";
import { fetchGroups, resolveMeasure, withServiceLabel, type DataRequest } from "../charts/data";
import { formatValue, isMetricQuery, readRanking, unitOf } from "../charts/measure";
import { NoData } from "../charts/no-data";
import { loadTopValues } from "../charts/top-values";
import { searchWith } from "../charts/view";
import { isNarrowed, loadSilentHosts, SILENT_HOSTS } from "../hosts/panel";
import { levelOf, serviceOf, siteOf, tone } from "../line";
import { ShortLine } from "../line-text";
import { Loader, type Fetcher } from "../loader";
import { logql, type Kept } from "../query";
import { brief, zone, type Range } from "../when";
import { searchLink } from "./links";
import { normalized, panelMeasure, type Panel } from "./model";

const LINES_MAX = 50;
const TOP_VALUES_MAX = 10;

/** What a dashboard passes to its panels. */
export interface Scope {
  readonly range: Range;
  readonly filters: readonly Kept[];
  /** The time of the last refresh. */
  readonly now: number;
  zoom?(range: Range): void;
  filter?(kept: Kept): void;
}

/** The search that shows the same data as a panel. */
export function searchOf(panel: Panel, { range, filters }: Scope): Search {
  const measure = panelMeasure(panel);
  const search: Search = { ...blank(), by: measure.by, text: panel.query, kept: [...panel.filters, ...filters], range };
  if (panel.type === "silent" && !isNarrowed(search)) return { ...search, ...SILENT_HOSTS };

  const view = panel.type === "top" ? "values" : panel.type === "chart" || measure.function !== "count" ? "chart" : "lines";
  const { order = "", containing = "" } = normalized(panel);
  return { ...search, params: view === "lines" ? {} : { ...searchWith(measure).params, order, containing }, view };
}

async function loadLines(fetcher: Fetcher, { query, range }: DataRequest, search: Search): Promise<JSX.Element> {
  const lines = await newestLines(fetcher, query, range, LINES_MAX + 1);
  if (!lines.length) return <p role="status">No lines match the search and filters in this time range.</p>;
  return (
    <>
      <ol class="panel-lines">{lines.slice(0, LINES_MAX).map((line) => (
        <li>
          <a href={searchLink({ ...search, around: contextOf(line) })}>{brief(line.ms)}</a>
          <span class={tone(levelOf(line))}>{[siteOf(line), serviceOf(line)].filter(Boolean).join(" ")}</span>
          <ShortLine line={line} />
        </li>
      ))}</ol>
      {lines.length > LINES_MAX && <small>Showing the newest {LINES_MAX}. <a class="do" href={searchLink(search)}>Show all</a></small>}
    </>
  );
}

async function loadNumber(fetcher: Fetcher, request: DataRequest, search: Search): Promise<JSX.Element> {
  const { query, measure } = request;
  const [first, second] = (await fetchGroups(fetcher, request, 2)).groups;
  if (second) throw new Error("The query returns several series. Aggregate them with sum(), or choose the type Top values.");
  if (!first && (measure.function !== "count" || isMetricQuery(query))) return <NoData measure={measure} />;
  return <a class="big-number count" href={searchLink(search)}>{formatValue(first?.value ?? 0, unitOf(measure))}</a>;
}

async function loadPanel(fetcher: Fetcher, panel: Panel, scope: Scope): Promise<JSX.Element> {
  const problem = problemOf(panel);
  if (problem) throw new Error(problem);

  const search = searchOf(panel, scope);
  const stored = { query: logql(search.text, search.kept), measure: panelMeasure(panel), range: search.range };
  const request = await withServiceLabel(fetcher, { ...stored, measure: await resolveMeasure(fetcher, stored) });

  const showLines = (kept: Kept[]): void => void (location.hash = searchLink({ ...search, view: "lines", kept: [...search.kept, ...kept] }));
  const filter = (kept: Kept): void => scope.filter?.(kept);
  switch (panel.type) {
    case "lines": return loadLines(fetcher, request, search);
    case "number": return loadNumber(fetcher, request, search);
    case "top": return loadTopValues(fetcher, { ...request, ...readRanking(search.params) }, { limit: TOP_VALUES_MAX, filter, showLines });
    case "chart": return loadChart(fetcher, request, (range) => scope.zoom?.(range));
    case "silent": return loadSilentHosts(fetcher, search);
    default: throw new Error("This type of panel needs a newer release of Grapevine.");
  }
}

/** Why the settings of a panel do not fit together, or an empty string. */
export function problemOf(panel: Panel): string {
  const { function: name, field } = panelMeasure(panel);
  if (name !== "count" && !field) return "Choose a numeric field.";
  return isMetricQuery(panel.query) && (panel.type === "lines" || panel.type === "silent") ? "This type of panel cannot show a metric query." : "";
}

export function PanelContent({ panel, scope }: { readonly panel: Panel; readonly scope: Scope }): JSX.Element {
  const ignored = isMetricQuery(panel.query) ? [...panel.filters, ...scope.filters].filter(({ source }) => source !== "label") : [];
  return (
    <>
      {ignored.length > 0 && <p class="warn">Not filtered by {ignored.map(({ name }) => name).join(", ")}: only label filters apply to a metric query.</p>}
      <Loader inputs={[panel.type, searchOf(panel, scope), scope.now, zone.name]} load={async (fetcher, warn) => loadPanel(fetcher, panel, { ...scope, range: await resolveRange(scope.range, warn) })} />
    </>
  );
}
