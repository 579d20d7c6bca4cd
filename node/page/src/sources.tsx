// Lists the hosts that send logs, and their lag. It is computed from the logs, so it works for any agent, even one that has stopped.

import { Component, type JSX } from "preact";
import { ask, hub, type NumbersAnswer, type StreamsAnswer } from "./api";
import { labelNames } from "./complete";
import { HOSTS, linesOf } from "./line";
import { grouped } from "./number";
import { quoted, SITE } from "./query";
import { DAY, lasted, MINUTE } from "./when";

interface Source {
  readonly name: string;
  readonly inDay: number;
  readonly now: number;
  /** The age of its newest line, ms. */
  lag?: number;
}

interface Props {
  /** Shows what a query finds. */
  search(query: string): void;
}

const RECENT = 10 * MINUTE;
/** With so many lines usually written in that time, none is a sign. */
const USUAL_MIN = 5;
const SHOWN_MAX = 50;

/** A selector that leaves out the sites of a hub. They do not fill its disk, and each query would cross all their links. */
export const ownStreams = (matcher: string): string => `{${matcher}${hub.hasSites ? `, ${SITE}=""` : ""}}`;

const isSilent = ({ inDay, now }: Source): boolean => now === 0 && (inDay * RECENT) / DAY >= USUAL_MIN;

export class Sources extends Component<Props, { label?: string; sources?: Source[] }> {
  private readonly leaving = new AbortController();

  override componentDidMount(): void {
    void this.look().catch(() => undefined);
  }

  override componentWillUnmount(): void {
    this.leaving.abort();
  }

  private async look(): Promise<void> {
    const known = await labelNames();
    const label = HOSTS.find((name) => known.includes(name));
    if (!label) return;
    const count = async (length: string): Promise<Map<string, number>> => {
      const query = `sum by (${label}) (count_over_time(${ownStreams(`${label}=~".+"`)} [${length}]))`;
      const answer = await ask<NumbersAnswer>("loki/api/v1/query", { query, time: Date.now() / 1000 }, this.leaving.signal);
      return new Map(answer.data.result.map(({ metric, value }) => [metric[label] ?? "", Number(value?.[1] ?? 0)]));
    };
    const [inDay, recent] = await Promise.all([count("1d"), count(`${RECENT / MINUTE}m`)]);
    const sources = [...inDay].map(([name, lines]): Source => ({ name, inDay: lines, now: recent.get(name) ?? 0 }));
    sources.sort((one, other) => Number(isSilent(other)) - Number(isSilent(one)) || other.inDay - one.inDay);
    this.setState({ label, sources });
    for (const source of sources.slice(0, SHOWN_MAX)) {
      const params = { query: ownStreams(`${label}=${quoted(source.name)}`), since: "1d", limit: 1, direction: "backward" };
      const [newest] = linesOf(await ask<StreamsAnswer>("loki/api/v1/query_range", params, this.leaving.signal));
      if (newest) source.lag = Math.max(0, Date.now() - newest.ms);
      this.setState({ sources });
    }
  }

  override render(): JSX.Element | null {
    const { label = "", sources } = this.state;
    if (!sources?.length) return null;
    return (
      <>
        <h2>Log sources</h2>
        <table>
          <thead><tr><th scope="col">{label}</th><th scope="col" class="n">last 24 h</th><th scope="col" class="n">last {RECENT / MINUTE} min</th><th scope="col" class="n">newest line</th><th scope="col" class="fill"><span class="unseen">state</span></th></tr></thead>
          <tbody>{sources.slice(0, SHOWN_MAX).map((source) => (
            <tr key={source.name}>
              <td><button type="button" class="do" onClick={() => this.props.search(ownStreams(`${label}=${quoted(source.name)}`))}>{source.name}</button></td>
              <td class="n">{grouped(source.inDay)}</td>
              <td class="n">{grouped(source.now)}</td>
              <td class="n">{source.lag !== undefined && `${lasted(source.lag)} ago`}</td>
              <td class="fill warn">{isSilent(source) && "no recent logs"}</td>
            </tr>
          ))}</tbody>
        </table>
        {sources.length > SHOWN_MAX && <p>{sources.length - SHOWN_MAX} more sources are not shown.</p>}
      </>
    );
  }
}
