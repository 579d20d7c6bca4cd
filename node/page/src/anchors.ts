// Resolves links between the pages of the manual, and names their headings as GitHub does.

/** The anchor of a heading. Anchors that were already given out are in `used`; a repeated one gets a number. */
export function anchor(heading: string, used: Set<string>): string {
  const base = heading.toLowerCase().replace(/[^\p{L}\p{N}_ -]/gu, "").replaceAll(" ", "-");
  let name = base;
  for (let number = 1; used.has(name); number++) name = `${base}-${number}`;
  used.add(name);
  return name;
}

/** The pages by their paths in the repository. */
const PAGE_PATH = /^(?:node\/manual\/([\w-]+)|(CHANGELOG))\.md$/;

/** A link on the manual page `current` leads to a page, to another site, or to a file of the repository that the node does not have. */
export function resolveLink(href: string, current: string): { page: string; heading: string } | { url: string } | { file: string } {
  if (/^https?:/.test(href)) return { url: href };

  const { pathname, hash } = new URL(href, current === "changelog" ? "file:///CHANGELOG.md" : `file:///node/manual/${current || "contents"}.md`);
  const [, name, changelog] = PAGE_PATH.exec(pathname.slice(1)) ?? [];
  const page = name ?? changelog?.toLowerCase();
  return page ? { page, heading: decodeURIComponent(hash.slice(1)) } : { file: pathname.slice(1) };
}
