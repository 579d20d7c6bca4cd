// The number of firing alerts that are not silenced, in the navigation bar.

import type { JSX } from "preact";
import { page } from "../page";
import { isOutdated, UnknownBadge } from "../refreshed";
import { may } from "../session";
import { usePolled } from "./requests";

/** The interval outside the Alerts view. Within it, the badge keeps up with the lists. */
const BACKGROUND_POLL_MS = 15_000;

function Count(): JSX.Element | null {
  const summary = usePolled<{ firing: number; silenced: number }>("alerts/summary", page.search.view === "alerts" ? undefined : BACKGROUND_POLL_MS);
  if (isOutdated(summary)) return <UnknownBadge />;

  const { firing = 0, silenced = 0 } = summary.data ?? {};
  const count = firing - silenced;
  if (!count) return null;

  const detail = ` firing${silenced ? `, and ${silenced} silenced` : ""}`;
  return <span class="badge" title={`${count}${detail}`}>{count > 99 ? "99+" : count}<span class="unseen">{detail}</span></span>;
}

export const AlertsBadge = (): JSX.Element | null => (may("read") ? <Count /> : null);
