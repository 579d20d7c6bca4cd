import assert from "node:assert/strict";
import { test } from "node:test";
import { Feed } from "../src/feed";
import { line } from "../src/line";
import { currentRows, isTold } from "../src/rows";
import { dayShort, zone } from "../src/when";

test("older lines join the rows that there are, under the name of their day in the zone", () => {
  const [before, midnight] = [zone.name, Date.UTC(2020, 11, 31, 15)];
  zone.name = "Asia/Tokyo";
  const feed = new Feed("{}", 0, 1, () => undefined);
  feed.lines.push(line(`${midnight}000000`, "after", {}));
  const rows = currentRows(feed, false);
  feed.lines.push(line(`${midnight - 1}000000`, "before", {}));
  assert.equal(currentRows(feed, false), rows);
  assert.deepEqual(rows.map((row) => (isTold(row) ? row.told : row.text)), ["Friday 1 January 2021", "after", "Thursday 31 December 2020", "before"]);
  assert.equal(dayShort(midnight), "1 Jan");
  feed.put([line(`${midnight + 1}000000`, "newer", {})]);
  assert.deepEqual([currentRows(feed, false).length, rows.length], [5, 4]);
  zone.name = before;
});
