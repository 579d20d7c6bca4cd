// How many lines, whether that is all, and how else to see them.

import type { JSX } from "preact";
import type { Around, Search, View } from "./address";
import { grouped } from "./number";
import { Download } from "./save";
import { hostLabel } from "./line";
import { AROUND_MS, page } from "./page";
import { clock, brief, lasted, SECOND } from "./when";

const WAYS: readonly (readonly [View, string])[] = [["lines", "Lines"], ["patterns", "Patterns"], ["values", "Top values"], ["chart", "Chart"]];

const many = (count: number, one: string): string => `${grouped(count)} ${one}${count === 1 ? "" : "s"}`;

/** What is missing, once and in few words. */
export function missing(): string {
  return [...new Set([...(page.feed?.warnings ?? []), ...(page.counts?.warnings ?? [])])].join("; ");
}

function Count({ search }: { search: Search }): JSX.Element {
  const { feed, counts } = page;
  const lacks = missing();
  if (!feed || !counts) return <h1>{search.view === "chart" ? "Chart" : ""}</h1>;
  const isCounted = counts.isDone || counts.problem !== "";
  const share = Math.round((100 * (counts.to - counts.back)) / Math.max(1, counts.to - counts.from));
  const progress = `back to ${brief(counts.back)}, ${share} %${counts.leftMs > SECOND ? `, about ${lasted(counts.leftMs)} more` : ""}`;
  const isCounting = !isCounted && counts.total > 0 && share < 100;
  return (
    <>
      <h1><span role="status">{lacks ? "At least " : ""}{isCounted || isCounting ? many(counts.total, "line") : feed.isReading || !feed.lines.length ? "Searching …" : "Lines"}{isCounting && " so far"}</span></h1>
      {isCounting && <><small>{progress}</small><button type="button" class="do" onClick={() => { counts.stop(); counts.problem = "stopped"; page.draw(); }}>Stop here</button></>}
      {counts.isDone && !lacks && counts.total > 0 && <small>newest first, complete, {Math.max(1, Math.round(feed.tookMs))} ms</small>}
      {counts.problem && !lacks && <small>counted back to {brief(counts.back)}{counts.problem !== "stopped" && `: ${counts.problem.slice(0, 200)}`}</small>}
      {lacks && <><b class="warn lacks">{lacks}</b><button type="button" class="do" onClick={() => page.start()}>Ask again</button></>}
    </>
  );
}

function LiveHead(): JSX.Element {
  const { isPaused, waiting, came, liveState, liveWhy, feed } = page;
  const first = feed?.lines[0];
  const errors = waiting.filter((line) => /^(err|fatal|crit)/.test(line.more?.detected_level ?? "")).length;
  return (
    <>
      <h1><span role="status">{liveState === "lost" ? "The node does not answer" : isPaused ? `Paused${first ? ` at ${clock(first.ms).slice(0, 8)}` : ""}` : "Following"}</span></h1>
      {liveState === "lost" && <b class="warn">{liveWhy ? `It said: ${liveWhy}. ` : ""}This page tries again, and fills in what it missed.</b>}
      {liveState !== "lost" && !isPaused && <small>lines appear as they come; scroll, click or press Space to pause</small>}
      {isPaused && <button type="button" class="do" onClick={() => page.resume()}>Go on{came > 0 && ` with ${many(came, "newer line")}${errors ? `, ${errors} of them errors` : ""}`}</button>}
    </>
  );
}

const SCOPES: readonly (readonly [Around["scope"], string])[] = [["all", "Everything"], ["host", "Its host"], ["stream", "Its stream"]];

function AroundHead({ around }: { around: Around }): JSX.Element {
  const found = page.around;
  return (
    <>
      <h1><span role="status">{found ? "Around this line" : page.error ? "Around a line" : "Looking for the line …"}</span></h1>
      <small>newest first; counts are those of {AROUND_MS / SECOND} seconds before and after</small>
      <button type="button" class="do" onClick={() => page.go({ around: undefined })}>Back to the search</button>
      <nav aria-label="How far around">
        {SCOPES.filter(([scope]) => scope !== "host" || !found || hostLabel(found.line.stream)).map(([scope, says]) => (
          <button type="button" key={scope} aria-current={scope === around.scope ? "true" : undefined} onClick={() => page.go({ around: { ...around, scope } })}>
            {says} {found?.counts[scope]?.toLocaleString("en")}
          </button>
        ))}
      </nav>
    </>
  );
}

export function Head({ search, narrow }: { search: Search; narrow(): void }): JSX.Element {
  if (search.around) return <div class="head"><AroundHead around={search.around} /></div>;
  if (search.live) return <div class="head"><LiveHead /></div>;
  if (page.error) return <div class="head"><h1>{page.feed?.lines.length ? "Still the lines of the last search" : "Nothing was searched"}</h1></div>;
  return (
    <div class="head">
      {page.isMetric ? <h1>Chart</h1> : <Count search={search} />}
      <button type="button" class="do narrow" onClick={narrow}>Narrow down</button>
      {!page.isMetric && <nav aria-label="Ways to look">
        {WAYS.map(([view, says]) => (
          <button type="button" key={view} aria-current={view === search.view ? "true" : undefined} onClick={() => page.go({ view }, true)}>{says}</button>
        ))}
        <Download />
      </nav>}
    </div>
  );
}
