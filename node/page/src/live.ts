// Live tail: shows the lines that the node sends, and resumes from the node's last position after a lost connection.

import { ask, fitsSocket, SUMMARIES, toNs, type Params, type StreamsAnswer } from "./api";
import { linesOf, sorted, type Line } from "./line";
import { overResponse, overSocket, type Frame } from "./live-frames";
import { logql, ofSite } from "./query";
import { ShownLines } from "./shown-lines";
import { bySite, withoutSites } from "./sites/warnings";
import { warningsOf, type SiteWarning, type Warning } from "./warnings";
import { HOUR, MINUTE } from "./when";

/** The state of the connection. */
export type State = "following" | "lost" | "refused";

export interface Heard {
  /** Lines, newest first. */
  lines(found: Line[]): void;
  /** Reports that the tail has resumed after the connection was lost at this time. */
  resumed(since: number): void;
  /** Reports why lines may be missing. */
  warning(text: string): void;
  /** While following, `why` says whether lines may be missing. */
  state(state: State, why: string): void;
  /** Reports the sites whose lines are missing. */
  gaps(sites: readonly SiteWarning[]): void;
}

const RETRY_MIN = 500;
const RETRY_MAX = 5_000;
/** The node sends a position every second. The first one waits for a query. */
const SILENCE_MAX = 15_000;
const FIRST_SILENCE_MAX = 90_000;
/** The maximum number of stored lines with which a connection starts. */
const HISTORY_MAX = 5000;
/** The page size and the maximum number of pages for filling the gap of a site. */
const PAGE = 1000;
const PAGES_MAX = 20;
/** New lines are rendered in batches at this interval. */
const BATCH_MS = 200;
/** A flood causes one warning in this time. */
const WARNING_INTERVAL = 10_000;
/** The time that a hub can take to notice that a site is unreachable. */
const UNNOTICED = 15_000;

const DROPPED = "Some lines were dropped, because they came faster than the tail could send them. Narrow the search, or stop the tail to see all.";
const INCOMPLETE = "Some lines may be missing";

const sentence = (text: string): string => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;

export class Live {
  private position: string | undefined;
  private retry = RETRY_MIN;
  private lostAt = 0;
  /** Whether the current connection has sent a position, and how many new lines before that. */
  private isConfirmed = false;
  private historyNews = 0;
  private isIncomplete = false;
  private droppedAt = 0;
  /** The sites that the tail is missing, and since when. */
  private readonly siteGaps = new Map<string, SiteWarning & { from: number }>();
  private readonly reportedSites = new Set<string>();
  private readonly shown = new ShownLines();
  /** The timestamp from which the first connection looks for lines that arrived after the known ones were fetched. */
  private readonly start: bigint;
  /** A proxy may not forward WebSockets. */
  private usesSocket = fitsSocket();
  private held: Line[] = [];
  private batch = 0;
  private timer = 0;
  private connection = new AbortController();
  private readonly stopping = new AbortController();

  /** `since` is the time up to which lines have been fetched, and `known` has those lines, newest first. Unless they are `all` lines,
   * scrolling fetches older ones. */
  constructor(private readonly query: string, private readonly since: number, known: readonly Line[], all: boolean, private readonly heard: Heard) {
    const earliest = toNs(Math.min(since, Date.now()) - HOUR);
    const oldest = BigInt(known.at(-1)?.t ?? toNs(since - MINUTE));
    this.start = all || oldest < earliest ? earliest : oldest;

    this.shown.add(known.toReversed());
    void this.connect();
  }

  stop(): void {
    clearTimeout(this.timer);
    clearTimeout(this.batch);
    this.stopping.abort();
    this.connection.abort();
  }

  private async connect(): Promise<void> {
    const params: Params = { query: this.query, position: this.position ?? "start", start: this.start.toString(), limit: HISTORY_MAX, categorize: "true", ...SUMMARIES };
    [this.connection, this.isConfirmed, this.historyNews] = [new AbortController(), false, 0];
    this.reportedSites.clear();
    this.shown.expectRepeats();
    this.expectFrame(FIRST_SILENCE_MAX);

    const { signal } = this.connection;
    const { why, hasOpened } = await (this.usesSocket ? overSocket : overResponse)(params, (frame) => this.receive(frame), signal);
    clearTimeout(this.timer);
    if (this.stopping.signal.aborted) return;

    // The node may be down, or only one kind of connection may work.
    const wasSocket = this.usesSocket;
    if (!hasOpened) this.usesSocket = !wasSocket && fitsSocket();
    if (!hasOpened && wasSocket) return this.connect();

    this.lostAt ||= Date.now();
    this.heard.state("lost", signal.aborted ? "the node sends nothing, or a proxy holds it back" : why);
    this.timer = window.setTimeout(() => void this.connect(), this.retry);
    this.retry = Math.min(RETRY_MAX, this.retry * 1.6);
  }

