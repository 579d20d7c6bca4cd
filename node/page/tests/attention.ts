// Tests what the first page lists, and when it may say that all is well.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Alert, Group, Matcher, Overview, Silence } from "../src/alerts/model";
import { isMuted, type Mutable, matchersOf } from "../src/alerts/muting";
import { type ErrorList, findingsOf, type ServiceErrors, type Sources } from "../src/attention/model";
import type { ErrorRow, OpenProblem } from "../src/attention/problems";
import type { Host } from "../src/hosts/model";

const NOW: string = "2026-05-01T12:00:00Z";
const minutesAgo = (minutes: number): string => `${Date.parse(NOW) - minutes * 60_000}000000`;

const ROW = { service: "shop", message: "failed", new: true, last: minutesAgo(1) } as ErrorRow;
const SURGE = { start: minutesAgo(90), end: minutesAgo(0), peak: 100, usual: 1 };
const SHOP: ServiceErrors = { service: "shop", count: 3, new: 0, learning: false };

const alerts = (list: Partial<Alert>[], groups: Group[] = []): Pick<Sources, "alerts"> => ({
  alerts: {
    data: {
      now: NOW,
      alerts: list.map((one) => ({ state: "firing", since: NOW, annotations: {}, ...one })),
      alerts_total: list.length,
      groups,
    } as Overview,
  },
});
const errors = (data: Partial<ErrorList["data"]>, warnings: string[] = []): Pick<Sources, "errors"> => ({
  errors: { data: { warnings, data: { errors: [], services: [SHOP], history: { complete: true }, ...data } } },
});
const silence = (matchers: Matcher[], state: string = "active"): Silence => ({ status: { state }, matchers }) as Silence;

const open = (...problems: OpenProblem[]): Pick<Sources, "problems"> => ({ problems: { data: { data: { problems } } } });

const QUIET: Sources = {
  ...open(),
  ...alerts([]),
  ...errors({ services: [] }),
  hosts: { data: { hosts: [] } },
  silences: { data: [] },
};
const stateOf = (changes: Partial<Sources>): string => findingsOf({ ...QUIET, ...changes }).state;
const headlineOf = (changes: Partial<Sources>): string => findingsOf({ ...QUIET, ...changes }).headline;

test("all is well only without errors and firing alerts", () => {
  assert.equal(stateOf(alerts([{ state: "pending", labels: {} }])), "well");
  assert.equal(headlineOf(errors({ errors: [{ ...ROW, new: false }] })), "No alerts, host problems or new errors");
  assert.equal(
    headlineOf(alerts([{ labels: {}, silenced: true }])),
    "No alerts, host problems or new errors, apart from 1 silenced alert",
  );
});

test("a surge is a problem, and a stranger's error is only listed", () => {
  const stranger = findingsOf({ ...QUIET, ...errors({ errors: [{ ...ROW, clientError: true }] }) });

  assert.equal(headlineOf(errors({ errors: [{ ...ROW, new: false, surge: SURGE }] })), "1 surging error");
  assert.deepEqual([stranger.state, stranger.problems.map(({ kind }) => kind)], ["usual", ["stranger"]]);
});

test("problems of nodes come first, then the ongoing ones by severity and time, and then the earlier ones", () => {
  const rows: ErrorRow[] = [
    { ...ROW, message: "stranger", clientError: true },
    { ...ROW, message: "ended surge", new: false, surge: { ...SURGE, end: minutesAgo(60) } },
    { ...ROW, message: "old crash", severe: true, last: minutesAgo(31) },
    { ...ROW, message: "older", last: minutesAgo(29) },
    { ...ROW, message: "newer" },
    { ...ROW, message: "crash", severe: true, last: minutesAgo(20) },
    { ...ROW, message: "surge", new: false, surge: SURGE },
  ];
  const firing = alerts([
    { labels: { alertname: "Slow", severity: "warning" } },
    { labels: { alertname: "NodeProblem" }, since: "2026-01-01T00:00:00Z" },
  ]);
  const { problems, headline } = findingsOf({ ...QUIET, ...firing, ...errors({ errors: rows }) });

  assert.deepEqual(
    problems.map((one) => ("row" in one ? one.row.message : one.kind)),
    ["node", "surge", "crash", "alert", "newer", "older", "old crash", "ended surge", "stranger"],
  );
  assert.equal(headline, "1 node problem, 1 firing alert, 1 surging error, 3 new errors, 2 earlier errors");
});

test("the number of problems is marked while a source is loading", () => {
  assert.equal(headlineOf({ ...errors({ errors: [ROW] }), hosts: {} }), "1 new error so far…");
});

test("all is not well while a source is loading, has failed, or is outdated", () => {
  for (const name of ["alerts", "hosts", "errors"] as const) {
    const states: string[] = [{}, { error: "down" }, { ...QUIET[name], error: "down" }].map((one) => stateOf({ [name]: one }));
    assert.deepEqual(states, ["loading", "incomplete", "incomplete"], name);
  }
});

test("all is not well if a response is incomplete or a service is being learned", () => {
  const failing = { rules: [{ definition: { alert: "A" }, error: "timed out" }] } as Group;
  const unevaluated = { rules: [{ definition: { alert: "A" }, state: "unknown" }] } as Group;

  assert.equal(stateOf(alerts([], [failing])), "incomplete");
  assert.equal(stateOf(alerts([], [unevaluated])), "incomplete");
  assert.equal(stateOf({ alerts: { data: { ...QUIET.alerts.data, alerts_total: 1 } as Overview } }), "incomplete");
  assert.equal(stateOf({ hosts: { data: { hosts: [], warnings: ["a node is down"] } } }), "incomplete");
  assert.equal(stateOf(errors({}, ["a node is down"])), "incomplete");
  assert.equal(stateOf(errors({ history: { complete: false } })), "incomplete");
  assert.equal(stateOf(errors({ services: [{ ...SHOP, new: 1 }] })), "incomplete");
  assert.equal(headlineOf(errors({ services: [{ ...SHOP, learning: true }] })), "No alerts or host problems");
});

