// The list of firing and pending alerts.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Labels } from "../api";
import { searchLink } from "../dashboards/links";
import { grouped } from "../number";
import { may } from "../session";
import { withCode } from "../warning";
import { NewRuleButton } from "./create";
import type { Alert, Overview, Rule } from "./model";
import { FilteredList, Item, labelTexts, LogLines, plural, SearchLink, shortened, Tags, time, Warnings } from "./parts";
import { RuleLink } from "./rules";
import { SilenceDialog } from "./silences";

const rounded = (value: string): string => (value.includes(".") ? String(Number(Number(value).toPrecision(6))) : value);
const stateOf = (alert: Alert): string => (alert.silenced ? "silenced" : alert.state);
const textsOf = (alert: Alert): string[] => [stateOf(alert), alert.labels.alertname ?? "", ...labelTexts(alert.labels), ...Object.values(alert.annotations)];

function AlertItem({ alert, rules, silence }: { alert: Alert; rules: readonly Rule[]; silence(labels: Labels): void }): JSX.Element {
  const { labels, annotations: { summary, ...annotations }, search, receivers, value } = alert;
  // A pending alert has no search of its own yet, so it links to its rule if that is unambiguous.
  const [rule, other] = rules.filter(({ definition }) => definition.alert === labels.alertname);
  const isBuiltIn = !rule && "fix" in annotations;
  const facts = [`since ${time(alert.since)}`, !isBuiltIn && `value ${rounded(value)}`, receivers.length > 0 && !alert.silenced && `notifies ${receivers.join(", ")}`];
  const actions = <>
    {isBuiltIn && labels.host && <a class="do" href={searchLink({ view: "hosts", params: { find: labels.host } })}>Show host</a>}
    {!search && rule && !other && <RuleLink rule={rule} />}
    {search && <SearchLink query={search.query} range={{ words: "", from: Date.parse(search.from), to: Date.parse(search.to) + 1 }}>Show lines</SearchLink>}
    {may("write") && !alert.silenced && <button type="button" class="do" onClick={() => silence(labels)}>Silence</button>}
  </>;
  return (
    <Item state={stateOf(alert)} title={labels.alertname ?? ""} facts={facts} actions={actions}>
      {summary && <p>{isBuiltIn ? withCode(shortened(summary)) : shortened(summary)}</p>}
      {Object.entries(annotations).map(([name, text]) => <p><small>{name}:</small> {shortened(text)}</p>)}
      <Tags texts={labelTexts(labels)} />
      <LogLines lines={alert.lines} />
    </Item>
  );
}

export function ActiveAlerts({ overview, lacksReceivers }: { overview: Overview; lacksReceivers: boolean }): JSX.Element {
  const { alerts, alerts_total: total, groups, now } = overview;
  const [silencing, setSilencing] = useState<Labels>();
  const rules = groups.flatMap((group) => group.rules).filter((rule) => rule.definition.alert);
  const failing = rules.filter((rule) => rule.error).length;
  const empty = rules.length
    ? <><h2>No alerts are firing</h2><p>{plural(rules.length, "alerting rule")} configured.</p></>
    : <><h2>No alerting rules yet</h2><p>A rule notifies you when a search finds too many lines, or none. Alerts about hosts need no rule.</p></>;
  return (
    <>
      {lacksReceivers && rules.length + total > 0 && <Warnings texts={["no receiver is configured, so no notification is sent; see the Receivers tab"]} />}
      {failing > 0 && <Warnings texts={[`${plural(failing, "rule")} could not be fully evaluated, so alerts may be missing; see the Rules tab`]} />}
      {total > alerts.length && <Warnings texts={[`only ${grouped(alerts.length)} of ${grouped(total)} alerts are listed`]} />}
      <FilteredList items={alerts} noun="alerts" texts={textsOf} empty={empty} action={<NewRuleButton />}
        render={(alert) => <AlertItem key={JSON.stringify(alert.labels)} alert={alert} rules={rules} silence={setSilencing} />} />
      {silencing && <SilenceDialog labels={silencing} now={now} close={() => setSilencing(undefined)} />}
    </>
  );
}
