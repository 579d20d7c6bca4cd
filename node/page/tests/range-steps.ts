// Tests moving, widening and editing a time range.
import assert from "node:assert/strict";
import { test } from "node:test";
import { earlier, later, wider } from "../src/range-steps";
import { DAY, HOUR, last, readRange, typedRange, type Range } from "../src/when";
import { seeded } from "./seeded";

const NOW = Date.parse("2026-12-18T15:00Z");
const hoursAgo = (from: number, to: number): Range => ({ words: "", from: NOW - from * HOUR, to: NOW - to * HOUR });

test("a range moves by its length, but not into the future", () => {
  assert.deepEqual(earlier(last("2h", NOW)), hoursAgo(4, 2));
  assert.deepEqual(later(hoursAgo(3, 1), NOW), hoursAgo(2, 0));
  assert.equal(later(last("2h", NOW), NOW), undefined);
  assert.equal(earlier(last("all", NOW)), undefined);
});

test("zooming out doubles a range, and keeps it relative", () => {
  assert.deepEqual(wider(hoursAgo(6, 4), NOW), hoursAgo(7, 3));
  assert.deepEqual(wider(hoursAgo(5, 1), NOW), hoursAgo(8, 0));
  assert.deepEqual(wider(last("15m", NOW), NOW), last("30m", NOW));
  assert.equal(wider(last("all", NOW), NOW), undefined);
});

test("the text in the time field means the current range", () => {
  const random = seeded(83);

  for (let round = 0; round < 400; round++) {
    const unit = [1, 1000, HOUR][round % 3] ?? 1;
    const to = NOW - Math.ceil((random() * 20 * DAY) / unit) * unit;
    const range = { words: "", from: to - Math.ceil((random() * DAY) / unit) * unit, to };
    assert.deepEqual(readRange(typedRange(range, NOW), NOW)[0]?.range, range);
  }
});
