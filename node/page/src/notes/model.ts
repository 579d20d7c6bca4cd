// Fetches the node's notes on a search that probably does not mean what was typed, and applies their corrections.

import type { Filters } from "../address";
import { ask, bounds } from "../api";
import { fromLogQL } from "../from-logql";
import { isLogQL } from "../query";

export interface SearchNote {
  /** The text of the search stage that the note is about. */
  readonly search: string;
  /** Untrusted text, with code in backticks. */
  readonly message: string;
  /** A replacement for `search`, or a complete LogQL query. */
  readonly correction?: string;
}

/** Whether the text of the search box has terms that the node can check. */
export const hasSearchTerms = (text: string): boolean => (isLogQL(text) ? text.includes("__search__") : text.trim() !== "");

/** Returns undefined if the request fails or is cancelled, because notes are optional. */
export function fetchNotes(query: string, from: number, to: number, signal: AbortSignal): Promise<SearchNote[] | undefined> {
  return ask<{ data?: SearchNote[] }>("loki/api/v1/search_notes", { query, ...bounds(from, to) }, signal)
    .then(({ data }) => data)
    .catch(() => undefined);
}

/** The corrected search, or undefined if the correction replaces something other than the text of the search box. */
export function correctedSearch({ search, correction }: SearchNote, { text, kept }: Filters): Filters | undefined {
  if (!correction) return undefined;

  // A query already includes the filters. Pasted JSON also starts with a brace.
  if (correction.startsWith("{") && isLogQL(correction)) return fromLogQL(correction);

  return search === text.trim() ? { text: correction, kept } : undefined;
}
