// Turns constant text of a mined pattern into placeholders. The miner cannot know that a value varies if its lines all have the same.

import { escaped } from "../query";

const PLACEHOLDER = "<_>";
/** Comparing two texts takes time in proportion to the product of their lengths. */
const TOKENS_MAX = 1000;

const tokensOf = (text: string): string[] => text.match(/<_>|[\p{L}\p{N}_]+(?:[.@-][\p{L}\p{N}_]+)*|./gsu) ?? [];
const joined = (text: string): string => text.replace(/(<_>)+/g, PLACEHOLDER);
const wordCount = (pattern: string): number => tokensOf(pattern).filter((token) => /^\p{L}/u.test(token)).length;

/** Masks the words with digits, which can be constant in some lines or on one node. */
export const withoutNumbers = (pattern: string): string =>
  joined(pattern.replace(/\w+(?:[.-]\w+)*/g, (word) => (/\d/.test(word) ? PLACEHOLDER : word)));

/** Gives the pattern of a line the placeholders of its message's pattern, which lacks the header. */
export function withPlaceholdersOf(message: string, pattern: string): string {
  const literals: string[] = withoutNumbers(message.replaceAll("<*>", PLACEHOLDER)).split(PLACEHOLDER);
  if (!/\p{L}/u.test(literals.join(""))) return pattern;

  // The lookahead and the reference make each group atomic, so the time does not grow with a power of the placeholders.
  const source = literals.map((literal, at) => {
    if (at === 0) return escaped(literal);
    return literal ? `(?=(\\S+?)${escaped(literal)})\\${at}${escaped(literal)}` : "(\\S+)";
  });
  const spans = new RegExp(source.join(""), "d").exec(pattern)?.indices?.slice(1) ?? [];

  let result: string = pattern;
  for (const [start = 0, end = 0] of spans.toReversed().map((span) => span ?? [])) {
    if (!result.slice(start, end).includes(PLACEHOLDER)) result = result.slice(0, start) + PLACEHOLDER + result.slice(end);
  }
  return result;
}

/** The starts and the length of the longest run of tokens that both lists have. */
function longestRun(one: readonly string[], other: readonly string[]): [number, number, number] {
  let best: [number, number, number] = [0, 0, 0];
  let lengths: number[] = [];

  for (const [at, token] of one.entries()) {
    const before: number[] = lengths;
    lengths = other.map((candidate, place) => (candidate === token ? (before[place - 1] ?? 0) + 1 : 0));
    for (const [place, length] of lengths.entries()) if (length > best[2]) best = [at + 1 - length, place + 1 - length, length];
  }
  return best;
}

/** The text that both share, with a placeholder for each difference. It is undefined if only one of them has text in some place. */
function shared(pattern: readonly string[], line: readonly string[]): string | undefined {
  if (!pattern.length || !line.length) return pattern.length === line.length ? "" : undefined;

  const [at, place, length] = longestRun(pattern, line);
  if (!length) return PLACEHOLDER;

  const before = shared(pattern.slice(0, at), line.slice(0, place));
  const after = shared(pattern.slice(at + length), line.slice(place + length));
  const run: string = pattern.slice(at, at + length).join("");
  if (before !== undefined && after !== undefined) return before + run + after;

  // Punctuation or a space can be in both values by chance.
  return /\p{L}/u.test(run) ? undefined : PLACEHOLDER;
}

/** A pattern that also matches the line. It is undefined if the line has another layout, which would leave few constant words. */
export function generalized(pattern: string, line: string): string | undefined {
  const [own, other] = [tokensOf(pattern.trimEnd()), tokensOf(line.trimEnd())];
  const result = Math.max(own.length, other.length) <= TOKENS_MAX ? shared(own, other) : undefined;

  return result !== undefined && 3 * wordCount(result) >= wordCount(pattern) ? joined(result) : undefined;
}
