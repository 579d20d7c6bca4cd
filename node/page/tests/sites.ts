import assert from "node:assert/strict";
import { test } from "node:test";
import { blank, read, write } from "../src/address";
import { hub, type SiteWarningJson, type WarningFields } from "../src/api";
import { Feed } from "../src/feed";
import type { Line } from "../src/line";
import { arranged, type Choices, type Site } from "../src/sites/model";
import { bySite, condensed } from "../src/sites/warnings";
import { distinct, warningsOf } from "../src/warnings";
import { DAY } from "../src/when";
import { seeded } from "./seeded";

const NOW = 1_800_000_000_000;
const offline = (site: string, second = 10): SiteWarningJson =>
  ({ site, kind: "offline", lastSeen: `2027-01-15T08:00:${second}Z`, detail: "lines are missing", warning: `any wording about ${site} at ${second}` });
const fieldsOf = (siteWarnings: SiteWarningJson[], ...others: string[]): WarningFields => ({ warnings: [...others, ...siteWarnings.map(({ warning }) => warning)], siteWarnings });
/** A result with lines of these ages, in milliseconds. */
const dataOf = (...ages: number[]): object => ({ result: [{ stream: { site: "a" }, values: ages.map((age) => [`${NOW - age}000000`, `ü€ ${age}`]) }] });
const ndjson = (...messages: object[]): string => messages.map((message) => `${JSON.stringify(message)}\n`).join("");
const agesOf = (lines: readonly Line[]): number[] => lines.map(({ text }) => Number(text.replace("ü€ ", "")));

/** Loads a page from a hub that sends `body` in random pieces, and returns the number of requests. */
async function load(feed: Feed, body: string, random = seeded(1)): Promise<number> {
  const [original, bytes] = [globalThis.fetch, new TextEncoder().encode(body)];
  let requests = 0;
  globalThis.fetch = async () => {
    requests++;
    let at = 0;
    const stream = new ReadableStream({ pull: (to) => (at < bytes.length ? to.enqueue(bytes.slice(at, (at += 1 + Math.floor(random() ** 4 * 400)))) : to.close()) });
    return new Response(stream, { headers: { "Content-Type": "application/x-ndjson" } });
  };
  hub.hasSites = true;
  await feed.loadMore();
  [globalThis.fetch, hub.hasSites] = [original, false];
  return requests;
}

const SNAPSHOTS = ndjson({ status: "pending", pending: ["b", "c"], data: dataOf(3, 9) }, { status: "pending", pending: ["c"], data: dataOf(2, 3) });
const COMPLETE = SNAPSHOTS + ndjson({ status: "success", data: dataOf(1, 2, 3) });

test("each snapshot replaces the previous one, however the response is split", async () => {
  for (let seed = 1; seed <= 50; seed++) {
    const [states, objects] = [new Set<string>(), new Set<Line>()];
    const feed: Feed = new Feed("{}", NOW - 7 * DAY, NOW, () => {
      states.add(`${agesOf(feed.lines)}/${feed.pending}`);
      feed.lines.forEach((line) => objects.add(line));
    });
    assert.equal(await load(feed, COMPLETE, seeded(seed)), 1, "one request covers the week");
    assert.deepEqual([...states], ["/", "3,9/b,c", "2,3/c", "1,2,3/"]);
    assert.equal(objects.size, 4, "a selected line stays selected");
  }
});

test("a response that is cut anywhere is an error, and a retry has no duplicates", async () => {
  const feed = new Feed("{}", NOW - DAY, NOW, () => undefined);
  for (let length = 0; length < COMPLETE.length; length++) {
    await load(feed, COMPLETE.slice(0, length));
    assert.deepEqual([feed.problem?.status, feed.isComplete, feed.lines, feed.pending], [0, false, [], []]);
  }
  await load(feed, SNAPSHOTS + ndjson({ status: "error", code: 504, error: "too slow" }));
  assert.deepEqual([feed.problem?.status, feed.problem?.message], [504, "too slow"]);
  await load(feed, COMPLETE);
  assert.deepEqual(agesOf(feed.lines), [1, 2, 3]);
});

