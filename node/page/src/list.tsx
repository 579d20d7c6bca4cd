// The virtualized results list, which renders only visible rows. The font is monospaced, so row heights are computed
// rather than measured; this keeps scrolling smooth with 100,000 rows.

import { Component, type JSX } from "preact";
import type { Column } from "./address";
import { hub } from "./api";
import { Columns } from "./columns";
import { breaks, clean, coloured, cut, hostOf, inked, levelShown, oneLine, pieces, rowsOf, serviceOf, SHOWN_MAX, siteOf, tone, type Line, type Piece } from "./line";
import type { ColumnLoader } from "./line-fields";
import { piece } from "./line-text";
import { soughtIn } from "./matches";
import { many } from "./number";
import { isTold, type Row } from "./rows";
import type { Sort } from "./sorting";
import { longForm, shortForm } from "./summary";
import { TextSelection } from "./text-selection";
import { linked } from "./urls";
import { withCode } from "./warning";
import { clock } from "./when";

const ROW = 20;
const TOLD = 28;
/** On a phone: the maximum number of text rows of a collapsed line, their height, and the height of the rest of the item. */
const NARROW_ROWS = 3;
const NARROW_ROW = 18;
const NARROW_EXTRA = 18 + 10 + 1;
/** The height of the buttons and margins of the context's central line. */
const ACTIONS = 24 + 10 + 6;
/** Rows that are rendered outside the viewport. */
const AHEAD = 8;
/** More lines are fetched within this many pixels of an end. A hub does not fetch lines from its sites that may never be read. */
const near = (): number => (hub.hasSites ? 1000 : 10_000);
/** Jumps of `LEAP` pixels within `FLIGHT` ms of each other count as fast scrolling, during which rows are plain text. */
const LEAP = 10 * ROW;
const FLIGHT = 100;

/** The first visible row, and how far it is scrolled out of view. It outlasts the list, so that a later one can return there. */
export interface Bookmark {
  anchor?: { readonly row: Row; readonly below: number } | undefined;
}

export interface Shown {
  /** Receives the list when it mounts, and null when it unmounts. */
  own(list: List | null): void;
  readonly rows: readonly Row[];
  readonly bookmark: Bookmark;
  /** Whether the search has further lines that are not loaded. */
  readonly hasMore: boolean;
  readonly selected: Line | undefined;
  /** The line whose context is shown. */
  readonly centre: Line | undefined;
  readonly whole: boolean;
  /** The line that is wrapped even if `whole` is off. */
  readonly expanded: Line | undefined;
  readonly sought: RegExp | undefined;
  readonly columns: readonly Column[];
  readonly values: ColumnLoader | undefined;
  readonly sort: Sort | undefined;
  readonly setSort: ((sort: Sort | undefined) => void) | undefined;
  readonly label: string;
  /** The buttons below `centre`. */
  readonly actions?: JSX.Element;
  /** The content after the last line. */
  readonly end: JSX.Element | null;
  readonly isTop: boolean;
  /** What a line shares with `centre`: "stream", "host" or "". */
  near(line: Line): string;
  link(line: Line): string;
  select(line: Line | undefined): void;
  /** Selects a line and opens its details. */
  inspect(line: Line): void;
  open(line: Line): void;
  loadMore(): void;
  loadPrevious(): void;
  /** Reports the times of the newest and the oldest visible line. */
  seen(newest: number, oldest: number): void;
  /** Called when the user scrolls away from the top, or starts to select text. */
  hold(): void;
  unfold(lines: readonly Line[]): void;
  arrange(columns: readonly Column[]): void;
}

interface Place {
  height: number;
  width: number;
  character: number;
  isNarrow: boolean;
}

/** Widths of the columns before the text, in characters. */
interface Widths {
  site: number;
  host: number;
  service: number;
  level: number;
}

