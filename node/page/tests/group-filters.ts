// Tests the stages that keep the largest groups.
import assert from "node:assert/strict";
import { test } from "node:test";
import { groupFilters } from "../src/charts/group-filters";

function nesting(stage: string): number {
  let [depth, deepest] = [0, 0];
  for (const character of stage) {
    depth += Number(character === "(") - Number(character === ")");
    deepest = Math.max(deepest, depth);
  }
  return deepest;
}

test("filters have each group once, and stay within the node's limits for values of any length", () => {
  for (const names of [["a"], ["a", "b"], [..."abcdefgh"]]) {
    for (const length of [0, 900, 200_000]) {
      const long = "語".repeat(length);
      const groups = Array.from({ length: 100 }, (_, at) => Object.fromEntries(names.map((name) => [name, at + long])));
      const filters = groupFilters(names, groups);

      assert.deepEqual(
        filters.flatMap((filter) => filter.groups),
        groups,
      );
      for (const { stage } of filters) {
        assert.ok(new TextEncoder().encode(stage).length < 70_000 && nesting(stage) < 10);
      }
      if (!length) assert.equal(filters.length, 1);
    }
  }
});

test("a missing value is selected as empty, and one with invalid bytes by its start", () => {
  const stages = groupFilters(["constructor"], [{}, { constructor: "a.\ufffdb" }] as never).map(({ stage }) => stage);
  assert.deepEqual(stages, [String.raw` | (constructor="") or (constructor=~"(?s)a\\..*")`]);
});
