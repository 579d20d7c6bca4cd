// Tests how mined patterns become rows.
import assert from "node:assert/strict";
import { test } from "node:test";
import { groupsOf } from "../src/patterns/groups";

const rows = (...patterns: string[]): string[] => groupsOf(patterns.map((pattern, at) => ({ pattern, level: "info", count: 10 ** at, first: at }))).map(({ count, filter }) => `${count}${filter}`);

test("the patterns that several nodes found for one message are one row", () => {
  assert.deepEqual(rows("paid at <_> version=2.3.9", "paid at 04:25:16 version=<_>", "paid at <_> version=2.4.0"), [`111 |> "paid at <_> version=<_>"`]);
  assert.deepEqual(rows("user <_> in", "user <_> out"), [`10 |> "user <_> out"`, `1 |> "user <_> in"`]);
});

test("a row excludes the lines of more specific rows and of other levels", () => {
  assert.deepEqual(rows("job <_>", "job <_> failed"), [`10 |> "job <_> failed"`, `1 |> "job <_>" !> "job <_> failed"`]);
  assert.deepEqual(rows("<_> started", "job <_>"), [`1 |> "<_> started"`, `10 |> "job <_>" !> "<_> started"`]);
  const levels = groupsOf(["info", "error"].map((level) => ({ pattern: "done", level, count: 1, first: 0 })));
  assert.deepEqual(levels.map(({ filter }) => filter), [` |> "done" | detected_level="info"`, ` |> "done" | detected_level="error"`]);
});
