// The elements from which the lists of the Alerts view are built.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { write } from "../address";
import type { Labels } from "../api";
import { fromLogQL } from "../from-logql";
import { clean } from "../line";
import { ShortLine } from "../line-text";
import { grouped } from "../number";
import { page } from "../page";
import { withCode } from "../warning";
import { brief, type Range } from "../when";
import type { LogLine } from "./model";

/** The number of items by which a list grows. */
const PAGE_SIZE = 50;
const TEXT_MAX = 500;
const TONES: Readonly<Record<string, string>> = { firing: "error", failing: "error", error: "error", pending: "warn", delayed: "warn", ok: "good", active: "good" };

export const plural = (count: number, noun: string): string => `${grouped(count)} ${noun}${count === 1 ? "" : "s"}`;
export const time = (rfc3339: string): string => brief(Date.parse(rfc3339));
export const shortened = (text: string): string => clean(text.slice(0, TEXT_MAX)) + (text.length > TEXT_MAX ? "…" : "");
export const labelTexts = (labels: Labels): string[] => Object.entries(labels).filter(([name]) => name !== "alertname").map(([name, value]) => `${name}=${value}`);

export function Tags({ texts }: { texts: readonly string[] }): JSX.Element | null {
  return texts.length ? <div class="alert-tags">{texts.map((text) => <code>{shortened(text)}</code>)}</div> : null;
}

export function LogLines({ lines }: { lines: readonly LogLine[] }): JSX.Element | null {
  const item = ({ at, line }: LogLine): JSX.Element => <details><summary><small>{time(at)}</small><ShortLine line={{ text: line }} /></summary><pre>{clean(line)}</pre></details>;
  return lines.length ? <div class="alert-lines">{lines.map(item)}</div> : null;
}

export function ErrorText({ text }: { text: string | undefined }): JSX.Element | null {
  return text ? <p class="error" role="alert">{withCode(text)}</p> : null;
}

export function Warnings({ texts }: { texts: readonly string[] }): JSX.Element {
  return <>{texts.map((text) => <p class="warn">Warning: {withCode(shortened(text))}</p>)}</>;
}

export function SearchLink({ query, range = page.search.range, children }: { query: string; range?: Range; children: string }): JSX.Element {
  return <a class="do" href={`#${write({ ...page.search, view: "lines", ...fromLogQL(query), range })}`}>{children}</a>;
}

export function DocsLink({ heading, children }: { heading: string; children: string }): JSX.Element {
  return <a class="do" href={`#${write({ ...page.search, view: "manual", page: "alerts", heading })}`}>{children}</a>;
}

interface ItemProps {
  state: string;
  title: string;
  /** Short facts beside the title. Those that are not strings are left out. */
  facts: readonly (string | false)[];
  actions: ComponentChildren;
  children: ComponentChildren;
}

/** An alert, a rule, a silence or a receiver. */
export function Item({ state, title, facts, actions, children }: ItemProps): JSX.Element {
  return (
    <li class="alert-item">
      <span class={`alert-state ${TONES[state] ?? ""}`}>{state === "ok" ? "OK" : state}</span>
      <div class="alert-body">
        <div class="alert-title"><h2>{shortened(title)}</h2><small>{shortened(facts.filter(Boolean).join(" · "))}</small></div>
        {children}
      </div>
      <div class="alert-actions" role="group" aria-label={`Actions for ${shortened(title)}`}>{actions}</div>
    </li>
  );
}

interface ListProps<T> {
  items: readonly T[];
  /** What the items are, in the plural. */
  noun: string;
  /** The texts of an item that the filter searches. */
  texts(item: T): readonly string[];
  render(item: T): JSX.Element;
  empty: ComponentChildren;
  action?: ComponentChildren;
}

export function FilteredList<T>({ items, noun, texts, render, empty, action }: ListProps<T>): JSX.Element {
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(PAGE_SIZE);
  if (!items.length) return <div class="alert-empty">{empty}{action}</div>;
  const terms = filter.toLowerCase().split(/\s+/);
  const found = items.filter((item) => terms.every((term) => texts(item).some((text) => text.toLowerCase().includes(term))));
  return (
    <>
      <div class="alert-toolbar">
        <input class="input" type="search" aria-label={`Filter ${noun}`} placeholder={`Filter ${noun}`} value={filter} onInput={(event) => setFilter(event.currentTarget.value)} />
        {action}
      </div>
      <ul>{found.slice(0, limit).map(render)}</ul>
      {!found.length && <p role="status">No {noun} match the filter.</p>}
      {found.length > limit && <button type="button" class="do" onClick={() => setLimit(limit + PAGE_SIZE)}>Show more ({grouped(found.length - limit)} left)</button>}
    </>
  );
}
