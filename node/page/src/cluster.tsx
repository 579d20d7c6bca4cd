// The cluster view: a health summary, followed by the status of each node.

import type { JSX } from "preact";
import { usePolled, type Polled } from "./alerts/requests";
import { ask, bounds, hub, text } from "./api";
import type { CsvRow } from "./csv";
import { many, size } from "./number";
import { page } from "./page";
import { SERVICE, SITE } from "./query";
import { isOutdated, Refreshed, UnknownBadge } from "./refreshed";
import { TableDownload } from "./table-download";
import { may, mayRead, session } from "./session";
import { DAY } from "./when";

interface Member {
  name: string;
  state: string;
  live: boolean;
  zone: string;
  build: string;
  owned: number;
  fair: number;
  load: {
    head_streams: number; head_bytes: number; packs: number; pack_lines: number; pack_bytes: number; disk_used: number; disk_total: number;
    transfer: { learnt: number; to_learn: number; lacking: number; bytes: number };
  } | null;
  error: string | null;
}

interface Ring {
  cluster: string;
  node: string;
  replication_factor: number;
  members: Member[];
  /** The nodes that are not in the ring although they have not left it. */
  missing_nodes: string[];
  disagreements: { name: string; ring_hash: string }[];
  /** Absent with a shared chunk store. */
  storage?: { under_replicated: number; notices: string[] };
  /** The cluster-wide settings that differ, each with the nodes that do not have its most common value. */
  differing_settings?: Record<string, string[]>;
}

interface Worker {
  name: string;
  about: string;
  state: string;
}

const BADGE_POLL_MS = 30_000;
/** The interval for the figures that change slowly. */
const SLOW_POLL_MS = 60_000;
const AS_JSON = { format: "json" };

/** Shows in the navigation bar how many nodes are down. */
export function NodesDown(): JSX.Element | null {
  const source = usePolled<Ring>("ring", page.search.view === "cluster" ? undefined : BADGE_POLL_MS, { params: AS_JSON });
  if (isOutdated(source)) return <UnknownBadge />;

  const { members = [], missing_nodes = [] } = source.data ?? {};
  const count = members.filter(({ live }) => !live).length + missing_nodes.length;
  return count ? <span class="badge">{count} down</span> : null;
}

/** Days until the disk is full if lines keep coming as in the last day. */
function daysLeft(member: Member, linesADay: number): number | undefined {
  const { load } = member;
  if (!load?.pack_lines || !linesADay) return undefined;
  const daily = linesADay * member.owned * (load.pack_bytes / load.pack_lines);
  return daily > 0 ? (load.disk_total - load.disk_used) / daily : undefined;
}

function state(member: Member): [string, string] {
  if (!member.live) return ["unreachable", "warn"];
  if (member.error) return ["busy", "warn"];
  const { to_learn: all = 0, learnt = 0, lacking = 0 } = member.load?.transfer ?? {};
  if (all > learnt) return [`syncing packs, ${learnt} of ${many(all, "day")}`, "warn"];
  if (lacking) return [`replicating ${many(lacking, "push", "pushes")}`, ""];
  return [member.state === "active" ? "healthy" : member.state, ""];
}

async function countLinesADay(): Promise<number> {
  const now = Date.now();
  // The sites of a hub do not fill its disk, and the query would cross all their links.
  const query = `{${SERVICE}=~".+"${hub.hasSites ? `, ${SITE}=""` : ""}}`;

  return (await ask<{ entries: number }>("loki/api/v1/index/stats", { query, ...bounds(now - DAY, now) })).entries;
}

/** How full the disk of this node is, 0 to 1, or NaN if it does not say. */
const readDiskUsage = async (): Promise<number> => Number(/^grapevine_disk_used_ratio (\S+)/m.exec(await text("metrics"))?.[1]);

/** The figures beside the main status are left out while they cannot be refreshed. */
const current = <T,>({ data, error }: Polled<T>): T | undefined => (error ? undefined : data);

