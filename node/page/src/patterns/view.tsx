// The Patterns view: groups the lines of the search by their pattern, and lists new patterns first.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { bounds, hub, isAborted, type StreamsAnswer } from "../api";
import { newestLines } from "../charts/long-ranges";
import { countLines } from "../intervals";
import { linesOf, tone } from "../line";
import { ShortLine } from "../line-text";
import { fetcherOf, Loader, messageOf, type Fetcher } from "../loader";
import { grouped } from "../number";
import { page } from "../page";
import { logql } from "../query";
import { withCode } from "../warning";
import type { Warning } from "../warnings";
import { brief, QUERY_LENGTH_MAX, SECOND, zone, type Range } from "../when";
import type { Group } from "./groups";
import { groupsByMessage, messageFields, messageStages } from "./messages";

/** The node returns at most this many. */
const PATTERNS_MAX = 300;
const ROWS_STEP = 30;
/** An exact count reads the lines again for each row. Above this size, the user must ask for it. */
const RECOUNT_BYTES_MAX = 100e6;

interface PatternsResponse {
  data: { pattern: string; level: string; samples: [number, number][] }[];
  stats?: { sampledOneIn: number; bytesProcessed: number };
}

interface Row extends Group {
  readonly isNew: boolean;
  /** The search for the row's lines. Search terms cannot express a pattern, so it is LogQL. */
  readonly text: string;
  /** The same with the clicked filters. */
  readonly query: string;
}

/** The node's counts and times are those of its clusters and intervals. This replaces them with those of each row's query. */
function useExact(rows: readonly Row[], range: Range, isCounting: boolean): { counts: Map<Row, number>; firsts: Map<Row, number | undefined>; problem: string } {
  const [exact, setExact] = useState({ counts: new Map<Row, number>(), firsts: new Map<Row, number | undefined>(), problem: "" });
  useEffect(() => {
    const controller = new AbortController();
    const { counts, firsts } = exact;
    const fetcher = fetcherOf(controller.signal, (warning) => { throw new Error(warning.text); });
    const load = async (): Promise<void> => {
      for (const row of rows) {
        if (row.isNew && !firsts.has(row) && (isCounting || !hub.hasSites)) {
          const params = { query: row.query, ...bounds(range.from, range.to), limit: 1, direction: "forward" };
          firsts.set(row, linesOf(await fetcher<StreamsAnswer>("query_range", params))[0]?.ms);
        }
        if (isCounting && !counts.has(row)) counts.set(row, await countLines(fetcher, row.query, range));
        setExact({ counts, firsts, problem: "" });
      }
    };
    load().catch((error: unknown) => isAborted(error) || setExact({ counts, firsts, problem: messageOf(error) }));
    return () => controller.abort();
  }, [rows[0], rows.length, isCounting]);
  return exact;
}

/** Quotes the placeholders of numbers, so that a pattern of JSON lines is JSON too. */
const readable = (pattern: string): string => pattern.replace(/(": ?)<_>(?=[,}])/g, "$1\"<_>\"");

function Table({ rows, range, isCheap }: { readonly rows: readonly Row[]; readonly range: Range; readonly isCheap: boolean }): JSX.Element {
  const [limit, setLimit] = useState(ROWS_STEP);
  const [requested, request] = useState<readonly Row[]>();
  const [shown, isCounting] = [rows.slice(0, limit), isCheap || requested === rows];
  const { counts, firsts, problem } = useExact(shown, range, isCounting);
  return (
    <>
      {!isCounting && <p>Values with ≈ are estimates. <button type="button" class="do" onClick={() => request(rows)}>Count exactly</button></p>}
      {problem && <p class="warn">Values with ≈ remain estimates: {withCode(problem)}</p>}
      <table class="patterns stacked">
        <thead><tr><th scope="col" class="n">lines</th><th scope="col">first seen</th><th scope="col">level</th><th scope="col">pattern</th></tr></thead>
        <tbody>{shown.map((row) => {
          const [count, first] = [counts.get(row), firsts.get(row)];
          const open = (): void => page.go({ text: row.text, view: "lines", range });
          return (
            <tr key={row.filter}>
              <td class="n" data-label="lines"><button type="button" class="count" onClick={open}>{count === undefined && "≈ "}{grouped(count ?? row.count)}</button></td>
              <td data-label="first seen">{row.isNew ? <b class="new">new, {first === undefined && "≈ "}{brief(first ?? row.first)}</b> : "earlier"}</td>
              <td>{row.levels.filter((level) => level !== "unknown").map((level, at) => <>{at > 0 && ", "}<span class={tone(level)}>{level}</span></>)}</td>
              <td class="fill"><button type="button" class="code" title={row.pattern.slice(0, 2000)} onClick={open}><ShortLine line={{ text: readable(row.pattern) }} /></button></td>
            </tr>
          );
        })}</tbody>
      </table>
      {rows.length > limit && <p><button type="button" class="do" onClick={() => setLimit(limit + ROWS_STEP)}>Show more ({rows.length - limit} left)</button></p>}
    </>
  );
}

async function loadPatterns(fetcher: Fetcher, range: Range, warn: (warning: Warning) => void): Promise<JSX.Element> {
  const { query, search } = page;
  // The patterns of several requests cannot be merged, so a long range is cut to the part that ends with its newest line.
  const [newest] = range.to - range.from > QUERY_LENGTH_MAX ? await newestLines(fetcher, query, range, 1) : [];
  const to = newest ? newest.ms + 1 : range.to;
  const from = Math.max(range.from, to - QUERY_LENGTH_MAX);
  if (from > range.from) warn({ text: `lines before ${brief(from)} are not included` });
  const step = Math.max(10, Math.ceil((to - from) / SECOND / 60));
  const mine = (stages: string): Promise<PatternsResponse> => fetcher("patterns", { query: query + stages, ...bounds(from, to), step, min_lines: 1 });
  const ofLines = await mine("");
  const fields = messageFields(ofLines.data.map(({ pattern }) => pattern));
  const { data, stats } = fields.names.length ? await mine(messageStages(fields)) : ofLines;
  if (!data.length) return <p role="status">No patterns in this time range.</p>;
  const groups = groupsByMessage(data.map(({ pattern, level, samples }) => ({
    pattern, level, count: samples.reduce((sum, [, count]) => sum + count, 0), first: Math.min(...samples.map(([at]) => at)) * SECOND,
  })), fields);
  // This is relative to the oldest line, because otherwise all patterns of a new node would be new.
  const begin = groups.reduce((earliest, { first }) => Math.min(earliest, first), to);
  const rows = groups.map((group): Row => {
    const text = logql(search.text, []) + group.filter;
    return { ...group, isNew: group.first > begin + (to - begin) / 4, text, query: logql(text, search.kept) };
  }).sort((one, other) => Number(other.isNew) - Number(one.isNew) || other.count - one.count);
  return (
    <>
      {stats && stats.sampledOneIn > 1 && <p>Patterns come from a sample of 1 in {stats.sampledOneIn} lines, so rare ones may be missing.</p>}
      {data.length >= PATTERNS_MAX && <p>Only the most frequent patterns are listed.</p>}
      <Table rows={rows} range={{ words: newest ? "" : search.range.words, from, to }} isCheap={!hub.hasSites && (stats?.bytesProcessed ?? 0) <= RECOUNT_BYTES_MAX} />
    </>
  );
}

export function Patterns({ range }: { readonly range: Range }): JSX.Element {
  return <div class="page"><Loader inputs={[page.turn, zone.name]} load={(fetcher, warn) => loadPatterns(fetcher, range, warn)} /></div>;
}
