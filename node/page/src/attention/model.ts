// Decides what needs attention, and whether the responses allow the statement that nothing does.

import type { Alert, Overview, Silence } from "../alerts/model";
import { isMuted, NEW_ERROR } from "../alerts/muting";
import type { WarningFields } from "../api";
import { type Host, type HostList, needsAttention } from "../hosts/model";
import { many } from "../number";
import { condensed } from "../sites/warnings";
import { warningsOf } from "../warnings";
import { brief } from "../when";
import { type ErrorRow, includes, isShownBy, type OpenProblem, type Problem, ranked } from "./problems";

export interface ServiceErrors {
  readonly service: string;
  /** Whether only `detected_service` selects exactly its lines. */
  readonly derived?: boolean;
  readonly count: number;
  /** The number of new messages. */
  readonly new: number;
  readonly learning: boolean;
}

/** The response of `GET /errors`. */
export interface ErrorList extends WarningFields {
  readonly data: {
    readonly errors: readonly ErrorRow[];
    readonly services: readonly ServiceErrors[];
    readonly history: { readonly complete: boolean };
  };
}

/** The response of `GET /problems`. */
export interface ProblemList extends WarningFields {
  readonly data: { readonly problems: readonly OpenProblem[] };
}

/** The only problem without a service that is no alert. */
const UNDELIVERED: string = "UndeliveredNotifications";

/** A source is loading if it has neither field. With both, its last refresh has failed. */
export interface Source<T> {
  readonly data?: T;
  readonly error?: string;
  /** When `data` arrived. */
  readonly at?: number;
}

export interface Sources {
  readonly problems: Source<ProblemList>;
  readonly alerts: Source<Overview>;
  readonly hosts: Source<HostList>;
  readonly errors: Source<ErrorList>;
  /** If they fail to load, muted errors are listed like the others. */
  readonly silences: Source<readonly Silence[]>;
}

export interface Findings {
  /** The most urgent one is the first. The errors of strangers are the last, and do not affect `state`. */
  readonly problems: readonly Problem[];
  /** The node's time. */
  readonly now: number;
  /** The services that have errors, those with the most first. */
  readonly services: readonly ServiceErrors[];
  /** The reasons why something that needs attention may be missing. */
  readonly gaps: readonly string[];
  /** The services whose errors cannot be called new or known yet. */
  readonly learning: readonly string[];
  readonly state: "problems" | "earlier" | "incomplete" | "loading" | "usual" | "well";
  readonly headline: string;
}

function gapsOf({ problems, alerts, hosts, errors, silences }: Sources): string[] {
  const failure = (noun: string, { error, at }: Source<unknown>): string[] =>
    error ? [`${at ? `Outdated since ${brief(at)}. Failed to refresh` : "Failed to load"} ${noun}: ${error}`] : [];
  const partial = (noun: string, response: WarningFields = {}): string[] =>
    response.warnings?.length ? [`${noun} may be missing: ${condensed(warningsOf(response)).join("; ")}`] : [];

  const failedRules: number = (alerts.data?.groups ?? [])
    .flatMap(({ rules }) => rules)
    .filter(({ definition, error, state }) => definition.alert && (error || state === "unknown")).length;
  const unlistedAlerts: number = alerts.data ? alerts.data.alerts_total - alerts.data.alerts.length : 0;

  const { errors: rows = [], services = [] } = errors.data?.data ?? {};
  const unlisted: number = services
    .filter(({ service }) => !isMuted({ service }, silences.data ?? []))
    .reduce((sum, one) => sum + one.new - rows.filter((row) => row.new && row.service === one.service).length, 0);

  return [
    ...failure("the alerts", alerts),
    ...(failedRules ? [`Alerts may be missing: ${many(failedRules, "rule has", "rules have")} not been fully evaluated`] : []),
    ...(unlistedAlerts > 0 ? [`${many(unlistedAlerts, "more alert is", "more alerts are")} not listed`] : []),
    ...failure("the hosts", hosts),
    ...partial("Hosts", hosts.data),
    ...failure("the errors", errors),
    ...(errors.error ? [] : failure("the open problems", problems)),
    ...(errors.data?.warnings?.length ? [] : partial("Open problems", problems.data)),
    ...partial("Errors", errors.data),
    ...(unlisted > 0 ? [`${many(unlisted, "more new error is", "more new errors are")} not listed`] : []),
    ...(errors.data?.data.history.complete === false && !errors.data.warnings?.length
      ? ["Earlier logs are incomplete, so it is not certain which errors are new"]
      : []),
  ];
}

