// The sidebar: label and field values of the results or of one line. Clicking a value filters by it; `not` excludes it.

import { Component, type JSX } from "preact";
import { ask, bounds, hub } from "./api";
import type { Column } from "./address";
import { spoken } from "./complete";
import { countOf, topValues, type Facet } from "./counts";
import { oneLine, patternOf, tone, type Line } from "./line";
import { grouped } from "./number";
import { page } from "./page";
import { LEVEL, quoted, SERVICE, type Kept, type Source } from "./query";
import { DAY, HOUR } from "./when";

/** The number of values that a list starts with, and that each click adds. */
const VALUES = 6;
const VALUES_STEP = 50;
const FIELDS = 8;

interface Field {
  label: string;
  cardinality: number;
  parsers: string[] | null;
}

/** Paths are truncated at the start, because they usually differ at the end. */
const isPath = (value: string): boolean => /^\/.*\//.test(value);

interface ValuesProps extends Facet {
  readonly source: Source;
  keep(kept: Kept): void;
}

/** The most frequent values of a label or field. The list can be expanded, and then searched. */
class Values extends Component<ValuesProps, { limit: number; filter: string }> {
  override state = { limit: VALUES, filter: "" };

  override render({ name, source, values, isTruncated, keep }: ValuesProps): JSX.Element {
    const { limit, filter } = this.state;
    const isExpanded = limit > VALUES;
    const matching = values.filter(([value]) => value.toLowerCase().includes(filter.toLowerCase()));
    const more = Math.min(VALUES_STEP, matching.length - limit);
    const kept = (value: string, not: boolean): Kept => ({ name, value, not, source: name === LEVEL ? "line" : source });
    return (
      <section>
        <h2>{spoken(name)}</h2>
        {isExpanded && <input class="input" type="search" value={filter} placeholder="Find a value" aria-label={`Find a value of ${spoken(name)}`}
          onInput={(event) => this.setState({ filter: event.currentTarget.value })} />}
        <ul>
          {matching.slice(0, limit).map(([value, count]) => (
            <li key={value}>
              <button type="button" class="value" title={oneLine(value)} onClick={() => keep(kept(value, false))}>
                {name === LEVEL && <i class={tone(value)} />}{isPath(value) ? <span class="path"><bdi>{oneLine(value)}</bdi></span> : oneLine(value)}
              </button>
              <button type="button" class="not" onClick={() => keep(kept(value, true))}>not<span class="unseen"> {value}</span></button>
              <small>{grouped(count)}</small>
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
  readonly query: string;
  readonly from: number;
  readonly to: number;
  readonly columns: readonly Column[];
  keep(kept: Kept): void;
  column(name: string): void;
}

interface FieldsState {
  fields: Field[];
  values: Readonly<Record<string, Facet>>;
  isAll: boolean;
  status: "deferred" | "loading" | "loaded";
}

/** Lists the fields that can become columns, and the values of those that are columns. */
export class Fields extends Component<FieldsProps, FieldsState> {
  override state: FieldsState = { fields: [], values: {}, isAll: false, status: "deferred" };
  private isGone = false;

  override componentDidMount(): void {
    // A hub fetches a sample of lines from every site to detect fields.
    if (!hub.hasSites || this.props.columns.length) void this.load();
  }

  override componentWillUnmount(): void {
    this.isGone = true;
  }

  override componentDidUpdate(before: Readonly<FieldsProps>): void {
    if (before.columns.length !== this.props.columns.length) void (this.state.status === "deferred" ? this.load() : this.loadValues());
  }

  private async load(): Promise<void> {
    const { query, from, to } = this.props;
    this.setState({ status: "loading" });
    // The node samples the newest lines, and rejects a range of more than 30 days.
    const newest = Math.min(to, (page.feed?.lines[0]?.ms ?? to) + 1);
    const params = { query, ...bounds(Math.max(Math.min(from, newest - 1), newest - 30 * DAY), newest), line_limit: hub.hasSites ? 100 : 500 };
    const found = await ask<{ fields?: Field[] }>("loki/api/v1/detected_fields", params).catch(() => ({ fields: [] }));
    if (this.isGone) return;
    this.setState({ status: "loaded", fields: (found.fields ?? []).filter((field) => field.label !== LEVEL && !field.label.endsWith("_extracted")).sort((one, other) => Number(one.cardinality === 1) - Number(other.cardinality === 1) || one.cardinality - other.cardinality || (one.label < other.label ? -1 : 1)) });
    await this.loadValues();
  }

  private async loadValues(): Promise<void> {
    const { query, from, to, columns } = this.props;
    for (const { name } of columns) {
      if (this.state.values[name]) continue;
      const parser = this.parserOf(name);
      const parse = parser === "line" ? "" : ` | ${parser} | drop __error__, __error_details__`;
      const counted = `count_over_time(${query}${parse} | ${name}!="" [${Math.round(to - from)}ms])`;
      const facet = await topValues(name, counted, to).catch(() => ({ name, values: [] }));
      if (!this.isGone) this.setState(({ values }) => ({ values: { ...values, [name]: facet } }));
    }
  }

  private parserOf(name: string): Source {
    const known = this.state.fields.find((field) => field.label === name);
    // The node samples only some lines, so it can miss a field.
    if (!known) return page.feed?.lines[0]?.text.startsWith("{") ? "json" : "logfmt";
    const parser = known.parsers?.[0];
    return parser === "json" || parser === "logfmt" ? parser : "line";
  }

  override render(): JSX.Element | null {
    const { columns, column, keep } = this.props;
    const { fields, values, isAll, status } = this.state;
    const others = fields.filter(({ label }) => !columns.some(({ name }) => name === label));
    if (!fields.length && !hub.hasSites) return null;
    return (
      <>
        {columns.map(({ name }) => values[name]?.values?.length ? <Values key={name} {...values[name]} source={this.parserOf(name)} keep={keep} /> : null)}
        <section>
          <h2>Fields as columns</h2>
          {status === "deferred" ? <button type="button" class="do" onClick={() => void this.load()}>Detect fields</button>
            : !fields.length && <small role="status">{status === "loading" ? "Loading…" : "No fields were detected."}</small>}
          <ul>
            {others.slice(0, isAll ? undefined : FIELDS).map(({ label, cardinality }) => (
              <li key={label}><button type="button" class="value" onClick={() => column(label)}>{label}</button>
                <small>{cardinality === 1 ? "1 value" : `${cardinality} values`}</small></li>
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
    return <>{facets.map((facet) => <Values key={facet.name} {...facet} source="label" keep={keep} />)}</>;
  }
}

interface LineProps {
  readonly line: Line;
  keep(kept: Kept): void;
  ask(query: string): void;
}

/** A query for the lines that differ from this one only in numbers. */
export function alike(line: Line): string {
  const service = line.stream[SERVICE];
  return `{${SERVICE}${service ? `=${quoted(service)}` : "=~\".+\""}} |> ${quoted(patternOf(line.text))}`;
}

/** The sidebar of a context: the line's labels, and the number of similar lines. */
export class ThisLine extends Component<LineProps, { now?: number; before?: number }> {
  override componentDidMount(): void {
    const [query, { ms }] = [alike(this.props.line), this.props.line];
    void countOf(query, ms - HOUR, ms).then((now) => this.setState({ now })).catch(() => undefined);
    void countOf(query, ms - 2 * HOUR, ms - HOUR).then((before) => this.setState({ before })).catch(() => undefined);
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
            <li><button type="button" class="value" onClick={() => ask(alike(line))}>in the preceding hour</button><small>{now?.toLocaleString("en")}</small></li>
            <li><button type="button" class="value" onClick={() => ask(alike(line))}>in the hour before that</button><small>{before?.toLocaleString("en")}</small></li>
          </ul>
        </section>
      </>
    );
  }
}
