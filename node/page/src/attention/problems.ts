// Ranks open problems, alerts, hosts and errors in one list of problems.

import type { Alert } from "../alerts/model";
import { NEW_ERROR } from "../alerts/muting";
import { type Host, lastSeen } from "../hosts/model";
import { MINUTE } from "../when";

/** The name of the built-in alert about a finding of `doctor`. */
const NODE_PROBLEM: string = "NodeProblem";
/** An error without a line for this long no longer counts as ongoing. */
const ONGOING_FOR: number = 30 * MINUTE;

/** One error message of one service. Times are in nanoseconds. Older releases lack the optional fields. */
export interface ErrorRow {
  readonly service: string;
  readonly message: string;
  readonly hosts: readonly string[];
  readonly count: number;
  readonly first: string;
  readonly last: string;
  readonly new: boolean;
  /** `peak` and `usual` are the service's errors in an hour. */
  readonly surge?: { readonly start: string; readonly end: string; readonly peak: number; readonly usual: number } | null;
  readonly severe?: boolean;
  readonly clientError?: boolean;
  /** If false, the error is only possibly new, and the count is a lower bound. */
  readonly exact: boolean;
  readonly sample: string | null;
  readonly summary?: string | null;
  readonly query: string;
  readonly terms: string;
}

/** An item of `GET /problems`. Only that of a service has the optional fields. */
export interface OpenProblem {
  readonly kind: string;
  readonly summary: string;
  readonly first: string | null;
  readonly last?: string;
  readonly service?: string;
  readonly hosts?: readonly string[];
  readonly severe?: boolean;
  readonly muted?: boolean;
  /** Its cause is the first. */
  readonly errors?: readonly { readonly message: string }[];
  readonly query?: string;
}

export interface ErrorProblem {
  /** An earlier error is a new or surging one that is not ongoing. */
  readonly kind: "new" | "surge" | "earlier" | "stranger";
  readonly row: ErrorRow;
}

export type Problem = { readonly isSevere: boolean; readonly at: number } & (
  | { readonly kind: "node" | "alert"; readonly alert: Alert }
  | { readonly kind: "host"; readonly host: Host }
  | { readonly kind: "open"; readonly open: OpenProblem }
  | ErrorProblem
);

/** The kinds that are listed before or after all others. */
const TIERS: Partial<Record<Problem["kind"], number>> = { node: -1, earlier: 1, stranger: 2 };

export const toMs = (ns: string): number => Number(ns.slice(0, -6));

function alertProblem(alert: Alert): Problem {
  const { alertname, priority, severity = "" } = alert.labels;
  const isSevere: boolean = alertname === NEW_ERROR ? priority === "high" : !/^(warning|info|none)$/.test(severity);

  return { kind: alertname === NODE_PROBLEM ? "node" : "alert", alert, isSevere, at: Date.parse(alert.since) };
}

const hostProblem = (host: Host): Problem => ({ kind: "host", host, isSevere: host.state === "silent", at: lastSeen(host) ?? 0 });

function errorProblem(row: ErrorRow, now: number): Problem {
  // A known error can continue at its usual rate after a surge.
  const at: number = toMs(row.surge?.end ?? row.last);
  const facts = { row, at, isSevere: Boolean(row.severe || row.surge) };

  if (row.clientError) return { ...facts, kind: "stranger" };
  if (now - at > ONGOING_FOR) return { ...facts, kind: "earlier" };
  return { ...facts, kind: row.surge ? "surge" : "new" };
}

const openProblem = (open: OpenProblem, now: number): Problem => ({
  kind: "open",
  open,
  isSevere: open.severe ?? true,
  at: open.last ? toMs(open.last) : now,
});

export const includes = (open: OpenProblem, row: ErrorRow): boolean =>
  open.service === row.service && Boolean(open.errors?.some(({ message }) => message === row.message));

/** Whether the row of an ongoing error says all that an open problem would. It also has the numbers of its lines. */
export const isShownBy = (open: OpenProblem, row: ErrorRow, now: number): boolean =>
  open.kind !== "failed unit" && includes(open, row) && errorProblem(row, now).kind !== "earlier";

export interface Items {
  readonly open: readonly OpenProblem[];
  readonly alerts: readonly Alert[];
  readonly hosts: readonly Host[];
  readonly rows: readonly ErrorRow[];
}

/** Within a tier, the severe problems come first, and then the most recent ones. */
export function ranked({ open, alerts, hosts, rows }: Items, now: number): Problem[] {
  const tier = ({ kind }: Problem): number => TIERS[kind] ?? 0;
  const ofServices: Problem[] = [...open.map((one) => openProblem(one, now)), ...rows.map((row) => errorProblem(row, now))];

  return [...alerts.map(alertProblem), ...hosts.map(hostProblem), ...ofServices].sort(
    (one, other) => tier(one) - tier(other) || Number(other.isSevere) - Number(one.isSevere) || other.at - one.at,
  );
}
