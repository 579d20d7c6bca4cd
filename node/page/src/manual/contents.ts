// Reads the manual's table of contents, and divides its pages into sections.

import { anchor } from "../anchors";

export interface Entry {
  readonly name: string;
  readonly title: string;
}

export interface Part {
  readonly title: string;
  readonly entries: readonly Entry[];
}

export interface Section {
  readonly page: Entry;
  /** It is empty for the introduction of a page. */
  readonly heading: string;
  readonly anchor: string;
  text: string;
}

export function readContents(markdown: string): Part[] {
  return markdown.split(/^## /m).slice(1).map((part) => ({
    title: part.split("\n")[0] ?? "",
    entries: [...part.matchAll(/^- \[(.+?)\]\(([\w-]+)\.md\)/gm)].map(([, title = "", name = ""]) => ({ name, title })),
  }));
}

const withoutMarkup = (line: string): string => line.replace(/\[([^\]]*)\]\([^)]*\)/g, "$1").replace(/<!--.*?-->|`|\*\*|^[| -]+$|^\| | \|(?= |$)/g, "");

export function sectionsOf(page: Entry, markdown: string): Section[] {
  const [sections, used] = [[] as Section[], new Set<string>()];
  let isCode = false;
  for (const line of markdown.split("\n")) {
    const [, marks, heading] = /^(#+) (.+)/.exec(line) ?? [];
    const current = sections.at(-1);
    if (/^\s*```/.test(line)) isCode = !isCode;
    else if (heading && !isCode) sections.push({ page, heading: marks === "#" ? "" : withoutMarkup(heading), anchor: anchor(heading, used), text: "" });
    else if (current) current.text += `${isCode ? line : withoutMarkup(line)} `;
  }
  return sections;
}
