// The headers of field columns. Columns are sorted by a click, resized by dragging an edge, and moved or resized with the arrow keys.

import type { JSX } from "preact";
import type { Column } from "./address";
import { shownName } from "./field-names";
import type { Sort } from "./sorting";

interface Props {
  readonly columns: readonly Column[];
  /** How many columns stand before them, and how wide all are. */
  readonly before: number;
  readonly grid: Readonly<Record<string, string>>;
  readonly sort: Sort | undefined;
  /** It is undefined in a list that must stay in time order. */
  readonly setSort: ((sort: Sort | undefined) => void) | undefined;
  change(columns: readonly Column[]): void;
}

const WIDTH_MIN = 4;
const WIDTH_MAX = 200;

export function Columns({ columns, before, grid, sort, setSort, change }: Props): JSX.Element {
  const cycle = (name: string): void => setSort?.(sort?.name !== name ? { name, isDescending: true } : sort.isDescending ? { name, isDescending: false } : undefined);
  const widened = (at: number, width: number): void =>
    change(columns.map((column, place) => (place === at ? { ...column, width: Math.min(WIDTH_MAX, Math.max(WIDTH_MIN, Math.round(width))) } : column)));
  const moved = (at: number, by: number): void => {
    const [next, one] = [[...columns], columns[at]];
    const to = at + by;
    if (!one || to < 0 || to >= columns.length) return;
    next.splice(at, 1);
    next.splice(to, 0, one);
    change(next);
  };
  const key = (event: KeyboardEvent, at: number, width: number): void => {
    const step = event.key === "ArrowLeft" ? -1 : event.key === "ArrowRight" ? 1 : 0;
    if (!step) return;
    event.preventDefault();
    event.stopPropagation();
    if (event.shiftKey) widened(at, width + 2 * step);
    else moved(at, step);
  };
  const drag = (event: PointerEvent, at: number, width: number): void => {
    const edge = event.currentTarget as HTMLElement;
    const character = (edge.parentElement?.getBoundingClientRect().width ?? width * 8) / width;
    const from = event.clientX;
    edge.setPointerCapture(event.pointerId);
    edge.onpointermove = (moved) => widened(at, width + (moved.clientX - from) / character);
    edge.onpointerup = () => (edge.onpointermove = edge.onpointerup = null);
  };
  return (
    <ul class="columns" style={grid} aria-label="Columns. Arrow keys move a column; hold Shift to resize it">
      <li style={{ gridColumn: `1 / ${before + 1}` }}>time and source</li>
      {columns.map(({ name, width }, at) => (
        <li key={name}>
          <button type="button" class="value" title={`${setSort ? "Click to sort. " : ""}Arrow keys move this column; hold Shift to resize it`}
            onClick={() => cycle(name)} onKeyDown={(event) => key(event, at, width)}>{shownName(name)}{sort?.name === name && (sort.isDescending ? " ↓" : " ↑")}</button>
          <span class="tools">{at > 0 && <button type="button" onClick={() => moved(at, -1)}>←<span class="unseen"> move {shownName(name)} left</span></button>}
          <button type="button" onClick={() => change(columns.filter((_, place) => place !== at))}>×<span class="unseen"> remove {shownName(name)}</span></button></span>
          <span class="edge" aria-hidden="true" onPointerDown={(event) => drag(event, at, width)} />
        </li>
      ))}
      <li>line</li>
    </ul>
  );
}
