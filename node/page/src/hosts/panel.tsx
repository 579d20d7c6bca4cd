// The dashboard panel that shows the hosts that the node lists as silent.

import type { JSX } from "preact";
import type { Search } from "../address";
import { LINE_COUNT, metricQuery } from "../charts/measure";
import type { CsvRow } from "../csv";
import { searchLink } from "../dashboards/links";
import { overRange } from "../intervals";
import { oneLine } from "../line";
import type { Fetcher } from "../loader";
import { many } from "../number";
import { logql } from "../query";
import { TableDownload } from "../table-download";
import { rfc3339, SECOND } from "../when";
import { firstBatch, seriesByHost } from "./batches";
import { ago, filtersOf, keyOf, lastLinesRange, lastSeen, type Host, type HostList } from "./model";

export const SILENT_HOSTS = { view: "hosts", params: { state: "silent" } } as const;
/** The Hosts view has the other rows. */
const ROWS_MAX = 20;

/** The hosts whose last lines include one that matches a log query. */
async function withMatchingLines(fetcher: Fetcher, hosts: readonly Host[], query: string): Promise<Host[]> {
  const remaining = new Set(hosts.filter((host) => host.last_line));
  const matching = new Set<string>();

  while (remaining.size) {
    const batch = firstBatch([...remaining]);
    const range = { from: Math.min(...batch.map((host) => lastLinesRange(host).from)), to: Date.now() };
    const series = await seriesByHost(batch, query, (lines, by) =>
      overRange(fetcher, (window) => metricQuery(lines, { ...LINE_COUNT, by }, window), range));

    series.forEach((_, key) => matching.add(key));
    batch.forEach((host) => remaining.delete(host));
  }
  return hosts.filter((host) => matching.has(keyOf(host)));
}

function csvRows(hosts: readonly Host[]): CsvRow[] {
  const rows = hosts.map((host): CsvRow => {
    const seen = lastSeen(host);
    return [host.name, seen && rfc3339(seen), seen && (Date.now() - seen) / SECOND, host.site];
  });

  return [["host", "last seen", "silent for (seconds)", "site"], ...rows];
}

export async function loadSilentHosts(fetcher: Fetcher, { text, kept }: Search): Promise<JSX.Element> {
  const { hosts } = await fetcher<HostList>("/hosts", {});
  const silent = hosts.filter(({ state }) => state === "silent");
  if (!silent.length) return <p role="status">{hosts.length ? "No host is silent." : "No hosts are listed."}</p>;

  const found = text || kept.length ? await withMatchingLines(fetcher, silent, logql(text, kept)) : silent;
  const rows = found.slice(0, ROWS_MAX).map((host) => (
    <tr key={keyOf(host)}>
      <td class="fill">
        <a class="do" href={searchLink({ text, kept: [...kept, ...filtersOf(host)], range: lastLinesRange(host) })}>
          {oneLine(host.name)}
        </a>
        {host.site && <small> at {oneLine(host.site)}</small>}
      </td>
      <td class="n warn">{ago(lastSeen(host))}</td>
    </tr>
  ));

  return (
    <>
      {rows.length < silent.length && <small>
        {rows.length ? `Showing ${rows.length} of ${many(silent.length, "silent host")}. `
          : "No silent host has matching lines. "}
        <a class="do" href={searchLink(SILENT_HOSTS)}>Show all</a>
      </small>}
      {rows.length > 0 && <>
        <div class="silent-hosts"><table>
          <thead><tr><th scope="col">host</th><th scope="col" class="n">last seen</th></tr></thead>
          <tbody>{rows}</tbody>
        </table></div>
        <TableDownload name="silent-hosts" rows={() => csvRows(found)} />
      </>}
    </>
  );
}
