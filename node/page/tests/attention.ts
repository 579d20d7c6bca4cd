// Tests what the first page lists, and when it may say that all is well.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Alert, Group, Matcher, Overview, Silence } from "../src/alerts/model";
import { isMuted, matchersOf } from "../src/alerts/muting";
import { type ErrorList, type ErrorRow, findingsOf, type ServiceErrors, type Sources } from "../src/attention/model";
import type { Host } from "../src/hosts/model";

const ROW = { service: "shop", message: "failed", new: true } as ErrorRow;
const SHOP: ServiceErrors = { service: "shop", count: 3, new: 0, learning: false };

const alerts = (list: Partial<Alert>[], groups: Group[] = []): Pick<Sources, "alerts"> => ({
  alerts: { data: { alerts: list.map((one) => ({ state: "firing", annotations: {}, ...one })), groups } as Overview },
});
const errors = (data: Partial<ErrorList["data"]>, warnings: string[] = []): Pick<Sources, "errors"> => ({
  errors: { data: { warnings, data: { errors: [], services: [SHOP], history: { complete: true }, ...data } } },
});
const silence = (matchers: Matcher[], state: string = "active"): Silence => ({ status: { state }, matchers }) as Silence;

const QUIET: Sources = { ...alerts([]), ...errors({}), hosts: { data: { hosts: [] } }, silences: { data: [] } };
const stateOf = (changes: Partial<Sources>): string => findingsOf({ ...QUIET, ...changes }).state;
const headlineOf = (changes: Partial<Sources>): string => findingsOf({ ...QUIET, ...changes }).headline;

test("known errors and pending alerts need no attention", () => {
  assert.equal(stateOf(errors({ errors: [{ ...ROW, new: false }] })), "well");
  assert.equal(stateOf(alerts([{ state: "pending", labels: {} }])), "well");
});

test("all is not well while a source is loading, has failed, or is outdated", () => {
  for (const name of ["alerts", "hosts", "errors"] as const) {
    const states: string[] = [{}, { error: "down" }, { ...QUIET[name], error: "down" }].map((one) => stateOf({ [name]: one }));
    assert.deepEqual(states, ["loading", "incomplete", "incomplete"], name);
  }
});

test("all is not well if a response is incomplete or a service is being learned", () => {
  const failing = { rules: [{ definition: { alert: "A" }, error: "timed out" }] } as Group;

  assert.equal(stateOf(alerts([], [failing])), "incomplete");
  assert.equal(stateOf({ hosts: { data: { hosts: [], warnings: ["a node is down"] } } }), "incomplete");
  assert.equal(stateOf(errors({}, ["a node is down"])), "incomplete");
  assert.equal(stateOf(errors({ history: { complete: false } })), "incomplete");
  assert.equal(stateOf(errors({ services: [{ ...SHOP, new: 1 }] })), "incomplete");
  assert.equal(stateOf(errors({ services: [{ ...SHOP, learning: true }] })), "learning");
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
    "All is well: no alerts, host problems or new errors, apart from 1 muted error",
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
