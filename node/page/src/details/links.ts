// Expands the URL templates of the `ui.links` setting for a line.

import type { Labels } from "../api";
import { labelName } from "../field-names";
import type { Line } from "../line";
import { quoted } from "../query";
import type { Field } from "./fields";

export interface Link {
  readonly name: string;
  readonly url: string;
  readonly field?: string | null;
}

export interface LinkContext {
  readonly line: Line;
  readonly fields: readonly Field[];
  readonly traceId: string | undefined;
  readonly range: { readonly from: number; readonly to: number };
}

const labelOf = (stream: Labels, name: string): string | undefined => (Object.hasOwn(stream, name) ? stream[name] : undefined);

function selector(stream: Labels, names: readonly string[]): string | undefined {
  const matchers = names.filter((name) => labelOf(stream, name)).map((name) => `${name}=${quoted(stream[name] ?? "")}`);
  return matchers.length ? `{${matchers.join(",")}}` : undefined;
}

function fieldValue(name: string, { fields, traceId }: LinkContext): string | undefined {
  return name === "trace_id" ? traceId : fields.find((field) => field.name === labelName(name))?.value;
}

function placeholderValue(name: string, link: Link, context: LinkContext): string | undefined {
  const { line: { stream, ms }, range } = context;
  if (name === "value") return fieldValue(link.field ?? "", context);
  if (name === "time") return String(ms);
  if (name === "from" || name === "to") return String(Math.round(range[name]));
  if (name === "selector") return selector(stream, Object.keys(stream).filter((label) => !label.startsWith("__")).sort());
  if (name.startsWith("selector:")) return selector(stream, name.slice("selector:".length).split(",").map((label) => label.trim()));
  return name.startsWith("label.") ? labelOf(stream, name.slice("label.".length)) : undefined;
}

/** The link's URL for a line, or undefined if the line lacks a value or the result is not an HTTP URL. */
export function expand(link: Link, context: LinkContext): string | undefined {
  if (!/^https?:\/\//i.test(link.url) || (link.field && !fieldValue(link.field, context))) return undefined;
  let isComplete = true;
  const url = link.url.replace(/\$\{([^}]*)\}/g, (_, name: string) => {
    const value = placeholderValue(name, link, context) ?? "";
    // Browsers resolve "." and ".." in a path even if they are percent-encoded.
    if (/^\.{0,2}$/.test(value)) isComplete = false;
    return encodeURIComponent(value.replace(/\p{Surrogate}/gu, "\ufffd"));
  });
  return isComplete && URL.canParse(url) ? url : undefined;
}
