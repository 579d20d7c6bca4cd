// The panel that lists the hosts that have stopped sending logs.

import type { JSX } from "preact";
import type { Search } from "../address";
import { newestLines, recentBounds } from "../charts/long-ranges";
import { LINE_COUNT, metricQuery } from "../charts/measure";
import { spoken } from "../complete";
import type { CsvRow } from "../csv";
import { hostField, hostFields, type HostField } from "../hosts";
import { countLines, overRange, windowOf } from "../intervals";
import type { Line } from "../line";
import type { Fetcher } from "../loader";
import { logql } from "../query";
import { TableDownload } from "../table-download";
import { brief, DAY, lasted, MINUTE, rfc3339, SECOND } from "../when";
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
  const fields = by ? [hostField(by, labels.includes(by) ? "label" : "line")] : hostFields(labels);
  const name = by || (fields.find((field) => labels.includes(field.name))?.name ?? "host");
  const queries = fields.map((field) => ({ field, query: logql(text, [...kept, ...field.filters()]) }));
  const silent = (await Promise.all(queries.map(async ({ field, query }) => {
    const count = (window: string): string => metricQuery(query, { ...LINE_COUNT, by: field.name }, window);
    const series = await overRange(fetcher, (window) => `${count(window)} unless ${count(windowOf(SILENCE))}`, range);
    return series.map(({ metric, value }) => ({ field, host: metric[field.name] ?? "", lines: Number(value?.[1]) }));
  }))).flat().sort((one, other) => other.lines - one.lines);
  if (!silent.length) {
    const hasHosts = labels.includes(name) || (await countLines(fetcher, queries[0]?.query ?? "", range)) > 0;
    return <p role="status">{hasHosts ? `No ${spoken(name)} has been silent for ${lasted(SILENCE)}.` : `No stream has the label ${by || "host, hostname or a similar one"}.`}</p>;
  }

  const lastLine = async (client: Fetcher, field: HostField, host: string): Promise<Line | undefined> =>
    (await newestLines(client, logql(text, [...kept, ...field.filters(host)]), range, 1))[0];

  const csvRows = async (downloader: Fetcher): Promise<CsvRow[]> => {
    const table: CsvRow[] = [[spoken(name), "last line", "silent for (seconds)"]];
    for (const { field, host } of silent) {
      const newest = await lastLine(downloader, field, host);
      table.push([host, newest && rfc3339(newest.ms), newest && (end - newest.ms) / SECOND]);
    }
    return table;
  };

  const rows = await Promise.all(silent.slice(0, ROWS_MAX).map(async ({ field, host }) => {
    const filters = [...kept, ...field.filters(host)];
    const newest = await lastLine(fetcher, field, host);
    return (
      <tr key={`${field.name} ${host}`}>
        <td class="fill"><a class="do" href={searchLink({ text, kept: filters, range })}>{host}</a></td>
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
      <TableDownload name="silent-hosts" time={end} rows={csvRows} />
    </>
  );
}
