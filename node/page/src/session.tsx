// Login and logout with OpenID Connect. The session is in a cookie that scripts cannot read.

import type { JSX } from "preact";
import { address, ask, change } from "./api";
import { page } from "./page";

interface Session {
  /** Whether the node has an OpenID Connect provider. */
  oidc: boolean;
  user: string | null;
  /** How the user is authenticated: "none" on a node without users, and null before a login. Older nodes omit this field and the next two. */
  method?: "none" | "password" | "token" | "proxy" | "oidc" | null;
  permissions?: readonly string[];
  clustered?: boolean;
}

export const session: Session = { oidc: false, user: null };
let isLoaded = false;

/** Whether the user has a permission. It is false until the session has loaded, so call it while rendering. */
export const may = (permission: string): boolean => isLoaded && (session.permissions?.includes(permission) ?? true);

const RETRY_MS = 5000;
let logoutError = "";

export async function loadSession(): Promise<void> {
  try {
    Object.assign(session, await ask<Session>("auth/session"));
  } catch (error) {
    // A node of an older release has no such route, and responds with a 4xx status.
    const { status = 0 } = error as { status?: number };
    if (status < 400 || status >= 500) setTimeout(() => void loadSession(), RETRY_MS);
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
    await change("POST", "auth/logout");
    location.reload();
  } catch (error) {
    logoutError = error instanceof Error ? error.message : String(error);
    page.draw();
  }
}

export function Account(): JSX.Element | null {
  if (session.user === null) return null;
  return (
    <div class="account">
      <span title={session.user}>{session.user}</span>
      <button type="button" onClick={() => void logOut()}>Log out</button>
      {logoutError && <b class="warn" role="alert" title={logoutError}>Logout failed</b>}
    </div>
  );
}
