// The form that creates or edits a rule.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { change, type Labels } from "../api";
import { readMeasure } from "../charts/measure";
import { page } from "../page";
import { fromExpression, fromSearch, toExpression, type Condition } from "./condition";
import { NEW_RULE } from "./create";
import { DURATION, Field, Pairs, toPairs, type Pair } from "./fields";
import { useExtraction, type Extracted } from "./grouping";
import { ruleName, type Definition, type Group, type Overview, type Rule } from "./model";
import { ErrorText, labelTexts } from "./parts";
import { Preview } from "./preview";
import { useAction } from "./requests";
import { ThresholdFields } from "./threshold";

const DEFAULT_NAMESPACE = "ui";

interface Draft {
  readonly name: string;
  readonly condition: Condition;
  readonly hold: string;
  readonly keepFiring: string;
  readonly summary: string;
  readonly labels: readonly Pair[];
  /** The annotations other than the summary. */
  readonly annotations: readonly Pair[];
  readonly namespace: string;
  /** Empty for a group with the rule's name. */
  readonly group: string;
}

const currentSearch = (): string => (page.search.kept.length ? page.query : page.search.text);
const toMap = (pairs: readonly Pair[]): Labels => Object.fromEntries(pairs.filter(({ name }) => name).map(({ name, value }) => [name, value]));
const findGroup = ({ groups }: Overview, namespace?: string, name?: string): Group | undefined => groups.find((group) => group.namespace === namespace && group.name === name);

function toDraft(definition: Definition | undefined): Draft {
  const { namespace = DEFAULT_NAMESPACE, group = "", group_by: by = "" } = page.search.params;
  const { summary = "", ...annotations } = definition?.annotations ?? {};
  return {
    name: definition ? ruleName(definition) : "",
    condition: definition ? fromExpression(definition.expr) : fromSearch(currentSearch(), undefined, readMeasure(page.search.params, by)),
    hold: definition?.for ?? "",
    keepFiring: definition?.keep_firing_for ?? "",
    labels: toPairs(definition?.labels ?? { severity: "warning" }),
    annotations: toPairs(annotations),
    summary, namespace, group,
  };
}

function toDefinition(draft: Draft, isAlert: boolean): Definition {
  const [name, { summary }] = [draft.name.trim(), draft];
  return {
    alert: isAlert ? name : "",
    record: isAlert ? "" : name,
    expr: toExpression(draft.condition),
    for: draft.hold || null,
    keep_firing_for: draft.keepFiring || null,
    labels: toMap(draft.labels),
    annotations: { ...toMap(draft.annotations), ...(summary && { summary }) },
  };
}

function ConditionFields({ condition, missing, settled, set, offersSearch }: Extracted & { set(condition: Condition): void; offersSearch: boolean }): JSX.Element {
  const isText = typeof condition === "string";
  const converted = isText ? fromExpression(condition) : toExpression(condition);
  return (
    <>
      {isText ? <Field label="LogQL expression" isQuery required value={condition} set={set} /> : <ThresholdFields condition={condition} missing={missing} set={set} />}
      <div class="alert-actions">
        {converted !== condition && <button type="button" class="do" onClick={async () => set(isText ? converted : toExpression(await settled()))}>{isText ? "Edit in the form" : "Edit as LogQL"}</button>}
        {offersSearch && <button type="button" class="do" title={currentSearch()} onClick={() => set(fromSearch(currentSearch(), condition))}>Use current search</button>}
      </div>
    </>
  );
}

/** Shows what became of a rule that someone else has changed, and lets the user continue from there. */
function Conflict({ current, accept }: { current: Rule | undefined; accept(): void }): JSX.Element {
  const fields = Object.entries(current?.definition ?? {}) as [string, Labels | string | null][];
  const texts = fields.map(([name, value]) => [name, typeof value === "string" ? value : labelTexts(value ?? {}).join(", ")]);
  return (
    <div class="alert-conflict" role="alert">
      <p class="warn">Someone else has {current ? "changed this rule. Its current version is:" : "deleted or renamed this rule."}</p>
      {current && <pre>{texts.filter(([, text]) => text).map((field) => field.join(": ")).join("\n")}</pre>}
      <button type="button" class="do" onClick={accept}>{current ? "Replace it when I save" : "Create it again when I save"}</button>
    </div>
  );
}

