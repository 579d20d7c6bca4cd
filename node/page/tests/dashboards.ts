import assert from "node:assert/strict";
import { test } from "node:test";
import { fetchCurves } from "../src/charts/data";
import { rangeSeries } from "../src/charts/long-ranges";
import { formatValue, LINE_COUNT, type Measure } from "../src/charts/measure";
import { Conflict, EMPTY, movePanel, NEW_PANEL, normalized, removePanel, replacePanel, setDefaults, type Definition, type Edit } from "../src/dashboards/model";
import { formatRange, parseRange, readSettings, savedForms } from "../src/dashboards/settings";
import type { Fetcher } from "../src/loader";
import { DAY, HOUR, last } from "../src/when";

const titled = (titles: string): Definition => ({ ...EMPTY, panels: [...titles].map((title) => ({ ...NEW_PANEL, title })) });

function outcome(edit: Edit, latest: Definition): string {
  try {
    return edit(latest).panels.map(({ title }) => title).join("");
  } catch (error) {
    return error instanceof Conflict ? "conflict" : String(error);
  }
}

test("an edit follows its panel, and fails if someone else has changed it", () => {
  const seen = titled("abc");
  const edits = [replacePanel(seen, 1, { ...NEW_PANEL, title: "B" }), removePanel(seen, 1), movePanel(seen, 1, -1), movePanel(seen, 1, 1)];
  assert.deepEqual(edits.map((edit) => outcome(edit, seen)), ["aBc", "ac", "bac", "acb"]);
  assert.deepEqual(edits.map((edit) => outcome(edit, titled("bcd"))), ["Bcd", "cd", "bcd", "cbd"]);
  assert.deepEqual(edits.map((edit) => outcome(edit, titled("axc"))), Array(4).fill("conflict"));
  assert.equal(outcome(removePanel(titled("aba"), 2), titled("aba")), "ab");
  const defaults = setDefaults(seen, { range: "6h", refresh_seconds: 0, filters: [] });
  assert.deepEqual([outcome(defaults, titled("x")), outcome(defaults, { ...seen, range: "7d" })], ["x", "conflict"]);
});

test("settings in the URL are read back, and invalid ones do not apply", () => {
  const now = 1_700_000_000_123;
  for (const range of [last("6h", now), { words: "", from: now - 5, to: now }]) assert.deepEqual(parseRange(formatRange(range), now), range);
  for (const text of ["", "soon", "0m"]) assert.equal(parseRange(text, now), undefined, text);
  for (const filters of ["{", "7", "[null]", "[{}]"]) assert.deepEqual(readSettings({ filters, refresh: "-1" }, EMPTY), readSettings({}, EMPTY));
  assert.deepEqual(["0", "1", "99999999999"].map((refresh) => readSettings({ refresh }, EMPTY).refresh_seconds), [0, 5, 86_400]);
});

test("a relative range is saved with its times once it no longer ends now", () => {
  const range = last("1h", 2 * HOUR);
  const fixed = "1970-01-01T01:00:00.000Z/1970-01-01T02:00:00.000Z";
  assert.deepEqual([savedForms(range, 2 * HOUR + 5), savedForms(range, DAY), savedForms({ ...range, words: "" }, 2 * HOUR)], [["1h"], [fixed, "1h"], [fixed]]);
});

test("only a table of top values is saved with an order and a text, and only if it has them", () => {
  const top = { ...NEW_PANEL, type: "top", by: "user", order: "lowest", containing: "a" } as const;
  assert.deepEqual(normalized(top), top);
  assert.deepEqual(normalized({ ...top, type: "chart" }), { ...NEW_PANEL, by: "user" });
  assert.deepEqual(normalized({ ...top, order: "", containing: "" }), { ...NEW_PANEL, type: "top", by: "user" });
});

test("an interval without lines is zero in a count and a gap in an average", async () => {
  const fetcher = (async () => ({ data: { result: [{ metric: {}, values: [[120, "610"]] }] } })) as Fetcher;
  const values = async (measure: Measure): Promise<unknown> =>
    (await fetchCurves(fetcher, { query: "{a=\"b\"}", measure, range: { words: "", from: 0, to: HOUR } })).curves[0]?.values;
  assert.deepEqual(await values(LINE_COUNT), Array(60).fill(0).with(1, 610));
  assert.deepEqual(await values({ ...LINE_COUNT, function: "avg", field: "x" }), Array(60).fill(null).with(1, 610));
});

test("a long chart is requested in parts that cover each step once", async () => {
  for (const days of [1, 7, 30, 120]) {
    const times = Array.from({ length: 61 }, (_, index) => (16_800 + index * days) * DAY);
    const fetcher = (async (_, params) => {
      const [start = 0, end = 0] = [params.start, params.end].map((ns) => Number(String(ns).slice(0, -6)));
      assert.ok(end - start <= 30 * DAY);
      return { data: { result: [{ metric: {}, values: times.filter((at) => at >= start && at <= end).map((at) => [at, "1"]) }] } };
    }) as Fetcher;
    const series = await rangeSeries(fetcher, "", Math.min(...times), Math.max(...times), days * DAY);
    assert.deepEqual(series, [{ metric: {}, values: times.map((at) => [at, "1"]) }]);
  }
});

test("values have their unit, and counts are not rounded", () => {
  assert.deepEqual([1_234_567, 0.123456, NaN, null].map((value) => formatValue(value, "number")), ["1,234,567", "0.1235", "–", "–"]);
  assert.deepEqual([formatValue(0.25, "duration"), formatValue(90, "duration"), formatValue(3e6, "bytes")], ["250 ms", "1.5 min", "3 MB"]);
});
