// Runs the requests of a view, and shows its loading state, its error, and the warnings about partial results.

import { createContext, type ComponentChildren, type JSX } from "preact";
import { useContext, useLayoutEffect, useState } from "preact/hooks";
import { ask, type Params, type WarningFields } from "./api";
import { condensed } from "./sites/warnings";
import { withCode } from "./warning";
import { distinct, warningsOf, type Warning } from "./warnings";

/** Requests a path below `loki/api/v1/`, or below the root if it starts with a slash, and records the warnings of the response. */
export type Fetcher = <R>(path: string, params: Params) => Promise<R>;

export function fetcherOf(signal: AbortSignal | undefined, warn: (warning: Warning) => void): Fetcher {
  return async <R,>(path: string, params: Params): Promise<R> => {
    const response = await ask<R & WarningFields>(path.startsWith("/") ? path.slice(1) : `loki/api/v1/${path}`, params, signal);
    warningsOf(response).forEach((warning) => warn(warning));
    return response;
  };
}

/** Adds warnings to a banner, and returns the function that removes them. */
const Banner = createContext<((warnings: readonly Warning[]) => () => void) | undefined>(undefined);

export function PartialResult({ warnings, retry }: { readonly warnings: readonly Warning[]; retry(): void }): JSX.Element {
  return <p class="warn partial" role="status">Partial result: {withCode(condensed(distinct(warnings)).join("; "))} <button type="button" class="do" onClick={retry}>Retry</button></p>;
}

/** Shows the warnings of all loaders inside it in one banner. */
export function SharedWarnings({ children, retry }: { readonly children: ComponentChildren; retry(): void }): JSX.Element {
  const [lists, setLists] = useState<(readonly Warning[])[]>([]);
  const [report] = useState(() => (warnings: readonly Warning[]) => {
    setLists((old) => [...old, warnings]);
    return () => setLists((old) => old.filter((list) => list !== warnings));
  });
  return <Banner.Provider value={report}>{lists.length > 0 && <PartialResult warnings={lists.flat()} retry={retry} />}{children}</Banner.Provider>;
}

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error)).slice(0, 1000);

interface Props {
  /** The result is loaded again when the JSON form of this value changes. */
  readonly inputs: unknown;
  /** Loads and renders the result. The previous result stays visible meanwhile. */
  load(fetcher: Fetcher, warn: (warning: Warning) => void): Promise<ComponentChildren>;
}

interface Outcome {
  readonly id: string;
  readonly content?: ComponentChildren;
  readonly warnings?: readonly Warning[];
  readonly error?: string;
}

export function Loader({ inputs, load }: Props): JSX.Element {
  const [outcome, setOutcome] = useState<Outcome>();
  const [attempt, setAttempt] = useState(0);
  const id = JSON.stringify([inputs, attempt]);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const warnings: Warning[] = [];
    const warn = (warning: Warning): void => void warnings.push(warning);
    void load(fetcherOf(controller.signal, warn), warn)
      .then((content) => ({ id, content, warnings: distinct(warnings) }), (error) => ({ id, error: messageOf(error) }))
      .then((next) => controller.signal.aborted || setOutcome(next));
    return () => controller.abort();
  }, [id]);
  const report = useContext(Banner);
  const warnings = outcome?.warnings ?? [];
  useLayoutEffect(() => (warnings.length ? report?.(warnings) : undefined), [outcome]);
  const retry = <button type="button" class="do" onClick={() => setAttempt(attempt + 1)}>Retry</button>;
  return (
    <div class="result" aria-busy={outcome?.id !== id}>
      {!outcome && <p role="status">Loading…</p>}
      {outcome?.error && <p class="error" role="alert">{withCode(outcome.error)} {retry}</p>}
      {warnings.length > 0 && (report ? <small class="warn">incomplete</small> : <PartialResult warnings={warnings} retry={() => setAttempt(attempt + 1)} />)}
      {outcome?.content}
    </div>
  );
}
