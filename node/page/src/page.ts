// The UI's state and the actions that change it. Components only render it.

import { COLUMN_WIDTH, contextOf, hasState, isBlank, isSearchView, read, write, type Around, type Search, type View } from "./address";
import { ask, hub, Refused, SUMMARIES, timestamp, type StreamsAnswer } from "./api";
import { countOf, Counts } from "./counts";
import { Feed, fitting } from "./feed";
import { fromTerms, PATTERN, withAlternative, withFilter } from "./filters";
import { isUnfinishedMetric } from "./is-logql";
import { hostLabel, hostOf, identity, linesOf, OTLP_HOST, type Line } from "./line";
import { ColumnLoader, fetchLineFields, type Fetched } from "./line-fields";
import { Live, type State } from "./live";
import { fetchNotes, hasSearchTerms, type SearchNote } from "./notes/model";
import { findOldest, hasLinesInMonth } from "./oldest";
import { FIELDS_STAGE, isLogQL, isMetric, logql, ofSite, SITE, withTerms, type Kept } from "./query";
import { RecentResults, resultsKey, type Results } from "./recent-results";
import { bySite, condensed, summarize } from "./sites/warnings";
import { SORTED_LINES, type Sort } from "./sorting";
import { distinct, warningsOf, type SiteWarning, type Warning } from "./warnings";
import { stepFor, timeGrid } from "./time-grid";
import { brief, clock, DAY, HOUR, last, MINUTE, QUERY_LENGTH_MAX, SECOND, type Range } from "./when";

/** Limits on the lines of a live tail. They apply separately to the list and to the lines that are buffered during a pause. */
const LIVE_MAX = 10_000;
const LIVE_CHARACTERS_MAX = 5_000_000;
/** The context's counts cover this time before and after the line. */
export const AROUND_MS = 10 * SECOND;
/** The range of the histogram during a live tail. */
const LIVE_RANGE = 2 * MINUTE;
/** The interval for polling a node that has no lines yet. */
const FIRST_LINE_MS = 1500;
/** How long the previous results stay visible while a new search runs. */
const STAY_MS = 1000;

/** Counting starts after this delay, so that the first lines render sooner. */
const COUNT_AFTER_MS = 50;

/** The line whose context is shown, and the number of lines in each scope. */
export interface Surroundings {
  readonly line: Line;
  readonly counts: Readonly<Partial<Record<Around["scope"], number | undefined>>>;
}

/** The scopes that the context of a line offers. */
export function scopesOf(line: Line | undefined): Around["scope"][] {
  return (["all", "site", "host", "stream"] as const).filter((scope) => (scope === "site" ? hub.hasSites : scope !== "host" || !line || hostOf(line)));
}

class Page {
  search: Search;
  feed: Feed | undefined;
  counts: Counts | undefined;
  /** The search text of the visible results, for highlighting. */
  sought = "";
  around: Surroundings | undefined;
  selected: Line | undefined;
  /** The line in the detail panel, if that is open. It follows the selection. */
  details: Line | undefined;
  /** The fields of that line, once they are loaded. */
  detailsFields: Fetched | undefined;
  /** The number of lines that arrived during a pause. `waiting` holds the newest of them. */
  came = 0;
  waiting: Line[] = [];
  isPaused = false;
  liveState: State | "" = "";
  liveWhy = "";
  /** The sites whose lines a running live tail is missing. */
  liveGaps: readonly SiteWarning[] | undefined;
  /** Whether the node has no lines at all, or undefined until that is known. */
  isEmpty: boolean | undefined;
  /** The range of the search. For "All time", it is undefined until the oldest line is found. */
  span: { readonly from: number; readonly to: number } | undefined;
  /** Incremented for each search; components of an older search are reset. */
  turn = 0;
  error: Refused | undefined;
  draw: () => void = () => undefined;
  /** The most recent feed that does not belong to a context. */
  private found: Feed | undefined;
  /** The feed of the last search, which may not be visible yet. */
  private upcoming: Feed | undefined;
  private readonly recent = new RecentResults();
  /** The key of the search that `upcoming` belongs to. */
  private key = "";
  /** Whether the last search outside a context was a live tail. */
  private wasLive = false;
  private live: Live | undefined;
  private detailsRequest: AbortController | undefined;
  private notesRequest: AbortController | undefined;
  private readonly notesByFeed = new WeakMap<Feed, readonly SearchNote[]>();
  private columnLoader: ColumnLoader | undefined;
  private timer = 0;
  private typing = 0;
  /** Whether the last search ran while typing. Such searches share one entry in the browser's history. */
  private wasTyped = false;
  /** The turn of the last search that ran while typing. */
  private typedTurn = -1;
  /** Whether the search was opened from a link, and has not been changed since. */
  private isLinked: boolean;
  /** The URL fragment of the search. Some browsers report a link to it as a navigation. */
  private hash = location.hash;

