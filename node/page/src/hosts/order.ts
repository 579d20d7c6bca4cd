// Filters and sorts the list of hosts.

import type { Activity } from "./activity";
import { lastSeen, notesOf, type Host } from "./model";

/** The choices of the user, which are kept in the URL. `sort` is a column, with `-` before it for descending order. */
export interface Choices {
  readonly find?: string;
  readonly state?: string;
  readonly sort?: string;
}

export const DEFAULT_SORT = "state";

/** Whether a column, or a value of `sort`, needs queries. */
export const isCounted = (column = ""): boolean => /^-?(volume|errors)$/.test(column);

/** Puts `web-9` before `web-10`. It is created on first use, because `Intl` would delay the first lines of a search. */
let collator: Intl.Collator | undefined;

export function filtered(hosts: readonly Host[], { find = "", state }: Choices): Host[] {
  const words = find.toLowerCase().match(/\S+/g) ?? [];
  const textOf = (host: Host): string => {
    const problems = host.problems.flatMap(({ kind, description }) => [kind, description]);

    return [host.name, host.site, host.version, ...notesOf(host), ...problems].join(" ").toLowerCase();
  };

  return hosts.filter((host) => (!state || host.state === state) && words.every((word) => textOf(host).includes(word)));
}

/** Hosts without a value come last in both directions. The state, and equal values, keep the order of the node. */
export function sorted(hosts: readonly Host[], sort: string, activityOf: (host: Host) => Activity | undefined): Host[] {
  const sign = sort.startsWith("-") ? -1 : 1;
  const column = sort.replace(/^-/, "");
  const valueOf = (host: Host, position: number): string | number | undefined => {
    switch (column) {
      case "host": return host.name;
      case "last seen": return lastSeen(host);
      case "version": return host.version || undefined;
      case "volume": return activityOf(host)?.bytes?.total;
      case "errors": return activityOf(host)?.errors?.total;
      default: return position;
    }
  };

  const { compare } = (collator ??= new Intl.Collator("en", { numeric: true }));
  return hosts.map((host, at) => ({ host, value: valueOf(host, at) })).sort(({ value: one }, { value: other }) => {
    if (one === undefined || other === undefined) return Number(one === undefined) - Number(other === undefined);
    return sign * (typeof one === "number" ? one - Number(other) : compare(one, String(other)));
  }).map(({ host }) => host);
}