/** `opened` is the rule as it was when the editor opened, and `siblings` are the other rules that its group had then. */
function RuleForm({ overview, opened, siblings }: { overview: Overview; opened: Rule | undefined; siblings: readonly Rule[] }): JSX.Element {
  const [replaced, setReplaced] = useState(opened);
  const [draft, setDraft] = useState(() => toDraft(opened?.definition));
  const [hasOptions] = useState(Boolean(draft.hold || draft.keepFiring || draft.annotations.length));
  const [isSaved, setSaved] = useState(false);
  const action = useAction();
  const form = useRef<HTMLFormElement>(null);
  useLayoutEffect(() => form.current?.querySelector("input")?.focus(), []);

  const setter = <K extends keyof Draft>(key: K) => (value: Draft[K]): void => setDraft((old) => ({ ...old, [key]: value }));
  const isAlert = !opened?.definition.record;
  const extracted = useExtraction(draft.condition, opened && fromExpression(opened.definition.expr));
  const definition = toDefinition({ ...draft, condition: extracted.condition }, isAlert);
  const place = { namespace: draft.namespace || DEFAULT_NAMESPACE, group: draft.group || ruleName(definition) };
  const group = findGroup(overview, place.namespace, place.group);
  const hasConflict = replaced && !action.isBusy && !isSaved && !group?.rules.some(({ id }) => id === replaced.id);
  const current = opened && group?.rules.find((rule) => ruleName(rule.definition) === ruleName(opened.definition) && !siblings.some(({ id }) => id === rule.id));
  // The user may have left the editor while the rule was being saved.
  const close = (): void => void (form.current && page.go({ params: { tab: "rules" } }, true));
  const save = (event: Event): void => {
    event.preventDefault();
    action.run(async () => change("POST", "alerts/rules", { ...definition, expr: toExpression(await extracted.settled()) }, { ...place, id: replaced?.id }).then(() => setSaved(true)), close);
  };
  return (
    <form class="alert-editor" ref={form} onSubmit={save}>
      <div class="alert-form">
        <h2>{opened ? "Edit" : "New"} {isAlert ? "alerting" : "recording"} rule</h2>
        <Field label="Name" required pattern=".*\S.*" value={draft.name} set={setter("name")} />
        <ConditionFields {...extracted} set={setter("condition")} offersSearch={Boolean(isAlert && opened && currentSearch())} />
        {isAlert && <Field label="Summary" placeholder="Optional; may use {{ $value }} and {{ $labels.host }}" value={draft.summary} set={setter("summary")} />}
        <Pairs noun="Label" pairs={draft.labels} set={setter("labels")} />
        {isAlert && <details open={hasOptions} onInvalidCapture={(event) => void (event.currentTarget.open = true)}>
          <summary>More options</summary>
          <div class="alert-form">
            <div class="alert-row">
              <Field label="Wait before firing (for)" placeholder="0s" {...DURATION} value={draft.hold} set={setter("hold")} />
              <Field label="Keep firing for" placeholder="0s" {...DURATION} value={draft.keepFiring} set={setter("keepFiring")} />
            </div>
            {!opened && <div class="alert-row">
              <Field label="Namespace" placeholder={DEFAULT_NAMESPACE} value={draft.namespace} set={setter("namespace")} />
              <Field label="Rule group" placeholder={place.group} value={draft.group} set={setter("group")} />
            </div>}
            <Pairs noun="Annotation" pairs={draft.annotations} set={setter("annotations")} />
          </div>
        </details>}
      </div>
      {isAlert && <Preview isPending={extracted.isPending} definition={definition} group={group} now={overview.now} />}
      <div class="alert-form">
        {hasConflict && <Conflict current={current} accept={() => setReplaced(current)} />}
        <ErrorText text={action.error} />
        <div class="alert-submit">
          <button type="submit" class="button primary" aria-disabled={action.isBusy}>Save rule</button>
          <button type="button" class="button" onClick={close}>Cancel</button>
        </div>
      </div>
    </form>
  );
}

export function RuleEditor({ overview }: { overview: Overview }): JSX.Element {
  const { params } = page.search;
  const [rules] = useState(findGroup(overview, params.namespace, params.group)?.rules ?? []);
  const opened = rules.find(({ id }) => id === params.rule);
  if (!opened && params.rule !== NEW_RULE) return <ErrorText text="This rule has been changed or deleted. Select Rules to see the current ones." />;
  return <RuleForm overview={overview} opened={opened} siblings={rules.filter((rule) => rule !== opened)} />;
}
