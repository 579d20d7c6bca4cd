// Saved searches, which are shared by all users of a tenant.

import { Component, type JSX } from "preact";
import { write, type Search } from "./address";
import { ask, change } from "./api";
import { messageOf } from "./loader";
import { may } from "./session";
import { last, shown } from "./when";

interface Saved {
  name: string;
  search: string;
}

interface State {
  known: Saved[] | undefined;
  isNaming: boolean;
  isExpanded: boolean;
  /** The search whose deletion awaits confirmation. Deleting it affects all users. */
  leaving: string;
  /** The existing search that the typed name would replace. It awaits confirmation too. */
  replacing: string;
  error: string;
}

const PATH = "searches";
/** A longer list would push the filters out of view. */
const COLLAPSED_MAX = 4;

const focus = (input: HTMLInputElement | null): void => input?.focus();

export class SavedSearches extends Component<{ readonly search: Search; open(hash: string): void }, State> {
  override state: State = { known: undefined, isNaming: false, isExpanded: false, leaving: "", replacing: "", error: "" };

  override componentDidMount(): void {
    void this.load();
  }

  private async load(): Promise<void> {
    // Older nodes do not have this route, and the section is then hidden.
    const found = await ask<{ searches: Saved[] }>(PATH).catch(() => undefined);
    this.setState({ known: found?.searches });
  }

  private async tell(method: string, name: string, search?: string): Promise<void> {
    try {
      await change(method, `${PATH}/${encodeURIComponent(name)}`, search === undefined ? undefined : { search });
      this.setState({ isNaming: false, isExpanded: true, replacing: "", error: "" });
    } catch (error) {
      this.setState({ error: messageOf(error) });
    }
    await this.load();
  }

  private async saveAs(name: string): Promise<void> {
    const search = write(this.props.search, true);
    try {
      // Someone else may have used the name since the list was loaded.
      const { searches } = await ask<{ searches: Saved[] }>(PATH);
      if (searches.some((one) => one.name === name && one.search !== search)) this.setState({ known: searches, replacing: name, error: "" });
      else await this.tell("PUT", name, search);
    } catch (error) {
      this.setState({ error: messageOf(error) });
    }
  }

  private readonly save = (event: Event): void => {
    event.preventDefault();
    const name = new FormData(event.currentTarget as HTMLFormElement).get("name");
    if (typeof name === "string" && name.trim()) void this.saveAs(name.trim());
  };

  override render(): JSX.Element | null {
    const { known, isNaming, isExpanded, leaving, replacing, error } = this.state;
    const { range } = this.props.search;
    if (!known || (!known.length && !may("write"))) return null;
    return (
      <section>
        <h2>Saved searches</h2>
        <ul>
          {known.slice(0, isExpanded ? undefined : COLLAPSED_MAX).map(({ name, search }) => (
            <li key={name}>
              <button type="button" class="value" onClick={() => this.props.open(search)}>{name}</button>
              {may("write") && <button type="button" class="not" onClick={() => (leaving === name ? void this.tell("DELETE", name) : this.setState({ leaving: name }))} onBlur={() => this.setState({ leaving: "" })}>
                {leaving === name ? "confirm" : "delete"}<span class="unseen"> {name}</span></button>}
            </li>
          ))}
        </ul>
        {!isNaming && may("write")
          && <button type="button" class="do" onClick={() => this.setState({ isNaming: true, replacing: "" })}>Save this search</button>}
        {known.length > COLLAPSED_MAX && <button type="button" class="do"
          onClick={() => this.setState({ isExpanded: !isExpanded })}>
          {isExpanded ? "Show fewer" : "Show all"}
        </button>}
        {isNaming && <form class="name-it" onSubmit={this.save} onKeyDown={(event) => event.key === "Escape" && this.setState({ isNaming: false })}>
          <input name="name" aria-label="Search name" placeholder="Name, then Enter" maxLength={100} ref={focus} onInput={() => this.setState({ replacing: "" })} />
          {replacing
            ? <p class="warn" role="alert">A search named “{replacing}” exists.{" "}
              <button type="button" class="do" onClick={() => void this.tell("PUT", replacing, write(this.props.search, true))}>Replace it for all users</button></p>
            : <small>Time range: {shown(range.words ? last(range.words) : range)}</small>}
        </form>}
        {error && <p class="error" role="alert">{error.slice(0, 200)}</p>}
      </section>
    );
  }
}
