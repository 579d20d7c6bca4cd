// The signed-in user, the permissions, and logout.

import type { JSX } from "preact";
import { address, ask, change, forgetPassword, hub, listeners, tenant } from "./api";
import { page } from "./page";

interface Session {
  /** Whether the node has an OpenID Connect provider. */
  oidc: boolean;
  user: string | null;
  /** How the user is authenticated: "none" on a node without users, and null before a login. Older nodes omit this field and the next two. */
  method?: "none" | "password" | "ldap" | "token" | "proxy" | "oidc" | null;
  permissions?: readonly string[];
  clustered?: boolean;
  /** Whether the node is a hub. */
  sites?: boolean;
}

export const session: Session = { oidc: false, user: null };
let isLoaded = false;
let requestedTenant: string | undefined;

export const hasSession = (): boolean => isLoaded;

/** Whether the user has a permission. It is false until the session has loaded, so call it while rendering. */
export const may = (permission: string): boolean => isLoaded && (session.permissions?.includes(permission) ?? true);

const RETRY_MS = 5000;
let logoutError = "";

/** Tells the other tabs of a logout. The node cannot see that the browser has forgotten a password, so their tails would go on. */
const logouts = new BroadcastChannel("grapevine-logout");
logouts.onmessage = () => location.reload();

/** Whether the user can search logs. An auditor can search the audit trail. */
export const mayRead = (): boolean => !isLoaded || may("read") || may("audit");

export const isLoggedOut = (): boolean => session.method === null;

let hasEnded = false;

/** Whether the node has stopped accepting the credentials with which this page was loaded. */
export const hasLoginEnded = (): boolean => hasEnded;

listeners.loginRequired = () => {
  if (!isLoaded || isLoggedOut()) return;

  hasEnded = true;
  Object.assign(session, { user: null, method: null, permissions: [] });
  // A live tail would keep trying, and each attempt counts as a failed login.
  if (page.search.live) page.start();
  page.draw();
};

/** Loads the session, unless it was already requested for the current tenant. Permissions depend on the tenant. */
export function syncSession(): void {
  if (requestedTenant !== tenant.name) void loadSession();
}

export async function loadSession(): Promise<void> {
  const name = (requestedTenant = tenant.name);
  try {
    const loaded = await ask<Session>("auth/session");
    if (name === tenant.name) Object.assign(session, loaded);
    hasEnded &&= isLoggedOut();
    hub.hasSites ||= loaded.sites === true;
  } catch (error) {
    // A node of an older release has no such route, and responds with a 4xx status.
    const { status = 0 } = error as { status?: number };
    if (status < 400 || status === 429 || status >= 500) return void setTimeout(() => void loadSession(), RETRY_MS);
  }
  isLoaded = true;
  page.draw();
}

/** Leaves for the provider's login page. The login returns to the current search. */
export function logInWithProvider(): void {
  location.assign(address("auth/login", { fragment: location.hash.slice(1) }));
}

async function logOut(): Promise<void> {
  try {
    if (session.oidc) await change("POST", "auth/logout");
    if (session.method === "password" || session.method === "ldap") await forgetPassword();
    if ((await ask<Session>("auth/session")).user !== null) throw new Error("The browser still sends your credentials. Close it to log out.");
    logouts.postMessage(null);
    // The URL holds the search, which the next user should not see.
    history.replaceState(null, "", location.pathname);
    location.reload();
  } catch (error) {
    logoutError = error instanceof Error ? error.message : String(error);
    page.draw();
  }
}

export function Account(): JSX.Element | null {
  if (session.user === null) return null;
  // A proxy adds these credentials to every request, so only the proxy can end the session.
  const canLogOut = session.method !== "proxy" && session.method !== "token";
  return (
    <div class="account">
      <span title={session.user}>{session.user}</span>
      {canLogOut && <button type="button" onClick={() => void logOut()}>Log out</button>}
      {logoutError && <b class="warn" role="alert">Logout failed. {logoutError}</b>}
    </div>
  );
}