  constructor() {
    const [entry] = performance.getEntriesByType("navigation") as PerformanceNavigationTiming[];
    this.search = read(location.hash, entry?.type === "reload");
    this.isLinked = hasState(location.hash) && entry?.type !== "reload";
  }

  /** Runs the search in the URL after Back, Forward or a link. */
  followAddress(): void {
    const isSame = location.hash === this.hash || location.hash.slice(1) === write(this.search);
    this.hash = location.hash;
    if (isSame) return;

    const search = read(location.hash, false);
    // Only an entry of the history that was shown before has a state. Its URL may lack the times of a relative range.
    const shown = history.state as { range: Range } | null;
    this.search = { ...search, range: shown?.range ?? search.range };
    this.isLinked = shown === null && hasState(location.hash);
    this.start(shown !== null);
  }

  /** Whether this is the first page, which starts with what needs attention. A link shows only its search. */
  get isFirstPage(): boolean {
    return !this.isLinked && isBlank(this.search);
  }

  get query(): string {
    return logql(this.search.text, this.search.kept);
  }

  /** For each filtered name, the query without the filters on it. A hub must not query the sites that the user has left out. */
  get unfilteredQueries(): Map<string, string> {
    const { text, kept } = this.search;
    const names = kept.map(({ name }) => name).filter((name) => name && !(hub.hasSites && name === SITE));
    return new Map(names.map((name) => [name, logql(text, kept.filter((one) => one.name !== name))]));
  }

  /** A query that returns the line in the detail panel. The filter of a context may exclude its own line. */
  get detailsQuery(): string {
    return this.search.around ? logql("", []) : (this.feed?.query ?? this.query);
  }

  private get highlighted(): string {
    const { text, kept } = this.search;
    return isLogQL(text) ? text : withTerms(text, kept.filter(({ value, not }) => !not && !value.startsWith(PATTERN)));
  }

  get isMetric(): boolean {
    return isMetric(this.search.text);
  }

  get isOldestFirst(): boolean {
    const { around, live, isOldestFirst } = this.search;
    return around ? around.isOldestFirst : isOldestFirst && !live;
  }

  /** The sort by a column, if it applies. */
  get sort(): Sort | undefined {
    const { around, live, sort, columns } = this.search;
    return !around && !live && columns.some(({ name }) => name === sort?.name) ? sort : undefined;
  }

  /** The warnings about partial results, without duplicates. */
  get warnings(): Warning[] {
    return distinct([...(this.feed?.warnings ?? []), ...(this.counts?.warnings.values() ?? [])]);
  }

  /** The node's notes on the search whose results are visible. */
  get notes(): readonly SearchNote[] {
    return (this.feed && this.notesByFeed.get(this.feed)) ?? [];
  }

  /** Whether the first request of the search is different on a hub. That of the default search is not. */
  get dependsOnSites(): boolean {
    const { view, live, around, range } = this.search;
    return isSearchView(view) && !this.isMetric && (live || around !== undefined || range.to - range.from > HOUR);
  }

