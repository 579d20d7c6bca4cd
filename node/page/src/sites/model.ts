// The status of sites as `GET /sites` returns it, and how the Sites view filters and sorts them.

/** The link states, with those that need attention first. */
const STATES = ["offline", "silent", "online", "invited", "revoked"] as const;

export interface Site {
  readonly name: string;
  readonly state: (typeof STATES)[number];
  readonly last_seen: string | null;
  readonly version: string;
  readonly lag_seconds: number | null;
  readonly forward_error: string | null;
  /** Whether a second installation recently tried to use the token. */
  readonly duplicate: boolean;
  /** How far the clock of the site is ahead, if the hub considers it wrong. */
  readonly clock_skew_seconds: number | null;
  readonly sent_bytes: number;
  readonly received_bytes: number;
}

/** The groups that the summary counts. */
export const GROUPS = ["online", "offline", "silent", "with problems", "invited", "revoked"] as const;

const hasProblem = (site: Site): boolean => Boolean(site.forward_error || site.duplicate || site.clock_skew_seconds);

export const isIn = (site: Site, group: string): boolean => (group === "with problems" ? hasProblem(site) : site.state === group);

/** The columns, with the value that each is sorted by. */
export const COLUMNS = new Map<string, (site: Site) => string | number | null>([
  ["site", (site) => site.name],
  ["link", (site) => 2 * STATES.indexOf(site.state) - Number(hasProblem(site))],
  ["last seen", (site) => (site.state === "online" ? Number.MAX_SAFE_INTEGER : Date.parse(site.last_seen ?? "") || null)],
  ["version", (site) => site.version || null],
  ["forwarding lag", (site) => site.lag_seconds],
  ["received", (site) => site.received_bytes],
  ["sent", (site) => site.sent_bytes],
]);

/** The choices of the user, which are kept in the URL. `sort` is a column, with `-` before it for descending order. */
export interface Choices {
  readonly find?: string;
  readonly group?: string;
  readonly sort?: string;
}

export const DEFAULT_SORT = "link";

/** Puts `shop-9` before `shop-10`, and version 0.9 before 0.10. */
const naturally = new Intl.Collator("en", { numeric: true }).compare;

/** The chosen sites in the chosen order. Sites without a value come last in both directions. */
export function arranged(sites: readonly Site[], { find = "", group, sort = DEFAULT_SORT }: Choices): Site[] {
  const words = find.toLowerCase().split(/\s+/);
  const matches = (site: Site): boolean => words.every((word) => [site.name, site.version, site.forward_error].join(" ").toLowerCase().includes(word));
  const [valueOf, sign] = [COLUMNS.get(sort.replace(/^-/, "")), sort.startsWith("-") ? -1 : 1];
  const compare = (one: Site, other: Site): number => {
    const [a, b] = [valueOf?.(one) ?? null, valueOf?.(other) ?? null];
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    return sign * (typeof a === "number" ? a - Number(b) : naturally(a, String(b)));
  };
  return sites.filter((site) => (!group || isIn(site, group)) && matches(site)).sort((one, other) => compare(one, other) || naturally(one.name, other.name));
}
