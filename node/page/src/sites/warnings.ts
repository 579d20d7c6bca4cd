// Condenses a hub's warnings about its sites, because a large fleet always has some sites offline.

import type { SiteWarning, Warning } from "../warnings";

/** The number of names in a summary. */
const NAMES_MAX = 3;

/** The last warning about each site, sorted by name. */
export function bySite(warnings: readonly Warning[]): SiteWarning[] {
  const latest = new Map(warnings.flatMap(({ about }) => about ?? []).map((one) => [one.site, one]));
  return [...latest.values()].sort((one, other) => (one.site < other.site ? -1 : 1));
}

/** The texts of the warnings that are not about a site. */
export const withoutSites = (warnings: readonly Warning[]): string[] => warnings.filter(({ about }) => !about).map(({ text }) => text);

/** "site a", or "5 sites (a, b, c, …)". */
export function siteNames(names: readonly string[]): string {
  if (names.length === 1) return `site ${names[0]}`;
  return `${names.length} sites (${names.slice(0, NAMES_MAX).join(", ")}${names.length > NAMES_MAX ? ", …" : ""})`;
}

/** One phrase for the absent sites and one for those with other problems. */
export function summarize(sites: readonly SiteWarning[]): string[] {
  const names = (some: readonly SiteWarning[]): string => siteNames(some.map(({ site }) => site));
  const [absent, others] = [sites.filter(({ kind }) => kind === "absent"), sites.filter(({ kind }) => kind !== "absent")];
  return [
    ...(absent.length ? [`no response from ${names(absent)}`] : []),
    ...(others[0] ? [`${names(others)}${others.length > 1 ? " had problems, such as" : ""}: ${others[0].text}`] : []),
  ];
}

/** The warnings, with a summary in place of those about sites. */
export const condensed = (warnings: readonly Warning[]): string[] => [...withoutSites(warnings), ...summarize(bySite(warnings))];