  /** Changes the search and runs it. With `isOnlyLooks`, only the presentation changes and no query is sent. */
  go(changes: Partial<Search>, isOnlyLooks = false): void {
    this.navigate(changes, isOnlyLooks);
    if (isOnlyLooks) this.draw();
    else this.start();
  }

  /** Closes a context, and returns to the row from which it was opened. */
  leaveContext(): void {
    this.navigate({ around: undefined, range: this.search.range, live: this.wasLive }, false);
    this.start(true);
  }

  /** Changes the search and the URL. */
  private navigate(changes: Partial<Search>, isOnlyLooks: boolean): void {
    const { view = this.search.view } = changes;
    const isSameView = view === this.search.view;
    if (!isOnlyLooks) this.isLinked = false;
    const keepsParams = isSameView || (isSearchView(view) && isSearchView(this.search.view));
    const next = { ...this.search, params: keepsParams ? this.search.params : {}, ...changes };
    const isSameMoment = "range" in changes || isOnlyLooks || next.around !== undefined;
    // A relative range ends at the time of each new search.
    this.search = next.range.words && !isSameMoment && this.isRecent(next.range.to) ? { ...next, range: last(next.range.words) } : next;
    const hash = `#${write(this.search)}`;
    const isSameStep = (isOnlyLooks && isSameView) || (this.wasTyped && "text" in changes);
    const state = { range: this.search.range };
    if (!isOnlyLooks || !isSameView) [this.wasTyped, this.typing] = [false, this.typing + 1];
    if (isSameStep) history.replaceState(state, "", hash);
    else if (hash !== location.hash) history.pushState(state, "", hash);
    this.hash = location.hash;
  }

  /** Searches while the user types. LogQL runs only once it parses, and a metric query or a search on a hub only after Enter. */
  async type(text: string): Promise<void> {
    if (hub.hasSites || this.search.around || text === this.search.text || isMetric(text) || isUnfinishedMetric(text)) return;
    const typing = ++this.typing;
    if (isLogQL(text)) {
      const isWhole = await ask("loki/api/v1/format_query", { query: text }).then(() => true, () => false);
      if (!isWhole || typing !== this.typing) return;
    }
    const { view } = this.search;
    this.go({ text, view: isSearchView(view) ? view : "lines" });
    this.wasTyped = true;
    this.typedTurn = this.turn;
  }

  private isRecent(to: number): boolean {
    return Date.now() - to < 12 * HOUR;
  }

  /** Changes the search without moving a relative time range, so that a count leads to the lines that it counted. */
  refine(changes: Partial<Search>): void {
    this.go({ range: this.search.range, ...changes });
  }

  reverse(): void {
    const { around } = this.search;
    if (this.sort) this.refine({ sort: undefined });
    else this.refine(around ? { around: { ...around, isOldestFirst: !around.isOldestFirst } } : { isOldestFirst: !this.isOldestFirst });
  }

  private withSource(filter: Kept): Kept {
    // A selector would miss the lines that have this name as metadata or as a field.
    const mixed = filter.source === "label" ? this.feed?.lines.find(({ more }) => more?.[filter.name] !== undefined) : undefined;
    const source = !mixed ? filter.source : mixed.parsed?.[filter.name] === undefined ? "line" : "any";
    return { ...filter, source };
  }

  keep(added: Kept | Kept[], view: View = this.search.view): void {
    const kept = [added].flat().map((filter) => this.withSource(filter)).reduce<readonly Kept[]>(withFilter, this.search.kept);
    const changes: Partial<Search> = { kept, around: undefined, view: isSearchView(view) ? view : "lines" };
    const { range, live, around } = this.search;

    // Scrolling and contexts reach lines outside the range.
    if (this.details && this.details.ms < range.from && !live) this.go({ ...changes, range: { words: "", from: this.details.ms, to: range.to } });
    else if (around || (this.details && this.details.ms >= range.to)) this.go(changes);
    else this.refine(changes);
  }

