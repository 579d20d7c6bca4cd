import assert from "node:assert/strict";
import { test } from "node:test";
import { readFilters } from "../src/address";
import { isLogQL, logql, marker, phrase, quoted, termsOf, words, type Kept } from "../src/query";
import { texts } from "./seeded";

const kept = (name: string, value: string, not = false, source: Kept["source"] = "label"): Kept => ({ name, value, not, source });

test("words become filters over all sources", () => {
  const check = (text: string, chosen: Kept[], expected: string): void => assert.equal(logql(text, chosen), expected);
  check(" level:error -healthz ", [], `{service_name=~".+"} | __search__="level:error -healthz"`);
  check('"reset by peer"', [kept("host", "a\"b")], String.raw`{host="a\"b"} | __search__="\"reset by peer\""`);
  check("", [kept("user", "x", false, "any")], `{service_name=~".+"} | __search__="" | __fields__="*" | user="x"`);
  check("", [kept("host", "a", true)], `{service_name=~".+", host!="a"} | __search__=""`);
  check("", [kept("detected_level", "error", false, "line")], `{service_name=~".+"} | __search__="" | detected_level="error"`);
  check("", [kept("user", "x", true, "json")], `{service_name=~".+"} | __search__="" | __fields__="*" | user!="x"`);
});

test("what is kept goes into the selectors of LogQL", () => {
  const host = [kept("host", "a")];
  assert.equal(logql(`{app="}{"} |= "{x}"`, host), `{app="}{", host="a"} |= "{x}"`);
  assert.equal(logql(`sum(rate({app="a"}[1m])) / sum(rate({}[1m]))`, host), `sum(rate({app="a", host="a"}[1m])) / sum(rate({host="a"}[1m]))`);
});

test("only the text that a line must contain is highlighted", () => {
  assert.deepEqual(words(`(conn* OR "reset by") -healthz NOT ping -(a b) user:ada status>=500 a!=b http://x/ f(x)`).map(({ text }) => text), ["conn", "reset by", "ada", "http://x/", "f(x)"]);
});

test("a phrase escapes quotes and the backslashes before them", () => {
  assert.equal(phrase('C:\\a "b\\" c\\'), String.raw`"C:\a \"b\\\" c\\"`);
});

test("words are told from LogQL", () => {
  for (const text of [`{app="a"}`, `{ app =~ "x"`, "{", "{ap", `sum by (x) (rate({a="b"}[1m]))`, `count_over_time({a="b"}[5m])`]) assert.ok(isLogQL(text), text);
  for (const text of ["connection", `{"user":"x"}`, "rate limit", "sum", "max connections (10)", "rate exceeded"]) assert.ok(!isLogQL(text), text);
});

test("no text leaves its quotes", () => {
  for (const text of texts(["\"", "\\", "`", "{", "}", "\n", "a", " ", "|", "\ud800", "é", "\u2028"], 20_000, 8)) {
    if (isLogQL(text)) continue;
    const query = logql(text, [kept("host", text)]);
    const bare = query.replace(/"(?:[^"\\]|\\.)*"/g, "_");
    assert.ok(/^\{(service_name=~_, )?host=_\} \| __search__=_$/.test(bare), `${quoted(text)} gave ${query}`);
    marker(text)?.test(text);
    words(text).forEach((word) => assert.ok(word.text));
  }
});

test("operators, ranges and regular expressions are not highlighted", () => {
  assert.deepEqual(words(`a && b || status:[500 TO 599] _exists_:user path=~"/x y" path!~"z" c`).map(({ text }) => text), ["a", "b", "c"]);
});

test("filters in older links use the fields of the search, and typed LogQL gets no search stage", () => {
  for (const source of ["json", "logfmt", "any", "embedded"]) {
    assert.equal(logql(`{a="b"}`, readFilters(new URLSearchParams(`is=${source}.ip:1`)).kept), `{a="b"} | __fields__="*" | ip="1"`);
  }
});

test("a search for a whole word highlights only whole words", () => {
  for (const search of ["word:test", "message:\"test\""]) assert.equal("latest Test, tests".replace(marker(search) ?? "", "#"), "latest #, tests");
  assert.equal("tests".replace(marker("word:test*") ?? "", "#"), "#s");
});

test("the name of a field can have letters of any alphabet", () => {
  assert.deepEqual(words("größe>4 状態:closed -город:Омск"), [{ text: "closed", isWhole: true }]);
});

test("an IPv6 address or network is not a field", () => {
  for (const text of ["fd12:db8::5", "fe80::/10", "FE80::1", "fd12:1:2:3:4:5:6:7", "fd12::10.0.0.1"]) {
    for (const search of [text, `(${text})`]) assert.deepEqual(words(search), [{ text, isWhole: false }], search);
    assert.deepEqual(words(`ip:${text}`), [{ text, isWhole: true }]);
  }

  assert.deepEqual(words("face:12 cafe:12:30 dead:beef").map(({ text }) => text), ["12", "12:30", "beef"]);
});

test("a phrase is one term, and highlights the text that it was made from", () => {
  for (const text of texts(["\"", "\\", "a", " ", ")"], 5000, 8)) {
    if (!text) continue;

    const search = `user=${phrase(text)} "b"`;
    assert.deepEqual(termsOf(search), [`user=${phrase(text)}`, `"b"`]);
    assert.deepEqual(words(search).map((word) => word.text), [text, "b"], search);
  }
});
