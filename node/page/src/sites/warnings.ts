// Parses a hub's warnings about its sites, and condenses them: a large fleet always has some sites offline.

export interface SiteWarning {
  readonly site: string;
  /** "absent" means offline or silent, and "returned" that a live tail has reached the site again. */
  readonly kind: "absent" | "returned" | "problem";
  /** In milliseconds, or NaN if the warning has no such time. */
  readonly lastSeen: number;
  /** The warning without the name of the site. */
  readonly text: string;
}

/** The number of names in a summary. */
const NAMES_MAX = 3;

export function parseWarning(warning: string): SiteWarning | undefined {
  const [, site, rest = ""] = /^site `([^`]+)`(.*)$/s.exec(warning) ?? [];
  if (!site) return undefined;
  // A site's own text follows a colon, so it cannot match these patterns.
  const [, absence, seen = ""] = /^ is (offline|not responding) \(last seen ([^)]*)\)/.exec(rest) ?? [];
  const kind = absence ? "absent" : rest.startsWith(" is connected again") ? "returned" : "problem";
  return { site, kind, lastSeen: Date.parse(seen), text: absence ?? rest.replace(/^:? /, "") };
}

/** The last warning about each site, sorted by name. */
export function bySite(warnings: Iterable<string>): SiteWarning[] {
  const latest = new Map([...warnings].flatMap((warning) => parseWarning(warning) ?? []).map((one) => [one.site, one]));
  return [...latest.values()].sort((one, other) => (one.site < other.site ? -1 : 1));
}

/** The warnings that are not about a site. */
export const withoutSites = (warnings: Iterable<string>): string[] => [...warnings].filter((warning) => !parseWarning(warning));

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
export const condensed = (warnings: readonly string[]): string[] => [...withoutSites(warnings), ...summarize(bySite(warnings))];
