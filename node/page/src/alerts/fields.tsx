// The form controls of the rule editor and the dialogs.

import type { JSX } from "preact";
import { DURATION_PATTERN } from "./condition";

export const DURATION = { pattern: DURATION_PATTERN, title: "A duration such as 90s, 15m, 2h or 7d" };

interface FieldProps {
  label: string;
  value: string;
  set(value: string): void;
  placeholder?: string;
  required?: boolean;
  pattern?: string;
  title?: string;
  autofocus?: boolean;
  /** Makes the field a text area for a query. */
  isQuery?: boolean;
}

export function Field({ label, set, isQuery, ...rest }: FieldProps): JSX.Element {
  return (
    <label class="alert-field">
      <span>{label}</span>
      {isQuery || rest.value.includes("\n")
        ? <textarea class={isQuery ? "input alert-query" : "input"} spellcheck={false} autocapitalize="off" {...rest} onInput={(event) => set(event.currentTarget.value)} />
        : <input class="input" autocapitalize="off" {...rest} onInput={(event) => set(event.currentTarget.value)} />}
    </label>
  );
}

export function Choice<T extends string>({ label, value, options, set }: { label: string; value: T; options: Partial<Record<T, string>>; set(value: T): void }): JSX.Element {
  return (
    <label class="alert-field">
      <span>{label}</span>
      <select class="input" value={value} onChange={(event) => set(event.currentTarget.value as T)}>
        {Object.entries<string | undefined>(options).map(([key, text]) => <option key={key} value={key}>{text}</option>)}
      </select>
    </label>
  );
}

/** A label, an annotation or a matcher. */
export interface Pair {
  readonly name: string;
  readonly operator?: string;
  readonly value: string;
}

export const toPairs = (map: Readonly<Record<string, string>>): Pair[] => Object.entries(map).map(([name, value]) => ({ name, value }));

interface PairsProps {
  noun: "Label" | "Annotation" | "Matcher";
  pairs: readonly Pair[];
  set(pairs: readonly Pair[]): void;
}

export function Pairs({ noun, pairs, set }: PairsProps): JSX.Element {
  const row = (pair: Pair, at: number): JSX.Element => {
    const edit = (changes: Partial<Pair>): void => set(pairs.with(at, { ...pair, ...changes }));
    const label = `${noun} ${at + 1}`;
    const isRepeated = noun !== "Matcher" && pair.name !== "" && pairs.findIndex(({ name }) => name === pair.name) < at;
    // An input would remove line breaks.
    const Value = noun === "Annotation" || pair.value.includes("\n") ? "textarea" : "input";
    return (
      <div class="alert-pair">
        <input class="input" aria-label={`${label} name`} placeholder="name" autocapitalize="off" required={pair.value !== ""} value={pair.name}
          ref={(input) => input?.setCustomValidity(isRepeated ? "This name is already used." : "")} onInput={(event) => edit({ name: event.currentTarget.value.trim() })} />
        {noun === "Matcher" && <select class="input" aria-label={`${label} operator`} value={pair.operator ?? "="} onChange={(event) => edit({ operator: event.currentTarget.value })}>
          {["=", "!=", "=~", "!~"].map((operator) => <option value={operator}>{operator}</option>)}
        </select>}
        <Value class="input" aria-label={`${label} value`} placeholder="value" autocapitalize="off" value={pair.value}
          onInput={(event: { currentTarget: { value: string } }) => edit({ value: event.currentTarget.value })} />
        <button type="button" class="do" aria-label={`Remove ${label.toLowerCase()}`} onClick={() => set(pairs.toSpliced(at, 1))}>×</button>
      </div>
    );
  };
  return (
    <fieldset>
      <legend>{noun}s</legend>
      {pairs.map(row)}
      <button type="button" class="do" onClick={() => set([...pairs, { name: "", value: "" }])}>Add {noun.toLowerCase()}</button>
    </fieldset>
  );
}
