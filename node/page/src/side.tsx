// The sidebar: label and field values of the results or of one line. Clicking a value filters by it; `not` excludes it.

import { Component, type JSX } from "preact";
import { hub } from "./api";
import type { Column } from "./address";
import { recentBounds } from "./charts/long-ranges";
import { spoken } from "./complete";
import { countOf, topValues, type Facet } from "./counts";
import { detectFields, findExtraction, type DetectedField } from "./extraction";
import type { Feed } from "./feed";
import { commonFirst, repeatsLabel } from "./field-names";
import { oneLine, tone, type Line } from "./line";
import { fetcherOf, messageOf } from "./loader";
import { grouped } from "./number";
import { LEVEL, parserFor, SERVICE, type Kept } from "./query";
import { similarLines } from "./similar";
import { withCode } from "./warning";
import type { Warning } from "./warnings";
import { HOUR, QUERY_LENGTH_MAX, type Range } from "./when";

/** The number of values that a list starts with, and that each click adds. */
const VALUES = 6;
const VALUES_STEP = 50;
const FIELDS = 8;

/** The number of lines in which fields are detected. */
const sampleSize = (): number => (hub.hasSites ? 100 : 500);

/** Paths are truncated at the start, because they usually differ at the end. */
const isPath = (value: string): boolean => /^\/.*\//.test(value);

interface ValuesProps extends Facet {
  readonly warning?: string;
  keep(kept: Kept): void;
}

/** The most frequent values of a label or field. The list can be expanded, and then searched. */
class Values extends Component<ValuesProps, { limit: number; filter: string }> {
  override state = { limit: VALUES, filter: "" };

  override render({ name, source, values, isTruncated, warning, keep }: ValuesProps): JSX.Element {
    const { limit, filter } = this.state;
    const isExpanded = limit > VALUES;
    const matching = values.filter(([value]) => value.toLowerCase().includes(filter.toLowerCase()));
    const more = Math.min(VALUES_STEP, matching.length - limit);
    const kept = (value: string, not: boolean): Kept => ({ name, value, not, source: name === LEVEL ? "line" : source });
    return (
      <section>
        <h2>{spoken(name)}</h2>
        {warning && <small class="warn">Partial result: {withCode(warning)}</small>}
        {isExpanded && <input class="input" type="search" value={filter} placeholder="Find a value" aria-label={`Find a value of ${spoken(name)}`}
          onInput={(event) => this.setState({ filter: event.currentTarget.value })} />}
        <ul>
          {matching.slice(0, limit).map(([value, count]) => (
            <li key={value}>
              <button type="button" class="value" title={oneLine(value)} onClick={() => keep(kept(value, false))}>
                {name === LEVEL && <i class={tone(value)} />}{isPath(value) ? <span class="path"><bdi>{oneLine(value)}</bdi></span> : oneLine(value)}
              </button>
              <button type="button" class="not" onClick={() => keep(kept(value, true))}>not<span class="unseen"> {value}</span></button>
              <small class="count" onClick={() => keep(kept(value, false))}>{grouped(count)}</small>
            </li>
          ))}
        </ul>
        {isTruncated && more <= 0 && <p><small>Only the most frequent values are listed. Search for <code>{name}:value</code> to find another.</small></p>}
        {values.length > VALUES && <button type="button" class="do" onClick={() => this.setState(more > 0 ? { limit: limit + VALUES_STEP } : { limit: VALUES, filter: "" })}>
          {more > 0 ? `Show ${more} more` : "Show fewer"}
        </button>}
      </section>
    );
  }
}

interface FieldsProps {
  readonly feed: Feed;
  /** The number of matching lines, or infinity if it is unknown. */
  readonly total: number;
  readonly columns: readonly Column[];
  keep(kept: Kept): void;
  column(name: string): void;
}

interface FieldsState {
  fields: DetectedField[];
  values: Readonly<Record<string, Omit<ValuesProps, "keep">>>;
  isAll: boolean;
  status: "deferred" | "loading" | "loaded";
}

/** Lists the fields that can become columns, and the values of those that are columns. */
export class Fields extends Component<FieldsProps, FieldsState> {
  override state: FieldsState = { fields: [], values: {}, isAll: false, status: "deferred" };
  private readonly leaving = new AbortController();

  override componentDidMount(): void {
    // A hub fetches a sample of lines from every site to detect fields.
    if (!hub.hasSites || this.props.columns.length) void this.load();
  }

  override componentWillUnmount(): void {
    this.leaving.abort();
  }

  override componentDidUpdate(before: Readonly<FieldsProps>): void {
    if (before.columns.length !== this.props.columns.length) void (this.state.status === "deferred" ? this.load() : this.loadValues());
  }

  private async load(): Promise<void> {
    const { query, from, sampleEnd } = this.props.feed;
    this.setState({ status: "loading" });
    const found = await detectFields(query, recentBounds({ words: "", from, to: sampleEnd }), sampleSize(), this.leaving.signal).catch(() => []);
    this.setState({ status: "loaded", fields: found.filter((field) => field.label !== LEVEL && !repeatsLabel(field.label)).sort((one, other) => commonFirst(one.label, other.label) || Number(one.cardinality === 1) - Number(other.cardinality === 1) || one.cardinality - other.cardinality || (one.label < other.label ? -1 : 1)) });
    await this.loadValues();
  }

