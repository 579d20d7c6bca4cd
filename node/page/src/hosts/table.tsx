// The filters and the table of the Hosts view.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { withReload } from "../alerts/requests";
import { PartialResult } from "../loader";
import { grouped, many } from "../number";
import { page } from "../page";
import { TableDownload } from "../table-download";
import { TenantForm } from "../tenant-form";
import { withCode } from "../warning";
import { warningsOf } from "../warnings";
import { brief } from "../when";
import { ActivityLoader, PERIODS, type Period } from "./activity";
import { csvRows } from "./download";
import { keyOf, STATES, type Host, type HostList } from "./model";
import { DEFAULT_SORT, filtered, isCounted, sorted } from "./order";
import { HostRow } from "./row";

/** The number of rows by which the table grows. More rows take longer to draw and to count. */
const PAGE_SIZE = 50;
const SORTABLE = ["host", "state", "last seen", "version", "volume", "errors"];

const setParams = (params: Record<string, string>): void => page.go({ params: { ...page.search.params, ...params } }, true);

function Toolbar(
  { hosts, period, refresh }: { readonly hosts: readonly Host[]; readonly period: Period; refresh(): void }
): JSX.Element {
  const { find = "", state: chosen = "" } = page.search.params;
  const button = (state: string): JSX.Element | false => {
    const count = filtered(hosts, { state }).length;

    return (count > 0 || state === chosen) && (
      <button key={state} type="button" aria-pressed={state === chosen} onClick={() => setParams({ state })}>
        {state || "all"} <b>{grouped(count)}</b>
      </button>
    );
  };

  return (
    <div class="status-toolbar">
      <input class="input" type="search" value={find} placeholder="Filter by name, version or problem" aria-label="Filter hosts"
        onInput={(event) => setParams({ find: event.currentTarget.value })} />
      {["", ...STATES].map(button)}
      <div>
        <select class="input" aria-label="Period" value={period}
          onChange={(event) => setParams({ period: event.currentTarget.value })}>
          {Object.entries(PERIODS).map(([value, text]) => <option value={value}>{text}</option>)}
        </select>
        <button type="button" class="do" onClick={refresh}>Refresh</button>
      </div>
    </div>
  );
}

/** The first click on a count sorts the largest value to the top. */
function Heading({ column, sort }: { readonly column: string; readonly sort: string }): JSX.Element {
  const order = sort === column ? "ascending" : sort === `-${column}` ? "descending" : undefined;
  const next = (order ? order === "ascending" : isCounted(column)) ? `-${column}` : column;

  return (
    <th scope="col" class={isCounted(column) ? "n" : ""} aria-sort={order}>
      <button type="button" onClick={() => setParams({ sort: next })}>{column}</button>
    </th>
  );
}

/** Returns the loader for a period, and a function that discards its results and reloads the list. */
function useLoader(period: Period): [ActivityLoader, () => void] {
  const [attempt, setAttempt] = useState(0);
  const [, redraw] = useState({});
  const loader = useMemo(() => new ActivityLoader(period, () => redraw({})), [period, attempt]);
  useEffect(() => () => loader.stop(), [loader]);

  const refresh = (): void => {
    setAttempt(attempt + 1);
    void withReload(Promise.resolve());
  };
  return [loader, refresh];
}

interface Props {
  readonly list: HostList;
  readonly isOutdated: boolean;
  retire(host: Host): void;
}

export function HostTable({ list, isOutdated, retire }: Props): JSX.Element {
  const { params } = page.search;
  const { sort = DEFAULT_SORT } = params;
  const period = (Object.keys(PERIODS) as Period[]).find((one) => one === params.period) ?? "1h";
  const [loader, refresh] = useLoader(period);
  const [limit, setLimit] = useState(PAGE_SIZE);
  const [queriesSites, setQueriesSites] = useState(false);

  const found = sorted(filtered(list.hosts, params), sort, (host) => loader.get(host));
  const visible = found.slice(0, limit);
  const mayQuery = (host: Host): boolean => queriesSites || !host.site;
  const wanted = (isCounted(sort) ? found : visible).filter(mayQuery);
  const pending = wanted.filter((host) => !loader.get(host));
  useEffect(() => loader.expire(), [list]);
  useEffect(() => void loader.load(wanted));
  const countedAt = Math.min(...visible.map((host) => loader.get(host)?.range.to ?? Infinity));

  const [failure] = loader.failures;
  // An administrator gets the list without naming a tenant, but queries and changes need one.
  if (failure?.includes("org id")) return <TenantForm />;

  return (
    <>
      <Toolbar hosts={list.hosts} period={period} refresh={refresh} />
      {failure && <p class="error" role="alert">
        Failed to load volumes or errors: {withCode(failure)} <button type="button" class="do" onClick={refresh}>Retry</button>
      </p>}
      {loader.warnings.length > 0 && <PartialResult warnings={loader.warnings} retry={refresh} />}
      {!found.every(mayQuery) && <p>
        Volumes and errors at sites are loaded on request, because the queries cross their links.{" "}
        <button type="button" class="do" onClick={() => setQueriesSites(true)}>Query sites</button>
      </p>}
      {isCounted(sort) && pending.length > 0
        && <p role="status">Counting {many(pending.length, "more host")}. The order may change.</p>}
      <table aria-busy={pending.length > 0}>
        <thead>
          <tr>
            {SORTABLE.map((column) => <Heading column={column} sort={sort} />)}
            <th scope="col" class="trend">trend</th>
            <th scope="col" class="retire"><span class="unseen">actions</span></th>
          </tr>
        </thead>
        {visible.map((host) => (
          <HostRow key={`${host.tenant}/${keyOf(host)}`} host={host} period={period}
            activity={loader.get(host)} isRequested={mayQuery(host)} isOutdated={isOutdated} retire={retire} />
        ))}
      </table>
      <div class="hosts-end">
        <p role="status">
          {found.length ? `Showing ${grouped(visible.length)} of ${many(found.length, "host")}.` : "No hosts match."}
        </p>
        {countedAt < Infinity && <p>Counted at {brief(countedAt)}.</p>}
        {found.length > limit && <button type="button" class="do" onClick={() => setLimit(limit + PAGE_SIZE)}>Show more</button>}
        <TableDownload name="hosts" rows={(_, warn) => {
          warningsOf(list).forEach((warning) => warn(warning));
          return csvRows(found, found.filter(mayQuery), period, warn);
        }} />
      </div>
    </>
  );
}
