// The search's Top values and Chart views, whose measure is stored in the URL.

import type { JSX } from "preact";
import type { Search } from "../address";
import { Loader, type Fetcher } from "../loader";
import { page } from "../page";
import { DETECTED_SERVICE } from "../query";
import { offerTable } from "../save";
import { OfferTable } from "../table-download";
import type { Warning } from "../warnings";
import { zone, type Range } from "../when";
import { resolveRange } from "./long-ranges";
import { loadChart } from "./chart";
import { MeasureControls, RankingControls } from "./controls";
import { resolveMeasure, withServiceLabel } from "./data";
import { isMetricQuery, LINE_COUNT, readMeasure, readRanking, type Measure } from "./measure";
import { loadTopValues } from "./top-values";

const ROWS_MAX = 100;

export function measureOf({ text, params, by, view }: Search): Measure {
  if (isMetricQuery(text)) return LINE_COUNT;
  return readMeasure(params, params.total && view === "chart" ? "" : by || DETECTED_SERVICE);
}

/** The inverse of `measureOf`. */
export function searchWith({ function: name, field, unit, by }: Measure): Pick<Search, "by" | "params"> {
  return { by, params: { ...(name !== "count" && { function: name, field, unit }), total: by ? "" : "1" } };
}

export function MeasureView({ range }: { readonly range: Range }): JSX.Element {
  const { search, query, turn, isMetric } = page;
  const measure = measureOf(search);
  const request = { query, measure, range };
  const type = isMetric || search.view === "chart" ? "chart" : "top";
  const { order, containing } = readRanking(search.params);

  const setParams = (params: Search["params"]): void => page.go({ params: { ...page.search.params, ...params } }, true);
  const setMeasure = (next: Measure): void => {
    const { by, params } = searchWith(next);
    page.go({ by, params: { ...params, order, containing: by === measure.by ? containing : "" } }, true);
  };

  const load = async (fetcher: Fetcher, warn: (warning: Warning) => void): Promise<JSX.Element | null> => {
    const resolved = await resolveMeasure(fetcher, request);
    if (resolved.by !== measure.by || resolved.field !== measure.field) {
      // This loads the view again. The controls, a pinned panel and a new alert then have the corrected names too.
      setMeasure(resolved);
      return null;
    }

    const grouped = await withServiceLabel(fetcher, request);
    return type === "top"
      ? loadTopValues(fetcher, { ...grouped, order, containing }, {
        limit: ROWS_MAX,
        isDetailed: true,
        filter: (kept) => page.keep(kept),
        showLines: (kept) => page.keep(kept, "lines"),
      })
      : loadChart(fetcher, { ...grouped, range: await resolveRange(search.range, warn) }, (zoomed) => page.go({ range: zoomed }), (text) => page.go({ text, kept: [], view: "lines" }));
  };

  return (
    <div class="page measure-view">
      {!isMetric && <MeasureControls {...request} type={type} change={setMeasure}>
        {type === "top" && <RankingControls order={order} containing={containing} change={(changes) => setParams({ ...changes })} />}
      </MeasureControls>}
      {measure.function === "count" || measure.field
        ? <OfferTable.Provider value={offerTable}><Loader key={JSON.stringify([type, measure])} inputs={[turn, zone.name, order, containing]} load={load} /></OfferTable.Provider>
        : <p>Choose a numeric field.</p>}
    </div>
  );
}
