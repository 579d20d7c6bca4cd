// The time range, filters and refresh interval of a dashboard. URL parameters override the saved defaults.

import type { Search } from "../address";
import { fieldName } from "../charts/measure";
import type { Kept } from "../query";
import { readRange, typedRange, type Range } from "../when";
import type { Settings } from "./model";

const REFRESH_SECONDS_MIN = 5;
const REFRESH_SECONDS_MAX = 86_400;

/** A duration such as `6h`, or an ISO 8601 interval. */
export const formatRange = ({ words, from, to }: Range): string => words || [from, to].map((at) => new Date(at).toISOString()).join("/");

/** The forms in which a range can be saved. The first one has the same lines, which a relative range has only while it is recent. */
export function savedForms(range: Range, now: number): string[] {
  return range.words && typedRange(range, now) === range.words ? [range.words] : [formatRange({ ...range, words: "" }), range.words].filter(Boolean);
}

export function parseRange(text: string, now: number): Range | undefined {
  if (!text.trim()) return undefined;
  const [from = NaN, to = NaN] = text.split("/").map(Date.parse);
  const range = from < to ? { words: "", from, to } : readRange(text, now)[0]?.range;
  return range && range.from < range.to ? range : undefined;
}

function parseFilters(json: string): Kept[] | undefined {
  try {
    return (JSON.parse(json) as Kept[]).map(({ name, value, not, source = "label" }) => ({ name: fieldName(name), value: String(value), not: Boolean(not), source }));
  } catch {
    return undefined;
  }
}

export function readSettings(params: Search["params"], defaults: Settings): Settings {
  const seconds = /^\d+$/.test(params.refresh ?? "") ? Number(params.refresh) : defaults.refresh_seconds;
  return {
    range: params.range || defaults.range,
    refresh_seconds: seconds && Math.min(REFRESH_SECONDS_MAX, Math.max(REFRESH_SECONDS_MIN, seconds)),
    filters: parseFilters(params.filters ?? "") ?? defaults.filters,
  };
}