export function Cluster(): JSX.Element {
  const [isAdmin, isAlone] = [may("admin"), session.clustered === false];
  const ring = usePolled<Ring>("ring", undefined, { params: AS_JSON, isPaused: !isAdmin || isAlone });
  const workers = usePolled<Worker[]>("workers", undefined, { isPaused: !isAdmin });
  const linesADay = current(usePolled("loki/api/v1/index/stats", SLOW_POLL_MS, { request: countLinesADay, isPaused: !mayRead() })) ?? 0;
  const disk = current(usePolled("metrics", SLOW_POLL_MS, { request: readDiskUsage, isPaused: !isAdmin || !isAlone })) ?? Number.NaN;
  const busy = current(workers)?.filter(({ state }) => state !== "waiting");

  return (
    <div class="page">
      <Refreshed source={isAlone ? workers : ring}>
        {!isAlone && !ring.data && !ring.error && (isAdmin ? <p role="status">Loading cluster status…</p>
          : <><h1>Cluster</h1><p>The status of the nodes is visible to users with the <code>admin</code> permission.</p></>)}
        {isAlone && <><h1>Single node</h1>
          <p>This node stores the only copy of each line. A cluster of three nodes stores three copies and keeps working when one node fails. See <code>grapevine cluster --help</code>.{disk >= 0 && ` The disk is ${Math.round(100 * disk)}% full.`}</p></>}
        {ring.data && <Members ring={ring.data} linesADay={linesADay} isOld={isOutdated(ring)} />}
        {linesADay > 0 && <><h2>Ingestion</h2><p>About {many(linesADay, "line")} in the last 24 hours, {(linesADay / 86_400).toLocaleString("en", { maximumSignificantDigits: 2 })} per second.</p></>}
        {busy && <><h2>Background workers</h2><p>{busy.length ? busy.map(({ name, about, state }) => `${name} is ${state} (${about})`).join("; ") : "All workers are idle."}</p></>}
      </Refreshed>
    </div>
  );
}

function Members({ ring, linesADay, isOld }: { readonly ring: Ring; readonly linesADay: number; readonly isOld: boolean }): JSX.Element {
  const silent = ring.members.filter((member) => !member.live);
  const moving = ring.members.filter((member) => member.live && state(member)[1]);
  const versions = new Set(ring.members.map((member) => member.build));
  const count = ring.members.length + ring.missing_nodes.length;
  const up = ring.members.length - silent.length;
  const differing = Object.entries(ring.differing_settings ?? {});
  return (
    <>
      <h1>{isOld ? "The state of the cluster is unknown" : up < count ? `${up} of ${count} nodes are up` : `${count === 1 ? "The only node is" : `All ${count} nodes are`} up${moving.length || differing.length || ring.storage?.under_replicated ? "" : " and healthy"}`}</h1>
      <p>The replication factor is {ring.replication_factor}.{silent.length > 0 && ` ${silent.map((one) => one.name).join(", ")} cannot be reached. Queries miss any lines that have no other replica.`}
        {ring.disagreements.length > 0 && ` The ring differs on ${ring.disagreements.map((one) => one.name).join(", ")}. If this persists, check for a network partition.`}
        {versions.size > 1 && " Nodes run different versions. New features become available once all nodes are upgraded."}</p>
      {ring.missing_nodes.map((name) => <p key={name} class="warn">{name} is missing. Start it, or run <code>grapevine cluster forget {name}</code> if it is permanently lost.</p>)}
      {differing.map(([setting, nodes]) => <p key={setting} class="warn">The setting <code>{setting}</code> differs on {nodes.join(", ")}. Set the same value on all nodes.</p>)}
      {ring.storage?.notices.map((notice) => <p key={notice}>{notice}</p>)}
      <table class="stacked">
        <thead><tr><th scope="col">node</th><th scope="col">state</th><th scope="col">disk used</th><th scope="col" class="n">full in</th><th scope="col" class="n">stored</th><th scope="col" class="n">ring ownership</th><th scope="col">zone</th><th scope="col">version</th></tr></thead>
        <tbody>{ring.members.map((member) => {
          const [says, kind] = state(member);
          const used = member.load ? Math.round((100 * member.load.disk_used) / Math.max(1, member.load.disk_total)) : undefined;
          const days = daysLeft(member, linesADay);
          return (
            <tr key={member.name}>
              <td><b>{member.name}</b>{member.name === ring.node && <small> this node</small>}</td>
              <td class={kind}>{isOld && "was "}{says}</td>
              <td data-label="disk used">{used !== undefined && <>{used}%<svg class="used" viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true"><rect width={used} height="1" /></svg></>}</td>
              <td data-label="full in" class={`n ${days !== undefined && days < 30 ? "warn" : ""}`}>{days === undefined ? null : days > 3650 ? "over 10 years" : `about ${many(Math.floor(days), "day")}`}</td>
              <td class="n" data-label="stored">{member.load && size(member.load.pack_bytes + member.load.head_bytes)}</td>
              <td class="n" data-label="ring ownership">{Math.round(100 * member.owned)}%</td>
              <td data-label="zone">{member.zone || null}</td>
              <td data-label="version">{member.build}</td>
            </tr>
          );
        })}</tbody>
      </table>
      <TableDownload name="nodes" rows={() => csvRows(ring, linesADay)} />
    </>
  );
}

function csvRows({ members }: Ring, linesADay: number): CsvRow[] {
  const rows = members.map((member): CsvRow => {
    const { name, load, owned, zone, build } = member;
    return [name, state(member)[0], load?.disk_used, load?.disk_total, daysLeft(member, linesADay), load && load.pack_bytes + load.head_bytes, 100 * owned, zone, build];
  });

  return [["node", "state", "disk used (bytes)", "disk size (bytes)", "full in (days)", "stored (bytes)", "ring ownership (%)", "zone", "version"], ...rows];
}
