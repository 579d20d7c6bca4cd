// Converts between new errors and the silences that mute them.

import type { Labels } from "../api";
import type { Matcher, Silence } from "./model";

/** The name of the built-in alert about a new error. */
export const NEW_ERROR: string = "NewError";

/** The errors of a service, or only those with one message. */
export interface MuteTarget {
  readonly service: string;
  readonly message?: string | undefined;
}

const labelsOf = ({ service, message }: MuteTarget): Labels => ({
  alertname: NEW_ERROR,
  service,
  ...(message !== undefined && { message }),
});

export const matchersOf = (target: MuteTarget): Matcher[] =>
  Object.entries(labelsOf(target)).map(([name, value]) => ({ name, value, isRegex: false, isEqual: true }));

/** The alert's label `id`, by which the command in a notification mutes a message. It is a 32-bit FNV-1a hash. */
function idOf({ service, message }: MuteTarget): string {
  const bytes: Uint8Array = new TextEncoder().encode(`${service}\n${message}`);
  const hash: number = bytes.reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193), 0x811c9dc5);

  return (hash >>> 0).toString(16).padStart(8, "0");
}

/** An error, an open problem, or with only a service, all its errors. */
export interface Mutable extends MuteTarget {
  readonly hosts?: readonly string[] | undefined;
  readonly severe?: boolean | undefined;
}

/** The labels that the node gives to its alert. A label is undefined if its value is not known here. */
function alertLabelsOf(target: Mutable): Map<string, string | undefined> {
  const { service, message, hosts, severe } = target;

  return new Map([
    ["alertname", NEW_ERROR],
    ["severity", "warning"],
    ["service", service],
    ["message", message],
    ["id", message === undefined ? undefined : idOf(target)],
    ["host", hosts && (hosts.length === 1 ? hosts[0] : "")],
    ["priority", severe === undefined ? undefined : severe ? "high" : ""],
  ]);
}

/** The syntax that means the same in the browser and on the node, for ASCII. Groups cannot be repeated. */
const COMMON_SYNTAX: RegExp = /^(?:(?:[\w .:/@=,-]|\\[.dw]|\[(?:\w-\w|\w)+\])[*+?]?|[|()])*$/;
/** A higher limit decides more expressions, and lets one of them block the page for longer. */
const BACKTRACKING_STEPS_MAX: number = 1e7;

/** Whether an expression matches a whole value, or undefined if the browser cannot tell. */
function matchesRegex(expression: string, value: string): boolean | undefined {
  const steps: number = (value.length + 2) ** (expression.match(/[*+?(]/g)?.length ?? 0);
  if (!COMMON_SYNTAX.test(expression) || /[^ -~]/.test(value) || steps > BACKTRACKING_STEPS_MAX) return undefined;

  try {
    return new RegExp(`^(?:${expression})$`).test(value);
  } catch {
    return undefined;
  }
}

/** Whether a silence stops the notifications for the target. A guess must not hide an error, so in doubt it does not. */
export function isMuted(target: Mutable, silences: readonly Silence[]): boolean {
  const labels: Map<string, string | undefined> = alertLabelsOf(target);
  const matches = ({ name, value, isRegex, isEqual }: Matcher): boolean => {
    const actual: string | undefined = labels.has(name) ? labels.get(name) : "";

    return actual !== undefined && (isRegex ? matchesRegex(value, actual) : actual === value) === isEqual;
  };

  return silences.some(({ status, matchers }) => status.state === "active" && matchers.length > 0 && matchers.every(matches));
}