export class List extends Component<Shown, Place> {
  override state: Place = { height: 0, width: 1000, character: 7.5, isNarrow: false };
  private box: HTMLDivElement | null = null;
  private readonly resized = new ResizeObserver(() => this.measure());
  private offsets = new Float64Array(1);
  private laidOut = "";
  private rows: readonly Row[] = [];
  /** The number of rows that are laid out. `hasMoved` says whether the visible ones may have changed. */
  private count = 0;
  private hasMoved = false;
  private heights = new WeakMap<Line, number>();
  private widths: Widths = { site: 0, host: 0, service: 0, level: 0 };
  private widest = "";
  private isReturning = this.props.bookmark.anchor !== undefined;
  /** The rendered rows, in order, with the keys of their elements. */
  private keys = new Map<Row["id"], string | number>();
  private rendered: readonly Row[] = [];
  readonly textSelection = new TextSelection({
    box: () => this.box,
    rendered: () => this.rendered,
    shown: () => this.props,
    redraw: (done) => this.forceUpdate(done),
  });
  private hasScrolled = false;
  private centeredLayout = "";
  /** The number of elements that are reused for rows. Changing text is cheaper than creating elements. */
  private pool = 1;
  /** The scroll position. */
  private top = 0;
  /** The state of the last render. `origin` is the row that uses the first element of the pool. */
  private drawn = { rows: this.rows, top: 0, ahead: 0, first: 0, last: 0, origin: 0 };
  /** The number of consecutive jumps, and the timer that ends fast scrolling. */
  private flight: { leaps: number; landing?: ReturnType<typeof setTimeout> } = { leaps: 0 };

  override componentDidMount(): void {
    this.props.own(this);
    if (this.box) this.resized.observe(this.box);
    this.textSelection.listen();
    this.measure();
  }

  override componentWillUnmount(): void {
    this.resized.disconnect();
    this.textSelection.stop();
    clearTimeout(this.flight.landing);
    this.props.own(null);
  }

  private measure(): void {
    if (!this.box) return;
    const probe = document.createElement("span");
    probe.textContent = "0".repeat(100);
    probe.className = "probe";
    this.box.append(probe);
    const character = probe.getBoundingClientRect().width / 100;
    probe.remove();
    this.heights = new WeakMap();
    const isNarrow = matchMedia("(max-width: 900px)").matches;
    this.setState({ height: this.box.clientHeight, width: this.box.clientWidth - 16, character: character || 7.5, isNarrow });
  }

  /** The widths of the columns before the fields and the text. */
  private get leading(): number[] {
    const { site, host, service, level } = this.widths;
    return [12, this.props.centre ? 8 : 0, level, site, host, service].filter(Boolean);
  }

  /** Characters of text in a row. */
  private get characters(): number {
    const { width, character, isNarrow } = this.state;
    if (isNarrow) return Math.max(10, Math.floor(width / character));
    const columns = this.props.columns.reduce((sum, column) => sum + column.width + GAP, 0);
    const before = this.leading.reduce((sum, one) => sum + one + GAP, 0);
    return Math.max(20, Math.floor(width / character - before - columns - 0.5));
  }

  private get grid(): string {
    const before = this.leading.map((width) => `${width}ch`);
    return [...before, ...this.props.columns.map(({ width }) => `${width}ch`), "minmax(0, 1fr)"].join(" ");
  }

  private heightOf(row: Row, width: number): number {
    if (isTold(row)) return TOLD;
    const { expanded, centre, whole } = this.props;
    const isOpen = whole || row === expanded || row === centre;
    const extra = row === centre && this.props.actions ? ACTIONS : 0;
    if (!isOpen && !this.state.isNarrow) return ROW;
    let rows = this.heights.get(row);
    if (rows === undefined) this.heights.set(row, (rows = rowsOf(isOpen ? this.wholeText(row) : this.collapsed(row).map(({ text }) => text).join(""), width)));
    return extra + (this.state.isNarrow ? NARROW_EXTRA + NARROW_ROW * (isOpen ? rows : Math.min(rows, NARROW_ROWS)) : ROW * rows);
  }

  private collapsed(line: Line): Piece[] {
    // Wrapping at spaces leaves part of each row unused.
    return shortForm(line, this.props.sought, this.state.isNarrow ? Math.floor(this.characters * (NARROW_ROWS - 0.5)) : this.characters);
  }

