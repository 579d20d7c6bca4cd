// The list of rules, with failing ones first.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change } from "../api";
import { FormDialog } from "../form-dialog";
import { page } from "../page";
import { may } from "../session";
import { fromExpression } from "./condition";
import { NewRuleButton } from "./create";
import { ruleName, type Group, type Rule } from "./model";
import { DocsLink, FilteredList, Item, labelTexts, SearchLink, shortened, Tags, Warnings } from "./parts";
import { withReload } from "./requests";

interface Entry {
  group: Group;
  rule: Rule;
}

const STATES = { error: "error", firing: "firing", pending: "pending", unknown: "new", inactive: "ok" };
const stateOf = (rule: Rule): string => STATES[rule.error ? "error" : rule.state];
const rank = ({ rule }: Entry): number => Object.values(STATES).indexOf(stateOf(rule));
const placeOf = ({ namespace, name }: Group): Record<string, string> => ({ namespace, group: name });
const textsOf = ({ group, rule }: Entry): string[] =>
  [stateOf(rule), group.namespace, group.name, ruleName(rule.definition), rule.definition.expr, ...labelTexts(rule.definition.labels)];

/** The warnings that all of several alerting rules have, which are shown only once. */
function sharedWarnings(entries: readonly Entry[]): string[] {
  const [first = [], ...others] = entries.filter(({ rule }) => rule.definition.alert).map(({ rule }) => rule.warnings);
  return others.length ? first.filter((warning) => others.every((warnings) => warnings.includes(warning))) : [];
}

/** Opens the lines that a rule counts, or else the chart of its expression. */
export function RuleLink({ rule }: { rule: Rule }): JSX.Element {
  const condition = fromExpression(rule.definition.expr);
  return typeof condition === "string" ? <SearchLink query={condition}>Show chart</SearchLink> : <SearchLink query={condition.search}>Show lines</SearchLink>;
}

function RuleItem({ group, rule, shared, remove }: Entry & { shared: readonly string[]; remove(): void }): JSX.Element {
  const { definition } = rule;
  const facts = [
    definition.record && "recording rule",
    `${group.namespace} / ${group.name}`,
    `every ${group.interval}`,
    definition.for !== null && `for ${definition.for}`,
    rule.state === "unknown" && "not evaluated yet",
    group.from_file && "from a file, read-only",
  ];
  const actions = <>
    <RuleLink rule={rule} />
    {may("write") && !group.from_file && <>
      <button type="button" class="do" onClick={() => page.go({ params: { tab: "rules", ...placeOf(group), rule: rule.id } })}>Edit</button>
      <button type="button" class="do" onClick={remove}>Delete</button>
    </>}
  </>;
  return (
    <Item state={stateOf(rule)} title={ruleName(definition)} facts={facts} actions={actions}>
      <code>{shortened(definition.expr)}</code>
      <Tags texts={labelTexts({ ...group.labels, ...definition.labels })} />
      {rule.error && <p class="error">{shortened(rule.error)}</p>}
      <Warnings texts={rule.warnings.filter((warning) => !shared.includes(warning))} />
    </Item>
  );
}

function DeleteDialog({ group, rule, close }: Entry & { close(): void }): JSX.Element {
  const send = (): Promise<void> => withReload(change("DELETE", "alerts/rules", undefined, { ...placeOf(group), id: rule.id }));
  return (
    <FormDialog title={`Delete ${shortened(ruleName(rule.definition))}?`} action="Delete rule" submit={send} close={close}>
      <p>{rule.definition.alert ? "Its firing alerts will be resolved." : "Rules that use its series will fail."} This cannot be undone.</p>
    </FormDialog>
  );
}

export function Rules({ groups }: { groups: readonly Group[] }): JSX.Element {
  const [deleting, setDeleting] = useState<Entry>();
  const entries = groups.flatMap((group) => group.rules.map((rule) => ({ group, rule }))).sort((one, other) => rank(one) - rank(other));
  const shared = sharedWarnings(entries);
  return (
    <>
      <Warnings texts={shared} />
      <FilteredList items={entries} noun="rules" texts={textsOf} action={<NewRuleButton />}
        empty={<><h2>No rules yet</h2><p>Rules are created from a search, or loaded from files.</p><DocsLink heading="loading-rules">How to load rule files</DocsLink></>}
        render={(entry) => <RuleItem key={JSON.stringify([placeOf(entry.group), entry.rule.id])} {...entry} shared={shared} remove={() => setDeleting(entry)} />} />
      {deleting && <DeleteDialog {...deleting} close={() => setDeleting(undefined)} />}
    </>
  );
}