/** Whether an alert only repeats a row about a host or one of these services. */
function isRepeated({ labels, annotations }: Alert, hosts: readonly Host[], services: readonly (string | undefined)[]): boolean {
  if (labels.alertname === NEW_ERROR) return services.includes(labels.service);

  return "fix" in annotations && hosts.some(({ name }) => name === labels.host);
}

export function findingsOf(sources: Sources): Findings {
  const { data: silences, error: silencesError } = sources.silences;
  const errors: ErrorList | undefined = silences || silencesError ? sources.errors.data : undefined;
  const { errors: rows = [], services = [] } = errors?.data ?? {};
  const unusual: ErrorRow[] = rows.filter((row) => row.new || row.surge);
  const unmuted: ErrorRow[] = unusual.filter((row) => !isMuted(row, silences ?? []));
  const hosts: Host[] = sources.hosts.data?.hosts.filter(needsAttention) ?? [];
  const firing: Alert[] = sources.alerts.data?.alerts.filter(({ state }) => state === "firing") ?? [];
  const now: number = Date.parse(sources.alerts.data?.now ?? "") || Date.now();

  const isListed = (one: OpenProblem): boolean =>
    one.service === undefined
      ? one.kind === UNDELIVERED
      : !one.muted &&
        !isMuted({ ...one, service: one.service, message: one.errors?.[0]?.message }, silences ?? []) &&
        !unusual.some((row) => isShownBy(one, row, now));
  const open: OpenProblem[] = sources.problems.data?.data.problems.filter(isListed) ?? [];
  const others: ErrorRow[] = unmuted.filter((row) => !open.some((one) => includes(one, row)));
  const listed: (string | undefined)[] = [...open, ...others.filter((row) => !row.clientError)].map(({ service }) => service);
  const alerts: Alert[] = firing.filter((alert) => !alert.silenced && !isRepeated(alert, hosts, listed));

  const problems: Problem[] = ranked({ open, alerts, hosts, rows: others }, now);
  const learning: string[] = services.filter((one) => one.learning).map(({ service }) => service);
  const gaps: string[] = gapsOf(sources);
  const lists = { problems, now, services, gaps, learning };

  const count = (kind: Problem["kind"]): number => problems.filter((problem) => problem.kind === kind).length;
  const ongoing: string = joined([
    [count("node"), "node problem", "node problems"],
    [count("open"), "open problem", "open problems"],
    [count("alert"), "firing alert", "firing alerts"],
    [count("host"), "host with a problem", "hosts with problems"],
    [count("surge"), "surging error", "surging errors"],
    [count("new"), "new error", "new errors"],
  ]);
  const found: string = [ongoing, joined([[count("earlier"), "earlier error", "earlier errors"]])].filter(Boolean).join(", ");
  const isLoading: boolean = [sources.problems, sources.alerts, sources.hosts, { ...sources.errors, data: errors }].some(
    ({ data, error }) => !data && !error,
  );

  if (found) return { ...lists, state: ongoing ? "problems" : "earlier", headline: isLoading ? `${found} so far…` : found };
  if (gaps.length) return { ...lists, state: "incomplete", headline: "Not everything could be checked" };
  if (isLoading) return { ...lists, state: "loading", headline: "Checking alerts, hosts and errors…" };

  const silenced: Alert[] = firing.filter((alert) => alert.silenced && alert.labels.alertname !== NEW_ERROR);
  const exceptions: string = joined([
    [silenced.length, "silenced alert", "silenced alerts"],
    [unusual.length - unmuted.length, "muted error", "muted errors"],
    [count("stranger"), "error of a stranger", "errors of strangers"],
  ]);
  if (!services.length && !exceptions) {
    return { ...lists, state: "well", headline: "All is well: no alerts or host problems, and no errors in 24 hours" };
  }

  const absent: string = learning.length ? "No alerts or host problems" : "No alerts, host problems or new errors";
  return { ...lists, state: "usual", headline: exceptions ? `${absent}, apart from ${exceptions}` : absent };
}

/** Lists the counts that are not zero. */
const joined = (counts: readonly (readonly [number, string, string])[]): string =>
  counts
    .filter(([count]) => count > 0)
    .map(([count, one, several]) => many(count, one, several))
    .join(", ");
