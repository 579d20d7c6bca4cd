// The Alerts view. The URL parameter `tab` selects a list, and `rule`, `namespace` and `group` open the rule editor.

import type { JSX } from "preact";
import { page } from "../page";
import { Refreshed } from "../refreshed";
import { may } from "../session";
import { ActiveAlerts } from "./active";
import { RuleEditor } from "./editor";
import { EndedAlerts } from "./ended";
import type { Overview, Receiver } from "./model";
import { Receivers } from "./receivers";
import { usePolled } from "./requests";
import { Rules } from "./rules";
import { Silences } from "./silences";

const TABS = ["Active", "Ended", "Rules", "Silences", "Receivers"] as const;

export function AlertsView(): JSX.Element {
  const { params } = page.search;
  const tab = TABS.find((name) => name.toLowerCase() === params.tab) ?? "Active";
  const rules = usePolled<Overview>("alerts/rules");
  const delivery = usePolled<{ receivers: Receiver[]; missing_nodes: string[] }>("alerts/receivers");
  const failing = delivery.data?.receivers.filter(({ health }) => health === "failing" || health === "delayed").length ?? 0;
  const source = tab === "Receivers" ? delivery : rules;

  function content(): JSX.Element | undefined {
    if (tab === "Receivers") return delivery.data && <Receivers receivers={delivery.data.receivers} missingNodes={delivery.data.missing_nodes} />;
    const overview = rules.data;
    if (!overview) return undefined;
    if (tab === "Active") return <ActiveAlerts overview={overview} lacksReceivers={delivery.data?.receivers.length === 0} />;
    if (tab === "Ended") return <EndedAlerts now={overview.now} />;
    if (tab === "Silences") return <Silences now={overview.now} />;
    return params.rule && may("write") ? <RuleEditor key={JSON.stringify(params)} overview={overview} /> : <Rules groups={overview.groups} />;
  }

  return (
    <div class="page alerts">
      <div class="alert-tabs">
        <h1>Alerts</h1>
        <nav aria-label="Alerts">
          {TABS.map((name) => (
            <button type="button" aria-current={name === tab ? "true" : undefined} onClick={() => page.go({ params: { tab: name.toLowerCase() } })}>
              {name}{name === "Receivers" && failing > 0 && <span class="badge">{failing}<span class="unseen"> not delivering</span></span>}
            </button>
          ))}
        </nav>
      </div>
      {/* The list of silences has its own request, and reports its failure. */}
      <Refreshed source={tab === "Silences" && rules.data ? {} : source}>{content() ?? (!source.error && <p role="status">Loading…</p>)}</Refreshed>
    </div>
  );
}
