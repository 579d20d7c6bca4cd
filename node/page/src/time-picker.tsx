// The time range picker: a button that opens the presets, a field for a typed range, and the time zone.

import { Component, type JSX } from "preact";
import { page } from "./page";
import { calendarRange, dayName, foreignZone, last, ownZone, readRange, shown, typedRange, zone, type Range } from "./when";

const PRESETS = ["15m", "1h", "6h", "24h", "7d", "30d"];
const CALENDAR_PRESETS = ["Previous week", "Previous month"];

interface Props {
  readonly range: Range;
  /** Replaces the range on the button while the range does not apply. */
  readonly label?: string;
  choose(range: Range): void;
}

export class TimePicker extends Component<Props, { isOpen: boolean; text: string; initial: string }> {
  override state = { isOpen: false, text: "", initial: "" };
  private input: HTMLInputElement | null = null;
  private button: HTMLButtonElement | null = null;

  private choose(range: Range): void {
    this.setState({ isOpen: false });
    this.props.choose(range);
  }

  private toggle(): void {
    const initial = typedRange(this.props.range);
    this.setState({ isOpen: !this.state.isOpen, text: initial, initial }, () => {
      this.input?.focus();
      this.input?.select();
    });
  }

  private setZone(name: string): void {
    zone.name = name;
    page.go({}, true);
    if (page.counts?.isAligned === false) page.start(true);

    const initial = typedRange(this.props.range);
    if (this.state.text === this.state.initial) this.setState({ text: initial, initial });

    // A calendar period starts at another time in the new zone.
    const period = calendarRange(this.props.range.words);
    if (period && !this.props.label) this.props.choose(period);
  }

  private readonly onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== "Escape" || !this.state.isOpen) return;
    event.stopPropagation();
    this.setState({ isOpen: false }, () => this.button?.focus());
  };

  override render({ range, label }: Props): JSX.Element {
    const { isOpen } = this.state;
    return (
      <div class="time-picker" tabIndex={-1} onKeyDown={this.onKeyDown} onFocusOut={(event) => event.currentTarget.contains(event.relatedTarget as Node | null) || this.setState({ isOpen: false })}>
        <button type="button" class="when" ref={(button) => void (this.button = button)} aria-expanded={isOpen} aria-haspopup="dialog"
          onClick={() => this.toggle()}>{label || shown(range)}{foreignZone() && <> <b class="zone">{foreignZone()}</b></>}</button>
        {isOpen && this.menu()}
      </div>
    );
  }

  private menu(): JSX.Element {
    const { text, initial } = this.state;
    const time = text === initial ? "" : text;
    const found = time ? readRange(time) : [];
    const onEnter = (event: KeyboardEvent): void => {
      if (event.key !== "Enter") return;
      event.preventDefault();

      // The input can be ahead of the state.
      const typed = this.input?.value;
      const [offer] = typed ? readRange(typed) : [];
      if (offer) this.choose(offer.range);
    };
    return (
      <div class="fits time" role="dialog" aria-label="Time range">
        <input ref={(input) => void (this.input = input)} value={text} aria-label="Enter a time range" placeholder="monday 3pm, November, 9:00 to 9:30" onKeyDown={onEnter}
          onInput={(event) => this.setState({ text: event.currentTarget.value })} />
        {time && !found.length && <p class="error" role="status">Invalid time range. Enter a duration, a past time or month, or two times such as 22:00 to 6:00.</p>}
        <ul>
          {found.map(({ says, range }, at) => <li key={says}><button type="button" onClick={() => this.choose(range)}>{says}</button>{at === 0 && <small>Enter</small>}</li>)}
          {!time && PRESETS.map((words) => <li key={words}><button type="button" onClick={() => this.choose(last(words))}>{shown(last(words))}</button><small>or type {words}</small></li>)}
          {!time && <li><button type="button" onClick={() => this.choose(readRange("today")[0]?.range ?? last("24h"))}>Today</button><small>{dayName(Date.now())}</small></li>}
          {!time && CALENDAR_PRESETS.map((words) => <li key={words}><button type="button" onClick={() => this.choose(last(words))}>{words}</button><small>{shown(last(words))}</small></li>)}
          {!time && <li><button type="button" onClick={() => this.choose(last("all"))}>All time</button><small>or type all</small></li>}
        </ul>
        {!time && <p><small>Examples: monday 3pm, November, 9:00 to 9:30</small></p>}
        <label>Time zone <select value={zone.name || ownZone()} onChange={(event) => this.setZone(event.currentTarget.value)}>
          {zones().map((name) => <option key={name} value={name}>{name}</option>)}
        </select></label>
      </div>
    );
  }
}

function zones(): string[] {
  const all = Intl.supportedValuesOf?.("timeZone") ?? [];
  return [...new Set([zone.name || ownZone(), ownZone(), "UTC", ...all])];
}