  /** Selects a value in addition to the selected values of its name. */
  addAlternative(filter: Kept): void {
    this.refine({ kept: withAlternative(this.search.kept, this.withSource(filter)) });
  }

  /** Adds search terms as filters, and shows their lines. `changes` can choose another view or time range. */
  addTerms(terms: string, changes: Partial<Search> = {}): void {
    const kept = fromTerms(terms).reduce<readonly Kept[]>(withFilter, this.search.kept);
    this.refine({ kept, around: undefined, view: "lines", ...changes });
  }

  toggleColumn(name: string): void {
    const { columns, live } = this.search;
    const others = columns.filter((column) => column.name !== name);
    // A live tail restarts to request the fields for its first column.
    this.go({ columns: others.length < columns.length ? others : [...columns, { name, width: COLUMN_WIDTH }] }, !live || columns.length > 0);
  }

  /** Starts to fetch the values that the list's columns lack. It returns undefined if there are no columns. */
  loadColumns(): ColumnLoader | undefined {
    const { feed } = this;
    if (!feed || !this.search.columns.length) return (this.columnLoader = undefined);

    if (this.columnLoader?.feed !== feed) this.columnLoader = new ColumnLoader(feed, this.draw);
    void this.columnLoader.update(this.around?.line);
    return this.columnLoader;
  }

  select(line: Line | undefined, hasDetails = this.details !== undefined): void {
    this.selected = line;
    // The typed search is finished, so the Back button must be able to return to it.
    this.wasTyped = false;
    this.details = hasDetails ? line : undefined;
    this.detailsFields = undefined;
    this.detailsRequest?.abort();
    if (this.details) void this.completeDetails(this.details);
    if (line) this.pause();
    this.draw();
  }

  private async completeDetails(line: Line): Promise<void> {
    const { signal } = (this.detailsRequest = new AbortController());
    const query = this.detailsQuery;
    const fields = await fetchLineFields(query, line, signal);
    if (signal.aborted || this.details !== line) return;

    this.detailsFields = fields;
    this.draw();
  }

  /** Runs the current search. With `isReturning`, it shows the results that the user has left, if they are still in memory. */
  start(isReturning = false): void {
    history.replaceState({ range: this.search.range }, "");
    this.keepResults();
    this.turn++;
    this.details = undefined;
    clearTimeout(this.timer);
    this.feed?.stop();
    this.upcoming?.stop();
    this.counts?.stop();
    this.live?.stop();
    this.notesRequest?.abort();
    if (!this.isSearch || this.feed !== this.found) this.feed = this.counts = undefined;
    this.live = this.liveGaps = this.around = this.selected = this.error = this.span = undefined;
    [this.waiting, this.came, this.isPaused, this.liveState] = [[], 0, false, ""];
    const { view, around, live } = this.search;
    if (!this.feed) this.sought = around ? around.text : this.highlighted;
    if (!around) this.wasLive = live;
    if (!isSearchView(view)) return this.draw();

    this.key = resultsKey(this.search);
    const results = isReturning && this.isSearch ? this.recent.get(this.key) : undefined;
    // A live tail without a selected row restarts.
    if (results && (!live || results.selected)) this.showAgain(results);
    else if (around) void this.startAround(around);
    else if (this.isMetric && this.search.range.words !== "all") this.draw();
    else if (live && !this.isMetric) this.startLive();
    else void this.startLines();
  }

  private keepResults(): void {
    const { feed, counts, span, waiting, came, search: { around } } = this;
    if (!feed?.lines.length || feed !== this.upcoming || feed.isStopped || !counts) return;

    // A click on a timestamp opens the context of a line without selecting it.
    const opened = around && feed.lines.find((line) => line.t === around.t.padStart(19, "0") && identity(line) === around.id);
    // Counts that are still running are about to be cancelled.
    const isCounted = counts.isSettled && !counts.problem;
    const selected = opened ?? this.selected;
    this.recent.add(this.key, { feed, counts, isCounted, span, selected, hasDetails: this.details !== undefined, waiting, came });
  }

