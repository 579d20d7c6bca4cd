// The list of hosts as `GET /hosts` returns it, and the searches for a host's lines.

import { hub, type WarningFields } from "../api";
import { fieldName } from "../charts/measure";
import { ofSite, type Kept } from "../query";
import { DAY, last, lasted, SECOND, type Range } from "../when";

export const STATES = ["silent", "degraded", "healthy", "revoked"] as const;

export interface Problem {
  readonly kind: string;
  readonly description: string;
  /** A command. */
  readonly fix: string;
}

export interface Host {
  readonly name: string;
  readonly tenant: string;
  /** On a hub, the site that the host sends to. */
  readonly site: string | null;
  readonly state: (typeof STATES)[number];
  readonly kind: "agent" | "sender";
  /** The label or the structured metadata that has the name. */
  readonly label: string;
  readonly is_metadata: boolean;
  /** Whether the host has its own credential. */
  readonly is_joined: boolean;
  readonly is_relay: boolean;
  readonly version: string;
  readonly last_seen: string | null;
  /** When the last line arrived. Its timestamp can be older. */
  readonly last_line: string | null;
  readonly lag_seconds: number;
  readonly problems: readonly Problem[];
  /** The labels that the node adds to its lines. */
  readonly labels?: Readonly<Record<string, string>>;
  readonly retire_after_seconds?: number | null;
  /** Whether its agent has reported a clean shutdown. */
  readonly is_stopped?: boolean;
}

export interface HostList extends WarningFields {
  /** The hosts that need attention come first. */
  readonly hosts: readonly Host[];
}

/** Hosts at different sites can have the same name. */
export const keyOf = ({ site, name }: Pick<Host, "site" | "name">): string => `${site ?? ""}/${name}`;

/** The label becomes part of queries, and a site could report any text. */
export const labelOf = (host: Host): string => fieldName(host.label) || "host";

/** What is shown beside a host's name, and found by the filter. */
export const notesOf = ({ labels = {}, retire_after_seconds, is_stopped }: Host): string[] => [
  ...Object.entries(labels).map(([name, value]) => `${name}=${value}`),
  ...(is_stopped ? ["shut down"] : []),
  ...(retire_after_seconds ? [`retired after ${lasted(retire_after_seconds * SECOND)} away`] : []),
];

/** A temporary host that was shut down is meant to be silent. */
export const needsAttention = ({ state, is_stopped, retire_after_seconds }: Host): boolean =>
  state === "degraded" || (state === "silent" && !(is_stopped && retire_after_seconds));

export const lastSeen = (host: Host): number | undefined => Date.parse(host.last_seen ?? "") || undefined;

export const ago = (time: number | undefined): string => (time ? `${lasted(Math.max(SECOND, Date.now() - time))} ago` : "never");

export function filtersOf(host: Host): Kept[] {
  const name: Kept = { name: labelOf(host), value: host.name, not: false, source: host.is_metadata ? "line" : "label" };

  return host.site || hub.hasSites ? [ofSite(host.site ?? ""), name] : [name];
}

/** The estimated timestamp of the newest line, or NaN if none has arrived. */
export const newestLineTime = (host: Host): number => Date.parse(host.last_line ?? "") - host.lag_seconds * SECOND;

/** A range with the host's last lines, however long ago it stopped. */
export function lastLinesRange(host: Host, now = Date.now()): Range {
  const newest = Math.min(now, newestLineTime(host));

  return newest > DAY ? { words: "", from: newest - DAY, to: now } : last("all", now);
}
