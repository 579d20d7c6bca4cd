// The navigation bar: links to the main views, and the user.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { isSearchView, write, type View } from "./address";
import { AlertsBadge } from "./alerts/badge";
import { hub, tenant } from "./api";
import { NodesDown } from "./cluster";
import { page } from "./page";
import { Account, hasSession, isLoggedOut, may, mayRead, session } from "./session";
import { TenantSwitch } from "./tenant-form";

function isOffered(view: View): boolean {
  if (view === "sites") return hub.hasSites && (may("read") || may("admin"));
  // The status of a single node is linked from Hosts.
  if (view === "cluster" && mayRead()) return page.search.view === view || (hasSession() && session.clustered !== false);
  if (view === "manual" || mayRead()) return true;
  // Before a login, the search tab leads to the login form.
  return view === "cluster" ? may("admin") : view === "lines" && isLoggedOut();
}

/** A link that keeps the search, so that the user can return to it. */
function Tab({ view, children }: { view: View; children: ComponentChildren }): JSX.Element | null {
  if (!isOffered(view)) return null;
  const { search } = page;
  const changes = { view, live: false, around: undefined, params: {} };
  const isCurrent = view === (isSearchView(search.view) ? "lines" : search.view);
  const open = (event: MouseEvent): void => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    // After a mouse click, Enter must act on the selected line, not on this link.
    if (event.detail > 0) (event.currentTarget as HTMLElement).blur();
    page.go(changes);
  };
  return <a href={`#${write({ ...search, ...changes })}`} aria-current={isCurrent ? "page" : undefined} onClick={open}>{children}</a>;
}

export function NavBar(): JSX.Element {
  // On a phone, the style sheet hides the secondary controls of the whole page until this is set.
  const [isExpanded, setExpanded] = useState(false);

  return (
    <div class="navbar">
      <a class="name" href={tenant.name ? `./#${new URLSearchParams({ tenant: tenant.name })}` : "./"}>Grapevine</a>
      <nav aria-label="Main">
        <Tab view="lines">Search</Tab>
        <Tab view="dashboards">Dashboards</Tab>
        <Tab view="alerts">Alerts<AlertsBadge /></Tab>
        <Tab view="hosts">Hosts</Tab>
        <Tab view="sites">Sites</Tab>
        <Tab view="cluster">Cluster{session.clustered && may("admin") && <NodesDown />}</Tab>
        <Tab view="manual">Docs</Tab>
      </nav>
      <button type="button" class="more-controls" aria-label="More controls" aria-expanded={isExpanded}
        onClick={() => setExpanded(!isExpanded)}>⋯</button>
      <TenantSwitch />
      <Account />
    </div>
  );
}