  private wholeText(line: Line): string {
    const text = this.props.whole ? line.text : longForm(line.text);
    const left = text.length - SHOWN_MAX;
    return clean(text) + (left > 0 ? ` … and ${many(left, "more character")}; copy or download the line to see all of it` : "");
  }

  /** Computes the offset of each row. */
  private layOut(): void {
    const { rows, expanded, centre, whole, columns } = this.props;
    const { width, character, isNarrow } = this.state;
    const known = rows === this.rows ? this.count : -1;
    if (known !== rows.length) this.widen(rows);
    const key = [expanded?.id, centre?.id, whole, width, character, isNarrow, columns.map((column) => column.width), this.widest].join();
    if (known === rows.length && key === this.laidOut) return;
    const isSame = key === this.laidOut;
    if (!isSame) this.heights = new WeakMap();
    const characters = this.characters;
    const offsets = rows.length < this.offsets.length ? this.offsets : new Float64Array(2 * rows.length + 1);
    // Appending rows does not change the offsets of earlier ones.
    const isLonger = isSame && known > 0;
    if (isLonger && offsets !== this.offsets) offsets.set(this.offsets);
    let at = isLonger ? (this.offsets[known] ?? 0) : 0;
    for (let place = isLonger ? known : 0; place < rows.length; place++) {
      offsets[place] = at;
      const row = rows[place];
      if (row) at += this.heightOf(row, characters);
    }
    offsets[rows.length] = at;
    // Rows that are appended below the viewport do not affect it.
    this.hasMoved ||= !(isLonger && this.top + this.state.height <= (offsets[known] ?? 0));
    [this.rows, this.count, this.laidOut, this.offsets] = [rows, rows.length, key, offsets];
  }

  /** Columns fit their content, and never shrink while the user reads. */
  private widen(rows: readonly Row[]): void {
    const widths = this.widths;
    const look = (row: Row | undefined): void => {
      if (!row || isTold(row)) return;
      widths.site = Math.min(20, Math.max(widths.site, siteOf(row)?.length ?? 0));
      widths.host = Math.min(14, Math.max(widths.host, hostOf(row).length));
      widths.service = Math.min(16, Math.max(widths.service, serviceOf(row).length));
      widths.level = Math.min(8, Math.max(widths.level, levelShown(row).length));
    };
    rows.slice(0, 300).forEach(look);
    rows.slice(-300).forEach(look);
    this.widest = Object.values(widths).join();
  }

