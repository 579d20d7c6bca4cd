// Tests the labels of the histogram's time axis.
import assert from "node:assert/strict";
import { test } from "node:test";
import { scaleLabel, scaleTop, ticks } from "../src/ticks";
import { DAY, SECOND } from "../src/when";
import { seeded } from "./seeded";
import { inZone } from "./zone";

const FROM = Date.parse("2026-10-23T22:00Z");
const CHARACTER_PIXELS = 7;

test("the labels of the axis never overlap or leave it", () => {
  const random = seeded(390);

  for (let round = 0; round < 500; round++) {
    const length = 10 ** (1 + 7 * random()) * SECOND;
    const width = 280 + 400 * random();
    let right = 0;

    for (const { at, text } of ticks(FROM, FROM + length, width)) {
      const left = ((at - FROM) / length) * width - (text.length * CHARACTER_PIXELS) / 2;
      assert.ok(left >= right, `${text} in ${length} ms and ${width} px`);
      right = left + text.length * CHARACTER_PIXELS;
    }

    assert.ok(right > 0 && right <= width, `${length} ms and ${width} px`);
  }
});

test("the scale ends at a round number above the highest bar", () => {
  assert.deepEqual([0, 3, 9, 101, 1300, 2_400_000].map(scaleTop).map(scaleLabel), ["2", "4", "10", "120", "1.6k", "3M"]);
});

test("midnight is labeled with its date, also after the clocks change", () => inZone("Europe/Berlin", () => {
  assert.deepEqual(ticks(FROM, FROM + 3 * DAY, 1000).map(({ text }) => text), ["12:00", "25 Oct", "12:00", "26 Oct", "12:00"]);
}));
