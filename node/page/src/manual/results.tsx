// The results of a search in the manual.

import type { JSX } from "preact";
import { text } from "../api";
import { pieces } from "../line";
import { piece } from "../line-text";
import { Loader } from "../loader";
import { sectionsOf, type Part, type Section } from "./contents";
import { findSections, soughtBy } from "./search";

const RESULTS_MAX = 40;
const EXCERPT_LENGTH = 220;

/** The first search downloads all pages. */
let index: Promise<Section[][]> | undefined;

function excerpt(body: string, sought: RegExp): string {
  const start = body.lastIndexOf(" ", body.search(sought) - EXCERPT_LENGTH / 4) + 1;
  const rest = body.slice(start).trim();
  return (start > 1 ? "… " : "") + (rest.length > EXCERPT_LENGTH ? rest.slice(0, EXCERPT_LENGTH).replace(/ \S*$/, " …") : rest);
}

interface Props {
  readonly parts: readonly Part[];
  readonly query: string;
  link(name: string, heading: string, title: string): JSX.Element;
}

export function Results({ parts, query, link }: Props): JSX.Element {
  const load = async (): Promise<JSX.Element> => {
    index ??= Promise.all(parts.flatMap(({ entries }) => entries).map(async (entry) => sectionsOf(entry, await text(`page/manual/${entry.name}`))));
    index.catch(() => (index = undefined));
    const [found, sought] = [findSections((await index).flat(), query), soughtBy(query)];
    return (
      <>
        <h1><span role="status">{found.length === 1 ? "1 section matches" : `${found.length || "No"} sections match`}</span></h1>
        {found.slice(0, RESULTS_MAX).map(({ page, heading, anchor, text }) => (
          <section>
            <h2>{link(page.name, anchor, heading ? `${page.title} › ${heading}` : page.title)}</h2>
            <p>{pieces(excerpt(text, sought), sought).map(piece)}</p>
          </section>
        ))}
        {found.length > RESULTS_MAX && <p>Showing the best {RESULTS_MAX}.</p>}
      </>
    );
  };
  return <Loader inputs={query} load={load} />;
}
