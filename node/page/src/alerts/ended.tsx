// The list of alerts that have ended.

import type { JSX } from "preact";
import { bounds, tenant } from "../api";
import { type Fetcher, Loader } from "../loader";
import { page } from "../page";
import { lasted, last, SECOND } from "../when";
import { AlertDetails, LinesLink, textsOf } from "./alert-details";
import { Choice } from "./fields";
import type { PastAlert } from "./model";
import { FilteredList, Item, time, Warnings } from "./parts";

const PERIODS = { "24h": "Last 24 hours", "7d": "Last 7 days", "30d": "Last 30 days" } as const;
type Period = keyof typeof PERIODS;
const DEFAULT_PERIOD: Period = "24h";

/** The node looks up the lines of each alert, so a higher limit makes the list slower. */
const ALERTS_MAX: number = 200;

interface History {
  readonly data: { readonly truncated: boolean; readonly alerts: readonly PastAlert[] };
}

function EndedItem({ alert, ended }: { readonly alert: PastAlert; readonly ended: string }): JSX.Element {
  const duration: number = Math.max(SECOND, Date.parse(ended) - Date.parse(alert.since));
  const facts: string[] = [`${time(alert.since)} to ${time(ended)}`, `fired for ${lasted(duration)}`];

  return (
    <Item state="ended" title={alert.labels.alertname ?? ""} facts={facts} actions={<LinesLink alert={alert} />}>
      <AlertDetails alert={alert} isBuiltIn={"fix" in alert.annotations} />
    </Item>
  );
}

async function loadEnded(fetcher: Fetcher, period: Period, now: string): Promise<JSX.Element> {
  const { from, to } = last(period, Date.parse(now));
  // The node's time is from the last poll, so the end is left to the node.
  const { data } = await fetcher<History>("/alerts/history", { start: bounds(from, to).start, limit: ALERTS_MAX });

  return (
    <>
      {data.truncated && <Warnings texts={["only the latest alerts are listed; use `grapevine alert history` for more"]} />}
      <FilteredList
        items={data.alerts.filter(({ ended }) => ended)}
        noun="alerts"
        texts={(alert: PastAlert) => textsOf(alert)}
        empty={<h2>No ended alerts were found in this period</h2>}
        render={(alert) => (
          <EndedItem key={JSON.stringify([alert.labels, alert.since])} alert={alert} ended={alert.ended ?? alert.since} />
        )}
      />
    </>
  );
}

/** `now` is the node's time. */
export function EndedAlerts({ now }: { readonly now: string }): JSX.Element {
  const { params } = page.search;
  const period: Period = (Object.keys(PERIODS) as Period[]).find((one) => one === params.period) ?? DEFAULT_PERIOD;

  return (
    <div class="ended-alerts">
      <Choice label="Period" value={period} options={PERIODS} set={(next) => page.go({ params: { ...params, period: next } })} />
      <Loader inputs={[period, tenant.name, page.turn]} load={(fetcher) => loadEnded(fetcher, period, now)} />
    </div>
  );
}
