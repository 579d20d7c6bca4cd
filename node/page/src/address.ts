// Stores the search state in the URL, so that a shared link shows the same results.

import { tenant } from "./api";
import { groupNames } from "./charts/measure";
import { fromTerms } from "./filters";
import type { FoldMode } from "./folding";
import { identity, siteOf, type Line } from "./line";
import { termOf, type Kept, type Source } from "./query";
import { fromLogQL } from "./from-logql";
import type { Sort } from "./sorting";
import { DAY, last, readRange, zone, type Range } from "./when";

const SEARCH_VIEWS = ["lines", "changes", "patterns", "values", "chart"] as const;
export const VIEWS = [...SEARCH_VIEWS, "dashboards", "alerts", "hosts", "sites", "cluster", "manual"] as const;
export type View = (typeof VIEWS)[number];

/** Whether a view shows the results of the search. */
export const isSearchView = (view: View): boolean => SEARCH_VIEWS.some((one) => one === view);
const hasParams = (view: string): boolean => ["dashboards", "alerts", "hosts", "sites", "changes", "chart", "values", "manual"].includes(view);

/** A field that is shown as a column. The width is in characters. */
export interface Column {
  readonly name: string;
  readonly width: number;
}

/** The state of the context view. */
export interface Around {
  /** The line's timestamp in nanoseconds. `id` distinguishes lines with the same timestamp. */
  readonly t: string;
  readonly id: string;
  /** On a hub, the only site that is asked for the line. */
  readonly site: string | undefined;
  readonly scope: "all" | "site" | "host" | "stream";
  /** The search text that filters only the context. */
  readonly text: string;
  readonly isOldestFirst: boolean;
}

export interface Search {
  readonly text: string;
  readonly kept: readonly Kept[];
  readonly range: Range;
  readonly view: View;
  readonly columns: readonly Column[];
  /** Whether long lines are wrapped. */
  readonly whole: boolean;
  readonly fold: FoldMode;
  readonly isOldestFirst: boolean;
  /** The column that the lines are sorted by instead of their time. */
  readonly sort: Sort | undefined;
  readonly live: boolean;
  readonly around: Around | undefined;
  /** The labels or fields whose values are counted, separated by commas. */
  readonly by: string;
  /** The page of the manual. */
  readonly page: string;
  /** The anchor of the heading on that page to scroll to. */
  readonly heading: string;
  /** The URL parameters that belong to the current view, under any name that is not in `RESERVED`. Empty values are omitted. */
  readonly params: Readonly<Record<string, string>>;
}

const RESERVED = new Set("q is not or term t from to view columns whole fold first context_first sort_by live around scope with by page heading zone tenant".split(" "));
const DEFAULT_RANGE = "1h";
export const COLUMN_WIDTH = 16;
const isName = (name: string): boolean => /^[a-zA-Z_]\w*$/.test(name);

/** The default search. */
export function blank(): Search {
  const range = last(DEFAULT_RANGE);
  return { text: "", kept: [], range, view: "lines", columns: [], whole: false, fold: "repeats", isOldestFirst: false, sort: undefined, live: false, around: undefined, by: "", page: "", heading: "", params: {} };
}

/** Whether a search shows the lines of the default search. */
export const isBlank = ({ text, kept, range, view, live, around }: Search): boolean =>
  !text && !kept.length && range.words === DEFAULT_RANGE && view === "lines" && !live && !around;

