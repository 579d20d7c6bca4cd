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

/** Only exact matchers count. The browser's regular expressions differ from the node's, and a guess must not hide an error. */
export function isMuted(target: MuteTarget, silences: readonly Silence[]): boolean {
  const labels: Labels = { ...labelsOf(target), ...(target.message !== undefined && { id: idOf(target) }) };
  const matches = ({ name, value, isRegex, isEqual }: Matcher): boolean => isEqual && !isRegex && labels[name] === value;

  return silences.some(({ status, matchers }) => status.state === "active" && matchers.length > 0 && matchers.every(matches));
}
