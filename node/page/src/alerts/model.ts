// The JSON of the node's routes for rules, alerts, silences and receivers.

import type { Labels } from "../api";

/** A rule with the fields of a rule file. Either `alert` or `record` is empty. */
export interface Definition {
  alert: string;
  record: string;
  expr: string;
  for: string | null;
  keep_firing_for: string | null;
  labels: Labels;
  annotations: Labels;
}

export interface Rule {
  /** Changes whenever the definition does. */
  id: string;
  definition: Definition;
  state: "firing" | "pending" | "inactive" | "unknown";
  error: string;
  warnings: string[];
}

export interface Group {
  namespace: string;
  name: string;
  from_file: boolean;
  interval: string;
  limit: number;
  labels: Labels;
  rules: Rule[];
}

export interface LogLine {
  at: string;
  line: string;
}

export interface AlertFacts {
  labels: Labels;
  annotations: Labels;
  since: string;
  value: string;
  lines: LogLine[];
  search: { query: string; from: string; to: string } | null;
}

export interface Alert extends AlertFacts {
  state: "firing" | "pending";
  silenced: boolean;
  receivers: string[];
}

/** An alert of `GET /alerts/history`. `ended` is null if it still fires. */
export interface PastAlert extends AlertFacts {
  ended: string | null;
}

export interface Overview {
  /** The time on the node's clock. */
  now: string;
  groups: Group[];
  alerts: Alert[];
  alerts_total: number;
}

export interface Backtest {
  error: string;
  doubts: string[];
  times: number;
  incomplete: boolean;
  /** The first alerts, oldest first. `times` counts all. */
  fired: { at: string; until: string | null; labels: Labels; lines: LogLine[] }[];
}

export interface Matcher {
  name: string;
  value: string;
  isRegex: boolean;
  isEqual: boolean;
}

export interface Silence {
  id: string;
  status: { state: "active" | "pending" | "expired" };
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
  createdBy: string;
  comment: string;
}

export interface Notification {
  at: string;
  test: boolean;
  alerts: string[];
  firing: number;
  resolved: number;
  failures: number;
  error: string | null;
}

/** `matchers`, `queued` and `dropped` are null if the user may not see them. */
export interface Receiver {
  name: string;
  kind: string;
  health: "ok" | "failing" | "delayed" | "unknown";
  error: string | null;
  matchers: Matcher[] | null;
  queued: number | null;
  dropped: number | null;
  notifications: Notification[];
}

export const ruleName = ({ alert, record }: Definition): string => alert || record;

export const operatorOf = ({ isRegex, isEqual }: Matcher): string => (isRegex ? (isEqual ? "=~" : "!~") : isEqual ? "=" : "!=");

export const matcherText = (matcher: Matcher): string => `${matcher.name}${operatorOf(matcher)}${JSON.stringify(matcher.value)}`;
