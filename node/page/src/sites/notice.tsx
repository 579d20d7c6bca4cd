// The notice above a hub's results: which sites it is waiting for, and which are missing from the results.

import type { JSX } from "preact";
import { hub } from "../api";
import { oneLine } from "../line";
import { page } from "../page";
import { brief } from "../when";
import { bySite, siteNames, summarize } from "./warnings";

type Item = readonly [site: string, detail: string];

function SiteList({ tone, summary, items }: { tone: "warn" | ""; summary: string; items: readonly Item[] }): JSX.Element | null {
  if (!items.length) return null;
  return (
    <details>
      <summary class={tone}>{oneLine(summary.charAt(0).toUpperCase() + summary.slice(1))}</summary>
      <ul tabIndex={0} aria-label="Sites">{items.map(([site, detail]) => <li key={site}><b>{site}</b> {oneLine(detail)}</li>)}</ul>
    </details>
  );
}

export function SitesNotice(): JSX.Element | null {
  const pending = page.feed?.pending ?? [];
  const missing = page.liveGaps ?? bySite(page.warnings);
  if (!hub.hasSites && !missing.length) return null;
  const details = missing.map(({ site, text, lastSeen }): Item => [site, lastSeen ? `${text}, last seen ${brief(lastSeen)}` : text]);
  return (
    <div class="sites-notice" role="status">
      <SiteList tone="warn" summary={summarize(missing).join("; ")} items={details} />
      <SiteList tone="" summary={`Waiting for ${siteNames(pending)}`} items={pending.map((site) => [site, ""])} />
    </div>
  );
}
