// The What changed view: asks the node how the search's lines differ from those of a baseline.

import type { JSX } from "preact";
import { bounds } from "../api";
import { Select } from "../charts/controls";
import { Loader, type Fetcher } from "../loader";
import { many } from "../number";
import { page } from "../page";
import { offerTable } from "../save";
import { OfferTable, TableDownload } from "../table-download";
import { brief, zone, type Range } from "../when";
import { BASELINES, csvRows, eventsOf, ownRows, toMs, type Baseline, type Comparison, type Period } from "./model";
import { OrdinaryTable, Timeline } from "./table";

function NoChanges({ comparison: { exact, count, baselineCount } }: { readonly comparison: Comparison }): JSX.Element {
  return exact && count === 0 && baselineCount === 0
    ? <p role="status"><b>No lines match in either period.</b> Check the search and the time range.</p>
    : <p role="status"><b>Nothing stands out{!exact && " in the available lines"}.</b> If the problem began earlier, try another baseline.</p>;
}

async function loadChanges(fetcher: Fetcher, range: Range, baseline: Baseline): Promise<JSX.Element> {
  const { data } = await fetcher<{ data: Comparison }>("/changes", { query: page.query, ...bounds(range.from, range.to), baseline });
  const events = eventsOf(data);
  const ordinary = data.ordinary.flatMap(ownRows);
  const describe = (lines: number, { start, end }: Period): string =>
    `${data.exact ? "" : "at least "}${many(lines, "line")} from ${brief(toMs(start))} to ${brief(toMs(end))}`;

  return (
    <>
      {data.truncated && <p>There are too many messages or changes to consider all. Narrow the search to see more.</p>}
      {events.length > 0
        ? <Timeline events={events} comparison={data} />
        : <NoChanges comparison={data} />}
      {ordinary.length > 0 && <OrdinaryTable rows={ordinary} comparison={data} />}
      <p class="compared">Compared {describe(data.count, data.selected)} with {describe(data.baselineCount, data.baseline)}.</p>
      <OfferTable.Provider value={offerTable}><TableDownload name="changes" time={range.from} rows={() => csvRows(data)} /></OfferTable.Provider>
    </>
  );
}

export function Changes({ range }: { readonly range: Range }): JSX.Element {
  const { params } = page.search;
  const baseline = params.baseline === "day" || params.baseline === "week" ? params.baseline : "previous";

  return (
    <div class="page changes-view">
      <div class="controls">
        <Select<Baseline> label="Compare with" value={baseline} options={BASELINES} change={(next) => page.go({ params: { ...params, baseline: next } }, true)} />
      </div>
      <Loader inputs={[page.turn, zone.name, baseline]} load={(fetcher) => loadChanges(fetcher, range, baseline)} />
    </div>
  );
}
