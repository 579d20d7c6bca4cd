// The dashboard panel that shows the hosts that the node lists as silent, and those on which the lines of its search have stopped.

import type { JSX } from "preact";
import type { Search } from "../address";
import { newestLines, recentBounds } from "../charts/long-ranges";
import { LINE_COUNT, metricQuery } from "../charts/measure";
import type { CsvRow } from "../csv";
import { searchLink } from "../dashboards/links";
import { spoken } from "../field-names";
import { overRange, windowOf } from "../intervals";
import { FALLBACK_HOSTS, HOSTS, oneLine, OTLP_HOST } from "../line";
import type { Fetcher } from "../loader";
import { many } from "../number";
import { logql, type Kept } from "../query";
import { TableDownload } from "../table-download";
import { DAY, MINUTE, rfc3339, SECOND, type Range } from "../when";
import { firstBatch, seriesByHost } from "./batches";
import { ago, filtersOf, keyOf, lastLinesRange, lastSeen, type Host, type HostList } from "./model";

export const SILENT_HOSTS = { view: "hosts", params: { state: "silent" } } as const;
/** It applies to the listed hosts and to the stopped ones separately. The download has the other rows. */
const ROWS_MAX = 20;
/** The time after which the lines of a search have stopped. */
const SILENCE = 10 * MINUTE;
/** The labels for which the node's list applies. A panel can also watch the values of another one, such as `app`. */
const LISTED_LABELS = ["", "host", "hostname", OTLP_HOST];

interface Row {
  readonly name: string;
  readonly site: string | null;
  /** With the panel's search, they select the host's last lines. */
  readonly filters: readonly Kept[];
  readonly range: Range;
  /** It may need a query. */
  lastSeen(fetcher: Fetcher): Promise<number | undefined>;
}

/** Whether a panel watches only some lines. They can stop while their host sends others, which the node's list does not show. */
export const isNarrowed = ({ text, kept, by }: Search): boolean => Boolean(text.trim() || kept.length || by);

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

function listedRow(host: Host): Row {
  const { name, site } = host;
  return { name, site, filters: filtersOf(host), range: lastLinesRange(host), lastSeen: async () => lastSeen(host) };
}

/** For each name that lines use for their host, the filters that select those lines. The last filter has the name. */
function hostFilters(labels: readonly string[], by: string): (readonly [...Kept[], Kept])[] {
  const has = (name: string): Kept => ({ name, value: "", not: true, source: labels.includes(name) ? "label" : "line" });
  if (by) return [[has(by)]];

  const present: string[] = HOSTS.filter((name) => labels.includes(name));
  const ranked: Kept[] = [
    ...present.filter((name) => !FALLBACK_HOSTS.includes(name)).map(has),
    { ...has(OTLP_HOST), source: "line" },
    ...present.filter((name) => FALLBACK_HOSTS.includes(name)).map(has),
  ];

  // A name applies only to the lines that lack all better ones.
  return ranked.map((filter, at) => [...ranked.slice(0, at).map((better) => ({ ...better, not: false })), filter]);
}

/** The hosts that have matching lines in the time range or in its last day, but none at its end. The busiest comes first. */
async function stoppedRows(fetcher: Fetcher, { text, kept, by, range: { from, to } }: Search): Promise<Row[]> {
  const end = Math.min(to, Date.now());
  // With a short range, a host would otherwise leave the panel soon after it has failed.
  const range: Range = { words: "", from: Math.min(from, end - DAY), to: end };
  const { data: labels = [] } = await fetcher<{ data?: string[] }>("labels", recentBounds(range));

  const found = await Promise.all(hostFilters(labels, by).map(async (all) => {
    const field = all.at(-1) as Kept;
    const count = (window: string): string => metricQuery(logql(text, [...kept, ...all]), { ...LINE_COUNT, by: field.name }, window);
    const series = await overRange(fetcher, (window) => `${count(window)} unless ${count(windowOf(SILENCE))}`, range);

    return series.map(({ metric, value }) => {
      const name = metric[field.name] ?? "";
      const filters = all.with(-1, { ...field, value: name, not: false });
      const lastLine = async (client: Fetcher): Promise<number | undefined> =>
        (await newestLines(client, logql(text, [...kept, ...filters]), range, 1))[0]?.ms;

      return { name, site: null, filters, range, lastSeen: lastLine, lines: Number(value?.[1]) };
    });
  }));
  return found.flat().sort((one, other) => other.lines - one.lines);
}

async function csvRows(fetcher: Fetcher, heading: string, rows: readonly Row[]): Promise<CsvRow[]> {
  const table: CsvRow[] = [[heading, "last seen", "silent for (seconds)", "site"]];

  for (const row of rows) {
    const seen = await row.lastSeen(fetcher);
    table.push([row.name, seen && rfc3339(seen), seen && (Date.now() - seen) / SECOND, row.site]);
  }
  return table;
}

async function tableRow(fetcher: Fetcher, { text, kept }: Search, row: Row): Promise<JSX.Element> {
  return (
    <tr key={JSON.stringify(row.filters)}>
      <td class="fill">
        <a class="do" href={searchLink({ text, kept: [...kept, ...row.filters], range: row.range })}>{oneLine(row.name)}</a>
        {row.site && <small> at {oneLine(row.site)}</small>}
      </td>
      <td class="n warn">{ago(await row.lastSeen(fetcher))}</td>
    </tr>
  );
}

export async function loadSilentHosts(fetcher: Fetcher, search: Search): Promise<JSX.Element> {
  const { text, kept, by } = search;
  const isListed = LISTED_LABELS.includes(by);
  const heading = isListed ? "host" : spoken(by);

  const hosts = isListed ? (await fetcher<HostList>("/hosts", {})).hosts : [];
  const silent = hosts.filter(({ state }) => state === "silent");
  const listed = (text || kept.length ? await withMatchingLines(fetcher, silent, logql(text, kept)) : silent).map(listedRow);

  let failure = "";
  const stopped = !isNarrowed(search) ? [] : await stoppedRows(fetcher, search).catch((error: Error) => {
    if (!listed.length) throw error;
    failure = `More hosts may have stopped sending these lines: ${error.message}`;
    return [];
  });

  const first = listed.slice(0, ROWS_MAX);
  const without = (rows: readonly Row[]): Row[] => stopped.filter(({ name }) => !rows.some((row) => row.name === name));
  const all = [...listed, ...without(listed)];
  const rows = await Promise.all([...first, ...without(first).slice(0, ROWS_MAX)].map((row) => tableRow(fetcher, search, row)));

  if (!rows.length) {
    const unnarrowed = hosts.length ? "No host is silent." : "No hosts are listed.";
    return <p role="status">{isNarrowed(search) ? `No ${heading} has stopped sending these lines.` : unnarrowed}</p>;
  }
  return (
    <>
      {failure && <p class="warn">{failure}</p>}
      {rows.length < all.length && <small>
        Showing {rows.length} of {many(all.length, `silent ${heading}`)}.{" "}
        {!isNarrowed(search) && <a class="do" href={searchLink(SILENT_HOSTS)}>Show all</a>}
      </small>}
      <div class="silent-hosts"><table>
        <thead><tr><th scope="col">{heading}</th><th scope="col" class="n">last seen</th></tr></thead>
        <tbody>{rows}</tbody>
      </table></div>
      <TableDownload name="silent-hosts" rows={(downloader) => csvRows(downloader, heading, all)} />
    </>
  );
}
