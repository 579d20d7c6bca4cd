// Polls the routes behind the summary on the first page.

import type { Overview, Silence } from "../alerts/model";
import { type Polling, usePolled } from "../alerts/requests";
import { hub } from "../api";
import type { HostList } from "../hosts/model";
import { MINUTE, SECOND } from "../when";
import type { ErrorList, ProblemList, Sources } from "./model";

/** The period whose errors are listed. It ends at the node's time, because the browser's clock may be wrong. */
export const PERIOD: string = "24h";

const ALERTS_POLL_MS: number = 15 * SECOND;
/** A request for errors can read the summaries of a month. On a hub, hosts and errors also cross the link of every site. */
const POLL_MS: number = MINUTE;
const HUB_POLL_MS: number = 5 * MINUTE;

export function useSources(isPaused: boolean): Sources {
  const polling: Polling = { isPaused, isCached: true };
  const interval: number = hub.hasSites ? HUB_POLL_MS : POLL_MS;

  return {
    problems: usePolled<ProblemList>("problems", interval, polling),
    alerts: usePolled<Overview>("alerts/rules", ALERTS_POLL_MS, polling),
    hosts: usePolled<HostList>("hosts", interval, polling),
    errors: usePolled<ErrorList>("errors", interval, { ...polling, params: { since: PERIOD } }),
    silences: usePolled<Silence[]>("alertmanager/api/v2/silences", POLL_MS, polling),
  };
}
