// The search box: search terms or LogQL, the filters that were added by clicking, and the time range picker.

import { Component, type JSX } from "preact";
import { FilterChips } from "./chips";
import { mistake, offers, type Offer, type Offers } from "./complete";
import type { Facet } from "./counts";
import { isMetric, type Kept } from "./query";
import { TimePicker } from "./time-picker";
import type { Range } from "./when";

interface Props {
  own(box: Box): void;
  readonly text: string;
  readonly kept: readonly Kept[];
  readonly range: Range;
  /** The label of the time range button while the range does not apply. */
  readonly when: string;
  readonly error: string;
  /** The text that the error is about. */
  readonly asked: string;
  readonly facets: readonly Facet[];
  /** Describes the line whose context is shown. */
  readonly around: string;
  ask(text: string): void;
  /** Called when the user pauses while typing. */
  type(text: string): void;
  keep(kept: Kept): void;
  setFilters(kept: Kept[]): void;
  leave(): void;
  choose(range: Range): void;
}

interface State {
  text: string;
  offers: Offers;
  chosen: number;
  isTyping: boolean;
}

/** The debounce delay for searching while typing. */
const PAUSE_MS = 250;
const QUIET: Offers = { from: 0, items: [] };

export class Box extends Component<Props, State> {
  override state: State = { text: this.props.text, offers: QUIET, chosen: -1, isTyping: false };
  private input: HTMLInputElement | null = null;
  private form: HTMLFormElement | null = null;
  private asking = 0;
  private pause = 0;
  /** The text of the last search that ran while typing. */
  private typed: string | undefined;

  override componentDidMount(): void {
    this.props.own(this);
  }

  override componentWillUnmount(): void {
    this.typedEnough();
  }

  override componentDidUpdate(before: Readonly<Props>): void {
    const { text } = this.props;
    // The input can be ahead of the running search, and must not be overwritten by it.
    if (before.text === text || this.state.text === text || this.typed === text) return;
    this.typed = undefined;
    this.setState({ text, offers: QUIET, isTyping: false });
  }

  /** The state follows the input only at the next render, and further keys can arrive before that. */
  private get text(): string {
    return this.input?.value ?? this.state.text;
  }

  focus(): void {
    this.input?.focus();
    this.input?.select();
  }

  private readonly change = async (): Promise<void> => {
    const { text } = this;
    const turn = ++this.asking;
    this.setState({ text, isTyping: true });
    clearTimeout(this.pause);
    this.pause = window.setTimeout(this.paused, PAUSE_MS);
    const found = await offers(text.slice(0, this.input?.selectionStart ?? text.length), this.props);
    if (turn === this.asking) this.setState({ offers: found, chosen: -1 });
  };

  private readonly paused = (): void => {
    this.pause = 0;
    this.typed = this.text;
    this.props.type(this.text);
  };

  /** Cancels the pending search of the typed text. */
  private typedEnough(): void {
    clearTimeout(this.pause);
    this.pause = 0;
  }

  private take(offer: Offer): void {
    const { text, state: { offers } } = this;
    const caret = this.input?.selectionStart ?? text.length;
    if (offer.keep) {
      const rest = (text.slice(0, offers.from) + text.slice(caret)).trim();
      this.typedEnough();
      this.setState({ text: rest, offers: QUIET, isTyping: false });
      this.props.ask(rest);
      this.props.keep(offer.keep);
      return;
    }
    const head = text.slice(0, offers.from) + (offer.insert ?? "");
    this.setState({ text: head + text.slice(caret), offers: QUIET }, () => {
      this.input?.setSelectionRange(head.length, head.length);
      void this.change();
    });
  }

  private submit(): void {
    this.asking++;
    this.typed = undefined;
    this.typedEnough();
    this.setState({ offers: QUIET, isTyping: false });
    // Without the focus in the input, the keyboard shortcuts work again.
    this.input?.blur();
    this.props.ask(this.text);
  }

