// Tests the intervals of histograms and charts.
import assert from "node:assert/strict";
import { test } from "node:test";
import { timeGrid } from "../src/time-grid";
import { DAY, dayName, HOUR, last, MINUTE, minutes, offset } from "../src/when";
import { seeded } from "./seeded";
import { inZone } from "./zone";

const ZONES = [
  "UTC",
  "America/Los_Angeles",
  "Asia/Kathmandu",
  "Australia/Lord_Howe",
  "America/Santiago",
  "America/Havana",
  "Pacific/Chatham",
];

/** The length of each interval in hours. */
function hours(from: string, to: string, step: number): number[] {
  const { edges } = timeGrid(Date.parse(from), Date.parse(to), step);
  return edges.slice(1).map((end, index) => (end - (edges[index] ?? 0)) / HOUR);
}

test("a range has neither too many nor too few intervals", () => {
  for (const words of ["15m", "1h", "6h", "24h", "7d", "30d", "all"]) {
    const { from, to } = last(words, Date.parse("2026-12-18T14:10:44Z"));
    const count = timeGrid(from, to).edges.length - 1;
    assert.ok(count <= 62 && count >= 20, `${words}: ${count}`);
  }
});

test("an interval in which the clocks change is shorter or longer", () => {
  inZone("America/Los_Angeles", () => {
    assert.deepEqual(hours("2026-03-07T00:00-08:00", "2026-03-10T00:00-07:00", DAY), [24, 23, 24]);
    assert.deepEqual(hours("2026-10-31T00:00-07:00", "2026-11-03T00:00-08:00", DAY), [24, 25, 24]);
    assert.deepEqual(hours("2026-03-08T00:00-08:00", "2026-03-08T06:00-07:00", 2 * HOUR), [2, 1, 2]);
    assert.deepEqual(hours("2026-11-01T00:00-07:00", "2026-11-01T03:00-08:00", HOUR), [1, 1, 1, 1]);
  });
  inZone("Australia/Lord_Howe", () => {
    assert.deepEqual(hours("2026-10-04T01:00+10:30", "2026-10-04T04:00+11:00", HOUR), [1, 0.5, 1]);
  });
});

test("weeks start on Monday", () => {
  inZone("Asia/Kolkata", () => {
    const { edges } = timeGrid(Date.parse("2026-01-01"), Date.parse("2026-12-01"));
    assert.deepEqual([...new Set(edges.map((at) => `${dayName(at).split(" ")[0]} ${minutes(at)}`))], ["Monday 00:00"]);
  });
});

test("intervals enclose any range, and start at round local times unless the clocks have just changed", () => {
  const random = seeded(125);

  for (const name of ZONES) {
    inZone(name, () => {
      for (let round = 0; round < 100; round++) {
        const from = Date.parse("2026-01-01") + Math.floor(random() * 365 * DAY);
        const to = from + Math.ceil(MINUTE * 1e6 ** random());
        const { step, edges } = timeGrid(from, to);
        const context = `${name} ${from} ${to}`;

        assert.deepEqual([edges.filter((at) => at <= from).length, edges.filter((at) => at >= to).length], [1, 1], context);
        for (const [index, at] of edges.entries()) {
          assert.ok(at > (edges[index - 1] ?? 0), context);
          assert.ok((at + offset(at)) % Math.min(step, DAY) === 0 || offset(at) !== offset(at - HOUR), context);
        }
      }
    });
  }
});
