// Finds the trace ID of a line, and builds the search for all lines of that trace.

import { phrase } from "../query";
import type { Field } from "./fields";

/** Matches `trace_id`, `traceId`, `dd.trace_id`, `otelTraceID` and `X-B3-TraceId`, for example. */
const ID_NAME = /(?<!(?:stack|parent)[\W_]?)trace[\W_]?id$/i;
/** Fields that can hold other things than an ID, or more than the ID. */
const CONTEXT_NAME = /(?:^|[\W_])trace(?:[\W_]?(?:parent|context))?$/i;
/** The ID in a W3C `traceparent`, a Google Cloud resource name, a Jaeger header, or an AWS X-Ray header. */
const CONTEXT = /^(?:[\da-f]{2}-|projects\/[^/]+\/traces\/)?([\da-f]{32}|[\da-f]{16})(?:$|[-:/])|\bRoot=(1-[\da-f-]{33})/i;
const IN_TEXT = /trace[-_. ]?id\W{1,6}([\da-f][\da-f-]{14,34}[\da-f])\b|\b00-([\da-f]{32})-[\da-f]{16}\b/i;
/** Spring writes `[APP,TRACE,SPAN]` or `[TRACE-SPAN]`. */
const SPRING = /\[(?:[^\s,[\]]*,)?([\da-f]{32}|[\da-f]{16})[,-][\da-f]{16}(?:,\w+)?\]/i;
/** A shorter ID could occur in unrelated text by chance. */
const UNIQUE_LENGTH = 12;
const USUAL_NAMES = ["trace_id", "traceId", "traceID", "TraceId", "TraceID", "traceid"];

export interface Trace {
  readonly id: string;
  /** The field that has the ID, unless it was found in unstructured text. */
  readonly field?: Field;
}

const capture = (pattern: RegExp, text: string): string | undefined => pattern.exec(text)?.slice(1).find(Boolean);

/** Libraries log zeros or a placeholder outside of a trace. */
const isId = (id: string | undefined): id is string => id !== undefined && /^[\w+/=.:-]{1,128}$/.test(id) && !/^([0-]+|null|nil|none|undefined|unknown|n\/a)$/i.test(id);

export function traceOf(fields: readonly Field[], text: string): Trace | undefined {
  for (const field of fields) {
    const isNamedId = ID_NAME.test(field.title);
    if (!isNamedId && !CONTEXT_NAME.test(field.title)) continue;
    const id = capture(CONTEXT, field.value) ?? (isNamedId ? field.value : undefined);
    if (isId(id)) return { id, field };
  }
  const id = capture(IN_TEXT, text) ?? capture(SPRING, text);
  return isId(id) ? { id } : undefined;
}

/** A plain word matches the text and the metadata of a line, so it finds the ID under any name. It does not match stream labels. */
export function traceSearch({ id, field }: Trace, labels: readonly string[]): string {
  const term = /^\w[\w-]*$/.test(id) ? id : phrase(id);
  const isWord = id.length >= UNIQUE_LENGTH || !field || field.raw !== undefined;
  const names = new Set([...labels.filter((name) => ID_NAME.test(name)), ...(isWord ? [] : USUAL_NAMES)]);
  if (field && (!isWord || field.source === "label")) names.add(field.name);
  return [...(isWord ? [term] : []), ...[...names].map((name) => `${name}=${term}`)].join(" OR ");
}
