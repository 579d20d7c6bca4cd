// Groups structured lines by their message. The node mines whole lines, so other fields would split a message into many patterns,
// and their shared keys would merge different messages.

import { labelName } from "../field-names";
import { FIELDS_STAGE, quoted } from "../query";
import { groupsOf, messageGroupsOf, type Group, type Mined } from "./groups";

/** In order of preference. `log`, `event` and `body` are left out, because a label with such a name would replace the message. */
const KEYS = ["msg", "message", "Message", "MESSAGE", "@message", "@m", "@mt", "short_message"];

export interface MessageFields {
  readonly names: readonly string[];
  /** The stages that extract them. */
  readonly parser: string;
}

const hasKey = (pattern: string, key: string): boolean => pattern.includes(`"${key}":`) || ` ${pattern}`.includes(` ${key}="`);

/** The message fields that occur in the patterns of whole lines. */
export function messageFields(patterns: readonly string[]): MessageFields {
  const names = KEYS.filter((key) => patterns.some((pattern) => hasKey(pattern, key))).map(labelName);
  return { names, parser: names.length ? FIELDS_STAGE : "" };
}

/** Marks which field a message came from. It is all punctuation, which the node neither replaces nor counts as a common word. */
const mark = (index: number): string => `;|&${"!".repeat(index)}|`;

/** The stages that replace each structured line with its marked message. */
export function messageStages({ names, parser }: MessageFields): string {
  const branches = names.map((name, index) => `if .${name}}}${mark(index)}{{.${name}}}{{else`);
  return `${parser} | line_format ${quoted(`{{${branches.join(" ")}}}{{__line__}}{{end}}`)}`;
}

/** The rows for patterns that were mined after `messageStages`. Their filters apply to the original lines. */
export function groupsByMessage(mined: readonly Mined[], { names, parser }: MessageFields): Group[] {
  const without = (absent: readonly string[]): string => parser + absent.map((name) => ` | ${name}=""`).join("");
  const structured = names.flatMap((name, index) => {
    const messages = mined.filter(({ pattern }) => pattern.startsWith(mark(index))).map((one) => ({ ...one, pattern: one.pattern.slice(mark(index).length) }));
    return messageGroupsOf(messages, name).map((group) => ({ ...group, filter: without(names.slice(0, index)) + group.filter }));
  });
  const others = groupsOf(mined.filter(({ pattern }) => !names.some((_, index) => pattern.startsWith(mark(index)))));
  return [...structured, ...others.map((group) => ({ ...group, filter: group.filter + without(names) }))];
}