  private showAgain({ feed, counts, isCounted, span, selected, hasDetails, waiting, came }: Results): void {
    feed.resume();
    this.feed = this.found = this.upcoming = feed;
    this.counts = counts;
    this.span = span;
    this.sought = this.highlighted;
    this.columnLoader = undefined;

    if (this.search.live) {
      this.waiting = waiting;
      this.came = came;
      // The tail fetches the lines that have arrived in the meantime.
      this.follow(feed, [...waiting, ...feed.lines], Date.now());
    } else if (!isCounted || !counts.isAligned) {
      this.counts = new Counts(counts.query, counts.from, counts.to, counts.step, this.draw);
      void this.counts.count(feed.sampleEnd, this.unfilteredQueries);
    }

    this.select(selected, hasDetails);
    void this.loadForSort(feed);
    void this.loadNotes(feed);
  }

  /** Whether the view shows the results of a log query or a live tail. */
  private get isSearch(): boolean {
    const { view, around } = this.search;
    return !around && !this.isMetric && isSearchView(view);
  }

  /** Creates the feed and the counts of the search. They replace the previous results when the first lines arrive, or after
   * `STAY_MS`. */
  private find(from: number, to: number, step: number): { feed: Feed; counts: Counts } {
    const { turn, highlighted, search: { live, columns } } = this;
    const counts = new Counts(this.query, from, to, step, this.draw);
    const show = (): void => {
      clearTimeout(this.timer);
      [this.feed, this.found, this.counts, this.sought] = [feed, feed, counts, highlighted];
    };
    // A live tail is too fast to fetch the fields for its columns afterwards.
    const feed = new Feed(this.query + (live && columns.length ? FIELDS_STAGE : ""), from, to, () => {
      if (this.feed !== feed && turn === this.turn && (feed.lines.length || !(feed.isReading || feed.problem))) show();
      this.draw();
    }, this.isOldestFirst);
    this.upcoming = feed;
    if (!this.feed) show();
    else {
      this.timer = window.setTimeout(() => {
        show();
        this.draw();
      }, STAY_MS);
    }
    return { feed, counts };
  }

  private async startLines(): Promise<void> {
    const turn = this.turn;
    const { range } = this.search;
    // A hub needs several round trips to its sites to find the oldest line, so it shows the newest lines first.
    const early = range.words === "all" && hub.hasSites && !this.isMetric && !this.isOldestFirst ? this.find(range.to - QUERY_LENGTH_MAX, range.to, DAY).feed : undefined;
    await early?.loadMore();
    if (turn !== this.turn) return;
    const oldest = range.words === "all" && !early?.problem ? await findOldest() : undefined;
    if (turn !== this.turn) return;
    const [from, to] = [Math.floor(oldest ? Math.min(oldest.from ?? range.to, range.to - MINUTE) : range.from), Math.ceil(range.to)];
    const step = stepFor(from, to);
    this.span = { from, to };
    if (this.isMetric) return this.draw();
    early?.startAt(from);
    const { feed, counts } = early ? { feed: early, counts: (this.counts = new Counts(this.query, from, to, step, this.draw)) } : this.find(from, to, step);
    if (oldest?.warning) feed.warnings.push(oldest.warning);
    if (!feed.lines.length && !feed.problem) await feed.loadMore();
    if (turn !== this.turn) return;
    if (feed.problem) {
      clearTimeout(this.timer);
      this.error = feed.problem;
      this.draw();
      return;
    }
    if (!feed.lines.length && this.isEmpty !== false && !hub.hasSites) void this.lookForFirst(turn);
    else this.isEmpty = false;
    // The lines are drawn first.
    await new Promise((done) => setTimeout(done, COUNT_AFTER_MS));
    if (turn === this.turn) await Promise.all([counts.count(feed.sampleEnd, this.unfilteredQueries), this.loadForSort(feed), this.loadNotes(feed)]);
  }

