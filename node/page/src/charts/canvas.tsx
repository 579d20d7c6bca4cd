// Draws lines or stacked bars with uPlot, and follows changes of the width and the theme.

import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type uPlot from "uplot";
import { onThemeChange } from "../theme";
import { brief, clock, DAY, dayShort, minutes, MINUTE, SECOND, zone, type Range } from "../when";
import type { Curve } from "./data";
import { formatValue, type Unit } from "./measure";

export interface CanvasProps {
  readonly library: typeof uPlot;
  /** The ends of the intervals, or the times at which a metric query was evaluated. */
  readonly times: readonly number[];
  /** The starts of the intervals. A metric query has its own windows, so they equal `times`. */
  readonly starts: readonly number[];
  readonly isStacked: boolean;
  readonly curves: readonly (Curve & { readonly color: string })[];
  /** The indexes of the intervals that are unfinished, or only partly inside the time range. */
  readonly partial: readonly number[];
  readonly unit: Unit;
  zoom(range: Range): void;
  /** Reports the index of the time under the pointer. */
  hover(index: number | undefined): void;
}

/** A canvas supports neither `var()` nor `light-dark()`, so an element computes the color. */
function computedColor(element: HTMLElement, color: string): string {
  element.style.color = color;
  return getComputedStyle(element).color;
}

function tickLabel(at: number, interval: number): string {
  if (interval >= DAY || (interval >= MINUTE && minutes(at) === "00:00")) return dayShort(at);
  return interval < SECOND ? clock(at) : brief(at, at);
}

/** The indexes of the values without a neighbor, which a line does not show. */
const isolated = (values: Curve["values"]): number[] =>
  values.flatMap((value, index) => (value !== null && (values[index - 1] ?? values[index + 1] ?? null) === null ? [index] : []));

interface Layers {
  readonly series: uPlot.Series[];
  readonly data: Curve["values"][];
}

/** Each bar reaches from the axis to the sum of its series and the earlier ones, which are drawn over it. */
function bars(box: HTMLElement, { library, times, curves }: CanvasProps): Layers {
  const paths = library.paths.bars?.({ size: [0.8, Infinity] }) ?? (() => null);
  const data: number[][] = [];
  for (const { values } of curves) data.unshift(times.map((_, index) => (data[0]?.[index] ?? 0) + (values[index] ?? 0)));

  const series = curves.map(({ color }) => ({ paths, width: 0, fill: computedColor(box, color), points: { show: false } }));
  return { series: series.reverse(), data };
}

function lines(box: HTMLElement, { curves, partial }: CanvasProps): Layers {
  // A line to a partial interval would look like a fall, so its value is a separate, hollow point.
  const whole = curves.map(({ values }) => values.map((value, index) => (partial.includes(index) ? null : value)));
  const cut = curves.map(({ values }) => values.map((value, index) => (partial.includes(index) ? value : null)));
  const strokes = curves.map(({ color }) => computedColor(box, color));
  const hollow = { show: true, size: 5, fill: computedColor(box, "var(--paper)") };
  const series: uPlot.Series[] = [
    ...strokes.map((stroke, at) => (
      { stroke, width: 1.5, points: { show: false, fill: stroke, filter: isolated(whole[at] ?? []) } }
    )),
    ...strokes.map((stroke) => ({ stroke, paths: () => null, points: hollow })),
  ];
  return { series, data: [...whole, ...cut] };
}

/** The steps of an axis without fractions. */
const WHOLE_STEPS = Array.from({ length: 16 }, (_, power) => [1, 2, 5].map((digit) => digit * 10 ** power)).flat();

function draw(box: HTMLElement, props: CanvasProps): uPlot {
  const { library, starts, times, isStacked, partial, unit, zoom, hover } = props;
  const { series, data } = isStacked ? bars(box, props) : lines(box, props);
  const isWhole = isStacked && data.every((values) => values.every(Number.isInteger));
  const grid = { stroke: computedColor(box, "var(--rule)"), width: 1 };
  const axis = { stroke: computedColor(box, "var(--low)"), grid, ticks: { show: false }, font: "11px Inter, system-ui, sans-serif" };

  const select = (plot: uPlot): void => {
    const { left, width } = plot.select;
    if (width > 3) zoom({ words: "", from: Math.floor(plot.posToVal(left, "x")), to: Math.ceil(plot.posToVal(left + width, "x")) });
  };
  const shade = computedColor(box, isStacked ? "var(--paper)" : "var(--rule)");
  const shadePartial = (plot: uPlot): void => {
    const { ctx, bbox } = plot;
    ctx.save();
    [ctx.fillStyle, ctx.globalAlpha] = [shade, isStacked ? 0.5 : 0.65];
    for (const index of partial) {
      const [left = 0, right = 0] = [starts, times].map((edges) => plot.valToPos(edges[index] ?? 0, "x", true));
      ctx.fillRect(left, bbox.top, right - left, bbox.height);
    }
    ctx.restore();
  };
  return new library({
    width: box.clientWidth, height: box.clientHeight, ms: 1, legend: { show: false },
    tzDate: (at) => (zone.name ? library.tzDate(new Date(at), zone.name) : new Date(at)),
    cursor: { y: false, drag: { x: true, y: false, setScale: false }, points: isStacked ? { show: false } : { size: 6 } },
    scales: {
      x: { range: (_, min, max) => [starts[0] ?? min, times.at(-1) ?? max] },
      y: { range: (_, min, max) => library.rangeNum(Math.min(0, min), Math.max(0, max), 0.1, true) },
    },
    axes: [
      { ...axis, size: 24, space: 72, values: (_plot, ticks, _axis, _space, interval) => ticks.map((at) => tickLabel(at, interval)) },
      { ...axis, ...(isWhole && { incrs: WHOLE_STEPS }), size: (_, labels) => 12 + 7 * Math.max(3, ...(labels ?? []).map(({ length }) => length)), values: (_, ticks) => ticks.map((value) => formatValue(value, unit)) },
    ],
    series: [{}, ...series],
    // The shade makes a partial bar paler, as in the histogram.
    hooks: { [isStacked ? "draw" : "drawClear"]: [shadePartial], setSelect: [select], setCursor: [(plot) => hover(plot.cursor.idx ?? undefined)] },
  }, [times.map((end, index) => ((starts[index] ?? end) + end) / 2), ...data], box);
}

export function Canvas(props: CanvasProps): JSX.Element {
  const ref = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const box = ref.current as HTMLDivElement;
    let plot = draw(box, props);
    const observer = new ResizeObserver(() => plot.setSize({ width: box.clientWidth, height: box.clientHeight }));
    observer.observe(box);
    const unsubscribe = onThemeChange(() => {
      plot.destroy();
      plot = draw(box, props);
    });
    return () => {
      unsubscribe();
      observer.disconnect();
      plot.destroy();
    };
  }, [props.curves]);
  return <div class="chart" ref={ref} role="img" aria-label={`${props.isStacked ? "Stacked bars" : "Lines"} for the series in the following table`} />;
}
