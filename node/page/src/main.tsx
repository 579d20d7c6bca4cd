// The entry point: lays out the search box, sidebar and results, and handles keyboard shortcuts.

import { render, type JSX } from "preact";
import { aroundText, contextOf, isSearchView, write, type Search, type View } from "./address";
import { AlertsView } from "./alerts/view";
import { base, hub, needsLogin, tenant } from "./api";
import { Attention } from "./attention/view";
import { Bars } from "./bars";
import { Box } from "./box";
import { Changes } from "./changes/view";
import { MeasureView } from "./charts/view";
import { copy, CopyButton } from "./clipboard";
import { Cluster } from "./cluster";
import { commandOf } from "./command";
import { mistake } from "./complete";
import { DashboardsView } from "./dashboards/view";
import { Details } from "./details/panel";
import { Fresh, Nothing } from "./empty";
import type { Feed } from "./feed";
import { FindBar, finder, foundText, openFinder } from "./find";
import { Folding } from "./folding";
import { Head } from "./head";
import { History, recordSearch } from "./history";
import { HostsView } from "./hosts/view";
import { Help, shownKeys } from "./keys";
import { clean, hostOf, identity, siteOf, type Line } from "./line";
import { List, type Bookmark } from "./list";
import { Login } from "./login";
import { Manual } from "./manual/view";
import { NavBar } from "./nav";
import { SearchNotes } from "./notes/view";
import { Notice } from "./notice";
import { page } from "./page";
import { Patterns } from "./patterns/view";
import { marker, type Kept } from "./query";
import { RangeButtons } from "./range-buttons";
import { currentRows, type Row } from "./rows";
import { SavedSearches } from "./saved";
import { hasLoginEnded, hasSession, isLoggedOut, loadSession, may, mayRead, syncSession } from "./session";
import { Facets, Fields, ThisLine } from "./side";
import { SimilarButtons } from "./similar";
import { SitesNotice } from "./sites/notice";
import { SitesView } from "./sites/view";
import { withoutSites } from "./sites/warnings";
import { sortedRows } from "./sorting";
import { TenantForm } from "./tenant-form";
import { initTheme } from "./theme";
import { brief, clock, foreignZone, shown, type Range } from "./when";

const root = document.querySelector("#app") as HTMLElement;
let [list, bars, box] = [null as List | null, null as Bars | null, null as Box | null];
let [isHelp, isNarrowing] = [false, false];

/** If folding leaves fewer rows than this, more lines are loaded, up to the second number. */
const FILLED_ROWS = 60;
const FILLING_LINES_MAX = 5000;

/** What the user has done in the list of each feed. */
const readings = new WeakMap<Feed, Bookmark & { folding: Folding }>();

function readingOf(feed: Feed): Bookmark & { folding: Folding } {
  const mode = page.sort ? "off" : page.search.fold;
  const reading = readings.get(feed) ?? { folding: new Folding(mode) };

  if (reading.folding.mode !== mode) reading.folding = new Folding(mode);
  readings.set(feed, reading);
  return reading;
}

/** A cache for recently rendered lines. A weak map of all lines would cause garbage collection pauses. */
const identities = new Map<Line, string>();
const IDENTITIES_MAX = 300;
function identityOf(line: Line): string {
  if (identities.size > IDENTITIES_MAX) identities.clear();
  let known = identities.get(line);
  if (!known) identities.set(line, (known = identity(line)));
  return known;
}

const keep = (kept: Kept): void => {
  isNarrowing = false;
  page.keep(kept);
};

const ask = (kept: readonly Kept[], range: Range): void => page.go({ text: "", range, kept, around: undefined, live: false, view: "lines" });

const showsLogin = (): boolean => hasLoginEnded() || needsLogin(page.error) || (isLoggedOut() && !page.error && !page.feed?.lines.length);
/** Whether the search box and the sidebar are shown. */
const hasSearch = (): boolean => isSearchView(page.search.view) && !showsLogin() && (mayRead() || !page.error);

function showHelp(): void {
  isHelp = true;
  draw();
}

function closeDetails(): void {
  page.select(page.selected, false);
  requestAnimationFrame(() => list?.focus());
}

function skipToContent(): void {
  if (list) list.focus();
  else document.querySelector("main")?.focus();
}

