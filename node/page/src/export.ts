// Reads all lines of a query from one streamed response, and resumes it when it breaks off.

import { query, Refused, type Labels, type LineSummary, type Params, type WarningFields } from "./api";
import { line, type Line } from "./line";
import { completeLines } from "./sites/progress";
import { warningsOf, type Warning } from "./warnings";

/** The seconds before each attempt to resume without progress. Together they outlast the restart of a node. */
const PAUSES = [0, 1, 1, 2, 4, 6, 8, 8];
/** No response, and what a node or its proxy says during a restart. */
const PASSING_STATUSES = [0, 502, 503];

interface Frame extends WarningFields {
  labelsFrom: number;
  labels: { stream: Labels; structuredMetadata?: Labels; parsed?: Labels }[];
  entries: [t: string, text: string, labels: number, summary?: LineSummary][];
  next?: string;
}

/** Some consecutive lines, and the warnings that came with them. */
export interface Batch {
  lines: Line[];
  warnings: Warning[];
}

/** Yields all lines in order, or throws. */
export async function* exported(params: Params, signal: AbortSignal): AsyncGenerator<Batch> {
  const sets: { stream: Labels; more: Labels | undefined; parsed: Labels | undefined }[] = [];
  let cursor = "start";

  for (let attempt = 0; ; attempt++) {
    let failure = new Refused(0, "The connection to the node was lost before the result was complete.");
    const response = await query("loki/api/v1/export", { ...params, cursor }, signal).catch((error: unknown) => {
      if (cursor === "start" || !(error instanceof Refused) || !PASSING_STATUSES.includes(error.status)) throw error;
      failure = error;
    });

    for await (const text of response?.body ? completeLines(response.body) : []) {
      const frame = JSON.parse(text) as Frame;
      sets.length = frame.labelsFrom;
      for (const { stream, structuredMetadata, parsed } of frame.labels)
        sets.push({ stream, more: parsed ? { ...structuredMetadata, ...parsed } : structuredMetadata, parsed });

      const lines = frame.entries.map(([t, text, index, summary]) =>
        line(t, text, sets[index]?.stream ?? {}, sets[index]?.more, sets[index]?.parsed, summary),
      );
      yield { lines, warnings: warningsOf(frame) };
      if (!frame.next) return;
      cursor = frame.next;
      attempt = 0;
    }

    const seconds = PAUSES[attempt];
    if (seconds === undefined) throw failure;
    await new Promise((done) => setTimeout(done, seconds * 1000));
  }
}
