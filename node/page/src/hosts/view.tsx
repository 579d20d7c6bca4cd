// The Hosts view. It polls the node's list of hosts, which decides the state of each one.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Warnings } from "../alerts/parts";
import { usePolled, withReload } from "../alerts/requests";
import { change, hub, type WarningFields } from "../api";
import { searchLink } from "../dashboards/links";
import { FormDialog } from "../form-dialog";
import { oneLine } from "../line";
import { grouped, many } from "../number";
import { isOutdated, Refreshed } from "../refreshed";
import { session } from "../session";
import { needsAttention, type Host, type HostList } from "./model";
import { HostTable } from "./table";

/** The list of a large fleet has megabytes, and agents report only every 30 seconds. */
const POLL_MS = 15_000;
/** A hub fetches the lists of its sites over their links. */
const HUB_POLL_MS = 300_000;
/** Further warnings are collapsed. A hub has one for each site that is offline. */
const WARNINGS_MAX = 3;
const INVITE = "grapevine host invite";
const JOIN = "sudo grapevine agent join";

function headline({ hosts, warnings }: HostList): string {
  const active = hosts.filter(({ state }) => state !== "revoked");
  const unhealthy = active.filter(needsAttention).length;
  const healthy = active.filter(({ state }) => state === "healthy").length;

  if (unhealthy) return `${grouped(unhealthy)} of ${many(active.length, "host")} ${unhealthy === 1 ? "needs" : "need"} attention`;
  if (healthy) return `${many(healthy, "host is", "hosts are")} healthy`;
  if (hosts.length) return "No active hosts";
  return warnings?.length ? "No hosts are listed" : "No hosts yet";
}

function ListWarnings({ texts }: { readonly texts: readonly string[] }): JSX.Element {
  const others = texts.slice(WARNINGS_MAX);

  return (
    <>
      <Warnings texts={texts.slice(0, WARNINGS_MAX)} />
      {others.length > 0
        && <details><summary class="warn">{many(others.length, "more warning")}</summary><Warnings texts={others} /></details>}
    </>
  );
}

function FirstHost(): JSX.Element {
  return (
    <div class="first-host">
      <p>To add a host, create a token on the server:</p>
      <pre>{INVITE}</pre>
      <p>Then run this command on the host, with that token:</p>
      <pre>{JOIN}</pre>
      <p>Syslog devices and other senders appear when their first line with a host name arrives.</p>
      <a class="do" href={searchLink({ view: "manual", page: "hosts" })}>Read more about hosts</a>
    </div>
  );
}

interface RetireProps {
  readonly host: Host;
  /** Receives the warnings of the change, such as the nodes that it has not reached. */
  warn(texts: readonly string[]): void;
  close(): void;
}

function RetireDialog({ host, warn, close }: RetireProps): JSX.Element {
  async function retire(): Promise<void> {
    const response = await change("DELETE", `hosts/${encodeURIComponent(host.name)}`);
    warn((JSON.parse(response) as WarningFields).warnings ?? []);
  }

  return (
    <FormDialog title={`Retire ${oneLine(host.name)}?`} action="Retire" submit={() => withReload(retire())} close={close}>
      <p>The host leaves the list, and its alerts end. Its stored lines are kept.</p>
      <p>
        {host.is_joined ? "Its credential is revoked, so it must join again to send logs." : "It returns if it sends logs again."}
      </p>
    </FormDialog>
  );
}

export function HostsView(): JSX.Element {
  const source = usePolled<HostList>("hosts", hub.hasSites ? HUB_POLL_MS : POLL_MS);
  const { data: list, error } = source;
  const [retiring, setRetiring] = useState<Host>();
  const [retireWarnings, setRetireWarnings] = useState<readonly string[]>([]);
  const heading = useRef<HTMLHeadingElement>(null);

  // The button that opened the dialog disappears with its row.
  useLayoutEffect(() => {
    if (!retiring && document.activeElement === document.body) heading.current?.focus({ preventScroll: !retireWarnings.length });
  }, [retiring]);

  return (
    <div class="page status-list hosts">
      {!list && !error && <p role="status">Loading hosts…</p>}
      <Refreshed source={source}>{list && <>
        <h1 ref={heading} tabIndex={-1}>{isOutdated(source) ? "The state of the hosts is unknown" : headline(list)}</h1>
        {list.hosts.length > 0
          && <p class="hint">To add a host, run <code>{INVITE}</code>, and then <code>{JOIN}</code> on the host.</p>}
        <Warnings texts={retireWarnings} />
        <ListWarnings texts={list.warnings ?? []} />
        {list.hosts.length ? <HostTable list={list} isOutdated={isOutdated(source)} retire={setRetiring} /> : <FirstHost />}
        {session.clustered === false && <p class="after"><a class="do" href={searchLink({ view: "cluster" })}>Status of this node</a></p>}
      </>}</Refreshed>
      {retiring && <RetireDialog host={retiring} warn={setRetireWarnings} close={() => setRetiring(undefined)} />}
    </div>
  );
}
