// The query history: recent searches, which are stored in the browser for each user and tenant.

import type { JSX } from "preact";
import { readFilters, writeFilters } from "./address";
import { tenant } from "./api";
import { describeFilter } from "./filters";
import { Menu } from "./menu";
import { page } from "./page";
import { session } from "./session";
import { load, store } from "./storage";

const ENTRIES_MAX = 50;
/** Longer searches are not stored, so that the history stays far below the storage quota. */
const ENTRY_LENGTH_MAX = 10_000;

const storageKey = (): string => `history.${JSON.stringify([session.user, tenant.name])}`;

function entries(): string[] {
  const stored = load(storageKey());
  return Array.isArray(stored) ? stored.filter((entry) => typeof entry === "string") : [];
}

/** Moves the current search to the top of the history. */
export function recordSearch(): void {
  const entry = writeFilters(page.search);
  if (!entry || entry.length > ENTRY_LENGTH_MAX) return;
  store(storageKey(), [entry, ...entries().filter((other) => other !== entry)].slice(0, ENTRIES_MAX));
}

function Entries(): JSX.Element {
  const searches = entries().map((entry) => readFilters(new URLSearchParams(entry)));
  if (!searches.length) return <p>Your recent searches will appear here.</p>;
  return (
    <>
      <ul aria-label="Recent searches">
        {searches.map(({ text, kept }) => (
          <li><button type="button" title={text} onClick={() => page.go({ text, kept, around: undefined })}>
            {kept.map((filter) => <><mark>{describeFilter(filter)}</mark> </>)}<code>{text}</code>
          </button></li>
        ))}
      </ul>
      <button type="button" class="do" onClick={() => store(storageKey(), undefined)}>Clear history</button>
    </>
  );
}

export const History = (): JSX.Element => <Menu class="history" label="History"><Entries /></Menu>;
