// The detail panel, which shows the selected line in full, with its fields and links.

import { Component, createRef, type JSX } from "preact";
import type { Search } from "../address";
import { ask } from "../api";
import { CopyButton } from "../clipboard";
import type { Line } from "../line";
import type { Fetched } from "../line-fields";
import { page } from "../page";
import { PARSED_MAX } from "../pairs";
import { SimilarButtons } from "../similar";
import { clock, dayName, foreignZone } from "../when";
import { rangeAround, showTrace } from "./actions";
import { FieldList, LongText } from "./field-list";
import { fieldsOf } from "./fields";
import { findJson, indented } from "./json";
import { expand, type Link } from "./links";
import { traceOf } from "./trace";

interface Props {
  readonly line: Line;
  /** It is undefined while the fields are loading. */
  readonly extracted: Fetched | undefined;
  readonly search: Search;
  /** The relative URL of the line's context. */
  readonly href: string;
  close(): void;
}

interface State {
  links: readonly Link[];
}

const GROUPS = [["Fields", "any"], ["Metadata", "line"], ["Labels", "label"]] as const;

let configuredLinks: readonly Link[] | undefined;

export class Details extends Component<Props, State> {
  override state: State = { links: configuredLinks ?? [] };
  private readonly root = createRef<HTMLElement>();
  private wasClicked = false;

  override componentDidMount(): void {
    this.root.current?.focus({ preventScroll: true });
    // After a failure, the next panel tries again.
    if (!configuredLinks) ask<State>("page/links").then(({ links }) => this.setState({ links: (configuredLinks = links) }), () => undefined);
  }

  /** The UI renders for each page of results and each batch of a live tail, and parsing the line again would slow those down. */
  override shouldComponentUpdate(props: Props, state: State): boolean {
    return props.line !== this.props.line || props.extracted !== this.props.extracted || props.search !== this.props.search || state.links !== this.state.links;
  }

  /** The panel can open under the pointer in the middle of a double click on a line, which must still open the context. */
  private readonly onClick = (event: MouseEvent): void => {
    if (event.detail === 2 && !this.wasClicked) {
      event.preventDefault();
      event.stopPropagation();
      page.open(this.props.line);
    }
    this.wasClicked = true;
  };

  override render({ line, extracted, href, close }: Props): JSX.Element {
    const fields = fieldsOf(line, typeof extracted === "object" ? extracted : (line.parsed ?? {}), page.detailsQuery);
    const trace = traceOf(fields, line.text);
    const json = line.text.length <= PARSED_MAX ? findJson(line.text) : undefined;
    const context = { line, fields, traceId: trace?.id, range: rangeAround(line) };
    return (
      <section class="details" aria-label="Line details" tabIndex={-1} ref={this.root} onClickCapture={this.onClick}>
        <div class="details-title">
          <h2>{clock(line.ms)} <small>{dayName(line.ms)} {foreignZone()}</small></h2>
          <button type="button" aria-label="Close details" title="Close (Esc)" onClick={close}>×</button>
        </div>
        <div class="details-actions">
          <button type="button" class="do" onClick={() => page.open(line)}>Show context</button>
          <SimilarButtons line={line} />
          <CopyButton text={line.text}>Copy line</CopyButton>
          <CopyButton text={new URL(href, location.href).href}>Copy link</CopyButton>
        </div>
        <div class="details-links">
          {trace && <button type="button" class="button" onClick={() => void showTrace(line, trace)}>All lines of this trace</button>}
          {this.state.links.map((link) => {
            const url = expand(link, context);
            return url && <a class="button" href={url} target="_blank" rel="noopener noreferrer">{link.name}<span aria-hidden="true"> ↗</span></a>;
          })}
        </div>
        <div key={line.id}>
          {!json && <LongText text={line.text} />}
          {typeof extracted === "string" && <p class="warn" role="alert">
            Failed to load the fields: {extracted.slice(0, 300)} <button type="button" class="do" onClick={() => page.select(page.selected, true)}>Retry</button>
          </p>}
          {extracted === undefined
            ? <h3>Loading fields…</h3>
            : GROUPS.map(([title, source]) => <FieldList key={title} title={title} line={line} fields={fields.filter((field) => field.source === source)} />)}
          {json && <div class="details-json"><h3>JSON</h3><LongText text={indented(json)} isJson /></div>}
        </div>
      </section>
    );
  }
}
