// The forms that ask for the tenant on a multi-tenant node, and that change it.

import type { JSX } from "preact";
import { rememberLogin, tenant } from "./api";
import { page } from "./page";

function submit(event: Event): void {
  event.preventDefault();
  tenant.name = String(new FormData(event.currentTarget as HTMLFormElement).get("tenant") ?? "").trim();
  if (tenant.name) void rememberLogin();

  // The results of the previous tenant must not stay visible if the search fails.
  page.feed = page.isEmpty = undefined;
  page.go({ around: undefined });
}

export function TenantForm(): JSX.Element {
  return <form onSubmit={submit}><label>Tenant <input name="tenant" class="tenant" placeholder="Tenant ID" autofocus /></label></form>;
}

/** Shows the selected tenant in the navigation bar. An edit that is not submitted is discarded. */
export function TenantSwitch(): JSX.Element | null {
  if (!tenant.name) return null;

  return (
    <form key={tenant.name} class="tenant-switch" onSubmit={submit} onFocusOut={(event) => event.currentTarget.reset()}>
      <label>Tenant <input name="tenant" class="tenant" defaultValue={tenant.name} required autocapitalize="off" spellcheck={false} /></label>
    </form>
  );
}
