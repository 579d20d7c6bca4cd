import assert from "node:assert/strict";
import { test } from "node:test";
import { toNs } from "../src/api";
import { Feed, fitting } from "../src/feed";
import { line } from "../src/line";
import { seeded } from "./seeded";

test("however many lines come, no more are kept than may be, and the newest of them", () => {
  const random = seeded(5);
  const feed = new Feed("{}", 0, 1, () => undefined);
  for (let at = 1; at < 2000; at++) {
    const length = random() < 0.01 ? 5000 : Math.floor(random() * 100);
    feed.put([line(`${at}000000`, "x".repeat(length), {})], 300, 10_000);
    const characters = feed.lines.reduce((sum, one) => sum + one.text.length, 0);
    assert.ok(feed.lines.length <= 300 && characters <= 10_000, `${at}: ${feed.lines.length} lines, ${characters} characters`);
    assert.equal(feed.lines[0]?.ms, at);
    assert.ok(feed.lines.every((one, place) => one.ms === at - place), "there is no gap");
  }
  assert.ok(!feed.isExhausted, "what went can be read again");
});

test("skipping gaps of years loses no line, and takes few requests", async () => {
  const [random, now, month] = [seeded(7), 1_800_000_000_000, 30 * 86_400_000];
  const original = globalThis.fetch;
  for (let round = 0; round < 30; round++) {
    const times = [...new Set([1, 2, 3].map(() => now - Math.ceil(random() * 500 * month)))].sort((a, b) => b - a);
    let [requests, coveredFrom] = [0, toNs(now)];
    globalThis.fetch = async (url) => {
      requests++;
      const { query = "", time, start = "", end = "" } = Object.fromEntries((url as URL).searchParams);
      const [to, length] = [Number((BigInt(time ?? 0) + 1n) / 1_000_000n), Number(/\[(\d+)ms/.exec(query)?.[1])];
      const value = [0, times.filter((ms) => to - length <= ms && ms < to).length];
      const values = times.map(toNs).filter((ns) => BigInt(start) <= ns && ns < BigInt(end)).map((ns) => [String(ns), "x"]);
      // Each request must continue where the covered time ends. The feed reports a failed range query as incomplete.
      if (!time) assert.equal(BigInt(end), coveredFrom);
      if (!time) coveredFrom = BigInt(start);
      else if (!value[1] && toNs(to) >= coveredFrom) coveredFrom = toNs(to - length);
      return Response.json({ data: { result: [time ? { value } : { stream: {}, values }] } });
    };
    const feed = new Feed("{}", now - 600 * month, now, () => undefined);
    await feed.loadMore();
    assert.deepEqual(feed.lines.map(({ ms }) => ms), times);
    assert.ok(feed.isComplete && requests < 100, `${requests} requests`);
  }
  globalThis.fetch = original;
});

test("a line that is too long for all is kept alone", () => {
  const lines = [line("3", "x".repeat(100), {}), line("2", "y", {}), line("1", "z", {})];
  assert.deepEqual([fitting(lines, 9, 50), fitting(lines, 9, 50, true), fitting(lines, 2, 500), fitting([], 9, 9)], [1, 2, 2, 0]);
});

test("paging in either order and towards either end returns each line once, also within one timestamp and across gaps", async () => {
  const [middle, year, original] = [1_500_000_000_000, 365 * 86_400_000, globalThis.fetch];
  const stored = [-2 * year, -1, 0, 1, 2 * year].flatMap((ms) => Array.from({ length: 700 }, (_, at) => [String(toNs(middle + ms)), `${ms} ${at}`] as const));
  const between = (start: bigint, end: bigint): typeof stored => stored.filter(([t]) => start <= BigInt(t) && BigInt(t) < end);
  globalThis.fetch = async (url) => {
    const { query = "", time, start = "", end = "", direction, limit, cursor } = Object.fromEntries((url as URL).searchParams);
    if (time) return Response.json({ data: { result: [{ value: [0, between(BigInt(time) + 1n - toNs(Number(/\[(\d+)ms/.exec(query)?.[1])), BigInt(time) + 1n).length] }] } });
    const [all, from] = [between(BigInt(start), BigInt(end)), Number(cursor) || 0];
    const to = from + Number(limit);
    return Response.json({ data: { next: to < all.length ? String(to) : undefined, result: [{ stream: {}, values: (direction === "forward" ? all : all.reverse()).slice(from, to) }] } });
  };
  for (const isForward of [false, true]) {
    const feed = new Feed("{}", isForward ? middle : middle - 3 * year, isForward ? middle + 3 * year : middle, () => undefined, isForward);
    for (let page = 0; page < 10; page++) await feed.loadMore();
    assert.equal(feed.lines.length, isForward ? 2100 : 1400);
    for (let page = 0; page < 10; page++) await feed.loadPrevious(middle + (isForward ? -3 : 3) * year);
    assert.deepEqual(feed.lines.map(({ text }) => text), (isForward ? stored : stored.toReversed()).map(([, text]) => text));
  }
  globalThis.fetch = original;
});
