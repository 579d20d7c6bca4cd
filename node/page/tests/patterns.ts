// Tests how mined patterns become rows.
import assert from "node:assert/strict";
import { test } from "node:test";
import { groupsOf } from "../src/patterns/groups";
import { maskTimestamps } from "../src/patterns/timestamps";
import { escaped } from "../src/query";
import { texts } from "./seeded";

const rows = (...patterns: string[]): string[] => groupsOf(patterns.map((pattern, at) => ({ pattern, level: "info", count: 10 ** at }))).map(({ count, filter }) => `${count}${filter}`);

test("the patterns that several nodes found for one message are one row", () => {
  assert.deepEqual(rows("paid at <_> version=2.3.9", "paid at 04:25:16 version=<_>", "paid at <_> version=2.4.0"), [`111 |> "paid at <_> version=<_>"`]);
  assert.deepEqual(rows("user <_> in", "user <_> out"), [`10 |> "user <_> out"`, `1 |> "user <_> in"`]);
});

test("a row excludes the lines of more specific rows and of other levels", () => {
  assert.deepEqual(rows("job <_>", "job <_> failed"), [`10 |> "job <_> failed"`, `1 |> "job <_>" !> "job <_> failed"`]);
  assert.deepEqual(rows("<_> started", "job <_>"), [`1 |> "<_> started"`, `10 |> "job <_>" !> "<_> started"`]);
  const levels = groupsOf(["info", "error"].map((level) => ({ pattern: "done", level, count: 1 })));
  assert.deepEqual(levels.map(({ filter }) => filter), [` |> "done" | detected_level="info"`, ` |> "done" | detected_level="error"`]);
});

test("a message is one row on any date", () => {
  assert.deepEqual(rows("Dec  9 <_> db up", "Dec 10 14:00:00 db up", "Nov <_> <_> db up", "<_>  <_> <_> db up"), [`1111 |> "<_> db up"`]);
  assert.deepEqual(rows("[Sun Dec 06 <_> 2026] up", "[<_> Nov <_> <_> 2026] up"), [`11 |> "[<_> 2026] up"`]);
  assert.deepEqual(rows("[30/Nov/<_> +0000] GET", "[01/Dec/2026:00:00:01 +0000] GET"), [`11 |> "[<_> +0000] GET"`]);
  assert.deepEqual(rows("2026-12-09 <_> May not start"), [`1 |> "<_> <_> May not start"`]);
});

test("a pattern without its timestamps is valid, and covers the original", () => {
  for (const text of texts(["Dec ", "Mon ", " ", "9 ", "<_>", "14:00:00", "2026-12-09", "T", "/", "x"], 3000, 8)) {
    const pattern = text.replace(/(<_>)+/g, "<_>");
    const masked = maskTimestamps(pattern);
    assert.ok(!masked.includes("<_><_>") && new RegExp(`^${masked.split("<_>").map(escaped).join(".+")}$`).test(pattern), pattern);
  }
});

test("a filter does not expect a word between the two spaces before a day", () => {
  assert.deepEqual(rows("Dec  9 <_> <_> <_>: session opened"), [`1 |> "<_> <_>: session opened"`]);
  assert.deepEqual(rows("Dec  9 <_> up <_> <_>", "Dec  9 <_> up <_> <_> <_>"), [`11 |> "<_> up <_> <_>"`]);
});
