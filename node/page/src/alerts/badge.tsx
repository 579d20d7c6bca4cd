// The number of firing alerts, in the navigation bar.

import type { JSX } from "preact";
import { page } from "../page";
import { may } from "../session";
import { usePolled } from "./requests";

/** The interval outside the Alerts view. Within it, the badge keeps up with the lists. */
const BACKGROUND_POLL_MS = 15_000;

function Count(): JSX.Element | null {
  const { data } = usePolled<{ firing: number; silenced: number }>("alerts/summary", page.search.view === "alerts" ? undefined : BACKGROUND_POLL_MS);
  if (!data?.firing) return null;
  const { firing, silenced } = data;
  const detail = ` firing${silenced ? `, ${silenced} silenced` : ""}`;
  return <span class={silenced === firing ? "badge silenced" : "badge"} title={`${firing}${detail}`}>{firing > 99 ? "99+" : firing}<span class="unseen">{detail}</span></span>;
}

export const AlertsBadge = (): JSX.Element | null => (may("read") ? <Count /> : null);
