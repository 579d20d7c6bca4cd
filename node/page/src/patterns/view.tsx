// The Patterns view: loads the patterns of the search's lines.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { bounds } from "../api";
import type { Messages } from "../changes/model";
import { newestLines } from "../charts/long-ranges";
import { NameFields, type Subject } from "../formats/dialog";
import { CustomFormats } from "../formats/list";
import { Loader, type Fetcher } from "../loader";
import { page } from "../page";
import { offerTable } from "../save";
import { OfferTable } from "../table-download";
import type { Warning } from "../warnings";
import { brief, QUERY_LENGTH_MAX, zone, type Range } from "../when";
import { PatternTable } from "./table";

async function loadPatterns(fetcher: Fetcher, selected: Range, warn: (warning: Warning) => void, nameFields: (subject: Subject) => void): Promise<JSX.Element> {
  const { query, search } = page;

  // A range that is too long for one request is cut to the part that ends with its newest line.
  const [newest] = selected.to - selected.from > QUERY_LENGTH_MAX ? await newestLines(fetcher, query, selected, 1) : [];
  const to = newest ? newest.ms + 1 : selected.to;
  const range = { words: newest ? "" : search.range.words, from: Math.max(selected.from, to - QUERY_LENGTH_MAX), to };
  if (range.from > selected.from) warn({ text: `lines before ${brief(range.from)} are not included` });

  const { data } = await fetcher<{ data: Messages }>("/messages", { query, ...bounds(range.from, range.to) });
  if (!data.groups.length) return <p role="status">No lines match. Check the search, its filters and the time range.</p>;

  return (
    <>
      {data.truncated && <p>Only the most frequent patterns are listed. Hide some, or narrow the search, to see others.</p>}
      <OfferTable.Provider value={offerTable}><PatternTable messages={data} range={range} nameFields={nameFields} /></OfferTable.Provider>
    </>
  );
}

export function Patterns({ range }: { readonly range: Range }): JSX.Element {
  const [subject, setSubject] = useState<Subject>();

  return (
    <div class="page">
      <Loader inputs={[page.turn, zone.name]} load={(fetcher, warn) => loadPatterns(fetcher, range, warn, setSubject)} />
      {subject ? <NameFields {...subject} close={() => setSubject(undefined)} /> : <CustomFormats />}
    </div>
  );
}
