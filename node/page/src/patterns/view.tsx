// The Patterns view: loads the patterns of the search's lines in the time range and in the preceding period.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { bounds, hub, isAborted } from "../api";
import { newestLines } from "../charts/long-ranges";
import { NameFields, type Subject } from "../formats/dialog";
import { CustomFormats } from "../formats/list";
import { Loader, messageOf, type Fetcher } from "../loader";
import { page } from "../page";
import { logql } from "../query";
import { offerTable } from "../save";
import { OfferTable } from "../table-download";
import type { Warning } from "../warnings";
import { brief, QUERY_LENGTH_MAX, SECOND, zone, type Range } from "../when";
import { precedingPeriod, type Row } from "./comparison";
import type { Mined } from "./groups";
import { groupsByMessage, messageFields, messageStages } from "./messages";
import { PatternTable } from "./table";

/** The node returns at most this many. */
const PATTERNS_MAX = 300;
/** An exact count reads the lines again for each row. Above this size of either period, the user must ask for it. */
const RECOUNT_BYTES_MAX = 100e6;

interface PatternsResponse {
  data: { pattern: string; level: string; samples: [number, number][] }[];
  stats?: { sampledOneIn: number; bytesProcessed: number };
}

/** Returns the response for the range, followed by that for the preceding period unless it failed. */
async function mine(fetcher: Fetcher, query: string, range: Range, warn: (warning: Warning) => void): Promise<PatternsResponse[]> {
  const step = Math.max(10, Math.ceil((range.to - range.from) / SECOND / 60));
  const request = ({ from, to }: Range): Promise<PatternsResponse> => fetcher("patterns", { query, ...bounds(from, to), step, min_lines: 1 });
  const skip = (error: unknown): undefined => {
    if (isAborted(error)) throw error;
    warn({ text: `failed to read the preceding period: ${messageOf(error)}` });
  };

  const responses = await Promise.all([request(range), request(precedingPeriod(range)).catch(skip)]);
  return responses.filter((response) => response !== undefined);
}

function minedOf(response: PatternsResponse | undefined, period: "count" | "before"): Mined[] {
  return (response?.data ?? []).map(({ pattern, level, samples }) => ({ pattern, level, count: 0, before: 0, [period]: samples.reduce((sum, [, lines]) => sum + lines, 0) }));
}

async function loadPatterns(fetcher: Fetcher, selected: Range, warn: (warning: Warning) => void, nameFields: (subject: Subject) => void): Promise<JSX.Element> {
  const { query, search } = page;

  // A range that is too long for one request is cut to the part that ends with its newest line.
  const [newest] = selected.to - selected.from > QUERY_LENGTH_MAX ? await newestLines(fetcher, query, selected, 1) : [];
  const to = newest ? newest.ms + 1 : selected.to;
  const range = { words: newest ? "" : search.range.words, from: Math.max(selected.from, to - QUERY_LENGTH_MAX), to };
  if (range.from > selected.from) warn({ text: `lines before ${brief(range.from)} are not included` });

  const ofLines = await mine(fetcher, query, range, warn);
  const fields = messageFields(ofLines.flatMap(({ data }) => data.map(({ pattern }) => pattern)));
  const responses = fields.names.length ? await mine(fetcher, query + messageStages(fields), range, warn) : ofLines;
  const [current, preceding] = responses;

  const rows = groupsByMessage([...minedOf(current, "count"), ...minedOf(preceding, "before")], fields).map((group): Row => {
    const text = logql(search.text, []) + group.filter;
    return { ...group, text, query: logql(text, search.kept), exact: {} };
  }).sort((one, other) => other.count - one.count || other.before - one.before);
  if (!rows.length) return <p role="status">No patterns in this time range.</p>;

  const baseline = preceding && precedingPeriod(range);
  const sampledOneIn = Math.max(...responses.map(({ stats }) => stats?.sampledOneIn ?? 1));
  const isCheap = !hub.hasSites && responses.every(({ stats }) => (stats?.bytesProcessed ?? 0) <= RECOUNT_BYTES_MAX);

  return (
    <>
      {baseline && <p>The comparison is with the preceding period, {brief(baseline.from)} to {brief(baseline.to)}{!preceding.data.length && ", in which the search found no lines"}.</p>}
      {sampledOneIn > 1 && <p>Patterns come from a sample of 1 in {sampledOneIn} lines, so rare ones may be missing.</p>}
      {responses.some(({ data }) => data.length >= PATTERNS_MAX) && <p>Only the most frequent patterns are listed.</p>}
      <OfferTable.Provider value={offerTable}><PatternTable rows={rows} range={range} baseline={baseline} isCheap={isCheap} nameFields={nameFields} /></OfferTable.Provider>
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