  private indexAt(top: number): number {
    let [low, high] = [0, this.count];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((this.offsets[middle] ?? 0) <= top) low = middle;
      else high = middle - 1;
    }
    return Math.min(low, Math.max(0, this.count - 1));
  }

  override componentDidUpdate(before: Readonly<Shown>): void {
    const { box } = this;
    if (!box) return;
    const { rows, centre, selected, isTop, bookmark: { anchor } } = this.props;
    const { hasMoved, isReturning } = this;
    this.hasMoved = this.isReturning = false;
    if (isReturning && selected && document.activeElement === document.body) this.focus();
    if (centre && !this.hasScrolled) {
      const at = rows.indexOf(centre);
      // Only a new layout centers the line, so the render that scrolling causes cannot scroll again.
      const layout = `${at} ${this.count} ${this.state.height} ${this.laidOut}`;
      const isNew = layout !== this.centeredLayout;
      this.centeredLayout = layout;
      if (at >= 0 && isNew) this.scrollTo((this.offsets[at] ?? 0) - (box.clientHeight - this.heightOf(centre, this.characters)) / 2);
    } else if (hasMoved && anchor && (isReturning || !isTop || box.scrollTop >= 2)) {
      // The visible rows keep their position when rows are inserted above them.
      const at = rows.indexOf(anchor.row);
      if (at >= 0) this.scrollTo((this.offsets[at] ?? 0) + anchor.below);
    }
    if (selected && selected !== before.selected) this.reveal(selected);
    if (hasMoved || !anchor) this.remember();
    if (rows.length && !performance.getEntriesByName("first lines").length) performance.mark("first lines");
  }

  /** Compensates for content that has moved the list down. An unscrolled list moves, so that its first row stays visible. */
  keepRowsInPlace(pixels: number): void {
    if (this.box?.scrollTop) this.scrollTo(this.box.scrollTop + pixels);
  }

  private scrollTo(top: number): void {
    const { box } = this;
    const wanted = Math.max(0, Math.round(top));
    if (!box || Math.abs(box.scrollTop - wanted) < 1) return;
    const before = box.scrollTop;
    box.scrollTop = wanted;
    // The browser clamps the position near the end of the list. Rendering again would then only repeat this call, without end.
    if (box.scrollTop === before) return;
    this.top = box.scrollTop;
    this.forceUpdate();
  }

  private reveal(line: Line): void {
    const { box } = this;
    const at = this.props.rows.indexOf(line);
    if (!box || at < 0) return;
    const [top, bottom] = [this.offsets[at] ?? 0, this.offsets[at + 1] ?? 0];
    if (top < box.scrollTop) this.scrollTo(top - ROW);
    else if (bottom > box.scrollTop + box.clientHeight) this.scrollTo(Math.min(top, bottom - box.clientHeight + ROW));
  }

  private remember(): void {
    const { box } = this;
    if (!box || !this.rows.length) return;
    let first = this.indexAt(box.scrollTop);
    // Separators are created again when lines are inserted, so they cannot be anchors.
    while (first < this.count - 1 && isTold(this.rows[first] as Row)) first++;
    const row = this.rows[first];
    this.props.bookmark.anchor = row && { row, below: box.scrollTop - (this.offsets[first] ?? 0) };
    const inSight = this.rows.slice(first, this.indexAt(box.scrollTop + box.clientHeight) + 1);
    const times = inSight.flatMap((one) => (isTold(one) ? one.folded?.at(-1) : one)?.ms ?? []);
    if (times.length) this.props.seen(Math.max(...times), Math.min(...times));
  }

  private readonly onScroll = (): void => {
    const { box } = this;
    if (!box) return;
    // Reading these after a change to the DOM would force a layout.
    const { scrollTop, scrollHeight, clientHeight } = box;
    const isMoved = Math.abs(scrollTop - this.top) > 1;
    this.top = scrollTop;
    this.remember();
    if (isMoved && scrollTop >= 2) this.props.hold();
    if (scrollHeight - scrollTop - clientHeight < near() && scrollTop > 0) this.props.loadMore();
    if (scrollTop < near() && this.props.centre) this.props.loadPrevious();
    // Renders in this frame, unless the whole UI already has.
    requestAnimationFrame(() => this.drawn.top !== this.top && this.forceUpdate());
  };

  private readonly onWheel = (event: WheelEvent): void => {
    this.hasScrolled = true;
    if (event.deltaY < 0 && this.box && this.box.scrollTop < 2) this.props.loadPrevious();
  };

  private readonly onClick = (event: MouseEvent): void => {
    const target = event.target as Element;
    const row = this.textSelection.rowOf(target);
    if (!row || isTold(row) || target.closest("a, button")) return;
    if (event.type === "dblclick") this.props.open(row);
    else if (!event.shiftKey && getSelection()?.isCollapsed !== false) this.props.inspect(row);
  };

  /** Moves the selection by a number of lines. */
  move(by: number): void {
    const { rows, selected } = this.props;
    this.hasScrolled = true;
    const from = selected ? rows.indexOf(selected) : -1;
    const step = Math.sign(by);
    let at = from < 0 ? this.indexAt(this.box?.scrollTop ?? 0) - (step > 0 ? 1 : 0) : from;
    for (let left = Math.abs(by); left > 0; left--) {
      let next = at + step;
      while (next >= 0 && next < rows.length && isTold(rows[next] as Row)) next += step;
      if (next < 0 || next >= rows.length) break;
      at = next;
    }
    const row = rows[Math.max(0, at)];
    if (row && !isTold(row)) this.props.select(row);
    if (rows.length - at < 50) this.props.loadMore();
    if (at < 3 && by < 0) this.props.loadPrevious();
  }

  focus(): void {
    this.box?.focus({ preventScroll: true });
  }

  private get isFlying(): boolean {
    return this.flight.leaps > 2 && !this.textSelection.isActive;
  }

  private leap(): void {
    clearTimeout(this.flight.landing);
    const land = (): void => {
      this.flight = { leaps: 0 };
      this.forceUpdate();
    };
    this.flight = { leaps: this.flight.leaps + 1, landing: setTimeout(land, FLIGHT) };
  }

  override render(): JSX.Element {
    this.layOut();
    const { rows, label, end, centre, columns } = this.props;
    const { top, state: { height } } = this;
    const [upper, lower] = [this.indexAt(top), this.indexAt(top + height) + 1];
    if (Math.abs(top - this.drawn.top) >= LEAP && rows === this.drawn.rows) this.leap();
    // After a jump, reordering the elements or rendering rows outside the viewport would be wasted work.
    const isLeap = this.isFlying || upper >= this.drawn.last || lower <= this.drawn.first;
    const ahead = isLeap ? 0 : top === this.drawn.top ? this.drawn.ahead : AHEAD;
    const [first, last] = [Math.max(0, upper - ahead), Math.min(rows.length, lower + ahead)];
    this.drawn = { rows, top, ahead, first, last, origin: isLeap ? first : this.drawn.origin };
    const all = this.offsets[rows.length] ?? 0;
    this.pool = Math.max(this.pool, last - first);
    const positions = this.assignElements(first, last);
    const [start = first] = positions;
    const stop = (positions.at(-1) ?? last - 1) + 1;
    const kinds = `lines${centre ? " around" : ""}${this.props.whole ? " whole" : ""}`;
    const grid = { "--grid": this.grid };
    return (
      <div class="list">
        {columns.length > 0 && !this.state.isNarrow && <Columns columns={columns} before={this.leading.length} grid={grid} sort={this.props.sort} setSort={this.props.setSort} change={this.props.arrange} />}
        <div class="scroll" tabIndex={0} ref={(box) => void (this.box = box)} onScroll={this.onScroll} onWheel={this.onWheel}
          onPointerDown={() => void (this.hasScrolled = true)} onMouseDown={this.textSelection.onMouseDown} onClick={this.onClick} onDblClick={this.onClick}>
          <ol class={kinds} aria-label={label} style={{ ...grid, paddingTop: `${this.offsets[start] ?? 0}px`, paddingBottom: `${all - (this.offsets[stop] ?? all)}px` }}>
            {positions.map((at, place) => this.row(at, (positions[place - 1] ?? at - 1) + 1))}
            {end && stop === rows.length && <li class="end">{end}</li>}
          </ol>
        </div>
        <p class="copied" role="status">{this.textSelection.notice}</p>
      </div>
    );
  }

  /** Chooses an element for each row in this range and for the ends of the text selection, and returns their positions. */
  private assignElements(first: number, last: number): number[] {
    const kept = this.textSelection.keptPositions();
    const visible = Array.from({ length: last - first }, (_, place) => first + place);
    const positions = [...kept.filter((at) => at < first), ...visible, ...kept.filter((at) => at >= last)];

    const keyOf = (row: Row, at: number): string | number => {
      if (this.textSelection.isActive) return this.keys.get(row.id) ?? `row ${row.id}`;
      return isTold(row) ? `told ${at}` : (at + this.pool - (this.drawn.origin % this.pool)) % this.pool;
    };
    this.rendered = positions.map((at) => this.rows[at] as Row);
    this.keys = new Map(this.rendered.map((row, place) => [row.id, keyOf(row, positions[place] ?? 0)]));
    return positions;
  }

  /** The rows from `skippedFrom` until this one are not rendered, so it leaves space for them. */
  private row(at: number, skippedFrom: number): JSX.Element {
    const row = this.rows[at] as Row;
    const key = this.keys.get(row.id);
    const marginTop = skippedFrom < at ? `${(this.offsets[at] ?? 0) - (this.offsets[skippedFrom] ?? 0)}px` : "";
    if (isTold(row)) {
      const { folded } = row;
      return (
        <li key={key} class={`told ${folded ? "fold" : row.tone}`} style={{ marginTop }}>
          <span>{withCode(row.told)}</span>
          {folded && <button type="button" class="do" onClick={() => this.props.unfold(folded)}>Show</button>}
        </li>
      );
    }

    const { selected, expanded, centre, whole, sought, columns, actions } = this.props;
    const isOpen = whole || row === expanded || row === centre;
    const text = isOpen ? this.wholeText(row).trimEnd() : "";
    let shown = isOpen ? pieces(text, soughtIn(row.summary, sought)) : this.collapsed(row);
    if (isOpen && row.text.includes("\x1b[") && (whole || longForm(row.text) === row.text)) shown = coloured(shown, inked(row.text).inks);
    // A collapsed row has no links, because a click anywhere on it must open the details.
    if (isOpen) shown = linked(shown);
    if (isOpen || this.state.isNarrow) {
      const places = breaks(isOpen ? text : shown.map((one) => one.text).join(""), this.characters);
      shown = cut(shown, isOpen ? places : places.slice(0, NARROW_ROWS - 1));
    }
    const level = oneLine(levelShown(row));
    const isHere = row === selected || row === centre;
    const { site, host, service, level: levels } = this.widths;
    const isPlain = !isOpen && !this.state.isNarrow;
    // Most rows are one run of padded text, because a grid takes several times as long to lay out.
    const fit = isPlain ? padded : (text: string): string => text;
    if (isPlain && !centre && !columns.length && this.isFlying) {
      const before = clock(row.ms) + SPACE + fit(level, levels) + fit(oneLine(siteOf(row) ?? ""), site) + fit(oneLine(hostOf(row)), host) + fit(oneLine(serviceOf(row)), service);
      return <li key={key} data-at={at} class={`plain ${tone(level)}`} style={{ height: `${ROW}px` }}>{before + shown.map((one) => one.text).join("")}</li>;
    }
    return (
      <li key={key} data-at={at} class={`${isHere ? "here " : ""}${isPlain ? "plain " : ""}${centre ? this.props.near(row) : ""}`}
        aria-current={isHere ? "true" : undefined} style={{ marginTop, height: `${(this.offsets[at + 1] ?? 0) - (this.offsets[at] ?? 0) - (row === centre ? 6 : 0)}px` }}>
        <a href={this.props.link(row)} title="Show context">{clock(row.ms)}</a>
        {isPlain && SPACE}
        {centre && <i>{isPlain ? difference(row, centre).padStart(8) + SPACE : difference(row, centre)}</i>}
        {levels > 0 && <em class={tone(level)}>{fit(level, levels)}</em>}
        {site > 0 && <b class="site">{fit(oneLine(siteOf(row) ?? ""), site)}</b>}
        {host > 0 && <b>{fit(oneLine(hostOf(row)), host)}</b>}
        {service > 0 && <b>{fit(oneLine(serviceOf(row)), service)}</b>}
        {columns.map(({ name, width }) => <b class="field">{fit(oneLine(this.props.values?.cell(row, name) ?? "").slice(0, 300), width)}</b>)}
        <p>{shown.map(piece)}</p>
        {row === centre && actions}
      </li>
    );
  }
}

/** Space between columns, in characters. */
const GAP = 2;
const SPACE = " ".repeat(GAP);

const padded = (text: string, width: number): string => (width ? (text.length > width ? `${text.slice(0, width - 1)}…` : text.padEnd(width)) + SPACE : "");

/** Seconds between two lines. */
function difference(line: Line, centre: Line): string {
  const ms = line.ms - centre.ms;
  if (ms === 0) return line === centre ? "0" : line.t > centre.t ? "+0.000" : "−0.000";
  const seconds = Math.abs(ms) / 1000;
  return `${ms < 0 ? "−" : "+"}${seconds < 1000 ? seconds.toFixed(3) : Math.round(seconds)}`;
}