/** Whether a URL fragment has more than a tenant and a time zone. */
export const hasState = (hash: string): boolean =>
  [...new URLSearchParams(hash.replace(/^#/, "")).keys()].some((name) => name !== "tenant" && name !== "zone");

/** The context of a line. On a hub, it starts with the line's own site. */
export function contextOf(line: Line, id = identity(line)): Around {
  const site = siteOf(line);
  return { t: line.t.replace(/^0+/, ""), id, site, scope: site === undefined ? "all" : "site", text: "", isOldestFirst: true };
}

/** The value of the `around` parameter. */
export const aroundText = ({ t, id, site }: Around): string => `${t}.${id}${site === undefined ? "" : `.${site}`}`;

const keptText = ({ name, value, source }: Kept): string => `${source === "label" ? "" : `${source}.`}${name}:${value}`;

function readKept(text: string, not: boolean): Kept[] {
  const [, source = "label", name = "", value = ""] = /^(?:(line|json|logfmt|any|embedded)\.)?([a-zA-Z_]\w*):([^]*)$/.exec(text) ?? [];
  // Links from earlier releases have the source "embedded" for JSON after a prefix.
  return isName(name) ? [{ name, value, not, source: source === "embedded" ? "any" : (source as Source) }] : [];
}

export type Filters = Pick<Search, "text" | "kept">;

/** The URL parameters for the search text and the clicked filters. */
export function writeFilters({ text, kept }: Filters): string {
  const pairsOf = (one: Kept): string[][] => (one.source === "term"
    ? [["term", termOf(one)]]
    : [[one.not ? "not" : "is", keptText(one)], ...(one.others ?? []).map((value) => ["or", value])]);

  return new URLSearchParams([...(text ? [["q", text]] : []), ...kept.flatMap(pairsOf)]).toString();
}

export function readFilters(given: URLSearchParams): Filters {
  const kept: Kept[] = [];
  for (const [name, value] of given) {
    const previous = kept.at(-1);
    if (name === "is" || name === "not") kept.push(...readKept(value, name === "not"));
    else if (name === "term") kept.push(...fromTerms(value));
    else if (name === "or" && value && previous?.name) {
      kept[kept.length - 1] = { ...previous, others: [...(previous.others ?? []), value] };
    }
  }

  return { text: given.get("q") ?? "", kept };
}

/** Returns the URL fragment. With `isSaved`, a relative range omits its absolute times, so that it ends when the search is opened. */
export function write(search: Search, isSaved = false): string {
  const pairs = [...new URLSearchParams(writeFilters(search))];
  const add = (name: string, value: string | undefined | false): void => {
    if (value) pairs.push([name, value]);
  };
  add("t", search.range.words);
  if (!search.live && !(isSaved && search.range.words)) {
    add("from", new Date(search.range.from).toISOString());
    add("to", new Date(search.range.to).toISOString());
  }
  add("view", search.view !== "lines" && search.view);
  add("columns", search.columns.map(({ name, width }) => `${name}~${width}`).join(","));
  add("whole", search.whole && "1");
  add("fold", search.fold !== "repeats" && search.fold);
  add("first", search.isOldestFirst && "oldest");
  add("sort_by", search.sort && `${search.sort.isDescending ? "-" : ""}${search.sort.name}`);
  add("live", search.live && "1");
  if (search.around) {
    add("around", aroundText(search.around));
    add("scope", search.around.scope);
    add("with", search.around.text);
    add("context_first", !search.around.isOldestFirst && "newest");
  }
  add("by", search.by);
  add("page", search.page);
  add("heading", search.view === "manual" && search.heading);
  if (hasParams(search.view)) Object.entries(search.params).forEach(([name, value]) => add(name, !RESERVED.has(name) && value));
  add("zone", zone.name);
  add("tenant", tenant.name);
  return new URLSearchParams(pairs).toString();
}

function readColumns(text: string): Column[] {
  const columns = text.split(",").map((part) => part.split("~"));
  return columns.filter(([name]) => isName(name ?? "")).slice(0, 20)
    .map(([name = "", width]) => ({ name, width: Math.min(200, Math.max(4, Number(width) || COLUMN_WIDTH)) }));
}

/** Parses a URL fragment. With `isFresh`, a relative range ends now instead of at the time in the URL. */
export function read(hash: string, isFresh: boolean): Search {
  const given = new URLSearchParams(hash.replace(/^#/, ""));
  const get = (name: string): string => given.get(name) ?? "";
  zone.name = isZone(get("zone")) ? get("zone") : "";
  tenant.name = get("tenant");
  const words = get("t");
  const [from, to] = [Date.parse(get("from")), Date.parse(get("to"))];
  const isRange = from < to && to - from < 100 * 365 * DAY;
  const asked = readRange(words || DEFAULT_RANGE)[0]?.range ?? last(DEFAULT_RANGE);
  const [t = "", id = "", ...site] = get("around").split(".");
  const scope = (["site", "host", "stream"] as const).find((one) => one === get("scope")) ?? "all";
  const [, minus, sortName] = /^(-?)(\w+)$/.exec(get("sort_by")) ?? [];
  return {
    ...(get("simple") ? fromLogQL(get("q")) : readFilters(given)),
    range: isRange && !(isFresh && words) ? { words, from, to } : asked,
    view: VIEWS.find((view) => view === get("view")) ?? "lines",
    columns: readColumns(get("columns")),
    whole: get("whole") === "1",
    fold: (["similar", "off"] as const).find((one) => one === get("fold")) ?? "repeats",
    isOldestFirst: get("first") === "oldest",
    sort: sortName ? { name: sortName, isDescending: Boolean(minus) } : undefined,
    live: get("live") === "1",
    around: /^\d{1,19}$/.test(t) ? { t, id, site: site.length ? site.join(".") : undefined, scope, text: get("with"), isOldestFirst: get("context_first") !== "newest" } : undefined,
    by: groupNames(get("by")).join(),
    page: get("page"),
    heading: get("heading"),
    params: hasParams(get("view")) ? Object.fromEntries([...given].filter(([name]) => !RESERVED.has(name))) : {},
  };
}

export function isZone(name: string): boolean {
  if (!name) return false;
  try {
    new Intl.DateTimeFormat("en", { timeZone: name });
    return true;
  } catch {
    return false;
  }
}
