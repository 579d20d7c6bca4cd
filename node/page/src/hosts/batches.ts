// Runs a metric query for many hosts at once, within the limits on the size of a query and on its series.

import { hub, type Series } from "../api";
import { seriesLimit } from "../charts/data";
import { escaped, quoted, selectorOf, SITE } from "../query";
import { keyOf, labelOf, type Host } from "./model";

/** The default of `limits.max_query_series`. */
const HOSTS_MAX = 500;
/** The total length of the names. Even if all characters are escaped, the query stays below the node's 128 KiB. */
const CHARACTERS_MAX = 20_000;

/** The first host, and the following ones that the same query can select. */
export function firstBatch(hosts: readonly Host[]): Host[] {
  const kindOf = (host: Host | undefined): string => `${host?.label} ${host?.is_metadata} ${!host?.site}`;
  const similar = hosts.filter((host) => kindOf(host) === kindOf(hosts[0])).slice(0, HOSTS_MAX);

  let length = 0;
  return similar.filter((host, at) => (length += keyOf(host).length) <= CHARACTERS_MAX || at === 0);
}

const oneOf = (name: string, values: readonly string[]): string =>
  `${name}=~${quoted([...new Set(values)].map(escaped).join("|"))}`;

/** Runs a metric query on the log query `lines`, grouped by the names in `by`. */
type Run = (lines: string, by: string) => Promise<Series[]>;

/** Limits a log query to a batch, and returns the series of each host by its key. */
export async function seriesByHost(batch: readonly Host[], query: string, run: Run): Promise<Map<string, Series>> {
  const [first] = batch;
  if (!first) return new Map();

  const label = labelOf(first);
  const names = oneOf(label, batch.map(({ name }) => name));
  const sites = first.site ? oneOf(SITE, batch.map(({ site }) => site ?? "")) : hub.hasSites && `${SITE}=""`;
  const selector = selectorOf(query);
  const matchers = [selector.slice(0, -1), sites, !first.is_metadata && names].filter(Boolean).join(", ");
  const lines = `${matchers}}${first.is_metadata ? ` | ${names}` : ""}${query.slice(selector.length)}`;

  try {
    const series = await run(lines, first.site ? `${SITE}, ${label}` : label);
    return new Map(series.map((one) => [keyOf({ site: one.metric[SITE] ?? null, name: one.metric[label] ?? "" }), one]));
  } catch (error) {
    if (!seriesLimit(error) || batch.length === 1) throw error;

    const half = Math.ceil(batch.length / 2);
    return new Map([
      ...await seriesByHost(batch.slice(0, half), query, run), ...await seriesByHost(batch.slice(half), query, run)
    ]);
  }
}