  /** Fetches the notes on a submitted search, unless they are known. */
  private async loadNotes(feed: Feed): Promise<void> {
    const { span, search } = this;
    if (!span || search.live || this.typedTurn === this.turn || !hasSearchTerms(search.text) || this.notesByFeed.has(feed)) return;

    this.notesRequest = new AbortController();
    const notes: SearchNote[] | undefined = await fetchNotes(feed.query, span.from, span.to, this.notesRequest.signal);
    if (!notes) return;

    this.notesByFeed.set(feed, notes);
    if (notes.length) this.draw();
  }

  private async loadForSort(feed: Feed): Promise<void> {
    for (let count = 0; this.sort && count < feed.lines.length && feed.lines.length < SORTED_LINES;) {
      count = feed.lines.length;
      await feed.loadMore();
    }
  }

  /** Checks whether the node has any lines, and polls until it does. */
  private async lookForFirst(turn: number): Promise<void> {
    const wasEmpty = this.isEmpty;
    const has = await hasLinesInMonth().then(async (has) => has || (await findOldest()).from !== undefined).catch(() => undefined);
    if (turn !== this.turn) return;
    if (has !== undefined) this.isEmpty = !has;
    if (wasEmpty && !this.isEmpty) return this.go({ range: last(this.search.range.words || "1h") });
    this.draw();
    if (this.isEmpty) this.timer = window.setTimeout(() => void this.lookForFirst(turn), FIRST_LINE_MS);
  }

  private startLive(): void {
    const now = Date.now();
    const { step, edges } = timeGrid(now - LIVE_RANGE, now);
    const [from = now, to = now] = [edges[0], edges.at(-1)];
    const { feed, counts } = this.find(from, to, step);
    const turn = this.turn;
    void feed.loadMore(!hub.hasSites).then(() => {
      if (turn !== this.turn) return;
      clearTimeout(this.timer);
      this.error = feed.problem;
      if (this.error) return this.draw();
      for (const one of feed.lines) if (one.ms >= from) counts.follow(one);
      // These lines stay incomplete when a site returns to the tail.
      feed.noteIncomplete(feed.lines[0]?.t ?? "", summarize(bySite(feed.warnings)));
      this.follow(feed, feed.lines, now);
    });
  }

  /** Tails the lines that are newer than the known ones, or else than `since`. */
  private follow(feed: Feed, known: readonly Line[], since: number): void {
    const heard = {
      lines: (found: Line[]) => this.hear(found),
      resumed: (since: number) => {
        const seconds = Math.max(1, Math.round((Date.now() - since) / SECOND));
        const t = `${since}000000`.padStart(19, "0");
        feed.note(t, `Reconnected at ${brief(Date.now())} after ${seconds} s.`);
        this.draw();
      },
      warning: (text: string) => {
        feed.note(`${Date.now()}000000`, text, "warn");
        this.draw();
      },
      gaps: (sites: readonly SiteWarning[]) => {
        this.liveGaps = sites;
        this.draw();
      },
      state: (state: State, why: string) => {
        [this.liveState, this.liveWhy] = [state, why];
        this.draw();
      },
    };
    this.live = new Live(feed.query, known[0]?.ms ?? since, known, feed.isExhausted, heard);
  }

  private hear(found: Line[]): void {
    for (const one of found) this.counts?.follow(one);
    if (this.isPaused) {
      this.came += found.length;
      this.waiting = found.concat(this.waiting);
      this.waiting.length = fitting(this.waiting, LIVE_MAX, LIVE_CHARACTERS_MAX);
    } else this.feed?.put(found, LIVE_MAX, LIVE_CHARACTERS_MAX);
    this.feed?.seenUntil(Date.now());
    this.draw();
  }

