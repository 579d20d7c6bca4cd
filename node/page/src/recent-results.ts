// Keeps the results of the last few searches, so that going back to one shows the same rows without searching again.

import type { Search } from "./address";
import { tenant } from "./api";
import type { Counts } from "./counts";
import type { Feed } from "./feed";
import type { Line } from "./line";
import { logql } from "./query";

/** Higher limits let the user go further back, and take more memory. The newest results are kept whatever their size. */
const RESULTS_MAX = 5;
const CHARACTERS_MAX = 20_000_000;

export interface Results {
  readonly feed: Feed;
  readonly counts: Counts;
  /** Whether `counts` has finished without an error. */
  readonly isCounted: boolean;
  readonly span: { readonly from: number; readonly to: number } | undefined;
  readonly selected: Line | undefined;
  readonly hasDetails: boolean;
  /** For a live tail, the lines that arrived during its pause, and their number. */
  readonly waiting: Line[];
  readonly came: number;
}

/** Two searches with the same key have the same lines. */
export function resultsKey({ text, kept, range, live, isOldestFirst, columns }: Search): string {
  const period = live ? [columns.length > 0] : [Math.trunc(range.from), Math.trunc(range.to), isOldestFirst];
  return JSON.stringify([tenant.name, logql(text, kept), period]);
}

export class RecentResults {
  /** The newest come first. */
  private entries: (readonly [string, Results])[] = [];

  add(key: string, results: Results): void {
    const entries = [[key, results] as const, ...this.entries.filter(([other]) => other !== key)].slice(0, RESULTS_MAX);
    let characters = 0;

    this.entries = entries.filter(([, { feed }], at) => {
      characters += feed.size;
      return at === 0 || characters <= CHARACTERS_MAX;
    });
  }

  get(key: string): Results | undefined {
    return this.entries.find(([other]) => other === key)?.[1];
  }
}
