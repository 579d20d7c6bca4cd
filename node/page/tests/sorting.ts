// Tests sorting by a column.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Feed } from "../src/feed";
import { line } from "../src/line";
import { isTold } from "../src/rows";
import { sortedRows } from "../src/sorting";

test("a column is sorted by quantity, with a warning until all lines are loaded", () => {
  const feed = new Feed("{}", 0, 1, () => undefined);
  feed.lines.push(...["a=slow", "a=900ms", "none", "a=1m5s", "a=10", "a=-2", "a=9.5"].map((text) => line("1", text, {}, { a: text.split("=")[1] ?? "" })));
  const rows = (isDescending: boolean): string => sortedRows(feed, { name: "a", isDescending }, 7).map((row) => (isTold(row) ? row.tone : row.text)).join(" ");
  assert.equal(rows(true), "warn a=1m5s a=10 a=9.5 a=900ms a=-2 a=slow none");
  feed.isComplete = true;
  assert.equal(rows(false), "a=-2 a=900ms a=9.5 a=10 a=1m5s a=slow none");
});
