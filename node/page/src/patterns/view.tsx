// The Patterns view: loads the patterns of the search's lines.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { bounds, hub } from "../api";
import { newestLines } from "../charts/long-ranges";
import { NameFields, type Subject } from "../formats/dialog";
import { CustomFormats } from "../formats/list";
import { Loader, type Fetcher } from "../loader";
import { page } from "../page";
import { logql } from "../query";
import { offerTable } from "../save";
import { OfferTable } from "../table-download";
import type { Warning } from "../warnings";
import { brief, QUERY_LENGTH_MAX, SECOND, zone, type Range } from "../when";
import type { Row } from "./groups";
import { groupsByMessage, messageFields, messageStages } from "./messages";
import { PatternTable } from "./table";

/** The node returns at most this many. */
const PATTERNS_MAX = 300;
/** An exact count reads the lines again for each row. Above this size, the user must ask for it. */
const RECOUNT_BYTES_MAX = 100e6;

interface PatternsResponse {
  data: { pattern: string; level: string; samples: [number, number][] }[];
  stats?: { sampledOneIn: number; bytesProcessed: number };
}

function mine(fetcher: Fetcher, query: string, { from, to }: Range): Promise<PatternsResponse> {
  const step = Math.max(10, Math.ceil((to - from) / SECOND / 60));
  return fetcher("patterns", { query, ...bounds(from, to), step, min_lines: 1 });
}

async function loadPatterns(fetcher: Fetcher, selected: Range, warn: (warning: Warning) => void, nameFields: (subject: Subject) => void): Promise<JSX.Element> {
  const { query, search } = page;

  // A range that is too long for one request is cut to the part that ends with its newest line.
  const [newest] = selected.to - selected.from > QUERY_LENGTH_MAX ? await newestLines(fetcher, query, selected, 1) : [];
  const to = newest ? newest.ms + 1 : selected.to;
  const range = { words: newest ? "" : search.range.words, from: Math.max(selected.from, to - QUERY_LENGTH_MAX), to };
  if (range.from > selected.from) warn({ text: `lines before ${brief(range.from)} are not included` });

  const ofLines = await mine(fetcher, query, range);
  const fields = messageFields(ofLines.data.map(({ pattern }) => pattern));
  const { data, stats } = fields.names.length ? await mine(fetcher, query + messageStages(fields), range) : ofLines;
  const mined = data.map(({ pattern, level, samples }) => ({ pattern, level, count: samples.reduce((sum, [, lines]) => sum + lines, 0) }));

  const rows = groupsByMessage(mined, fields).map((group): Row => {
    const text = logql(search.text, []) + group.filter;
    return { ...group, text, query: logql(text, search.kept) };
  }).sort((one, other) => other.count - one.count);
  if (!rows.length) return <p role="status">No patterns in this time range.</p>;

  const sampledOneIn = stats?.sampledOneIn ?? 1;
  const isCheap = !hub.hasSites && (stats?.bytesProcessed ?? 0) <= RECOUNT_BYTES_MAX;

  return (
    <>
      {sampledOneIn > 1 && <p>Patterns come from a sample of 1 in {sampledOneIn} lines, so rare ones may be missing.</p>}
      {data.length >= PATTERNS_MAX && <p>Only the most frequent patterns are listed.</p>}
      <OfferTable.Provider value={offerTable}><PatternTable rows={rows} range={range} isCheap={isCheap} nameFields={nameFields} /></OfferTable.Provider>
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