function Top(): JSX.Element {
  const { search, error, counts, around } = page;
  const line = around?.line;
  return (
    <header class="banner">
      <button type="button" class="skip" onClick={skipToContent}>Skip to {hasSearch() ? "results" : "content"}</button>
      <NavBar />
      <Notice />
      {hasSearch() && <div class="top" onFocusOut={draw}>
        <Box own={(one) => void (box = one)} text={search.around ? search.around.text : search.text} kept={search.around ? [] : search.kept} range={search.range}
          when={search.around ? "Any time" : search.live ? "Now" : ""} error={error?.status === 400 ? error.message : ""} asked={search.text} facets={counts?.facets ?? []}
          around={line ? `context of ${clock(line.ms)}${hostOf(line) && ` on ${hostOf(line)}`}` : search.around ? "context" : ""}
          ask={(text) => (search.around ? page.go({ around: { ...search.around, text } }) : page.go({ text }))}
          type={(text) => void page.type(text)} keep={keep} setFilters={(kept) => page.refine({ kept })} leave={() => page.leaveContext()}
          choose={(range) => page.go({ range, live: false, around: undefined })} />
        <History />
        {!page.isMetric && <button type="button" class={search.live ? "do" : "do secondary"} onClick={() => page.go({ live: !search.live, around: undefined, view: "lines" })}>{search.live ? "Stop live tail" : "Live tail"}</button>}
      </div>}
    </header>
  );
}

function Side(): JSX.Element {
  const { search, counts, feed, around } = page;
  const isLines = !page.isEmpty;
  return (
    <aside aria-label="Filters" class={isNarrowing ? "open" : ""}>
      {isNarrowing && <button type="button" class="do close" onClick={() => { isNarrowing = false; draw(); }}>Done</button>}
      {isLines && !search.around && <SavedSearches search={search} open={(hash) => void (location.hash = hash)} />}
      {isLines && around && <ThisLine key={around.line.t} line={around.line} keep={keep} ask={ask} />}
      {isLines && !search.around && counts && <>
        <Facets facets={counts.facets} isLoading={!counts.isSettled && !search.live && !page.error}
          kept={search.kept} keep={keep} />
        {feed && feed.lines.length > 0 && !search.live && counts.isSettled && <Fields key={feed.id} feed={feed} columns={search.columns} keep={keep} column={(name) => page.toggleColumn(name)} />}
      </>}
    </aside>
  );
}

function actions(line: Line): JSX.Element {
  return (
    <div>
      <button type="button" class="do" onClick={() => page.select(line, true)}>Details</button>
      <CopyButton text={line.text}>Copy line</CopyButton>
      <CopyButton text={location.href}>Copy link</CopyButton>
      <SimilarButtons line={line} />
    </div>
  );
}

/** The end of the list: the progress of the search, or a button to continue it. */
function End(): JSX.Element | null {
  const { feed } = page;
  if (!feed || (page.sort && feed.isComplete)) return null;
  const further = feed.isForward ? "newer" : "older";
  if (feed.problem) return <><span class="error">{feed.problem.message.slice(0, 300)}</span> <button type="button" class="do" onClick={() => void feed.loadMore(!page.sort)}>Retry</button></>;
  if (feed.isExhausted || (feed.isComplete && page.span && page.search.range.words === "all" && !page.warnings.length)) return <>No {further} lines. {feed.isForward && <button type="button" class="do" onClick={() => void feed.checkAgain()}>Check again</button>}</>;
  if (feed.isReading) return <><span role="status">Searching {feed.isForward ? "forward" : "back"} to {brief(feed.readTo)}…</span> <button type="button" class="do" onClick={() => feed.halt()}>Stop</button></>;
  // The range's buttons lead beyond it. A context and a live tail have none.
  if (feed.isComplete && !page.search.around && !page.search.live) return <>No more lines in this time range.</>;
  return <button type="button" class="do" onClick={() => void feed.loadMore(!page.sort)}>Load {further} lines</button>;
}

function foldedRows(feed: Feed, rows: readonly Row[]): readonly Row[] {
  const { folding } = readingOf(feed);
  folding.reveal(page.around?.line);
  folding.reveal(page.selected);
  const folded = folding.apply(rows);

  // A list that does not fill the screen cannot be scrolled to load more.
  const isShort = folded.length < Math.min(FILLED_ROWS, rows.length) && feed.lines.length < FILLING_LINES_MAX;
  if (isShort && !hub.hasSites && !page.search.live && !feed.isPaused) void feed.loadMore();
  return folded;
}

