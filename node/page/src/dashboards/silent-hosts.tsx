// The panel that lists the hosts that have stopped sending logs.

import type { JSX } from "preact";
import type { Search } from "../address";
import type { NumbersAnswer } from "../api";
import { newestLines, recentBounds } from "../charts/long-ranges";
import { LINE_COUNT, metricQuery } from "../charts/measure";
import { spoken } from "../complete";
import { HOSTS } from "../line";
import type { Fetcher } from "../loader";
import { logql, type Kept } from "../query";
import { brief, DAY, lasted, MINUTE } from "../when";
import { searchLink } from "./links";

const SILENCE = 10 * MINUTE;
/** Each row needs a query for its newest line. */
const ROWS_MAX = 20;

export async function loadSilentHosts(fetcher: Fetcher, { text, kept, by, range: { from, to } }: Pick<Search, "text" | "kept" | "by" | "range">): Promise<JSX.Element> {
  const end = Math.min(to, Date.now());
  // With a short range, a host would otherwise leave the list soon after it has failed.
  const range = { words: "", from: Math.min(from, end - DAY), to: end };
  const period = recentBounds(range);
  const { data: labels = [] } = await fetcher<{ data?: string[] }>("labels", period);
  const name = (by ? [by] : HOSTS).find((one) => labels.includes(one));
  if (!name) return <p>No stream has the label {by || "host, hostname or a similar one"}.</p>;

  const filters = (value: string, not = false): Kept[] => [...kept, { name, value, not, source: "label" }];
  const count = (ms: number): string => metricQuery(logql(text, filters("", true)), { ...LINE_COUNT, by: name }, ms);
  const query = `sort_desc(${count(end - range.from)} unless ${count(SILENCE)})`;
  const silent = (await fetcher<NumbersAnswer>("query", { query, time: period.end })).data.result.map(({ metric }) => metric[name] ?? "");
  if (!silent.length) return <p role="status">No {spoken(name)} has been silent for {lasted(SILENCE)}.</p>;

  const rows = await Promise.all(silent.slice(0, ROWS_MAX).map(async (host) => {
    const [newest] = await newestLines(fetcher, logql(text, filters(host)), range, 1);
    return (
      <tr key={host}>
        <td class="fill"><a class="do" href={searchLink({ text, kept: filters(host), range })}>{host}</a></td>
        <td class="n">{newest && brief(newest.ms)}</td>
        <td class="n warn">{newest && lasted(end - newest.ms)}</td>
      </tr>
    );
  }));
  return (
    <>
      {silent.length > ROWS_MAX && <small>Showing the {ROWS_MAX} busiest of {silent.length}.</small>}
      <div class="silent-hosts"><table>
        <thead><tr><th scope="col">{spoken(name)}</th><th scope="col" class="n">last line</th><th scope="col" class="n">silent for</th></tr></thead>
        <tbody>{rows}</tbody>
      </table></div>
    </>
  );
}