  /** Ends the connection unless a frame arrives in time. */
  private expectFrame(within: number): void {
    clearTimeout(this.timer);
    this.timer = window.setTimeout(() => this.connection.abort(), within);
  }

  private receive(frame: Frame): void {
    const lines = linesOf({ data: { result: frame.streams ?? [] } } as StreamsAnswer, true);
    const news = this.shown.add(lines);
    this.show(news);
    if (!this.isConfirmed) this.historyNews += news.length;

    const warnings = warningsOf(frame);
    this.noteSites(bySite(warnings));
    this.noteWarnings(frame, withoutSites(warnings));

    if (frame.position && !this.isConfirmed) this.confirm();
    this.position = frame.position ?? this.position;
    this.expectFrame(this.isConfirmed ? SILENCE_MAX : FIRST_SILENCE_MAX);
  }

  /** The first position of a connection follows its history. */
  private confirm(): void {
    if (!this.position && this.historyNews >= HISTORY_MAX) this.warn(`More than ${HISTORY_MAX} lines arrived before the tail began, and only the latest are shown.`);
    if (this.lostAt) this.heard.resumed(this.lostAt);

    // A site that this connection has not reported as missing has returned.
    for (const site of this.siteGaps.keys()) if (!this.reportedSites.has(site)) void this.fillSite(site);

    [this.isConfirmed, this.lostAt, this.retry] = [true, 0, RETRY_MIN];
    this.heard.state("following", this.isIncomplete ? INCOMPLETE : "");
  }

  private noteWarnings({ dropped_entries: dropped, warningDetails = [] }: Frame, warnings: readonly string[]): void {
    if (dropped?.length && Date.now() - this.droppedAt > WARNING_INTERVAL) {
      this.droppedAt = Date.now();
      this.warn(DROPPED);
    }

    for (const text of warnings) {
      const detail = warningDetails.find((one) => one.warning === text);
      // The lines of an unreachable node arrive when it returns, or else another warning does.
      if (detail?.subject) this.heard.warning(sentence(text));
      else if (detail?.kind === "tail_gap" || Date.now() - this.droppedAt > WARNING_INTERVAL) this.warn(sentence(text));
    }
  }

  private warn(text: string): void {
    this.isIncomplete = true;
    this.heard.warning(text);
    if (this.isConfirmed) this.heard.state("following", INCOMPLETE);
  }

  private show(lines: readonly Line[]): void {
    if (!lines.length) return;

    for (const one of lines) this.held.push(one);
    this.batch ||= window.setTimeout(() => {
      this.batch = 0;
      this.heard.lines(sorted(this.held.splice(0).reverse()));
    }, BATCH_MS);
  }

  /** Records that lines of these sites are missing, or fetches them if a site has returned. Sites have no positions. */
  private noteSites(warnings: readonly SiteWarning[]): void {
    for (const warning of warnings) {
      const { site, kind, lastSeen } = warning;
      const known = this.siteGaps.get(site);
      const from = known?.from ?? Math.min(Date.now(), lastSeen || Infinity) - UNNOTICED;

      this.reportedSites.add(site);
      this.siteGaps.set(site, { ...((kind === "returned" && known) || warning), from });
      if (kind === "returned") void this.fillSite(site);
    }
    if (warnings.length) this.heard.gaps([...this.siteGaps.values()]);
  }

  /** Fetches the missed lines of one site by their timestamps. The site stays listed if that fails. */
  private async fillSite(site: string): Promise<void> {
    const gap = this.siteGaps.get(site);
    const from = Math.max(gap?.from ?? 0, this.since, this.shown.completeFrom);
    const result = await this.fetchSince(logql(this.query, [ofSite(site)]), from).catch(() => undefined);
    if (!result || this.stopping.signal.aborted) return;

    // The tail may have sent some of these lines, and may yet send others.
    this.shown.expectRepeats();
    this.show(this.shown.add(result.found.reverse()));
    this.shown.expectRepeats();

    this.heard.warning(`The missed lines of ${site} were loaded by their timestamps, so late ones may be missing.`);
    if (!bySite(result.warnings).length && this.siteGaps.get(site) === gap) this.siteGaps.delete(site);
    this.heard.gaps([...this.siteGaps.values()]);
  }

  private async fetchSince(query: string, from: number): Promise<{ found: Line[]; warnings: Warning[] }> {
    const [found, warnings]: [Line[], Warning[]] = [[], []];
    const end = toNs(Date.now() + HOUR).toString();

    for (let [page, cursor] = [0, "start"]; page < PAGES_MAX && cursor; page++) {
      const params = { query, start: toNs(from).toString(), end, limit: PAGE, direction: "backward", cursor, ...SUMMARIES };
      const answer = await ask<StreamsAnswer>("loki/api/v1/query_range", params, this.stopping.signal);
      found.push(...linesOf(answer));
      warnings.push(...warningsOf(answer));
      cursor = answer.data.next ?? "";
    }
    return { found, warnings };
  }
}
