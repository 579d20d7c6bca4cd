// The results header: the number of lines, any warnings about partial results, and the view switcher.

import type { JSX } from "preact";
import type { Around, Search, View } from "./address";
import { CreateAlertButton } from "./alerts/create";
import { PinButton } from "./dashboards/pin";
import { shownName } from "./field-names";
import { FOLD_MODES, type FoldMode } from "./folding";
import { many } from "./number";
import { Download } from "./save";
import { AROUND_MS, page, scopesOf } from "./page";
import { withoutSites } from "./sites/warnings";
import { withCode } from "./warning";
import { clock, brief, lasted, SECOND } from "./when";

const WAYS: readonly (readonly [View, string])[] = [["lines", "Lines"], ["changes", "What changed"], ["patterns", "Patterns"], ["values", "Top values"], ["chart", "Chart"]];

function Count({ search }: { search: Search }): JSX.Element {
  const { feed, counts, warnings } = page;
  const isPartial = warnings.length > 0;
  // The warnings about sites have their own notice.
  const lacks = withoutSites(warnings).join("; ");
  if (!feed || !counts) return <h1>{search.view === "chart" ? "Chart" : ""}</h1>;
  const isCounted = counts.isDone || counts.problem !== "";
  const share = Math.round((100 * (counts.to - counts.back)) / Math.max(1, counts.to - counts.from));
  const progress = `back to ${brief(counts.back)}, ${share}%${counts.leftMs > SECOND ? `, about ${lasted(counts.leftMs)} left` : ""}`;
  const isCounting = !isCounted && counts.total > 0 && share < 100;
  return (
    <>
      <h1><span role="status">{isCounted || isCounting ? `${isPartial || (isCounted && !counts.isDone) ? "At least " : ""}${many(counts.total, "line")}` : feed.isReading || !feed.lines.length ? "Searching…" : "Lines"}{isCounting && " so far"}</span></h1>
      {isCounting && <><small>{progress}</small><button type="button" class="do" onClick={() => { counts.stop(); counts.problem = "stopped"; page.draw(); }}>Stop</button></>}
      {counts.problem && !lacks && <small>counted back to {brief(counts.back)}{counts.problem !== "stopped" && `: ${counts.problem.slice(0, 200)}`}</small>}
      {lacks && <b class="warn lacks" title={lacks}>{withCode(lacks)}</b>}
      {isPartial && <button type="button" class="do" onClick={() => page.start()}>Retry</button>}
    </>
  );
}

function OrderButton(): JSX.Element {
  const { sort, isOldestFirst } = page;
  const text = sort ? `Sorted by ${shownName(sort.name)}` : isOldestFirst ? "Oldest first" : "Newest first";
  return <button type="button" class="do" title={sort ? "Sort by time (o)" : "Reverse the order (o)"} onClick={() => page.reverse()}>{text}<span aria-hidden="true"> ⇅</span></button>;
}

/** The controls of a list of lines. */
function ListTools({ find }: { find(): void }): JSX.Element {
  return (
    <span class="list-tools">
      {!page.sort && <select aria-label="Folding of successive lines" value={page.search.fold}
        onChange={({ currentTarget }) => page.go({ fold: currentTarget.value as FoldMode }, true)}>
        {Object.entries(FOLD_MODES).map(([mode, text]) => <option key={mode} value={mode}>{text}</option>)}
      </select>}
      <button type="button" class="do" title="Find in the loaded lines (Ctrl+F)" onClick={find}>Find</button>
    </span>
  );
}

function LiveHead(): JSX.Element {
  const { isPaused, waiting, came, liveState, liveWhy, feed } = page;
  const first = feed?.lines[0];
  const errors = waiting.filter((line) => /^(err|fatal|crit)/.test(line.more?.detected_level ?? "")).length;
  return (
    <>
      <h1><span role="status">{liveState === "lost" ? "Connection lost" : isPaused ? `Paused${first ? ` at ${clock(first.ms).slice(0, 8)}` : ""}` : "Tailing logs"}</span></h1>
      {liveState === "lost" && <b class="warn">{liveWhy ? `Reason: ${liveWhy}. ` : ""}Reconnecting. Missed lines will be loaded.</b>}
      {liveState === "following" && liveWhy && <b class="warn">{liveWhy}</b>}
      {liveState !== "lost" && !isPaused && <small>new lines appear as they arrive; scroll, click or press Space to pause</small>}
      {isPaused && <button type="button" class="do" onClick={() => page.resume()}>Resume{came > 0 && ` (${many(came, "new line")}${errors ? `, ${many(errors, "error")}` : ""})`}</button>}
    </>
  );
}

const SCOPES: readonly (readonly [Around["scope"], string])[] = [["all", "All logs"], ["site", "Same site"], ["host", "Same host"], ["stream", "Same source"]];

function AroundHead({ around, find }: { around: Around; find(): void }): JSX.Element {
  const found = page.around;
  return (
    <>
      <h1><span role="status">{found ? "Log context" : page.error ? "Context unavailable" : "Loading context…"}</span></h1>
      <small class="count-window">counts cover {AROUND_MS / SECOND} seconds before and after</small>
      <OrderButton />
      <ListTools find={find} />
      <button type="button" class="do" onClick={() => page.leaveContext()}>Back to results</button>
      <nav aria-label="Context scope">
        {SCOPES.filter(([scope]) => scopesOf(found?.line).includes(scope)).map(([scope, says]) => (
          <button type="button" key={scope} aria-current={scope === around.scope ? "true" : undefined} onClick={() => page.go({ around: { ...around, scope } })}>
            {says} {found?.counts[scope]?.toLocaleString("en")}
          </button>
        ))}
      </nav>
    </>
  );
}

export function Head({ search, narrow, find }: { search: Search; narrow(): void; find(): void }): JSX.Element {
  if (search.around) return <div class="head"><AroundHead around={search.around} find={find} /></div>;
  if (search.live) return <div class="head"><LiveHead /><ListTools find={find} /></div>;
  if (page.error) return <div class="head"><h1>{page.feed?.lines.length ? "Showing the previous results" : "Search failed"}</h1></div>;
  return (
    <div class="head">
      {page.isMetric ? <h1>Chart</h1> : <Count search={search} />}
      {!page.isMetric && search.view === "lines" && <><OrderButton /><ListTools find={find} /></>}
      <button type="button" class="do narrow" onClick={narrow}>Filters</button>
      {!page.isMetric && <nav aria-label="Views">
        {WAYS.map(([view, says]) => (
          <button type="button" key={view} aria-current={view === search.view ? "true" : undefined} onClick={() => page.go({ view }, true)}>{says}</button>
        ))}
      </nav>}
      <div class="head-actions">
        <Download />
        <PinButton />
        <CreateAlertButton />
      </div>
    </div>
  );
}