test("a built-in alert is listed only if no row shows the same", () => {
  const builtIn = alerts([
    { labels: { alertname: "NewError", service: "shop", message: "failed" } },
    { labels: { alertname: "HostSilent", host: "db" }, annotations: { fix: "" } },
  ]);
  const hosts = { data: { hosts: [{ name: "db", state: "silent" } as Host] } };

  assert.equal(headlineOf({ ...builtIn, ...errors({ errors: [ROW] }), hosts }), "1 host with a problem, 1 new error");
  assert.equal(headlineOf({ ...builtIn, errors: { error: "down" } }), "2 firing alerts");
});

test("a muted error is counted instead of listed, unless the silences are unknown", () => {
  const found = errors({ errors: [ROW] });

  assert.equal(
    headlineOf({ ...found, silences: { data: [silence(matchersOf(ROW))] } }),
    "No alerts, host problems or new errors, apart from 1 muted error",
  );
  assert.equal(stateOf({ ...found, silences: {} }), "loading");
  assert.equal(stateOf({ ...found, silences: { error: "down" } }), "problems");
});

test("only an active silence for the message or the service mutes an error", () => {
  const silences: Silence[] = [
    silence(matchersOf(ROW)),
    silence(matchersOf({ service: "shop" })),
    silence(matchersOf(ROW), "pending"),
    silence(matchersOf({ service: "shop", message: "other" })),
    silence(matchersOf({ service: "mail" })),
    silence(matchersOf(ROW).map((matcher) => ({ ...matcher, isEqual: false }))),
  ];

  assert.deepEqual(
    silences.map((one) => isMuted(ROW, [one])),
    [true, true, false, false, false, false],
  );
});

test("a silence mutes an error by the labels that its alert has", () => {
  const matcher = (text: string): Matcher => {
    const [, name = "", operator = "", value = ""] = /^(\w+)(=~|!~|!=|=)(.*)$/.exec(text) ?? [];
    return { name, value, isRegex: operator.endsWith("~"), isEqual: operator.startsWith("=") };
  };
  const row: ErrorRow = { ...ROW, hosts: ["web-1"], severe: false };
  const mutes = (texts: string, target: Mutable = row): boolean => isMuted(target, [silence(texts.split(" ").map(matcher))]);

  for (const texts of ["host=web-1", "host=~db-.*|web-[0-9]+", "host!~db.*", "severity=warning priority!=high", "team="]) {
    assert.ok(mutes(texts), texts);
  }
  for (const texts of ["host=web-2", "host=~web", "host=web-1 alertname=HostSilent", "priority=high", "host!=web-1"]) {
    assert.ok(!mutes(texts), texts);
  }

  // Other hosts have the error too.
  assert.ok(!mutes("host=web-1", { ...row, hosts: ["web-1", "web-2"] }));
  // The browser cannot decide these.
  for (const texts of ["host!~(?i)WEB-1", "host!~(a*)*b", "host!~[[:alpha:]]+-1", "host!~("]) assert.ok(!mutes(texts), texts);
  assert.ok(!mutes("host!=db-1", { service: "shop" }));

  const silences = { data: [silence([matcher("host=web-1")])] };
  const unit: OpenProblem = { kind: "failed unit", summary: "", first: null, service: "backup", hosts: ["web-1"] };
  assert.equal(
    headlineOf({ ...errors({ errors: [row] }), ...open(unit), silences }),
    "No alerts, host problems or new errors, apart from 1 muted error",
  );
});

test("a source whose refresh fails says how old it is", () => {
  const { state, gaps } = findingsOf({ ...QUIET, hosts: { data: { hosts: [] }, error: "down", at: Date.parse(NOW) } });

  assert.equal(state, "incomplete");
  assert.ok(/^Outdated since .*\d\d:\d\d\. Failed to refresh the hosts: down$/.test(gaps.join()), gaps.join());
});

test("the command in a notification mutes an error by its ID", () => {
  const byId: Silence = silence([
    ...matchersOf({ service: "shop" }),
    { name: "id", value: "bf344b98", isRegex: false, isEqual: true },
  ]);

  assert.deepEqual(
    [ROW, { ...ROW, message: "other" }, { service: "shop" }].map((one) => isMuted(one, [byId])),
    [true, false, false],
  );
});

test("an open problem is listed once, however old its lines are", () => {
  const unit: OpenProblem = { kind: "failed unit", summary: "", first: null, service: "shop", errors: [{ message: "failed" }] };
  const severe: OpenProblem = { ...unit, kind: "severe error" };
  const [recent, old] = [1, 50].map((minutes) => errors({ errors: [{ ...ROW, last: minutesAgo(minutes) }] }));

  assert.equal(headlineOf(open(unit)), "1 open problem");
  assert.equal(
    headlineOf({ ...open(unit), ...recent, ...alerts([{ labels: { alertname: "NewError", service: "shop" } }]) }),
    "1 open problem",
  );
  assert.equal(headlineOf({ ...open(severe), ...recent }), "1 new error");
  assert.equal(headlineOf({ ...open(severe), ...old }), "1 open problem");
  assert.equal(stateOf(open({ ...unit, muted: true })), "well");
  assert.equal(stateOf(open({ kind: "UndeliveredNotifications", summary: "", first: null })), "problems");
  assert.equal(stateOf({ problems: { error: "timed out" } }), "incomplete");
});