function Lines(): JSX.Element {
  const { feed, counts, search, around, sort } = page;
  const values = page.loadColumns();
  const all = !feed ? [] : sort ? sortedRows(feed, sort, counts?.total ?? 0, values) : foldedRows(feed, currentRows(feed, !search.around && !search.live));
  const prefix = `#${write({ ...search, around: undefined, live: false })}`;
  const link = (line: Line): string => {
    const context = contextOf(line, identityOf(line));
    return `${prefix}&scope=${context.scope}&around=${encodeURIComponent(aroundText(context))}`;
  };
  const nearOf = (line: Line): string => {
    const centre = around?.line;
    if (!centre || siteOf(line) !== siteOf(centre)) return "";
    const host = hostOf(centre);
    const isStream = Object.entries(centre.stream).every(([name, value]) => line.stream[name] === value);
    return isStream ? "stream" : host && hostOf(line) === host ? "host" : "";
  };
  return (
    <>
      {values?.problem && <p class="warn partial" role="alert">
        Failed to load the values marked with ?: {values.problem.slice(0, 300)} <button type="button" class="do" onClick={() => values.retry()}>Retry</button>
      </p>}
      {finder.isOpen && feed && <FindBar rows={all} count={feed.lines.length} closed={() => list?.focus()} />}
      <div class="results">
        {feed && <List key={`list ${feed.id}`} own={(one) => void (list = one)} rows={all} selected={page.selected} centre={around?.line} whole={search.whole}
          bookmark={readingOf(feed)} hasMore={!feed.isComplete} unfold={(lines) => { readingOf(feed).folding.unfold(lines); list?.focus(); draw(); }}
          sought={foundText() ?? marker(page.sought, Object.keys(feed.lines[0]?.stream ?? {}))} columns={search.columns} values={values} label={`Lines${search.text && !search.around ? " found" : ""}, ${sort ? `sorted by ${sort.name}` : feed.isForward ? "oldest first" : "newest first"}`}
          {...(around ? { actions: actions(around.line) } : {})} end={<End />} isTop={search.live ? !page.isPaused : !around && (feed.isMerging || sort !== undefined)} near={nearOf}
          link={link} select={(line) => page.select(line)} inspect={(line) => page.select(line, true)} expanded={page.details ? undefined : page.selected}
          open={(line) => page.open(line)} loadMore={() => void (sort || feed.loadMore(true))}
          loadPrevious={() => void (search.live || sort || feed.loadPrevious(feed.isForward && !around ? feed.from : undefined))}
          sort={sort} setSort={around || search.live ? undefined : (next) => page.refine({ sort: next })}
          seen={(newest, oldest) => bars?.seen(newest, oldest)}
          hold={() => page.pause()} arrange={(columns) => page.go({ columns }, true)} />}
        {page.details && <Details line={page.details} extracted={page.detailsFields} search={search} href={link(page.details)} close={closeDetails} />}
      </div>
    </>
  );
}

/** The histogram, and the buttons that change its time range. */
function Timeline(): JSX.Element {
  const { counts, feed, search, error } = page;

  return (
    <div class="timeline">
      {!search.live && <RangeButtons range={search.range} choose={(range) => page.go({ range })} />}
      {counts && search.view !== "chart" && !(error && !feed?.lines.length) && <Bars key={feed?.id} own={(one) => void (bars = one)} counts={counts}
        isLive={search.live} isPartial={withoutSites(page.warnings).length > 0} hasList={search.view === "lines"}
        zoom={(from, to) => page.go({ range: { words: "", from, to } })} />}
    </div>
  );
}