  private readonly key = (event: KeyboardEvent): void => {
    const { items } = this.state.offers;
    const { chosen } = this.state;
    const step = event.key === "ArrowDown" ? 1 : event.key === "ArrowUp" ? -1 : 0;
    const offer = items[chosen];
    const completion = items.find(({ insert }) => insert);
    if (step && items.length) this.setState({ chosen: (chosen + step + items.length + 1) % (items.length + 1) === items.length ? -1 : Math.max(-1, chosen + step) });
    else if (event.key === "Tab" && !event.shiftKey && completion) this.take(offer ?? completion);
    else if (event.key === "Enter") offer ? this.take(offer) : this.submit();
    else if (event.key === "Escape") {
      if (items.length) this.setState({ offers: QUIET });
      else this.input?.blur();
    } else if (event.key === "Backspace" && !this.text && this.props.kept.length) this.props.setFilters(this.props.kept.slice(0, -1));
    else return;
    event.preventDefault();
    event.stopPropagation();
  };

  private readonly left = (event: FocusEvent): void => {
    if (this.form?.contains(event.relatedTarget as Node | null)) return;
    if (this.pause) {
      this.typedEnough();
      this.paused();
    }
    this.setState({ offers: QUIET, isTyping: false });
  };

  override render(): JSX.Element {
    const { kept, range, when, around, error, asked } = this.props;
    const { text, offers, chosen, isTyping } = this.state;
    const wrong = error && !isTyping && text === asked ? mistake(text, error) : undefined;
    const isOpen = offers.items.length > 0;
    return (
      <form role="search" ref={(form) => void (this.form = form)} onSubmit={(event) => event.preventDefault()} onFocusOut={this.left}>
        {(around || kept.length > 0) && <span class="chips">
          {around && <span class="chip"><span>{around}</span><button type="button" aria-label="Close context" onClick={this.props.leave}>×</button></span>}
          <FilterChips filters={kept} isMetric={isMetric(asked)} change={this.props.setFilters} />
        </span>}
        <span class="typed">
          <input ref={(input) => void (this.input = input)} value={text} placeholder="Search text, field:value or LogQL" autocomplete="off" autocapitalize="off" spellcheck={false}
            role="combobox" aria-label="Search logs" aria-expanded={isOpen} aria-controls="fits" aria-autocomplete="list" enterkeyhint="search"
            aria-activedescendant={chosen >= 0 ? `fit-${chosen}` : undefined} aria-invalid={wrong ? "true" : undefined}
            onInput={() => void this.change()} onKeyDown={this.key} />
          {wrong && <span class="wrong" style={{ left: `calc(12px + ${wrong.at}ch)`, width: `${wrong.length}ch` }} />}
        </span>
        <TimePicker range={range} label={when} choose={this.props.choose} />
        <div class="fits" hidden={!isOpen && !wrong}>
          {wrong && !isOpen && <p class="error" role="alert">{wrong.near.length ? <>Unknown name “{text.slice(wrong.at, wrong.at + wrong.length)}”. Did you mean:</> : explained(error)}</p>}
          {wrong && !isOpen && wrong.near.map((name) => (
            <button type="button" class="do" key={name} onClick={() => this.props.ask(text.slice(0, wrong.at) + name + text.slice(wrong.at + wrong.length))}>{name}</button>
          ))}
          <ul id="fits" role="listbox" aria-label="Suggestions">
            {offers.items.map((offer, at) => (
              <li key={offer.text} id={`fit-${at}`} role="option" aria-selected={at === chosen} onPointerDown={(event) => event.preventDefault()} onClick={() => this.take(offer)}>
                <span>{offer.text}</span><small>{offer.says}</small>{offer === offers.items.find(({ insert }) => insert) && <small>Tab</small>}
              </li>
            ))}
          </ul>
        </div>
      </form>
    );
  }
}

/** The node's parse error without its position, which the box underlines. */
function explained(error: string): string {
  const text = error.replace(/^parse error( at line \d+, col \d+)? ?: ?/, "").replace(/^syntax error: /, "");
  return `Invalid LogQL: ${text.slice(0, 300)}.`;
}
