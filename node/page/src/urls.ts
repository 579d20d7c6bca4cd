// Finds the URLs of a text that are safe as links: the visible text is the whole target, and names its real host.

import type { Piece } from "./line";

const LINKS_MAX = 50;
const CANDIDATE = /\bhttps?:\/\/[^\s"'<>`\\]{1,2000}/gi;
/** Only ASCII, and no credentials, with which `https://bank.example@other.example` would mislead. */
const PLAIN = /^https?:\/\/(?:[\w.-]+|\[[\da-f:]+\])(?::\d+)?(?:[/?#][!-~]*)?$/i;
const OPENING: Readonly<Record<string, string>> = { ")": "(", "]": "[", "}": "{" };

/** Removes the punctuation of the sentence around a URL. */
function trimmed(url: string): string {
  const isOutside = (last: string): boolean => ".,;:!?".includes(last) || !url.includes(OPENING[last] ?? "");
  let end = url.length;

  while (isOutside(url.charAt(end - 1))) end--;
  return url.slice(0, end);
}

/** Splits the pieces of a text at the ends of its URLs, and gives those inside one their `href`. */
export function linked(parts: readonly Piece[]): Piece[] {
  const candidates = [...parts.map(({ text }) => text).join("").matchAll(CANDIDATE)].slice(0, LINKS_MAX);
  const urls = candidates.map((match) => ({ from: match.index, href: trimmed(match[0]) })).filter(({ href }) => PLAIN.test(href) && URL.canParse(href));
  const found: Piece[] = [];
  let start = 0;

  for (const part of parts) {
    let done = 0;
    for (const { from, href } of urls) {
      const first = Math.max(done, from - start);
      const last = Math.min(part.text.length, from + href.length - start);
      if (last <= first) continue;

      found.push({ ...part, text: part.text.slice(done, first) }, { ...part, text: part.text.slice(first, last), href });
      done = last;
    }

    found.push({ ...part, text: part.text.slice(done) });
    start += part.text.length;
  }

  return found.filter(({ text }) => text);
}
