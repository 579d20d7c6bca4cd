// Ranks the sections of the manual for a few words or a question.

import { escaped } from "../query";
import type { Section } from "./contents";

/** The words of a question that say nothing about its subject. */
const FILLERS: ReadonlySet<string> = new Set(
  "a an and are can configure do does enable for from how i in is it my of on or should the to use what when where which why with".split(
    " ",
  ),
);
/** The share of the words' weight that a section must have. Rare words weigh most, so a common one such as "set" can be missing. */
const COVERAGE_MIN = 0.6;
/** How much a word counts if it only starts a longer one, as it does while the user types. */
const PREFIX_SHARE = 0.4;

interface Term {
  /** Matches a word that starts with the term's stem. */
  readonly start: RegExp;
  /** Matches the inflected forms of the term. */
  readonly form: RegExp;
}

function termOf(word: string): Term {
  const stem = escaped(/^([a-z]{3,}?)(?:ies|ied|ing|ed|es|e|y|(?<!s)s)?$/.exec(word)?.[1] ?? word);
  const start = /^[a-z0-9]/.test(word) ? `(?<![a-z0-9])${stem}` : stem;
  return { start: new RegExp(start, "i"), form: new RegExp(`${start}(?:[a-z]?(?:ing|ed)|ies|es|e|y|s)?(?![a-z0-9])`, "gi") };
}

function termsOf(query: string): Term[] {
  const words = query
    .toLowerCase()
    .split(/\s+/)
    .filter(Boolean)
    .map((word) => word.replace(/^["'`(]+(?=\w)|(?<=\w)["'`),.?!]+$/g, ""));
  const meaningful = words.filter((word) => !FILLERS.has(word));
  return [...new Set(meaningful.length ? meaningful : words)].map(termOf);
}

/** Matches the words to highlight. */
export function soughtBy(query: string): RegExp {
  const starts: string[] = termsOf(query).map(({ start }) => `${start.source}[a-z]*`);
  return new RegExp(starts.join("|"), "gi");
}

const occurrences = (text: string, { start, form }: Term): number =>
  text.match(form)?.length ?? (start.test(text) ? PREFIX_SHARE : 0);

/** A word counts most in a short heading. In the text, each further occurrence adds less, and a long text needs more of them. */
function relevance({ page, heading, text }: Section, term: Term): number {
  const title: string = heading || page.title;
  const titleWords: number = title.split(/[^\p{L}\p{N}]+/u).filter((word) => word && !FILLERS.has(word.toLowerCase())).length;
  const inTitle: number = Math.min(1, occurrences(title, term)) * (1 + 2 / Math.max(1, titleWords));

  const count: number = occurrences(text, term);
  const inText: number = (2 * count) / (count + 1 + text.length / 2000);
  return inTitle + inText + Math.min(1, occurrences(page.title, term)) / 2;
}

/** The sections that match, best first. */
export function findSections(sections: readonly Section[], query: string): Section[] {
  const terms = termsOf(query).map((term) => {
    const having = new Set(sections.filter(({ page, heading, text }) => term.start.test(`${page.title} ${heading} ${text}`)));
    // A word that the manual lacks must not hide the results for the others.
    return { term, having, weight: having.size && Math.log(1 + sections.length / having.size) };
  });
  const sum = (section: Section | undefined, share: (term: Term) => number): number =>
    terms.reduce((total, { term, having, weight }) => total + (!section || having.has(section) ? weight * share(term) : 0), 0);

  const covered = sections.map((section) => ({ section, weight: sum(section, () => 1) }));
  const needed: number = Math.min(COVERAGE_MIN * sum(undefined, () => 1), Math.max(...covered.map(({ weight }) => weight)));

  return covered
    .filter(({ weight }) => weight > 0 && weight >= needed)
    .map(({ section }) => ({ section, score: sum(section, (term) => relevance(section, term)) }))
    .sort((one, other) => other.score - one.score)
    .map(({ section }) => section);
}
