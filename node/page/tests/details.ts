import assert from "node:assert/strict";
import { test } from "node:test";
import { fieldsOf } from "../src/details/fields";
import { findJson, indented } from "../src/details/json";
import { expand } from "../src/details/links";
import { traceOf, traceSearch } from "../src/details/trace";
import { labelName } from "../src/field-names";
import { line } from "../src/line";
import { pairsOf } from "../src/pairs";
import { seeded, texts } from "./seeded";

const ID = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARTS = ["a", " ", "\"", "\\", "{", "}", "[", "]", ":", ",", "\n", "=", "&", "#", "/", "é", "${time}", "%"];
/** The fields of a line from which the node extracts each pair. */
const fields = (text: string) => fieldsOf(line("1", text, {}), Object.fromEntries([...pairsOf(text)].map(({ title, value }) => [labelName(title), value])));
const trace = (text: string) => traceOf(fields(text), text);

test("JSON is indented as JSON.stringify does, and every leaf becomes a pair", () => {
  const [random, strings] = [seeded(37), texts(PARTS, 1e6, 8)];
  const some = <T>(make: () => T): T[] => Array.from({ length: Math.floor(random() * 4) }, make);
  const object = (depth: number): object => Object.fromEntries(some(() => [strings.next().value, value(depth)]));
  const value = (depth: number): unknown =>
    [() => strings.next().value, random, () => null, () => some(() => value(depth - 1)), () => object(depth - 1)][Math.floor(random() * (depth ? 5 : 3))]?.();
  const leaves = (of: unknown): string[] =>
    (typeof of === "string" ? [of] : of && typeof of === "object" && !Array.isArray(of) ? Object.values(of).flatMap(leaves) : [JSON.stringify(of)]);
  for (let round = 0; round < 2000; round++) {
    const original = object(4);
    const text = JSON.stringify(original);
    const json = findJson(text);
    assert.equal(json && indented(json), JSON.stringify(original, null, 2));
    assert.deepEqual([...pairsOf(text)].map((pair) => pair.value), leaves(original));
  }
});

test("deep nesting does not blow up the indented text", () => {
  const text = `${"{\"a\":".repeat(3000)}1${"}".repeat(3000)}`;
  const json = findJson(text);
  assert.ok(json && indented(json).length < 20 * text.length);
  assert.equal(fields(text).length, 1);
});

test("fields have the node's values, with the common names first", () => {
  const listed = (text: string, extracted: Record<string, string>, stream = {}): string[] =>
    fieldsOf(line("1", text, stream), extracted).map(({ title, name, value, raw }) => raw ?? `${title}: ${name}=${value}`);

  assert.deepEqual(listed("dsn=2.0.0, forged=1 status=sent", { dsn: "2.0.0", outcome: "success", status: "sent" }), ["outcome: outcome=success", "status: status=sent", "dsn: dsn=2.0.0"]);
  assert.deepEqual(listed(`{"z.b":{"c":1.50},"2x":true,"msg":"m"}`, { _2x: "true", msg: "m", z_b_c: "1.50" }), ["msg: msg=m", "z.b.c: z_b_c=1.50", "2x: _2x=true"]);
  assert.deepEqual(listed(`a="" {"b":"","n": null,"tags":[1,2]}`, { b: "", tags: "1" }), [`a=""`, `"b":""`, `"n": null`, `"tags":[1,2]`]);
  assert.deepEqual(listed("b=2", { b_extracted: "2" }, { b: "3" }), ["b: b_extracted=2", "b: b=3"]);
});

test("a field of a format is not taken for metadata or for a result of the query", () => {
  const parsed = { outcome: "failure" };
  const kinds = (query: string) => fieldsOf(line("1", "Failed", {}, parsed, parsed), parsed, query).map(({ source, isComputed }) => [source, isComputed]);

  assert.deepEqual(kinds(`{a="b"} | __fields__="*"`), [["any", false]]);
  assert.deepEqual(kinds(`{a="b"} | label_format outcome="failure"`), [["any", true]]);
});

test("a trace ID is found in its usual forms, and placeholders are ignored", () => {
  for (const text of [`{"trace":{"id":"${ID}"}}`, `X-B3-TraceId=${ID}`, `otelTraceID=${ID}`, `uber-trace-id=${ID}:1:0:1`, `[Trace ID: ${ID}]`, `trace_id=${ID}, next`,
    `ERROR [orders,${ID},00f067aa0ba902b7] failed`, `[${ID}-00f067aa0ba902b7]`,
    `header 00-${ID}-00f067aa0ba902b7-01`, `{"logging.googleapis.com/trace":"projects/p/traces/${ID}"}`]) assert.equal(trace(text)?.id, ID, text);
  assert.equal(trace("X-Amzn-Trace-Id=Root=1-67891233-abcdef012345678912345678;Sampled=1")?.id, "1-67891233-abcdef012345678912345678");
  for (const text of [`trace_id=${"0".repeat(32)}`, `{"trace_id":null}`, "trace_id=-", "trace=true", `span_id=${ID}`]) assert.equal(trace(text), undefined, text);
});

test("a short trace ID is searched only in fields", () => {
  const found = trace("dd.trace_id=7f");
  const terms = found ? traceSearch(found, []).split(" OR ") : [];
  assert.ok(terms.includes("dd_trace_id=7f") && terms.includes("traceId=7f") && !terms.includes("7f"));
});

test("a value stays in its place in a link, and incomplete or non-HTTP links are not offered", () => {
  const url = (template: string, host: string) =>
    expand({ name: "", url: template }, { line: line("5000000", "", { host }), fields: [], traceId: undefined, range: { from: 1, to: 9 } });
  for (const host of texts(PARTS, 500, 10)) {
    assert.deepEqual([...new URL(url("https://a.test/?h=${label.host}&t=${time}", `x${host}`) ?? "").searchParams], [["h", `x${host}`], ["t", "5"]]);
  }
  for (const template of ["javascript:alert(1)", "${label.host}://a.test", "https://a.test/${label.constructor}", "https://a.test/${selector:job}"]) {
    assert.equal(url(template, "https"), undefined, template);
  }
  assert.equal(url("https://a.test/hosts/${label.host}/", ".."), undefined);
});
