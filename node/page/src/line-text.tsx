// Renders the text of a log line.

import type { JSX } from "preact";
import type { Piece } from "./line";
import { shortForm } from "./summary";
import { linked } from "./urls";

const CHARACTERS_MAX = 500;

export function piece({ href, ...part }: Piece): JSX.Element | string {
  if (href) return <a class="url" href={href} target="_blank" rel="noopener noreferrer">{piece(part)}</a>;

  const { text, is, as } = part;
  if (is === "found") return <mark class={as}>{text}</mark>;

  const style = is ?? as;
  return style ? <span class={style}>{text}</span> : text;
}

export const withLinks = (text: string): (JSX.Element | string)[] => linked([{ text }]).map(piece);

/** The short form of a line outside the results list. The style sheet cuts it to the available width, and keeps its mark visible. */
export function ShortLine({ line }: { readonly line: Parameters<typeof shortForm>[0] }): JSX.Element {
  const parts = shortForm(line, undefined, CHARACTERS_MAX);
  return <code class="short-line"><span>{parts.filter(({ is }) => is !== "more").map(piece)}</span>{parts.filter(({ is }) => is === "more").map(piece)}</code>;
}
