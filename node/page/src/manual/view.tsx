// Renders the manual from Markdown. Raw HTML in the source is never rendered.

import { Component, createRef, type JSX } from "preact";
import type { Token, Tokens } from "marked";
import { write, type Search } from "../address";
import { anchor, resolveLink } from "../anchors";
import { Refused, text } from "../api";
import { page as app } from "../page";
import { readContents, type Part } from "./contents";
import { Results } from "./results";

const CONTENTS = "contents";

interface Props {
  /** Every navigation makes a new object, even if it leads to the same heading. */
  readonly search: Search;
}

interface State {
  parts: Part[];
  /** The requested page that `tokens` belong to. */
  loaded: string | undefined;
  tokens: Token[] | undefined;
  error: string;
}

export class Manual extends Component<Props, State> {
  override state: State = { parts: [], loaded: undefined, tokens: undefined, error: "" };
  private readonly root = createRef<HTMLDivElement>();
  /** The anchors of the headings that have been rendered so far. */
  private readonly anchors = new Set<string>();
  private scrolledFor: Search | undefined;

  override componentDidMount(): void {
    void this.load();
  }

  override componentDidUpdate(before: Readonly<Props>): void {
    const { search } = this.props;
    if (before.search.page !== search.page) void this.load();
    if (this.state.loaded === search.page && this.scrolledFor !== search) this.scroll();
  }

  /** A link to the current address causes no navigation. */
  private readonly handleClick = (event: MouseEvent): void => {
    if ((event.currentTarget as HTMLAnchorElement).href === location.href) this.scroll();
  };

  /** The search is part of the URL, so that Back returns to its results. It has one entry in the history, however it is typed. */
  private find(words: string): void {
    app.go({ params: { find: words }, heading: "" }, Boolean(app.search.params.find));
  }

  private link({ href, tokens }: Tokens.Link, at: number): JSX.Element {
    const target = resolveLink(href, this.state.loaded ?? "");
    if ("file" in target) return <span key={at}>{this.inline(tokens)} (<code>{target.file}</code> in the source code)</span>;

    const address = "url" in target ? target.url : this.addressOf(target.page, target.heading);
    return <a key={at} class="do" href={address} onClick={this.handleClick}>{this.inline(tokens)}</a>;
  }

  /** The address keeps the search, the tenant and the time zone. */
  private addressOf(page: string, heading: string): string {
    return `#${write({ ...this.props.search, page, heading, params: {} })}`;
  }

  private scroll(): void {
    const { search } = this.props;
    this.scrolledFor = search;
    const heading = this.root.current?.querySelector(`[data-anchor="${CSS.escape(search.heading)}"]`);
    if (heading) heading.scrollIntoView();
    else this.root.current?.scrollTo(0, 0);
  }

  private async load(): Promise<void> {
    const { page } = this.props.search;
    try {
      const contents = text(`page/manual/${CONTENTS}`);
      const wanted = /^[\w-]+$/.test(page) ? text(`page/manual/${page}`) : contents;
      const orContents = (error: unknown): Promise<string> => (error instanceof Refused && error.status === 404 ? contents : Promise.reject(error));
      const [{ lexer }, parts, written] = await Promise.all([import("../markdown"), contents.then(readContents), wanted.catch(orContents)]);
      if (page === this.props.search.page) this.setState({ parts, loaded: page, tokens: lexer(written), error: "" });
    } catch (error) {
      this.setState({ error: error instanceof Error ? error.message : String(error) });
    }
  }

  private inline(tokens: readonly Token[] | undefined): (JSX.Element | string)[] {
    return (tokens ?? []).map((token, at) => {
      const inner = (): (JSX.Element | string)[] => this.inline((token as Tokens.Generic).tokens);
      switch (token.type) {
        case "strong": return <b key={at}>{inner()}</b>;
        case "em": return <em key={at}>{inner()}</em>;
        case "codespan": return <code key={at}>{(token as Tokens.Codespan).text}</code>;
        case "link": return this.link(token as Tokens.Link, at);
        case "br": return <br key={at} />;
        case "html": return "";
        default: return (token as Tokens.Generic).tokens ? <span key={at}>{inner()}</span> : unescaped(String((token as Tokens.Text).text ?? token.raw));
      }
    });
  }

  private block(token: Token, at: number): JSX.Element | null {
    switch (token.type) {
      case "heading": {
        const { depth, tokens, text: title } = token as Tokens.Heading;
        const Heading = depth === 1 ? "h1" : depth === 2 ? "h2" : "h3";
        return <Heading key={at} data-anchor={anchor(title, this.anchors)}>{this.inline(tokens)}</Heading>;
      }
      case "paragraph": case "text": return <p key={at}>{this.inline((token as Tokens.Paragraph).tokens ?? [token])}</p>;
      case "code": return <pre key={at} tabIndex={0}>{(token as Tokens.Code).text}</pre>;
      case "list": {
        const { ordered, items } = token as Tokens.List;
        const list = items.map((item, place) => <li key={place}>{item.tokens.map((inner, index) => (inner.type === "text" ? <span key={index}>{this.inline((inner as Tokens.Text).tokens ?? [inner])}</span> : this.block(inner, index)))}</li>);
        return ordered ? <ol key={at}>{list}</ol> : <ul key={at}>{list}</ul>;
      }
      case "blockquote": return <blockquote key={at}>{((token as Tokens.Blockquote).tokens).map((inner, place) => this.block(inner, place))}</blockquote>;
      case "table": {
        const { header, rows } = token as Tokens.Table;
        return (
          <table key={at}>
            <thead><tr>{header.map((cell, place) => <th key={place} scope="col">{this.inline(cell.tokens)}</th>)}</tr></thead>
            <tbody>{rows.map((row, place) => <tr key={place}>{row.map((cell, index) => <td key={index}>{this.inline(cell.tokens)}</td>)}</tr>)}</tbody>
          </table>
        );
      }
      default: return null;
    }
  }

  override render(): JSX.Element {
    const { parts, tokens, error } = this.state;
    const { search } = this.props;
    const query = app.search.params.find ?? "";
    const link = (page: string, heading: string, title: string): JSX.Element => (
      <a href={this.addressOf(page, heading)} aria-current={!heading && page === (search.page || CONTENTS) ? "page" : undefined} onClick={this.handleClick}>{title}</a>
    );
    this.anchors.clear();
    return (
      <div class="page manual" ref={this.root}>
        <nav aria-label="Manual">
          <input class="input" type="search" aria-label="Search the manual" placeholder="Search the manual" value={query}
            onInput={(event) => this.find(event.currentTarget.value)} />
          {link(CONTENTS, "", "Contents")}
          {parts.map(({ title, entries }) => <div role="group" aria-label={title}><b>{title}</b>{entries.map((entry) => link(entry.name, "", entry.title))}</div>)}
        </nav>
        {error ? <p class="error" role="alert">{error}</p>
          : !tokens ? <p role="status">Loading…</p>
          : query.trim() ? <Results parts={parts} query={query} link={link} />
          : tokens.map((token, at) => this.block(token, at))}
      </div>
    );
  }
}

/** Text of Markdown may hold HTML's names of characters. */
const unescaped = (text: string): string =>
  text.replace(/&(amp|lt|gt|quot|#39);/g, (_, name: string) => ({ amp: "&", lt: "<", gt: ">", quot: "\"", "#39": "'" })[name] ?? "");
