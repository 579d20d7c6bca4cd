// Keeps a text selection alive in the virtualized list, and finds all lines that it covers.
//
// The browser can select only rendered rows. The list therefore keeps the first and the last selected row in the document.

import { BREAK, type Line } from "./line";
import { many } from "./number";
import { isTold, linesIn, type Row } from "./rows";

/** How long the number of copied lines is shown. */
const NOTICE_MS = 4000;

/** The first and the last of the rendered rows that the browser's selection covers. `list` has one child for each of them. */
function selectedEnds(list: Element, rendered: readonly Row[]): Row[] {
  const selection = getSelection();
  if (!selection?.rangeCount || selection.isCollapsed) return [];

  // Firefox divides a selection at elements that cannot be selected.
  const range = selection.getRangeAt(0).cloneRange();
  const { endContainer, endOffset } = selection.getRangeAt(selection.rangeCount - 1);
  range.setEnd(endContainer, endOffset);

  const covered = rendered.filter((_, at) => {
    const element = list.children[at];
    return element && range.intersectsNode(element) && !endsAtStartOf(range, element);
  });
  return covered.filter((_, at) => at === 0 || at === covered.length - 1);
}

/** A triple click selects up to the start of the next row. */
function endsAtStartOf(range: Range, element: Element): boolean {
  if (!element.contains(range.endContainer)) return false;

  const part = range.cloneRange();
  part.setStart(element, 0);
  return part.toString() === "";
}

/** Makes the selection start in the row where the mouse button went down. If the list scrolls before the mouse first moves,
 * Chromium starts it in the row that has taken that place. */
function anchorIn(row: Element): void {
  const selection = getSelection();
  const focus = selection?.focusNode;
  if (!selection || !focus || row.contains(selection.anchorNode) || !row.parentElement?.contains(focus)) return;

  const isUpward = row.compareDocumentPosition(focus) & Node.DOCUMENT_POSITION_PRECEDING;
  selection.setBaseAndExtent(row, isUpward ? row.childNodes.length : 0, focus, selection.focusOffset);
}

/** The positions of rows, in ascending order. Separators and folds are made again when the list changes, but keep their IDs. */
function positionsOf(wanted: readonly Row[], rows: readonly Row[]): number[] {
  const positions = wanted.map((row) => (isTold(row) ? rows.findIndex(({ id }) => id === row.id) : rows.indexOf(row)));
  return [...new Set(positions)].filter((at) => at >= 0).sort((one, other) => one - other);
}

/** What a selection needs from its list. */
interface Owner {
  /** The element that scrolls. Its first child has one element for each rendered row. */
  box(): Element | null;
  rendered(): readonly Row[];
  shown(): { readonly rows: readonly Row[]; readonly selected: Line | undefined; readonly hasMore: boolean; hold(): void };
  redraw(done?: () => void): void;
}

export class TextSelection {
  /** Says what was copied. */
  notice = "";
  /** The first and the last selected row. */
  private ends: readonly Row[] = [];
  /** The rows in which a selection is about to start or end. */
  private pending: readonly Row[] = [];
  /** The element in which the mouse button went down, and the scroll position at that time. */
  private press: { readonly item: Element | null; readonly top: number | undefined } | undefined;
  /** The last row when the user selected all. More may have been loaded since. */
  private lastOfAll: Row | undefined;
  private noticeTimer = 0;
  private readonly listening = new AbortController();

  constructor(private readonly owner: Owner) {}

  listen(): void {
    const { signal } = this.listening;
    document.addEventListener("selectionchange", this.update, { signal });
    document.addEventListener("copy", this.onCopy, { signal });
    document.addEventListener("mouseup", this.release, { signal });
    document.addEventListener("dragend", this.release, { signal });
  }

  stop(): void {
    this.listening.abort();
    clearTimeout(this.noticeTimer);
  }

  /** While this is true, each row must keep its elements, because the browser's selection refers to them. */
  get isActive(): boolean {
    return this.ends.length > 0 || this.pending.length > 0;
  }

  /** The positions of the rows that must stay rendered. */
  keptPositions(): number[] {
    return positionsOf([...this.ends, ...this.pending], this.owner.shown().rows);
  }

  private get items(): Element[] {
    return [...(this.owner.box()?.firstElementChild?.children ?? [])];
  }

  rowOf(element: Element): Row | undefined {
    return this.owner.rendered()[this.items.findIndex((item) => item.contains(element))];
  }

  readonly onMouseDown = (event: MouseEvent): void => {
    const target = event.target as Element;
    const row = this.rowOf(target);
    if (!row || event.button !== 0 || target.closest("a, button")) return;

    // The element of an earlier click may show another line by now, so the browser cannot extend its selection.
    const start = event.shiftKey && (this.owner.shown().selected ?? this.ends[0]);
    if (start) {
      event.preventDefault();
      this.selectBetween([start, row]);
    } else {
      this.owner.shown().hold();
      this.pending = [row];
      this.press = { item: target.closest("li"), top: this.owner.box()?.scrollTop };
    }
  };

  selectAll(): void {
    const { rows } = this.owner.shown();
    this.lastOfAll = rows.at(-1);
    this.selectBetween([...rows.slice(0, 1), ...rows.slice(-1)]);
  }

  private selectBetween(ends: readonly Row[]): void {
    this.pending = ends;
    this.owner.redraw(() => {
      const items = this.items.filter((_, at) => ends.some(({ id }) => id === this.owner.rendered()[at]?.id));
      const last = items.at(-1);
      if (items[0] && last) getSelection()?.setBaseAndExtent(items[0], 0, last, last.childNodes.length);
      this.release();
    });
  }

  private readonly release = (): void => {
    this.update();
    this.pending = [];
    this.press = undefined;
  };

  private readonly update = (): void => {
    const box = this.owner.box();
    const hadSelection = this.ends.length > 0;
    if (this.press?.item && this.press.top !== box?.scrollTop) anchorIn(this.press.item);

    this.ends = box?.firstElementChild ? selectedEnds(box.firstElementChild, this.owner.rendered()) : [];
    if (this.ends.length && !hadSelection) this.owner.shown().hold();
  };

  /** A selection of whole rows copies the original lines, including those that are folded or not rendered. */
  private readonly onCopy = (event: ClipboardEvent): void => {
    if (document.activeElement?.matches("input, textarea")) return;
    this.update();
    const { rows, hasMore } = this.owner.shown();
    const [from, to = from] = positionsOf(this.ends, rows);
    if (from === undefined || to === undefined) return;

    const chosen = getSelection()?.toString() ?? "";
    const shown = this.owner.box()?.querySelector(`li[data-at="${from}"] p`)?.textContent?.trim();
    const isPart = from === to && !(shown && chosen.includes(shown));
    const lines = linesIn(rows.slice(from, to + 1));
    event.clipboardData?.setData("text/plain", isPart ? chosen.replaceAll(BREAK, "") : lines.map(({ text }) => text).join("\n"));
    event.preventDefault();
    if (isPart) return;

    const isShortOfAll = to === rows.length - 1 ? hasMore : rows[to]?.id === this.lastOfAll?.id;
    this.announce(`Copied ${many(lines.length, "line")}${isShortOfAll ? ". More lines match; use Download to save all." : ""}`);
  };

  private announce(notice: string): void {
    this.notice = notice;
    this.owner.redraw();
    clearTimeout(this.noticeTimer);
    if (notice) this.noticeTimer = window.setTimeout(() => this.announce(""), NOTICE_MS);
  }
}
