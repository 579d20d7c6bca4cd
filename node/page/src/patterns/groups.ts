// Turns the patterns that the node mined into rows that do not repeat each other, each with the filter that selects its lines.

import { escaped, LEVEL, quoted } from "../query";
import { maskTimestamps } from "./timestamps";

export interface Mined {
  readonly pattern: string;
  readonly level: string;
  readonly count: number;
}

export interface Group extends Omit<Mined, "level"> {
  readonly levels: readonly string[];
  /** LogQL stages. */
  readonly filter: string;
  /** The message field that has the pattern, unless the whole line has it. */
  readonly field?: string;
}

export interface Row extends Group {
  /** The search for the row's lines. Search terms cannot express a pattern, so it is LogQL. */
  readonly text: string;
  /** The same with the clicked filters. */
  readonly query: string;
  /** The number of lines that `query` finds, once it is known. `count` is the node's estimate. */
  exact?: number;
}

const ANY = "<_>";
/** A placeholder or a word. Numbers that are joined as in a time or an address are one word. */
const WORD = /(<_>|[\w.+-]+(?:(?<=\d)[:,/]\d[\w.+-]*)*)/;

interface Template extends Mined {
  readonly levels: readonly string[];
  /** Separators and words, in turn. */
  readonly parts: readonly string[];
  /** Whether a placeholder may stand for a timestamp. */
  readonly hasTimestamp: boolean;
}

const isVariable = (word: string): boolean => word === ANY || /\d/.test(word);
const constants = (parts: readonly string[]): number => parts.filter((word, at) => at % 2 && !isVariable(word)).length;

/** The parts of a pattern that covers both, if they differ only in placeholders and numbers. */
function unified({ parts }: Template, { parts: others }: Template): string[] | undefined {
  const fits = (one: string, other = ""): boolean => one === other || one === ANY || other === ANY || (isVariable(one) && isVariable(other));
  if (parts.length !== others.length || !parts.every((part, at) => fits(part, others[at]))) return undefined;
  return parts.map((part, at) => (part === others[at] ? part : ANY));
}

/** Whether the filter `|>` may accept the lines of another pattern. A placeholder matches any text, and the start is not anchored. */
function covers(pattern: string, other: string): boolean {
  let at = 0;
  return pattern.split(ANY).every((literal) => {
    const found = other.indexOf(literal, at);
    at = found + literal.length;
    return found >= 0;
  });
}

/** The filter `|>` does not backtrack, so the second of three placeholders in a row would be empty in `Dec  9`, and fail. */
function allowPadding(template: Template): Template {
  const pattern = template.pattern.replace(/(?:<_> ){2,}<_>/g, "<_> <_>");
  return template.hasTimestamp ? { ...template, pattern, parts: pattern.split(WORD) } : template;
}

function templateOf(mined: Mined): Template {
  const pattern = maskTimestamps(mined.pattern);
  return { ...mined, pattern, levels: [mined.level], parts: pattern.split(WORD), hasTimestamp: pattern !== mined.pattern || pattern.startsWith(ANY) };
}

/** Each node is mined separately, so a value can be constant in one pattern and a placeholder in another. */
function unifyAll(inputs: readonly Template[], acrossLevels: boolean): Template[] {
  let templates: Template[] = [];
  for (let next of inputs) {
    templates = templates.filter((other) => {
      const parts = (acrossLevels || other.level === next.level) && unified(other, next);
      if (!parts || constants(parts) < 0.6 * Math.max(constants(other.parts), constants(next.parts))) return true;
      const levels = [...new Set([...other.levels, ...next.levels])].sort();
      const hasTimestamp = other.hasTimestamp || next.hasTimestamp;
      next = { pattern: parts.join("").replace(/(<_>)+/g, ANY), parts, hasTimestamp, level: next.level, levels, count: other.count + next.count };
      return false;
    });
    templates.push(next);
  }
  return templates;
}

/** The most specific template comes first. */
function merged(mined: readonly Mined[], acrossLevels: boolean): Template[] {
  const templates = unifyAll(mined.map(templateOf), acrossLevels).map(allowPadding);
  const length = ({ pattern }: Mined): number => pattern.replaceAll(ANY, "").length;

  // Templates that lost placeholders can now be equal.
  return unifyAll(templates, acrossLevels).sort((one, other) => length(other) - length(one));
}

const overlaps = (one: Template, other: Template): boolean => covers(one.pattern, other.pattern) || unified(one, other) !== undefined;

/** A line that fits two patterns belongs to the more specific one. */
export function groupsOf(mined: readonly Mined[]): Group[] {
  const templates = merged(mined, false);
  return templates.map((one, place) => {
    const excluded = templates.slice(0, place).filter((other) => other.level === one.level && overlaps(one, other)).map(({ pattern }) => ` !> ${quoted(pattern)}`);
    const needsLevel = templates.some((other) => other.level !== one.level && (overlaps(one, other) || covers(other.pattern, one.pattern)));
    return { ...one, filter: ` |> ${quoted(one.pattern)}${excluded.join("")}${needsLevel ? ` | ${LEVEL}=${quoted(one.level)}` : ""}` };
  });
}

/** The same for the patterns of a message field. A message has one row for all levels. */
export function messageGroupsOf(mined: readonly Mined[], field: string): Group[] {
  const expression = ({ pattern }: Template): string => quoted(`(?s)^${pattern.split(ANY).map(escaped).join(".+")}$`);
  return merged(mined, true).map((one, place, templates) => {
    const excluded = templates.slice(0, place).filter((other) => overlaps(one, other) || covers(other.pattern, one.pattern));
    return { ...one, field, filter: ` | ${field}=~${expression(one)}${excluded.map((other) => ` | ${field}!~${expression(other)}`).join("")}` };
  });
}
