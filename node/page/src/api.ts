// The client for the node's public HTTP API. All URLs are relative, so a proxy can serve the UI under a subpath.

export type Labels = Readonly<Record<string, string>>;
export type Params = Readonly<Record<string, string | number | undefined>>;

/** The URL of the directory that the UI was loaded from. */
export const base = new URL(".", location.href);

/** The selected tenant on a multi-tenant node. */
export const tenant = { name: "" };

/** Whether the node is a hub. Its queries cross slow or metered links, so the UI sends fewer and smaller ones. */
export const hub = { hasSites: false };

/** The `Authorization` header for this tab, if the browser does not cache the credentials. */
const login: { header: string; cache?: (() => Promise<void>) | undefined } = { header: "" };

/** Called when the node rejects the credentials of any request. */
export const listeners = { loginRequired: (): void => undefined };

/** Whether a WebSocket can be used. Scripts cannot add headers to its handshake. */
export const fitsSocket = (): boolean => !tenant.name && !login.header;

/** A failed request. The status is 0 if there was no response. */
export class Refused extends Error {
  constructor(readonly status: number, text: string) {
    super(text);
  }
}

/** Longer queries are sent in the body, because proxies limit the length of URLs. */
const URL_CHARACTERS_MAX = 4000;

const JSON_HEADERS: Readonly<Record<string, string>> = {
  Accept: "application/json",
  "X-Loki-Response-Encoding-Flags": "categorize-labels",
  // This header prevents the browser's own login dialog.
  "X-Requested-With": "XMLHttpRequest",
};

function form(params: Params): URLSearchParams {
  const given = Object.entries(params).filter((pair): pair is [string, string | number] => pair[1] !== undefined);
  return new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
}

/** Formats nanoseconds for `start` and `end`. The node would read a number before March 1973 as microseconds or milliseconds. */
export function timestamp(ns: bigint): string {
  if (ns >= 10n ** 17n) return ns.toString();
  return ns <= 0n ? "0" : new Date(Number(ns / 1_000_000n)).toISOString().replace("Z", `${(ns % 1_000_000n).toString().padStart(6, "0")}Z`);
}

export const toNs = (ms: number): bigint => BigInt(Math.floor(ms)) * 1_000_000n;

/** The `start` and `end` parameters for a range in milliseconds. */
export const bounds = (from: number, to: number): Params => ({ start: timestamp(toNs(from)), end: timestamp(toNs(Math.ceil(to))) });

/** The `time` of an instant query whose window ends with a range. A window includes its end, and a range does not. */
export const instantBefore = (to: number): string => timestamp(toNs(Math.ceil(to)) - 1n);

/** The URL of an API path. */
export function address(path: string, params: Params = {}): URL {
  const url = new URL(path, base);
  url.search = form(params).toString();
  return url;
}

async function send(url: URL, request: RequestInit): Promise<Response> {
  const headers = new Headers({ ...JSON_HEADERS, ...(request.headers as Record<string, string> | undefined) });
  if (tenant.name) headers.set("X-Scope-OrgID", tenant.name);
  if (login.header && !headers.has("Authorization")) headers.set("Authorization", login.header);
  let response: Response;
  try {
    response = await fetch(url, { ...request, headers });
  } catch (error) {
    if (request.signal?.aborted) throw error;
    throw new Refused(0, "The node is unreachable.");
  }
  if (response.ok) return response;
  const text = (await response.text()).trim();
  const refusal = new Refused(response.status, text || `The node responded with status ${response.status}.`);
  if (needsLogin(refusal)) listeners.loginRequired();
  throw refusal;
}

/** Sends a query, and returns the response as soon as it begins. */
export function query(path: string, params: Params, signal?: AbortSignal, headers: Record<string, string> = {}): Promise<Response> {
  const url = address(path, params);
  const isLong = url.search.length > URL_CHARACTERS_MAX;
  const request: RequestInit = isLong ? { method: "POST", body: form(params) } : {};
  if (isLong) url.search = "";
  return send(url, { ...request, headers, signal: signal ?? null });
}

/** Sends a query and parses the JSON response. */
export async function ask<T>(path: string, params: Params = {}, signal?: AbortSignal): Promise<T> {
  return (await (await query(path, params, signal)).json()) as T;
}

