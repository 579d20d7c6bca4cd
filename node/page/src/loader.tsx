// Runs the requests of a view, and shows its loading state, its error, and the warnings about partial results.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { ask, type Params } from "./api";
import { condensed } from "./sites/warnings";

/** Requests a path below `loki/api/v1/`, and records the warnings of the response. */
export type Fetcher = <R>(path: string, params: Params) => Promise<R>;

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error)).slice(0, 1000);

interface Props {
  /** The result is loaded again when the JSON form of this value changes. */
  readonly inputs: unknown;
  /** Loads and renders the result. The previous result stays visible meanwhile. */
  load(fetcher: Fetcher, warn: (text: string) => void): Promise<ComponentChildren>;
}

interface Outcome {
  readonly id: string;
  readonly content?: ComponentChildren;
  readonly warning?: string;
  readonly error?: string;
}

export function Loader({ inputs, load }: Props): JSX.Element {
  const [outcome, setOutcome] = useState<Outcome>();
  const [attempt, setAttempt] = useState(0);
  const id = JSON.stringify([inputs, attempt]);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const warnings = new Set<string>();
    const fetcher = async <R,>(path: string, params: Params): Promise<R> => {
      const response = await ask<R & { warnings?: string[] }>(`loki/api/v1/${path}`, params, controller.signal);
      response.warnings?.forEach((warning) => warnings.add(warning));
      return response;
    };
    void load(fetcher, (text) => warnings.add(text))
      .then((content) => ({ id, content, warning: condensed([...warnings]).join("; ") }), (error) => ({ id, error: messageOf(error) }))
      .then((next) => controller.signal.aborted || setOutcome(next));
    return () => controller.abort();
  }, [id]);
  const retry = <button type="button" class="do" onClick={() => setAttempt(attempt + 1)}>Retry</button>;
  return (
    <div class="result" aria-busy={outcome?.id !== id}>
      {!outcome && <p role="status">Loading…</p>}
      {outcome?.error && <p class="error" role="alert">{outcome.error} {retry}</p>}
      {outcome?.warning && <p class="warn" role="status">Partial result: {outcome.warning} {retry}</p>}
      {outcome?.content}
    </div>
  );
}
