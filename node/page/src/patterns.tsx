// The Patterns view: groups the lines of the search by their pattern, and lists new patterns first.

import type { JSX } from "preact";
import { newestLines, recentBounds } from "./charts/long-ranges";
import { tone } from "./line";
import { Loader, type Fetcher } from "./loader";
import { grouped } from "./number";
import { page } from "./page";
import { logql, quoted } from "./query";
import { brief, QUERY_LENGTH_MAX, SECOND, zone, type Range } from "./when";

/** The node returns at most this many. */
const PATTERNS_MAX = 300;

interface PatternsResponse {
  data: { pattern: string; level: string; samples: [number, number][] }[];
  stats?: { sampledOneIn: number };
}

/** Adds a pattern filter to the search. Search terms cannot express a pattern, so the search becomes LogQL. */
function narrow(pattern: string): void {
  page.go({ text: `${logql(page.search.text, [])} |> ${quoted(pattern)}`, view: "lines" });
}

async function loadPatterns(fetcher: Fetcher, query: string, range: Range, warn: (text: string) => void): Promise<JSX.Element> {
  // The patterns of several requests cannot be merged, so a long range is cut to the part that ends with its newest line.
  const [newest] = range.to - range.from > QUERY_LENGTH_MAX ? await newestLines(fetcher, query, range, 1) : [];
  const [from, to] = [range.from, newest ? newest.ms + 1 : range.to];
  if (to - from > QUERY_LENGTH_MAX) warn(`lines before ${brief(to - QUERY_LENGTH_MAX)} are not included`);
  const step = Math.max(10, Math.ceil(Math.min(to - from, QUERY_LENGTH_MAX) / SECOND / 60));
  const { data, stats } = await fetcher<PatternsResponse>("patterns", { query, ...recentBounds({ ...range, to }), step, min_lines: 1 });
  if (!data.length) return <p role="status">No patterns in this time range.</p>;
  const rows = data.map(({ pattern, level, samples }) => ({
    pattern, level, count: samples.reduce((sum, [, count]) => sum + count, 0), first: Math.min(...samples.map(([at]) => at)) * SECOND,
  }));
  // This is relative to the oldest line, because otherwise all patterns of a new node would be new.
  const begin = rows.reduce((earliest, { first }) => Math.min(earliest, first), to);
  const isNew = (first: number): boolean => first > begin + (to - begin) / 4;
  rows.sort((one, other) => Number(isNew(other.first)) - Number(isNew(one.first)) || other.count - one.count);
  return (
    <>
      {stats && stats.sampledOneIn > 1 && <p>Counts are estimates from a sample of 1 in {stats.sampledOneIn} lines.</p>}
      {rows.length >= PATTERNS_MAX && <p>Showing the {rows.length} most frequent patterns.</p>}
      <table>
        <thead><tr><th scope="col" class="n">lines</th><th scope="col">first seen</th><th scope="col">level</th><th scope="col">pattern</th></tr></thead>
        <tbody>{rows.map(({ pattern, level, count, first }) => (
          <tr key={`${level} ${pattern}`}>
            <td class="n">{grouped(count)}</td>
            <td>{isNew(first) ? <b class="new">new, {brief(first)}</b> : "earlier"}</td>
            <td class={tone(level)}>{level === "unknown" ? "" : level}</td>
            <td class="fill"><button type="button" class="code" onClick={() => narrow(pattern)}>{pattern}</button></td>
          </tr>
        ))}</tbody>
      </table>
    </>
  );
}

export function Patterns({ range }: { readonly range: Range }): JSX.Element {
  return <div class="page"><Loader inputs={[page.turn, zone.name]} load={(fetcher, warn) => loadPatterns(fetcher, page.query, range, warn)} /></div>;
}