  /** Pauses the display of a live tail. */
  pause(): void {
    if (!this.search.live || this.isPaused) return;
    this.isPaused = true;
    this.draw();
  }

  resume(): void {
    this.isPaused = false;
    this.select(undefined);
    // If the buffer overflowed, the older lines are evicted too, so that scrolling fetches them without a gap.
    const most = this.came > this.waiting.length ? this.waiting.length : LIVE_MAX;
    this.feed?.put(this.waiting, most, LIVE_CHARACTERS_MAX);
    [this.waiting, this.came] = [[], 0];
    this.draw();
  }

  private async startAround(around: Around): Promise<void> {
    const turn = this.turn;
    this.draw();
    try {
      const t = BigInt(around.t);
      const params = { query: logql("", around.site === undefined ? [] : [ofSite(around.site)]), start: timestamp(t), end: timestamp(t + 1n), limit: 1000, direction: "backward" };
      const response = await ask<StreamsAnswer>("loki/api/v1/query_range", { ...params, ...SUMMARIES });
      const found = linesOf(response);
      const line = found.find((one) => identity(one) === around.id) ?? found[0];
      if (turn !== this.turn) return;
      const warnings = warningsOf(response);
      const reason = warnings.length ? `is unavailable: ${condensed(warnings).join("; ")}` : "no longer exists";
      if (!line) throw new Refused(404, `The line at ${clock(Number(t / 1_000_000n))} ${reason}.`);
      this.selected = line;
      this.around = { line, counts: {} };
      const { isOldestFirst } = around;
      const [from, to] = isOldestFirst ? [line.ms, line.ms + AROUND_MS] : [line.ms - AROUND_MS, line.ms + 1];
      const feed = (this.feed = new Feed(logql(around.text, this.scoped(line, around.scope)), from, to, this.draw, isOldestFirst));
      await Promise.all([feed.loadMore(true), feed.loadPrevious(isOldestFirst ? line.ms - DAY : Math.min(Date.now(), line.ms + 30 * MINUTE))]);
      if (turn !== this.turn) return;
      const same = feed.lines.find((one) => one.t === line.t && one.text === line.text);
      // The context's filter may exclude the line itself.
      if (same) this.around = { ...this.around, line: (this.selected = same) };
      else feed.put([line]);
      this.draw();
      await this.countAround(line, turn);
    } catch (error) {
      this.error = error instanceof Refused ? error : new Refused(0, String(error));
      this.draw();
    }
  }

  /** The filters that select a line's stream, host or site. */
  scoped(line: Line, scope: Around["scope"]): Kept[] {
    const host = hostLabel(line);
    const names = scope === "stream" ? Object.keys(line.stream) : scope === "host" && host ? [host] : [];
    // Hosts at different sites often have the same name.
    if (scope !== "all" && hub.hasSites && !names.includes(SITE)) names.push(SITE);
    const labels = names.map((name): Kept => ({ name, value: line.stream[name] ?? "", not: false, source: "label" }));
    return scope === "host" && !host ? [...labels, { name: OTLP_HOST, value: hostOf(line), not: false, source: "line" }] : labels;
  }

  private async countAround(line: Line, turn: number): Promise<void> {
    await Promise.all(scopesOf(line).map(async (scope) => {
      const query = logql(this.search.around?.text ?? "", this.scoped(line, scope));
      const count = await countOf(query, line.ms - AROUND_MS, line.ms + AROUND_MS).catch(() => undefined);
      if (turn !== this.turn || !this.around) return;
      this.around = { ...this.around, counts: { ...this.around.counts, [scope]: count } };
      this.draw();
    }));
  }

  /** Opens the context of a line. */
  open(line: Line): void {
    this.go({ around: contextOf(line), live: false, view: "lines" });
  }
}

export const page = new Page();
