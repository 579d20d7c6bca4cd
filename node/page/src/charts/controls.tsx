// The controls that choose a measure. They suggest the labels and fields of the query's lines.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import { labelNames } from "../complete";
import { detectFields, type DetectedField } from "../extraction";
import { commonFirst, repeatsLabel, shownName } from "../field-names";
import { DETECTED_SERVICE, LEVEL, SERVICE } from "../query";
import { recentBounds } from "./long-ranges";
import type { DataRequest } from "./data";
import { fieldName, FUNCTIONS, groupNames, ORDERS, UNITS, type Measure, type Ranking, type Unit } from "./measure";

/** The numeric types of `detected_fields`. */
const UNIT_OF_TYPE: Readonly<Record<string, Unit>> = { int: "number", float: "number", duration: "duration", bytes: "bytes" };

interface InputProps<T> {
  readonly label: string;
  readonly value: T;
  change(value: T): void;
}

export function Select<T extends string>({ label, value, options, change }: InputProps<T> & { readonly options: Readonly<Record<T, string>> }): JSX.Element {
  return (
    <label>{label}<select class="input" aria-label={label} value={value} onChange={(event) => change(event.currentTarget.value as T)}>
      {Object.entries<string>(options).map(([key, text]) => <option key={key} value={key}>{text}</option>)}
    </select></label>
  );
}

/** A text input with suggestions. It reports its value when the user has finished typing. */
export function TextInput({ label, value, change, suggestions = [], ...rest }: InputProps<string> & { suggestions?: readonly string[]; placeholder?: string; required?: boolean }): JSX.Element {
  const id = useId();
  const [draft, setDraft] = useState<string>();
  const commit = (text: string): void => {
    setDraft(undefined);
    change(text);
  };
  return (
    <label>{label}
      <input class="input" aria-label={label} list={id} value={draft ?? value} autocomplete="off" autocapitalize="off" spellcheck={false} {...rest}
        onInput={(event) => setDraft(event.currentTarget.value)} onChange={(event) => commit(event.currentTarget.value)} />
      <datalist id={id}>{suggestions.map((text) => <option key={text} value={text} />)}</datalist>
    </label>
  );
}

export function RankingControls({ order = "", containing = "", change }: Ranking & { change(changes: Ranking): void }): JSX.Element {
  return (
    <>
      <Select label="Order" value={order} options={ORDERS} change={(order) => change({ order })} />
      <TextInput label="Value contains" value={containing} change={(containing) => change({ containing })} />
    </>
  );
}

const OTHER = "…";

/** Chooses a label or field. `names` come from a sample of the lines, so the user can also enter another one. */
function NameSelect({ label, value, change, names, empty }: InputProps<string> & { readonly names: readonly string[]; readonly empty: string }): JSX.Element {
  const [isOther, setOther] = useState(false);
  const all = [...names, value].filter(Boolean);
  // Lines can also have a label or a field that is really called `service` or `level`.
  const isShadowed = (name: string): boolean => all.some((other) => other !== name && shownName(other) === name);
  const titleOf = (name: string): string => (name === SERVICE ? "service (as stored)" : isShadowed(name) ? `${name} (as sent)` : shownName(name));
  const listed = Object.fromEntries(all.map((name) => [name, titleOf(name)]));
  const choose = (name: string): void => {
    setOther(name === OTHER);
    if (name !== OTHER) change(name);
  };
  return (
    <>
      <Select<string> label={label} value={isOther ? OTHER : value} options={{ ...(empty && { "": empty }), ...listed, [OTHER]: "Other…" }} change={choose} />
      {isOther && <TextInput label={`${label} name`} value={value} change={change} />}
    </>
  );
}

interface Props extends DataRequest {
  /** What is shown. It decides which controls apply. */
  readonly type: "number" | "top" | "chart";
  /** Further controls. */
  readonly children?: ComponentChildren;
  change(measure: Measure): void;
}

const WITHOUT_GROUPS = { top: "", chart: "Nothing" } as const;

export function MeasureControls({ query, range, measure, type, children, change }: Props): JSX.Element {
  const [labels, setLabels] = useState<string[]>([]);
  const [fields, setFields] = useState<DetectedField[]>([]);
  useEffect(() => {
    const controller = new AbortController();
    void labelNames().then(setLabels);
    // These are only suggestions. The result shows any error of the query.
    detectFields(query, recentBounds(range), 500, controller.signal).then(setFields, () => undefined);
    return () => controller.abort();
  }, [query, range.from]);
  const numeric = fields.filter((field) => field.type in UNIT_OF_TYPE).map(({ label }) => label).sort();
  const parsed = [LEVEL, ...fields.map(({ label }) => label).filter((name) => !repeatsLabel(name)).sort()];
  const withUnit = (field: string): Measure => ({ ...measure, field, unit: UNIT_OF_TYPE[fields.find(({ label }) => label === field)?.type ?? ""] ?? measure.unit });

  const names = [DETECTED_SERVICE, ...labels, ...parsed].filter((name) => name !== SERVICE).sort(commonFirst);
  const [first = "", ...others] = groupNames(measure.by);
  const groupBy = (...parts: string[]): void => change({ ...measure, by: groupNames(parts.join()).join() });

  return (
    <div class="controls">
      <Select label="Show" value={measure.function} options={FUNCTIONS} change={(name) => change({ ...(measure.field ? measure : withUnit(numeric[0] ?? "")), function: name })} />
      {measure.function !== "count" && <>
        <NameSelect label="Field" value={measure.field} names={numeric} empty="Choose…" change={(field) => change(withUnit(fieldName(field)))} />
        <Select label="Format" value={measure.unit} options={UNITS} change={(unit) => change({ ...measure, unit })} />
      </>}
      {type !== "number" && <NameSelect label="Group by" value={first} names={names} empty={WITHOUT_GROUPS[type]} change={(name) => (name ? groupBy(name, ...others) : groupBy())} />}
      {type !== "number" && first && <NameSelect label="Then by" value={others.join()} names={names.filter((name) => name !== first)} empty="Nothing" change={(name) => groupBy(first, name)} />}
      {children}
    </div>
  );
}
