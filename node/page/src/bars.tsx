// The log volume histogram, stacked by level. Dragging over it zooms in.

import { Component, type JSX } from "preact";
import type { Bar, Counts } from "./counts";
import { grouped, many } from "./number";
import { scaleLabel, scaleTop, ticks } from "./ticks";
import { brief, lasted, zone } from "./when";

interface Props {
  own(bars: Bars | null): void;
  readonly counts: Counts;
  readonly isLive: boolean;
  readonly isPartial: boolean;
  /** Whether the list is shown, whose position the histogram marks. */
  readonly hasList: boolean;
  zoom(from: number, to: number): void;
}

interface State {
  drag: [number, number] | undefined;
  over: number;
  /** In pixels. */
  width: number;
}

const HEIGHT = 80;

function problemsOf({ error, failed, warn }: Bar): string {
  const counts = [[error - failed, "error"], [failed, "failure"], [warn, "warning"]] as const;
  return counts.filter(([count]) => count > 0).map(([count, noun]) => many(count, noun)).join(", ");
}

export class Bars extends Component<Props, State> {
  override state: State = { drag: undefined, over: -1, width: 0 };
  private readonly resized = new ResizeObserver(([entry]) => this.setState({ width: entry?.contentRect.width ?? 0 }));
  private svg: SVGSVGElement | null = null;
  private mark: SVGRectElement | null = null;
  private shown = { newest: 0, oldest: 0 };
  /** Which state of the counts is drawn, and in which zone. */
  private drawn = "";

  override componentDidMount(): void {
    this.props.own(this);
    if (this.svg?.parentElement) this.resized.observe(this.svg.parentElement);
  }

  override componentWillUnmount(): void {
    this.resized.disconnect();
    this.props.own(null);
  }

  /** The UI renders again for every page of lines, but the bars only when they change. */
  override shouldComponentUpdate(next: Readonly<Props>, state: Readonly<State>): boolean {
    return state !== this.state || this.stateOf(next) !== this.drawn || next.counts !== this.props.counts;
  }

  private stateOf({ counts, isPartial, isLive, hasList }: Readonly<Props>): string {
    return `${counts.changes} ${isLive} ${zone.name} ${isPartial} ${hasList}`;
  }

  override componentDidUpdate(): void {
    this.place();
  }

  /** Marks the time range of the visible lines. */
  seen(newest: number, oldest: number): void {
    this.shown = { newest, oldest };
    this.place();
  }

  /** The position of a time on the axis, in bars. */
  private positionOf(moment: number): number {
    const { bars } = this.props.counts;
    const index = bars.findIndex(({ end }) => moment < end);
    const bar = bars[index];
    return bar ? index + Math.max(0, (moment - bar.at) / (bar.end - bar.at)) : bars.length;
  }

  /** Moves the mark without rendering the bars again, which would happen in every frame while scrolling. */
  private place(): void {
    const { bars } = this.props.counts;
    const { newest, oldest } = this.shown;
    const from = bars[0]?.at ?? 0;
    const at = (moment: number): number => this.positionOf(moment);
    const hasSeen = this.props.hasList && newest > 0 && newest >= from && oldest < (bars.at(-1)?.end ?? 0);
    this.mark?.setAttribute("x", String(Math.min(at(oldest), bars.length - 0.5)));
    this.mark?.setAttribute("width", String(hasSeen ? Math.max(0.5, at(newest) - at(oldest)) : 0));
  }

  private barAt(event: PointerEvent): number {
    const box = this.svg?.getBoundingClientRect();
    const { bars } = this.props.counts;
    if (!box) return -1;
    return Math.min(bars.length - 1, Math.max(0, Math.floor(((event.clientX - box.left) / box.width) * bars.length)));
  }

  private readonly down = (event: PointerEvent): void => {
    if (this.props.isLive || event.button !== 0) return;
    this.svg?.setPointerCapture(event.pointerId);
    const at = this.barAt(event);
    this.setState({ drag: [at, at] });
  };

  private readonly move = (event: PointerEvent): void => {
    const at = this.barAt(event);
    this.setState({ over: at, drag: this.state.drag && [this.state.drag[0], at] });
  };

