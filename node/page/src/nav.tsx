// The navigation bar: links to the main views, the theme switch and the user.

import type { ComponentChildren, JSX } from "preact";
import { isSearchView, write, type View } from "./address";
import { page } from "./page";
import { Account } from "./session";
import { currentTheme, setTheme, THEMES, type Theme } from "./theme";

const THEME_NAMES: Readonly<Record<Theme, string>> = { system: "System", light: "Light", dark: "Dark" };

/** A link that keeps the search, so that the user can return to it. */
function Tab({ view, children }: { view: View; children: ComponentChildren }): JSX.Element {
  const { search } = page;
  const changes = { view, live: false, around: undefined, params: {} };
  const isCurrent = view === (isSearchView(search.view) ? "lines" : search.view);
  const open = (event: MouseEvent): void => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    page.go(changes);
  };
  return <a href={`#${write({ ...search, ...changes })}`} aria-current={isCurrent ? "page" : undefined} onClick={open}>{children}</a>;
}

export function NavBar(): JSX.Element {
  return (
    <div class="navbar">
      <a class="name" href="./">Grapevine</a>
      <nav aria-label="Main">
        <Tab view="lines">Search</Tab>
        <Tab view="dashboards">Dashboards</Tab>
        <Tab view="alerts">Alerts</Tab>
        <Tab view="cluster">Cluster</Tab>
        <Tab view="manual">Docs</Tab>
      </nav>
      <select aria-label="Theme" value={currentTheme()} onChange={(event) => setTheme(event.currentTarget.value as Theme)}>
        {THEMES.map((theme) => <option key={theme} value={theme}>{THEME_NAMES[theme]} theme</option>)}
      </select>
      <Account />
    </div>
  );
}
