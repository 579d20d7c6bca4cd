// Lists the hosts that send logs, and their lag. It is computed from the logs, so it works for any agent, even one that has stopped.

import { Component, type JSX } from "preact";
import { bounds, hub, type StreamsAnswer } from "./api";
import type { CsvRow } from "./csv";
import { hostFields, type HostField } from "./hosts";
import { overRange } from "./intervals";
import { linesOf } from "./line";
import { fetcherOf, messageOf } from "./loader";
import { grouped, many } from "./number";
import { logql, ofSite, SERVICE, SITE } from "./query";
import { TableDownload } from "./table-download";
import { withCode } from "./warning";
import { DAY, lasted, MINUTE, SECOND, type Range } from "./when";

interface Source {
  readonly name: string;
  readonly query: string;
  readonly inDay: number;
  readonly now: number;
  /** The age of its newest line, ms. */
  lag?: number;
}

interface Props {
  /** Shows what a query finds. */
  search(query: string, range: Range): void;
}

const RECENT = 10 * MINUTE;
/** With so many lines usually written in that time, none is a sign. */
const USUAL_MIN = 5;
const SHOWN_MAX = 50;

/** A selector that leaves out the sites of a hub. They do not fill its disk, and each query would cross all their links. */
export const ownStreams = (matcher: string): string => `{${matcher}${hub.hasSites ? `, ${SITE}=""` : ""}}`;

const isSilent = ({ inDay, now }: Source): boolean => now === 0 && (inDay * RECENT) / DAY >= USUAL_MIN;

const csvRows = (sources: readonly Source[]): CsvRow[] => [
  ["host", "last 24 h", `last ${RECENT / MINUTE} min`, "age of newest line (seconds)", "state"],
  ...sources.map((source) => [source.name, source.inDay, source.now, source.lag && source.lag / SECOND, isSilent(source) ? "no recent logs" : ""]),
];

export class Sources extends Component<Props, { warning?: string; sources?: Source[] }> {
  private readonly leaving = new AbortController();
  private readonly now = Date.now();

  override componentDidMount(): void {
    void this.look().catch((error: unknown) => this.setState({ warning: messageOf(error) }));
  }

  override componentWillUnmount(): void {
    this.leaving.abort();
  }

  private range(length: number): Range {
    return { words: "", from: this.now - length, to: this.now };
  }

  private async look(): Promise<void> {
    const fetcher = fetcherOf(this.leaving.signal, ({ text }) => this.setState({ warning: text }));
    const { data: labels = [] } = await fetcher<{ data?: string[] }>("labels", { query: ownStreams(`${SERVICE}=~".+"`), ...bounds(this.now - DAY, this.now) });
    const sourcesOf = async (field: HostField): Promise<Source[]> => {
      const query = (host?: string): string => logql("", [...field.filters(host), ...(hub.hasSites ? [ofSite("")] : [])]);
      const count = async (length: number): Promise<Map<string, number>> => {
        const series = await overRange(fetcher, (window) => `sum by (${field.name}) (count_over_time(${query()} ${window}))`, this.range(length));
        return new Map(series.map(({ metric, value }) => [metric[field.name] ?? "", Number(value?.[1] ?? 0)]));
      };
      const [inDay, recent] = await Promise.all([count(DAY), count(RECENT)]);
      return [...inDay].map(([name, lines]) => ({ name, query: query(name), inDay: lines, now: recent.get(name) ?? 0 }));
    };
    const sources = (await Promise.all(hostFields(labels).map(sourcesOf))).flat();
    sources.sort((one, other) => Number(isSilent(other)) - Number(isSilent(one)) || other.inDay - one.inDay);
    this.setState({ sources });
    for (const source of sources.slice(0, SHOWN_MAX)) {
      const params = { query: source.query, since: "1d", limit: 1, direction: "backward" };
      const [newest] = linesOf(await fetcher<StreamsAnswer>("query_range", params));
      if (newest) source.lag = Math.max(0, Date.now() - newest.ms);
      this.setState({ sources });
    }
  }

  override render(): JSX.Element | null {
    const { warning, sources = [] } = this.state;
    if (!sources.length && !warning) return null;
    const link = ({ query }: Source, length: number, text: string, style = "count"): JSX.Element =>
      <button type="button" class={style} onClick={() => this.props.search(query, this.range(length))}>{text}</button>;
    return (
      <>
        <h2>Log sources</h2>
        {warning && <p class="warn">Partial result: {withCode(warning)}</p>}
        <table class="stacked">
          <thead><tr><th scope="col">host</th><th scope="col" class="n">last 24 h</th><th scope="col" class="n">last {RECENT / MINUTE} min</th><th scope="col" class="n">newest line</th><th scope="col" class="fill"><span class="unseen">state</span></th></tr></thead>
          <tbody>{sources.slice(0, SHOWN_MAX).map((source) => (
            <tr key={source.query}>
              <td>{link(source, DAY, source.name, "do")}</td>
              <td class="n" data-label="last 24 h">{link(source, DAY, grouped(source.inDay))}</td>
              <td class="n" data-label={`last ${RECENT / MINUTE} min`}>{link(source, RECENT, grouped(source.now))}</td>
              <td class="n" data-label="newest line">{source.lag !== undefined && `${lasted(source.lag)} ago`}</td>
              <td class="fill warn">{isSilent(source) && "no recent logs"}</td>
            </tr>
          ))}</tbody>
        </table>
        {sources.length > SHOWN_MAX && <p>{many(sources.length - SHOWN_MAX, "more source is", "more sources are")} not shown.</p>}
        <TableDownload name="sources" rows={() => csvRows(sources)} />
      </>
    );
  }
}
