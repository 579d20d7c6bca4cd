import assert from "node:assert/strict";
import { test } from "node:test";
import { fromSearch, toExpression, type Threshold } from "../src/alerts/condition";
import { fetchCurves, fetchGroups } from "../src/charts/data";
import { groupNames, LINE_COUNT } from "../src/charts/measure";
import { Counts } from "../src/counts";
import type { Fetcher } from "../src/loader";
import { texts } from "./seeded";

const range = { words: "", from: 60_000, to: 120_000 };

test("tables and charts put empty and missing values in one group", async () => {
  const queries: string[] = [];
  const fetcher = (async (_, params) => {
    queries.push(String(params.query));
    return { data: { result: [] } };
  }) as Fetcher;
  for (const name of ["count", "p95"] as const) {
    const request = { query: '{app="a"}', measure: { ...LINE_COUNT, function: name, field: "took", by: "path" }, range };
    await fetchGroups(fetcher, request, 10);
    await fetchCurves(fetcher, request);
  }
  assert.deepEqual(queries.filter((query) => query.includes("by (path)")).map((query) => query.includes('| drop path=""')), [true, true, true, true]);
});

test("a rule puts empty and missing fields in one group", () => {
  const condition = fromSearch('{app="a"}', undefined, { ...LINE_COUNT, by: "path" }) as Threshold;
  assert.ok(toExpression({ ...condition, extraction: "any" }).endsWith('| drop path="" [5m])) > 0'));
});

test("the sidebar uses a selector only for names that are always stream labels", async () => {
  const vector = (metric: object): Response => Response.json({ data: { result: [{ metric, value: [0, "1"], values: [[61, "1"]] }] } });
  const sources = async (check: Response): Promise<string[]> => {
    globalThis.fetch = async (input, init) => {
      const request = decodeURIComponent(`${String(input)} ${String(init?.body)}`);
      if (request.includes("detected_labels")) return Response.json({ detectedLabels: ["host", "zone"].map((label) => ({ label, cardinality: 1 })) });
      return request.includes('zone=""}') ? check : vector({ service_name: "a", host: "b", zone: "c" });
    };
    const counts = new Counts('{app="a"}', range.from, range.to, 1000, () => undefined);
    await counts.count();
    return counts.facets.map(({ name, source }) => `${name} ${source}`);
  };
  const original = globalThis.fetch;
  try {
    assert.deepEqual(await sources(vector({ zone: "c" })), ["service_name label", "host label", "zone line"]);
    assert.deepEqual(await sources(new Response("rejected", { status: 400 })), ["service_name label", "host line", "zone line"]);
  } finally {
    globalThis.fetch = original;
  }
});

test("any text becomes a list of distinct, valid names", () => {
  assert.deepEqual(groupNames(" rhost,user  http.status, user"), ["rhost", "user", "http_status"]);

  for (const text of texts(["a", "B", "1", ",", " ", ")", "\"", ".", "é", "\n"], 3000, 8)) {
    const names = groupNames(text);
    assert.ok(names.every((name) => /^[a-zA-Z_]\w*$/.test(name)), text);
    assert.deepEqual(groupNames(names.join()), names, text);
  }
});
