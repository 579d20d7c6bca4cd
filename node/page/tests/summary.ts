// Tests the short form of lines, and the search for similar lines.
import assert from "node:assert/strict";
import { test } from "node:test";
import { marker } from "../src/query";
import { messageExpression } from "../src/similar";
import { shortForm } from "../src/summary";
import { texts } from "./seeded";

const ID = "4bf92f3577b34da6a3ce929d0e0e4736";
const row = (text: string, search = "", width = 200): string => shortForm({ text }, marker(search), width).map((part) => (part.as === "dim" ? `«${part.text.trim()}»` : part.text)).join("");

test("the message comes first, and the other fields are dimmed", () => {
  assert.equal(row(`{"ts":1,"level":"info","msg":"paid","http":{"url":"/a"},"id":9007199254740993}`), "paid«http.url=/a id=9007199254740993 ts=1 level=info»");
  assert.equal(row(`level=warn msg="disk full" path="/a b"`), `disk full«path="/a b" level=warn»`);
  assert.equal(row(`2026-12-28 04:55:00 INFO {"route":"/a"}`), "route=/a«2026-12-28 04:55:00 INFO»");
  assert.equal(row(`request failed {"code":7}`), "request failed code=7");
  assert.equal(row("04:55:00.123 [main] ERROR c.e.Shop - no pool"), "no pool«04:55:00.123 [main] ERROR c.e.Shop -»");
  for (const text of ["retry after msg=x", "{}", "[1,2]", "2026-12-28 04:55:00 ERROR cannot open a.txt : denied"]) assert.equal(row(text), text);
});

test("a match far into a line does not displace its message", () => {
  const text = JSON.stringify({ ts: 1, padding: "x".repeat(200), user: "ada", trace_id: ID, msg: "the payment provider timed out" });
  for (const search of [ID, "ada"]) assert.ok(row(text, search, 70).startsWith("the payment provider timed out"), search);
  assert.ok(row(text, "ada", 70).includes("ada"));
});

test("a stack trace is folded into a mark, except for a line of it that matches", () => {
  const stack = "boom\n\tat a.B\n\tat c.D\n";
  assert.equal(row(stack), "boom +2 lines");
  assert.equal(row(stack, "c.D"), "boom«⏎ at»c.D +2 lines");
  assert.equal(row(JSON.stringify({ msg: "failed", stack })), `failed«stack="boom"» +2 lines`);
});

test("a short form always fits one row", () => {
  for (const text of texts(["\n", "a=b ", "msg=", "\"", "needle", "\x1b[31m", "\t", "x".repeat(30)], 2000, 12)) {
    for (const line of [text, JSON.stringify({ msg: text, [text]: text })]) {
      const shown = shortForm({ text: line }, marker("needle"), 60).map((part) => part.text).join("");
      assert.ok(shown.length <= 60 && !/[\n\x1b]/.test(shown), JSON.stringify([line, shown]));
    }
  }
});

test("lines are similar if their messages differ only in numbers", () => {
  const matches = (line: string, ...others: string[]): boolean[] => others.map((other) => new RegExp(messageExpression(line) ?? "").test(other));
  assert.deepEqual(matches(`{"user":"ada","msg":"order 17 (eu) failed"}`, `{"msg":"order a-9 (eu) failed","x":1}`, `{"user":"ada","msg":"order 17 (eu) paid"}`), [true, false]);
  assert.deepEqual(matches("msg=ok a=b", "a=c msg=ok", "msg=okay"), [true, false]);
});

test("the message comes before the time, level, thread and logger of common layouts", () => {
  for (const prefix of [
    "2026-10-18 18:01:47,978 INFO [IPC Server handler 3] org.example.Pool:",
    "2026-10-18 18:01:47,978 - WARN  [Peer[id=1]/0:0:2181:Election@774] -",
    "26/10/18 18:01:47 INFO storage.Pool$Worker:",
    "[2026-10-18T18:01:47,978][WARN ][o.e.Pool     ]",
    "18-Oct-2026 18:01:47.978 SEVERE [main] org.example.Pool.open",
    "2026-10-18T18:01:47.978+02:00  INFO 1 --- [shop] [   main] c.e.Pool     :",
    "2026-10-18 18:01:47 ERROR Pool:42 -",
    "<_> <_> INFO [main] org.example.Pool:",
  ]) {
    assert.equal(row(`${prefix} a.txt: no pool`).replace(/[«»]/g, ""), `a.txt: no pool${prefix}`);
  }
});

test("moving a prefix loses no text", () => {
  const characters = (text: string): string => [...text.replace(/[\s«»]/g, "")].sort().join("");

  for (const rest of texts(["INFO", " ", " ", "[", "]", "[main] ", "a.Pool", ":", "-", "1", "x"], 3000, 12)) {
    const text = `18:01:47 WARN ${rest}`;
    assert.equal(characters(row(text)), characters(text), text);
  }
});