  private async loadValues(): Promise<void> {
    const { feed, columns } = this.props;
    for (const { name } of columns) {
      if (this.state.values[name]) continue;
      let warning = "";
      const fetcher = fetcherOf(this.leaving.signal, ({ text }) => (warning = text));
      const facet = await findExtraction(fetcher, feed.query, [name], feed)
        .then(async (source) => ({ ...(await topValues(fetcher, name, source, `${feed.query}${parserFor(source)} | ${name}!=""`, feed)), warning }))
        .catch((error: unknown) => ({ name, values: [], source: "any" as const, warning: messageOf(error) }));
      this.setState(({ values }) => ({ values: { ...values, [name]: facet } }));
    }
  }

  override render(): JSX.Element | null {
    const { columns, column, keep, feed, total } = this.props;
    const isSampled = total > sampleSize() || feed.to - feed.from > QUERY_LENGTH_MAX;
    const { fields, values, isAll, status } = this.state;
    const others = fields.filter(({ label }) => !columns.some(({ name }) => name === label));
    if (!fields.length && !hub.hasSites) return null;
    return (
      <>
        {columns.map(({ name }) => values[name]?.values?.length || values[name]?.warning ? <Values key={name} {...values[name]} keep={keep} /> : null)}
        <section>
          <h2>Fields as columns</h2>
          {status === "deferred" ? <button type="button" class="do" onClick={() => void this.load()}>Detect fields</button>
            : !fields.length && <small role="status">{status === "loading" ? "Loading…" : "No fields were detected."}</small>}
          <ul>
            {others.slice(0, isAll ? undefined : FIELDS).map(({ label, cardinality }) => (
              <li key={label}><button type="button" class="value" onClick={() => column(label)}>{label}</button>
                <small title={isSampled ? "Counted in a sample of the lines" : undefined}>{isSampled ? `${cardinality}+ values` : cardinality === 1 ? "1 value" : `${cardinality} values`}</small></li>
            ))}
            {!isAll && others.length > FIELDS && <li><button type="button" class="value" onClick={() => this.setState({ isAll: true })}>{others.length - FIELDS} more</button></li>}
          </ul>
        </section>
      </>
    );
  }
}

interface FacetsProps {
  readonly facets: readonly Facet[];
  keep(kept: Kept): void;
}

export class Facets extends Component<FacetsProps> {
  override shouldComponentUpdate(next: Readonly<FacetsProps>): boolean {
    return next.facets !== this.props.facets;
  }

  override render({ facets, keep }: FacetsProps): JSX.Element {
    return <>{facets.map((facet) => <Values key={facet.name} {...facet} keep={keep} />)}</>;
  }
}

interface LineProps {
  readonly line: Line;
  keep(kept: Kept): void;
  ask(query: string, range: Range): void;
}

/** The hour that ends with a line, or an earlier one. */
const hourBefore = ({ ms }: Line, hours: number): Range => ({ words: "", from: ms + 1 - (hours + 1) * HOUR, to: ms + 1 - hours * HOUR });

/** The sidebar of a context: the line's labels, and the number of similar lines. */
export class ThisLine extends Component<LineProps, { now?: string; before?: string }> {
  override componentDidMount(): void {
    const count = async (hours: number): Promise<string> => {
      const { from, to } = hourBefore(this.props.line, hours);
      const warnings: Warning[] = [];
      return grouped(await countOf(similarLines(this.props.line), from, to, warnings)) + (warnings.length ? "+" : "");
    };
    count(0).then((now) => this.setState({ now }), () => undefined);
    count(1).then((before) => this.setState({ before }), () => undefined);
  }

  override render(): JSX.Element {
    const { line, keep, ask } = this.props;
    // Omits an unknown level, and a `service_name` that repeats the label `service`.
    const isNews = ([name, value]: [string, string]): boolean =>
      !(name === SERVICE && Object.entries(line.stream).some(([other, same]) => other !== name && spoken(name) === other && same === value)) && !(name === LEVEL && value === "unknown");
    const labels = Object.entries(line.stream).filter(isNews).map(([name, value]) => [name, value, "label"] as const);
    const more = Object.entries(line.more ?? {}).filter(isNews).map(([name, value]) => [name, value, "line"] as const);
    const { now, before } = this.state;
    return (
      <>
        <section>
          <h2>This line</h2>
          <ul>
            {[...more, ...labels].map(([name, value, source]) => (
              <li key={name}>
                <button type="button" class="value" onClick={() => keep({ name, value, not: false, source })}>{spoken(name)} <b>{oneLine(value)}</b></button>
                <button type="button" class="not" onClick={() => keep({ name, value, not: true, source })}>not<span class="unseen"> {value}</span></button>
              </li>
            ))}
          </ul>
        </section>
        <section>
          <h2>Similar lines</h2>
          <ul>
            <li><button type="button" class="value" onClick={() => ask(similarLines(line), hourBefore(line, 0))}>in the preceding hour</button><small>{now}</small></li>
            <li><button type="button" class="value" onClick={() => ask(similarLines(line), hourBefore(line, 1))}>in the hour before that</button><small>{before}</small></li>
          </ul>
        </section>
      </>
    );
  }
}