function Main(): JSX.Element {
  const { search, feed, error, turn, isEmpty, span } = page;
  if (search.view !== "manual" && showsLogin()) return <Login />;
  if ((search.view === "cluster" || search.view === "hosts") && !hasSession()) return <div class="page" />;
  if (search.view === "dashboards") return <DashboardsView />;
  if (search.view === "cluster") return <Cluster />;
  if (search.view === "manual") return <Manual search={search} />;
  if (search.view === "alerts") return <AlertsView />;
  if (search.view === "hosts") return <HostsView />;
  if (search.view === "sites") return <SitesView />;
  if (isEmpty) return <Fresh />;
  const range = span ? { words: "", ...span } : search.range;
  const isNothing = feed && !feed.lines.length && !feed.isReading && !error && !search.around && !search.live;
  return (
    <>
      {page.isFirstPage && !error && (!hasSession() || may("read")) && <Attention
        isPaused={!hasSession() || !(page.counts?.isDone || page.counts?.isSettled)} grown={(height) => list?.keepRowsInPlace(height)} />}
      <Head search={search} find={find} narrow={() => { isNarrowing = true; draw(); }} />
      <SitesNotice />
      {!search.around && <Timeline />}
      {feed && !error && <SearchNotes key={`notes ${feed.id}`} notes={page.notes} appeared={(height) => list?.keepRowsInPlace(height)} />}
      {error && !(error.status === 400 && mistake(search.text, error.message)) && <div class="page"><p class="error" role="alert">{error.message.slice(0, 1000)}</p>
        {/org id/.test(error.message) && <TenantForm />}
        {error.status !== 400 && <button type="button" class="do" onClick={() => page.start()}>Retry</button>}</div>}
      {error && !(feed?.lines.length && search.view === "lines") ? null
        : page.isMetric && search.range.words === "all" && !span ? null
        : page.isMetric ? <MeasureView range={range} />
        : isNothing && search.view === "lines" ? (feed.isComplete && isEmpty !== undefined ? <Nothing key={turn} search={search} /> : null)
        : search.view !== "lines" && !span ? null
        : search.view === "changes" ? <Changes range={range} />
        : search.view === "patterns" ? <Patterns range={range} />
        : search.view !== "lines" ? <MeasureView range={range} />
        : <Lines />}
    </>
  );
}

function CopyButtons(): JSX.Element {
  const query = (page.search.around && page.feed?.query) || page.query;
  const command = commandOf({ ...page.search, range: { ...page.search.range, ...page.span } }, base.href, tenant.name);

  return (
    <div class="logql">
      <span title={query}><CopyButton text={query}>Copy LogQL</CopyButton></span>
      {!page.search.around && <CopyButton text={command}>Copy command</CopyButton>}
    </div>
  );
}

function App(): JSX.Element {
  const { search, feed } = page;
  const selected = page.selected;
  return (
    <>
      <Top />
      {hasSearch() && <Side key={tenant.name} />}
      <main tabIndex={-1} class={hasSearch() ? "" : "wide"}><Main key={tenant.name} /></main>
      <footer>
        {shownKeys(search, search.view === "lines" && Boolean(feed?.lines.length)).map(([key, says]) => <span key={key}><kbd>{key}</kbd>{says}</span>)}
        <button type="button" onClick={showHelp}><kbd aria-hidden="true">?</kbd>help</button>
        {hasSearch() ? <CopyButtons /> : foreignZone() && <p class="zone">Times are in {foreignZone()}</p>}
      </footer>
      <div class="unseen" role="status">{selected && `${clock(selected.ms)} ${hostOf(selected)} ${clean(selected.text.slice(0, 300))}`}</div>
      {isHelp && <Help close={() => { isHelp = false; draw(); list?.focus(); }} />}
    </>
  );
}

const TITLES: Partial<Record<View, string>> = { dashboards: "Dashboards", alerts: "Alerts", hosts: "Hosts", sites: "Sites", cluster: "Cluster", manual: "Docs" };
const title = ({ view, text, kept, live, range }: Search): string => TITLES[view] ?? `${text || (kept[0]?.value ?? "All lines")}, ${live ? "live" : shown(range).toLowerCase()}`;

let recordedTurn = 0;
/** Adds each search to the history once. The partial searches that run while the user types are left out. */
function updateHistory(): void {
  if (recordedTurn === page.turn || !hasSession() || !hasSearch() || document.activeElement?.matches(".typed input")) return;
  recordedTurn = page.turn;
  recordSearch();
}

function drawNow(): void {
  syncSession();
  updateHistory();
  document.title = `${title(page.search)}: Grapevine`;
  render(<App />, root);
}