  private readonly up = (): void => {
    const { drag } = this.state;
    const { counts } = this.props;
    this.setState({ drag: undefined });
    if (!drag) return;
    const [first, last] = [Math.min(...drag), Math.max(...drag)];
    const [from, to] = [counts.bars[first]?.at, counts.bars[last]?.end];
    if (from !== undefined && to !== undefined) this.props.zoom(Math.max(from, counts.from), Math.min(to, counts.to));
  };

  override render(): JSX.Element {
    const { counts, isLive, isPartial } = this.props;
    const { bars, step } = counts;
    const { drag, over, width } = this.state;
    this.drawn = this.stateOf(this.props);
    const most = Math.max(1, ...bars.map((bar) => bar.error + bar.warn + bar.other));
    const [from, to] = [bars[0]?.at ?? 0, bars.at(-1)?.end ?? step];
    const unread = counts.isDone || isLive ? 0 : this.positionOf(counts.back);
    const pointed = bars[over];
    const count = pointed ? pointed.error + pointed.warn + pointed.other : 0;
    const bad = pointed ? problemsOf(pointed) : "";
    const interval = lasted(step).replace(/^an? /, "");
    const says = pointed ? `${brief(Math.max(pointed.at, counts.from))}: ${grouped(count)}${bad && `, ${bad}`}` : `Lines per ${interval}`;
    const top = scaleTop(most);
    const height = (lines: number): number => (lines ? Math.max(1, (lines / top) * HEIGHT) : 0);
    const stack = bars.map((bar, at) => {
      const [error, warn, other] = [height(bar.error), height(bar.warn), height(bar.other)];
      const rect = (kind: string, high: number, below: number) => high > 0 && <rect class={kind} x={at + 0.1} y={HEIGHT - below - high} width={0.8} height={high} />;
      return <g key={bar.at} class={!isLive && (bar.at < counts.from || bar.end > counts.to) ? "cut" : ""}>{rect("other", other, error + warn)}{rect("warn", warn, error)}{rect("error", error, 0)}</g>;
    });
    return (
      <div class="times">
        <small class="caption">
          {says}
          {!pointed && (counts.failures === "offered" || counts.failures === "failed") && (
            <button type="button" class="do" title="Count 5xx responses, failed units and crashes as errors" onClick={() => void counts.countFailures()}>
              {counts.failures === "failed" ? "Could not count failures. Retry" : "Mark failures"}
            </button>
          )}
        </small>
        <div class="scale" aria-hidden="true">{[top, top / 2, 0].map((count) => <span>{scaleLabel(count)}</span>)}</div>
        <svg ref={(svg) => void (this.svg = svg)} viewBox={`0 0 ${Math.max(1, bars.length)} ${HEIGHT + 3}`} preserveAspectRatio="none" role="img"
          aria-label={`Log volume by level, up to ${many(most, "line")} per ${interval}`}
          onPointerDown={this.down} onPointerMove={this.move} onPointerUp={this.up} onPointerLeave={() => this.setState({ over: -1 })}>
          {pointed && <rect class="over" x={over} y={0} width={1} height={HEIGHT} />}
          {isPartial && <rect class="missing" x={0} y={0} width={bars.length} height={HEIGHT} />}
          <path class="grid" d={`M0 .5H${bars.length}M0 ${HEIGHT / 2}H${bars.length}`} />
          {stack}
          {unread > 0 && <rect class="unread" x={0} y={0} width={unread} height={HEIGHT} />}
          {drag && <rect class="drag" x={Math.min(...drag)} y={0} width={Math.abs(drag[0] - drag[1]) + 1} height={HEIGHT} />}
          <rect class="base" x={0} y={HEIGHT} width={bars.length} height={1} />
          <rect class="seen" ref={(mark) => void (this.mark = mark)} y={HEIGHT} width={0} height={3} />
        </svg>
        {isPartial && <small class="warn">incomplete</small>}
        <div class="ticks" aria-hidden="true">
          {ticks(from, to, width).map(({ at, text }) => <span key={at} style={{ left: `${(this.positionOf(at) / bars.length) * 100}%` }}>{text}</span>)}
        </div>
      </div>
    );
  }
}
