// The form that asks for the tenant on a multi-tenant node.

import type { JSX } from "preact";
import { tenant } from "./api";
import { page } from "./page";

export function TenantForm(): JSX.Element {
  const submit = (event: Event): void => {
    event.preventDefault();
    tenant.name = String(new FormData(event.currentTarget as HTMLFormElement).get("tenant") ?? "");
    page.go({});
  };
  return <form onSubmit={submit}><label>Tenant <input name="tenant" class="tenant" placeholder="Tenant ID" autofocus /></label></form>;
}
