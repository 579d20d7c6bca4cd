// The Sites view. It polls the hub's own record of its sites, which sends nothing over their links.

import { h, type JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { blank, write } from "../address";
import { usePolled } from "../alerts/requests";
import { oneLine } from "../line";
import { many, size } from "../number";
import { page } from "../page";
import { ofSite } from "../query";
import { Refreshed } from "../refreshed";
import { mayRead } from "../session";
import { TableDownload } from "../table-download";
import { brief, lasted, rfc3339 } from "../when";
import type { Site } from "./model";

/** What `fleet.tsx` uses of the main bundle. If it imported these, the first visit would need another request. */
const shared = {
  h, brief, lasted, many, oneLine, rfc3339, size, TableDownload,
  logsOf: (site: string): string | undefined => (mayRead() ? `#${write({ ...blank(), kept: [ofSite(site)] }, true)}` : undefined),
  setParams: (params: Record<string, string>): void => page.go({ params: { ...page.search.params, ...params } }, true),
};

export type Shared = typeof shared;

export function SitesView(): JSX.Element {
  const [code, setCode] = useState<typeof import("./fleet") | null>();
  useEffect(() => void import("./fleet").then(setCode, () => setCode(null)), []);
  const source = usePolled<{ sites: Site[] }>("sites");
  const { data, error } = source;
  return (
    <div class="page status-list sites">
      {code === null ? <p class="error" role="alert">Failed to load this view. Reload the page.</p> : <Refreshed source={source}>
        {code && data ? <code.Fleet shared={shared} sites={data.sites} params={page.search.params} /> : !error && <p role="status">Loading sites…</p>}
      </Refreshed>}
    </div>
  );
}