let [isDrawing, isOpening] = [false, true];
function draw(): void {
  if (isDrawing) return;
  isDrawing = true;
  // The first lines do not wait for a frame.
  (isOpening ? queueMicrotask : requestAnimationFrame)(() => {
    isDrawing = false;
    isOpening &&= Boolean(page.feed?.isReading && !page.feed.lines.length);
    drawNow();
  });
}

const press = (selector: string): void => document.querySelector<HTMLElement>(selector)?.click();

function find(): void {
  openFinder();
  // The input must exist before the next key arrives.
  render(<App />, root);
  const input = document.querySelector<HTMLInputElement>(".find .input");
  input?.focus();
  input?.select();
}

/** The browser's Find and Select all would see only the rendered rows. In the find bar, Ctrl+F still opens the browser's. */
function listShortcut({ key, shiftKey, altKey }: KeyboardEvent, target: HTMLElement): (() => void) | undefined {
  if (!list || shiftKey || altKey || target.closest(".details, .find")) return undefined;
  if (key === "f") return find;
  return key === "a" && !target.matches("input, textarea") ? () => list?.textSelection.selectAll() : undefined;
}

/** Moves the selection. A control that kept the focus would take the next Enter or Space. */
function move(lines: number): void {
  if (document.activeElement?.matches("button, a, summary")) list?.focus();
  list?.move(lines);
}

const searchKeys: Record<string, () => void> = {
  j: () => move(1),
  k: () => move(-1),
  ArrowDown: () => move(1),
  ArrowUp: () => move(-1),
  PageDown: () => move(20),
  PageUp: () => move(-20),
  Enter: () => page.selected && page.open(page.selected),
  Escape: () => {
    if (isNarrowing) isNarrowing = false;
    else if (page.details) closeDetails();
    else if (page.search.around) return page.leaveContext();
    else page.selected = undefined;
    draw();
  },
  w: () => page.go({ whole: !page.search.whole }, true),
  o: () => page.search.live || page.reverse(),
  f: () => page.go({ live: !page.search.live, around: undefined, view: "lines" }),
  " ": () => (page.search.live ? (page.isPaused ? page.resume() : page.pause()) : list?.move(20)),
  c: () => page.selected && copy(page.selected.text),
  l: () => page.go({ view: "lines" }, true),
  x: () => page.go({ view: "changes" }, true),
  p: () => page.go({ view: "patterns" }, true),
  d: () => {
    if (!page.selected) move(1);
    if (page.details) closeDetails();
    else page.select(page.selected, true);
  },
  h: () => press(".history > button"),
};

const globalKeys: Record<string, () => void> = {
  "/": () => {
    if (!isSearchView(page.search.view)) page.go({ view: "lines" });
    // The box must exist and know the current search before the next key arrives.
    drawNow();
    box?.focus();
  },
  t: () => press(".when"),
  ...Object.fromEntries(["[", "]", "-"].map((key) => [key, () => press(`[aria-keyshortcuts="${key}"]`)])),
  "?": showHelp,
};

addEventListener("keydown", (event) => {
  const target = event.target as HTMLElement;
  if (document.querySelector("dialog[open]")) return;
  if (event.ctrlKey || event.metaKey || event.altKey) {
    const shortcut = listShortcut(event, target);
    if (shortcut) event.preventDefault();
    return shortcut?.();
  }
  if (/^(INPUT|SELECT|TEXTAREA)$/.test(target.tagName)) return;
  // The focused control handles its own keys.
  if (/^(BUTTON|A|SUMMARY)$/.test(target.tagName) && /^( |Enter)$/.test(event.key)) return;
  if (target.closest(".details") && /^(Arrow|Page| )/.test(event.key)) return;
  const action = globalKeys[event.key] ?? (hasSearch() ? searchKeys[event.key] : undefined);
  if (!action) return;
  event.preventDefault();
  action();
});

// A button loses the focus after a mouse click. Otherwise Space would press it again instead of scrolling.
addEventListener("click", (event) => {
  const button = event.detail > 0 && (event.target as Element).closest("button");
  if (button && !button.closest("form, .menu, .time-picker, .details, dialog")) button.blur();
});

// On a busy machine, input can overtake both `hashchange` and the next frame, and would then apply to the previous view.
addEventListener("popstate", () => {
  page.followAddress();
  drawNow();
});

initTheme();
page.draw = draw;
if (page.dependsOnSites) void loadSession().then(() => page.turn || page.start());
else page.start();
draw();
