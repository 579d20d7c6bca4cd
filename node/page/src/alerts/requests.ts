// Hooks that load data from the node and send changes to it.

import { useEffect, useState } from "preact/hooks";
import { ask, Refused, tenant, type Params } from "../api";
import { messageOf } from "../loader";
import { session } from "../session";

const POLL_MS = 5000;
/** Data is marked as outdated if its refresh takes longer than this and than its interval. */
const OVERDUE_MS = 10_000;
/** A preview is requested after this pause in typing. */
const TYPING_PAUSE_MS = 500;

interface Loaded<T> {
  /** The last successful response. */
  readonly data?: T;
  readonly error?: string;
}

export interface Polled<T> extends Loaded<T> {
  /** When `data` arrived. */
  readonly at?: number;
}

/** The function that reloads each resource that is being polled, with its path. */
const reloaders = new Map<() => Promise<void>, string>();

/** The last response of each route that is polled with `isCached`, and whose it is. */
const cache = new Map<string, { readonly owner: string; readonly at: number; readonly data: unknown }>();

/** Reloads the resources whose path starts with `prefix`. */
export async function reloadPolled(prefix = ""): Promise<void> {
  for (const path of cache.keys()) if (path.startsWith(prefix)) cache.delete(path);
  await Promise.all([...reloaders].filter(([, path]) => path.startsWith(prefix)).map(([reload]) => reload()));
}

export interface Polling<T = never> {
  /** They must not change. */
  readonly params?: Params;
  /** Whether to send no requests for now. */
  readonly isPaused?: boolean;
  /** Whether a response is reused for one interval if the user leaves the view and returns. */
  readonly isCached?: boolean;
  /** Replaces the plain request for the path. */
  request?(): Promise<T>;
}

/** Waits for a change, and then reloads the polled data. A rejected change often means that the data was outdated. */
export async function withReload(request: Promise<unknown>): Promise<void> {
  await request.finally(reloadPolled);
}

/** Loads a route periodically while the browser tab is visible, and after each change. */
export function usePolled<T>(path: string, intervalMs = POLL_MS, { params, isPaused, isCached, request }: Polling<T> = {}): Polled<T> {
  const owner = JSON.stringify([tenant.name, isCached && session.user]);
  /** The cached response, and the time until it is outdated. */
  function cached(): [Polled<T>, number] {
    const entry = isCached ? cache.get(path) : undefined;
    const leftMs = entry?.owner === owner ? Math.min(intervalMs, entry.at + intervalMs - Date.now()) : 0;
    return entry && leftMs > 0 ? [{ data: entry.data as T, at: entry.at }, leftMs] : [{}, 0];
  }

  const [loaded, setLoaded] = useState<Polled<T>>(() => cached()[0]);
  useEffect(() => {
    const [initial, leftMs] = cached();
    setLoaded(initial);
    if (isPaused) return undefined;

    let [timer, latest] = [0, 0];
    const loadIfVisible = (): void => void (document.hidden || load());
    async function load(): Promise<void> {
      clearTimeout(timer);
      const turn = ++latest;
      // A request to a host that has lost power or its network can wait for minutes.
      const markOverdue = (): void => setLoaded((previous) => (previous.at ? { ...previous, error: "The node is not responding." } : previous));
      timer = window.setTimeout(markOverdue, Math.max(OVERDUE_MS, intervalMs));

      try {
        const data = await (request?.() ?? ask<T>(path, params));
        if (turn !== latest) return;
        clearTimeout(timer);
        if (isCached) cache.set(path, { owner, at: Date.now(), data });
        setLoaded({ data, at: Date.now() });
      } catch (error) {
        if (turn !== latest) return;
        clearTimeout(timer);
        if (isCached) cache.delete(path);
        setLoaded((previous) => ({ ...previous, error: messageOf(error) }));
        // Each retry would count as a failed login.
        if (error instanceof Refused && error.status === 401) return;
      }
      timer = window.setTimeout(loadIfVisible, intervalMs);
    }
    if (leftMs) timer = window.setTimeout(loadIfVisible, leftMs);
    else void load();
    reloaders.set(load, path);
    document.addEventListener("visibilitychange", loadIfVisible);
    return () => {
      latest++;
      clearTimeout(timer);
      reloaders.delete(load);
      document.removeEventListener("visibilitychange", loadIfVisible);
    };
  }, [path, intervalMs, owner, isPaused]);
  return loaded;
}

/** Calls `load` once `input` has stopped changing, and cancels the previous request. */
export function usePreview<T>(input: string, load: (signal: AbortSignal) => Promise<T>): Loaded<T> & { isStale: boolean } {
  const [loaded, setLoaded] = useState<Loaded<T> & { input?: string }>({});
  useEffect(() => {
    const request = new AbortController();
    const finish = (result: Loaded<T>): void => void (request.signal.aborted || setLoaded({ ...result, input }));
    const start = (): void => void load(request.signal).then((data) => finish({ data }), (error: unknown) => finish({ error: messageOf(error) }));
    const timer = setTimeout(start, loaded.input === undefined ? 0 : TYPING_PAUSE_MS);
    return () => {
      clearTimeout(timer);
      request.abort();
    };
  }, [input]);
  return { ...loaded, isStale: loaded.input !== input };
}

interface Action {
  readonly isBusy: boolean;
  readonly error: string;
  /** Sends a change and reloads the polled data. Then it calls `done` if the change succeeded. */
  run(send: () => Promise<unknown>, done?: () => void): void;
}

export function useAction(): Action {
  const [state, setState] = useState({ isBusy: false, error: "" });
  async function run(send: () => Promise<unknown>, done?: () => void): Promise<void> {
    setState({ isBusy: true, error: "" });
    const error = await withReload(send()).then(() => "", messageOf);
    if (!error) done?.();
    setState({ isBusy: false, error });
  }
  return { ...state, run: (send, done) => void (state.isBusy || run(send, done)) };
}