test("a page takes one request, and hundreds of sites that go offline between pages make one note", async () => {
  const feed = new Feed("{}", NOW - DAY, NOW, () => undefined);
  for (const page of [0, 1, 2]) {
    const data = { ...dataOf(...Array.from({ length: 199 }, (_, at) => 199 * page + at)), next: "more" };
    const warnings = Array.from({ length: page ? 301 : 1 }, (_, at) => offline(`s${100 + at}`, 10 + page));
    assert.equal(await load(feed, ndjson({ status: "success", data, ...fieldsOf(warnings) })), 1);
  }
  assert.deepEqual(feed.notes.map(({ text }) => text), ["Lines below this point may be incomplete: no response from 300 sites (s101, s102, s103, …)"]);
});

test("condensing keeps other warnings, and names each site once", () => {
  const partial = { site: "b", kind: "partial", detail: "disk error", warning: "site `b`: disk error" };
  const warnings = warningsOf(fieldsOf([offline("a"), offline("a", 11), partial], "a pack is damaged"));
  assert.deepEqual(condensed(warnings), ["a pack is damaged", "no response from site a", "site b: disk error"]);
});

test("the kind of a warning decides the state of a site, and its wording does not", () => {
  const detail = "is connected again";
  const problem = { kind: "problem", lastSeen: NaN, text: detail };
  const expected = {
    offline: { kind: "absent", lastSeen: NOW + 10_000, text: "offline" },
    not_responding: { kind: "absent", lastSeen: NOW + 10_000, text: "not responding" },
    reconnected: { ...problem, kind: "returned" },
    failed: problem,
    partial: problem,
    future_kind: problem,
  };
  for (const [kind, state] of Object.entries(expected)) {
    assert.deepEqual(bySite(warningsOf(fieldsOf([{ ...offline("a"), kind, detail }]))), [{ site: "a", ...state }]);
  }
  const neverSeen = { site: "a", kind: "offline", detail, warning: "never seen" };
  assert.deepEqual(bySite(warningsOf(fieldsOf([neverSeen]))), [{ site: "a", ...expected.offline, lastSeen: NaN }]);
});

test("without `siteWarnings`, a warning that names a site is an ordinary warning", () => {
  const warnings = ["site `a` is offline (last seen 2027-01-15T08:00:10Z); lines are missing"];
  assert.deepEqual(condensed(warningsOf({ warnings })), warnings);
});

test("equal warnings of several responses are shown once", () => {
  const warnings = [["b", "a"], ["c", "b"]].flatMap((texts) => warningsOf({ warnings: texts }));
  assert.deepEqual(condensed(distinct(warnings)), ["b", "a", "c"]);
});

test("a link to a context keeps its site", () => {
  for (const site of [undefined, "", "shop.eu.1"]) {
    const around = { t: "1", id: "x", site, scope: "site", text: "", isOldestFirst: true } as const;
    assert.deepEqual(read(write({ ...blank(), around }), false).around, around);
  }
});

test("sites sort by need of attention, numbers in names by value, and missing values last", () => {
  const site = (name: string, more: Partial<Site>): Site =>
    ({ name, state: "online", last_seen: null, version: "0.9.0", lag_seconds: null, forward_error: null, duplicate: false, clock_skew_seconds: null, sent_bytes: 0, received_bytes: 0, ...more });
  const sites = [site("s10", { lag_seconds: 0 }), site("s9", { lag_seconds: 7, version: "0.10.0" }), site("x", { forward_error: "Disk full" }), site("y", { state: "offline" })];
  const check = (choices: Choices, expected: string): void => assert.equal(arranged(sites, choices).map(({ name }) => name).join(" "), expected);
  check({}, "y x s9 s10");
  check({ sort: "forwarding lag" }, "s10 s9 x y");
  check({ sort: "-forwarding lag" }, "s9 s10 x y");
  check({ sort: "version", group: "online" }, "s10 x s9");
  check({ sort: "constructor" }, "s9 s10 x y");
  check({ find: "FULL disk" }, "x");
  check({ group: "with problems" }, "x");
});
