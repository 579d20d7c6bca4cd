// Reads the response of a hub that sends the lines of a query as its sites respond.

import { hub, isAborted, query, Refused, type Params, type StreamsAnswer } from "../api";

const NDJSON = "application/x-ndjson";

/** The lines found so far, and the sites that have not responded yet. Each snapshot replaces the previous one. */
export interface Snapshot extends StreamsAnswer {
  pending: string[];
}

type Message = (Snapshot & { status: "pending" }) | (StreamsAnswer & { status: "success" }) | { status: "error"; code: number; error: string };

/** Runs a log query. A node without sites sends no snapshots. */
export async function askLines(params: Params, signal: AbortSignal, onSnapshot?: (snapshot: Snapshot) => void): Promise<StreamsAnswer> {
  const response = await query("loki/api/v1/query_range", params, signal, onSnapshot && { Accept: `${NDJSON}, application/json` });
  if (!response.body || !response.headers.get("Content-Type")?.startsWith(NDJSON)) return (await response.json()) as StreamsAnswer;
  hub.hasSites = true;
  for await (const text of completeLines(response.body)) {
    const message = JSON.parse(text) as Message;
    if (message.status === "success") return message;
    if (message.status === "error") throw new Refused(message.code, message.error);
    onSnapshot?.(message);
  }
  throw new Refused(0, "The connection to the node was lost before the result was complete.");
}

/** The lines of a body up to its end or a network error. */
export async function* completeLines(body: NonNullable<Response["body"]>): AsyncGenerator<string> {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let begun = "";
  try {
    for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
      const lines = piece.value.split("\n");
      lines[0] = begun + lines[0];
      begun = lines.pop() ?? "";
      yield* lines;
    }
  } catch (error) {
    if (isAborted(error)) throw error;
  }
}