/** Sends a request with an optional JSON body, and returns the text of the response. */
export async function change(method: string, path: string, body?: unknown, params: Params = {}, signal?: AbortSignal): Promise<string> {
  const request: RequestInit = body === undefined
    ? { method }
    : { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
  return (await send(address(path, params), { ...request, signal: signal ?? null })).text();
}

/** Fetches a plain text resource. */
export async function text(path: string): Promise<string> {
  return (await send(address(path), { headers: { Accept: "text/plain, */*" } })).text();
}

/** Whether an error means that the user must log in. */
export const needsLogin = (error: Refused | undefined): boolean => error?.status === 401 && !error.message.includes("org id");

/** A top-level path. Browsers reuse credentials for the whole directory in which they were accepted. */
const AT_THE_ROOT = "searches";

/** Logs in, and returns whether the browser stored the credentials in its authentication cache, which scripts cannot read.
 * Otherwise they last only until the page is reloaded. */
export async function logIn(name: string, password: string): Promise<boolean> {
  const bytes = new TextEncoder().encode(`${name}:${password}`);
  const header = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  const refusal = (headers: Record<string, string>): Promise<Refused | undefined> =>
    send(address(AT_THE_ROOT), { headers }).then(() => undefined, (error: unknown) => (error instanceof Refused ? error : new Refused(0, String(error))));
  const refused = await refusal({ Authorization: header });
  if (refused && (needsLogin(refused) || !refused.status || refused.status === 429)) throw refused;
  await cacheCredentials(name, password);
  const isRemembered = !needsLogin(await refusal({}));
  if (!isRemembered) Object.assign(login, { header, cache: () => cacheCredentials(name, password) });
  return isRemembered;
}

/** Tries again to store the credentials. Without a tenant, the node responds with 401, so the browser has discarded them. */
export async function rememberLogin(): Promise<void> {
  await login.cache?.();
}

/** Responds to the node's challenge with these credentials, which replace those in the browser's authentication cache. */
async function cacheCredentials(name: string, password: string): Promise<void> {
  // The browser puts them into the URL, and later decodes them.
  const escaped = (text: string): string => text.replaceAll("%", "%25");

  await new Promise((done) => {
    const request = new XMLHttpRequest();
    request.open("GET", address(AT_THE_ROOT), true, escaped(name), escaped(password));
    if (tenant.name) request.setRequestHeader("X-Scope-OrgID", encodeURIComponent(tenant.name));
    request.onloadend = done;
    request.send();
  });
}

/** Browsers have no API to clear their authentication cache, but they evict an entry that the server rejects. */
export async function forgetPassword(): Promise<void> {
  Object.assign(login, { header: "", cache: undefined });
  await cacheCredentials("logged-out", "logged-out");
}

/** Whether a request was cancelled. */
export function isAborted(error: unknown): boolean {
  return error instanceof DOMException && error.name === "AbortError";
}

export interface SiteWarningJson {
  site: string;
  /** "offline", "not_responding", "failed", "partial" or "reconnected". A newer node may send other kinds. */
  kind: string;
  /** An RFC 3339 time. */
  lastSeen?: string;
  /** The warning without the name of the site. */
  detail: string;
  /** The element of `warnings` that this describes. */
  warning: string;
}

/** The warnings of a response or tail frame. Read them with `warningsOf`. */
export interface WarningFields {
  warnings?: string[];
  siteWarnings?: SiteWarningJson[];
}

/** What the node understood of a line. See "Summaries" in querying.md. */
export interface LineSummary {
  readonly pattern: string;
  readonly text?: string;
  readonly detail?: string;
  readonly message?: string;
  readonly host?: string;
  readonly program?: string;
  readonly level?: string;
  readonly repeated?: string;
  readonly status?: string;
  /** The derived service, if it differs from `service_name`. */
  readonly service?: string;
  /** The exception of a stack trace, unless the first line has it. */
  readonly cause?: string;
  readonly failure?: "true";
  readonly matches?: readonly (readonly [name: string, value: string])[];
}

/** The parameter for lines that become rows. Their summaries arrive with them, so a row never changes once it is shown. */
export const SUMMARIES: Params = { summaries: "true" };

export interface StreamsAnswer extends WarningFields {
  data: {
    resultType: string;
    next?: string;
    result: { stream: Record<string, string>; values: [string, string, { structuredMetadata?: Labels; parsed?: Labels; summary?: LineSummary }?][] }[];
  };
}

export interface Series {
  metric: Labels;
  value?: [number, string];
  values?: [number, string][];
}

export interface NumbersAnswer extends WarningFields {
  data: { resultType: string; result: Series[] };
}
