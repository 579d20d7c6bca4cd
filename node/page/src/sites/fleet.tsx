// The summary and the table of the Sites view. This file is loaded on demand, and imports no code of the main bundle.
/** @jsxRuntime classic */
/** @jsx h */

import type { h } from "preact";
import type { CsvRow } from "../csv";
import { arranged, COLUMNS, DEFAULT_SORT, GROUPS, isIn, type Choices, type Site } from "./model";
import type { Shared } from "./view";

interface Props {
  readonly shared: Shared;
  readonly sites: readonly Site[];
  readonly params: Choices;
}

const TONES: Readonly<Record<Site["state"], string>> = { online: "good", silent: "warn", offline: "error", invited: "", revoked: "" };
/** These columns are aligned right, and their first click sorts the largest value to the top. */
const AMOUNTS: readonly string[] = ["forwarding lag", "received", "sent"];

function headline(sites: readonly Site[]): string {
  const joined = sites.filter(({ state }) => state !== "invited" && state !== "revoked").length;
  const online = sites.filter(({ state }) => state === "online").length;
  return joined ? `${online} of ${joined} ${joined === 1 ? "site" : "sites"} online` : "No sites have joined";
}

function toolbar({ shared: { h, setParams }, sites, params }: Props): h.JSX.Element {
  const button = (group: string): h.JSX.Element | false => {
    const [count, isChosen] = [sites.filter((site) => !group || isIn(site, group)).length, group === (params.group ?? "")];
    return (count > 0 || isChosen) && <button type="button" aria-pressed={isChosen} onClick={() => setParams({ group })}>{group || "all"} <b>{count}</b></button>;
  };
  return (
    <div class="status-toolbar">
      <input class="input" type="search" value={params.find ?? ""} placeholder="Filter by name, version or error" aria-label="Filter sites"
        onInput={(event) => setParams({ find: event.currentTarget.value })} />
      {["", ...GROUPS].map(button)}
    </div>
  );
}

function heading({ shared: { h, setParams }, params: { sort = DEFAULT_SORT } }: Props, column: string): h.JSX.Element {
  const isAmount = AMOUNTS.includes(column);
  const order = sort === column ? "ascending" : sort === `-${column}` ? "descending" : undefined;
  const next = (order ? order === "ascending" : isAmount) ? `-${column}` : column;
  return <th scope="col" class={isAmount ? "n" : ""} aria-sort={order}><button type="button" onClick={() => setParams({ sort: next })}>{column}</button></th>;
}

function rows({ h, brief, lasted, logsOf, oneLine, size }: Shared, site: Site): h.JSX.Element {
  const { name, state, lag_seconds: lag, clock_skew_seconds: skew } = site;
  const [seen, logs] = [Date.parse(site.last_seen ?? ""), logsOf(name)];
  const problem = (text: string): h.JSX.Element => <tr><td colSpan={COLUMNS.size} class="problem warn">{text}</td></tr>;
  return (
    <tbody key={name}>
      <tr>
        <th scope="row">{logs ? <a class="do" href={logs} title="Show the logs of this site">{name}</a> : name}</th>
        <td class={`status ${TONES[state]}`}>{state}</td>
        <td data-label="seen" title={seen ? brief(seen) : undefined}>{state === "online" ? "now" : seen ? `${lasted(Math.max(1000, Date.now() - seen))} ago` : null}</td>
        <td data-label="version">{site.version ? oneLine(site.version) : null}</td>
        <td data-label="lag" class="n">{lag === null ? null : lag < 1 ? "none" : lasted(lag * 1000)}</td>
        <td data-label="received" class="n">{site.received_bytes > 0 && size(site.received_bytes)}</td>
        <td data-label="sent" class="n">{site.sent_bytes > 0 && size(site.sent_bytes)}</td>
      </tr>
      {site.forward_error && problem(`Forwarding failed: ${oneLine(site.forward_error)}`)}
      {site.duplicate && problem("Another installation recently tried to connect with the token of this site. Invite it under its own name.")}
      {skew ? problem(`The clock of this site is ${lasted(Math.abs(skew) * 1000)} ${skew > 0 ? "ahead of" : "behind"} that of the hub.`) : null}
    </tbody>
  );
}

function csvRows({ rfc3339 }: Shared, sites: readonly Site[]): CsvRow[] {
  return [
    ["site", "link", "last seen", "version", "forwarding lag (seconds)", "received (bytes)", "sent (bytes)", "forwarding error", "clock skew (seconds)", "duplicate token"],
    ...sites.map((site) => [
      site.name, site.state, site.last_seen && rfc3339(Date.parse(site.last_seen)), site.version, site.lag_seconds,
      site.received_bytes, site.sent_bytes, site.forward_error, site.clock_skew_seconds, site.duplicate ? "yes" : "no",
    ]),
  ];
}

export function Fleet(props: Props): h.JSX.Element {
  const { shared, shared: { h, many, size }, sites, params } = props;
  const total = (field: "sent_bytes" | "received_bytes"): string => size(sites.reduce((sum, site) => sum + site[field], 0));
  const shown = arranged(sites, params);
  return (
    <div>
      <h1>{headline(sites)}</h1>
      <p>Since it started, the hub has received {total("received_bytes")} from its sites and sent {total("sent_bytes")}. To add a site, run <code>grapevine site invite NAME</code>.</p>
      {toolbar(props)}
      <table>
        <thead><tr>{[...COLUMNS.keys()].map((column) => heading(props, column))}</tr></thead>
        {shown.map((site) => rows(shared, site))}
      </table>
      <shared.TableDownload name="sites" rows={() => csvRows(shared, shown)} />
      <p class="after" role="status">{shown.length < sites.length && `Showing ${shown.length} of ${many(sites.length, "site")}.`}</p>
    </div>
  );
}
