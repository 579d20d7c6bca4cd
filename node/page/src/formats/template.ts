// Divides the lines of a mined pattern into constant text, timestamps and placeholders.
//
// The pattern alone is not enough: one of its placeholders can stand for a timestamp and a host, and its text can contain both.

export interface Part {
  /** A "word" is a placeholder without spaces, and a "text" is one that may have some. */
  readonly kind: "literal" | "timestamp" | "word" | "text";
  /** The text in one example. */
  readonly text: string;
}

export interface Example {
  readonly text: string;
  readonly host: string;
}

/** A placeholder with more words is not divided. */
const WORDS_MAX = 12;

/** What `%{timestamp}` matches. */
const TIMESTAMP = /\b(?:\d{4}[-/.]\d\d?[-/.]\d\d?[T ] ?|\d\d?[-/ ][A-Z][a-z]{2}[-/ ]\d{4}[: ]|(?:[A-Z][a-z]{2} )?[A-Z][a-z]{2} {1,2}\d\d?,? (?:\d{4} )?)\d\d?:\d\d:\d\d(?:[.,]\d+)?(?:Z| ?[+-]\d\d(?::?\d\d)?\b)?/g;
/** The host in a syslog header. A level can be in the same place. */
const SYSLOG_HOST = /(?<=^(?:<\d+>(?:1 )?)?(?:[A-Z][a-z]{2} [ \d]?\d |\d{4}-\d\d-\d\dT)\d\d:\d\d:\S{2,20} )(?!(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|FATAL) )[\w.:-]*\w(?= )/g;
/** Formats do not see color codes. */
export const COLOR_CODE = /\x1b\[[\d;:]*[a-zA-Z]/g;

export const isPlaceholder = ({ kind }: Part): boolean => kind === "word" || kind === "text";

type Kinds = (Part["kind"] | "color")[];

/** The kind of each character, or undefined if the text does not have the pattern. */
function align(pattern: string, text: string): Kinds | undefined {
  const kinds: Kinds = Array<Part["kind"]>(text.length).fill("text");
  const literals = pattern.split("<_>");
  let end = -1;

  for (const [at, literal] of literals.entries()) {
    const isLast = at === literals.length - 1;
    const start = text.indexOf(literal, Math.max(end + 1, isLast ? text.length - literal.length : 0));
    if (start < 0) return undefined;

    end = start + literal.length;
    kinds.fill("literal", start, end);
  }
  return kinds;
}

export const hasPattern = (pattern: string, text: string): boolean => align(pattern, text) !== undefined;

function markVariables(kinds: Kinds, { text, host }: Example): void {
  const mark = (matches: Iterable<RegExpExecArray>, kind: Kinds[number]): void => {
    for (const { index, 0: match } of matches) kinds.fill(kind, index, index + match.length);
  };

  mark([...text.matchAll(/[\w.-]+/g)].filter(([word]) => word === host), "text");
  mark(text.slice(0, 400).matchAll(SYSLOG_HOST), "text");
  // The miner divides `ada.king` and `example.com` into two words, of which one may be constant.
  mark([...text.matchAll(/[\w-]+(?:\.[\w-]+)*/g)].filter(({ index, 0: word }) => kinds.slice(index, index + word.length).includes("text")), "text");
  mark(text.matchAll(TIMESTAMP), "timestamp");
  mark(text.matchAll(COLOR_CODE), "color");
}

function partsOf(pattern: string, example: Example, dividesWords: boolean): Part[] | undefined {
  const kinds = align(pattern, example.text);
  if (!kinds) return undefined;
  markVariables(kinds, example);

  const characters = kinds.flatMap((kind, at) => (kind === "color" ? [] : [{ kind, text: example.text.charAt(at) }]));
  while (/[ \t\r\n]/.test(characters.at(-1)?.text ?? "")) characters.pop();

  return joined(joined(characters).flatMap((part) => (part.kind === "text" ? divided(part.text, dividesWords) : [part])));
}

/** Makes literals of the spaces around a placeholder, and optionally of those inside it. */
function divided(text: string, dividesWords: boolean): Part[] {
  const pieces = text.split(/( +)/).filter(Boolean);
  const isDivided = dividesWords && pieces.length < 2 * WORDS_MAX;
  return pieces.map((piece, at) => ({ kind: piece.startsWith(" ") && (isDivided || at === 0 || at === pieces.length - 1) ? "literal" : "text", text: piece }));
}

function joined(parts: readonly Part[]): Part[] {
  const result: { kind: Part["kind"]; text: string }[] = [];
  for (const part of parts) {
    const last = result.at(-1);
    if (last?.kind === part.kind) last.text += part.text;
    else result.push({ ...part });
  }
  return result;
}

/** The parts that fit most examples, or none if no example has the pattern. */
export function templateOf(pattern: string, examples: readonly Example[]): Part[] {
  const groups = [true, false].flatMap((dividesWords) => {
    const byShape = new Map<string, Part[][]>();
    for (const parts of examples.map((example) => partsOf(pattern, example, dividesWords)).filter((parts) => parts !== undefined)) {
      const shape = parts.map(({ kind }) => kind).join();
      byShape.set(shape, [...(byShape.get(shape) ?? []), parts]);
    }
    return [...byShape.values()];
  });

  const [largest = []] = groups.sort((one, other) => other.length - one.length);
  const hasSpaces = (at: number): boolean => largest.some((parts) => /\s/.test(parts[at]?.text ?? ""));
  return (largest[0] ?? []).map((part, at) => (part.kind === "text" && !hasSpaces(at) ? { ...part, kind: "word" } : part));
}
