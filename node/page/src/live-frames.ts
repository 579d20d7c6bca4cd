// One connection of a live tail: a WebSocket, or else a response with one frame on each line.

import { address, isAborted, query, type Params, type StreamsAnswer, type WarningFields } from "./api";
import { completeLines } from "./sites/progress";

export interface Frame extends WarningFields {
  streams?: StreamsAnswer["data"]["result"] | null;
  dropped_entries?: unknown[] | null;
  warningDetails?: { kind: string; subject: string | null; warning: string }[];
  /** Resuming from here misses no line of the later frames. */
  position?: string;
  /** Why a response ends. */
  error?: string;
}

/** Why a connection has ended, and whether it had begun. */
export interface Ending {
  readonly why: string;
  readonly hasOpened: boolean;
}

const PATH = "loki/api/v1/tail";

export function overSocket(params: Params, receive: (frame: Frame) => void, signal: AbortSignal): Promise<Ending> {
  const url = address(PATH, params);
  url.protocol = url.protocol === "https:" ? "wss:" : "ws:";
  const socket = new WebSocket(url);
  let hasOpened = false;

  socket.onopen = () => (hasOpened = true);
  socket.onmessage = (message) => signal.aborted || receive(JSON.parse(String(message.data)) as Frame);
  return new Promise((resolve) => {
    socket.onclose = ({ reason }) => resolve({ why: reason, hasOpened });
    // A broken connection can take minutes to close.
    signal.addEventListener("abort", () => {
      socket.close();
      resolve({ why: "", hasOpened });
    });
  });
}

export async function overResponse(params: Params, receive: (frame: Frame) => void, signal: AbortSignal): Promise<Ending> {
  let hasOpened = false;
  try {
    const { body } = await query(PATH, params, signal);
    hasOpened = true;

    for await (const text of body ? completeLines(body) : []) {
      const frame = JSON.parse(text) as Frame;
      if (frame.error) return { why: frame.error, hasOpened };
      receive(frame);
    }
    return { why: "", hasOpened };
  } catch (error) {
    return { why: isAborted(error) ? "" : (error as Error).message.replace(/\.$/, ""), hasOpened };
  }
}
