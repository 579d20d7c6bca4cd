// Tests that the query of an alert becomes a simple search only if that selects the same lines.

import assert from "node:assert/strict";
import { test } from "node:test";
import { read } from "../src/address";
import { logql, type Kept } from "../src/query";
import { fromLogQL } from "../src/from-logql";

const SHOP: Kept = { name: "app", value: "shop", not: false, source: "label" };

test("a search survives the conversion to LogQL and back", () => {
  const pieces = ["", "a", "\"", "\\", "}", " | b=", ", ", "é", "\n", "__search__"];
  for (const value of pieces.flatMap((one) => pieces.map((other) => one + other))) {
    const filters: Kept[][] = [[], [SHOP], [{ ...SHOP, value, not: true }], [{ ...SHOP, value, source: "line" }], [SHOP, { name: "user", value, not: true, source: "any" }]];
    for (const kept of filters) assert.deepEqual(fromLogQL(logql(value, kept)), { text: value.trim(), kept });
  }
});

test("a filter keeps all its values", () => {
  assert.deepEqual(fromLogQL('{app="shop"} | ( ( a!="1" , a!="( 2" ) , a!="3" )').kept[1]?.others, ["( 2", "3"]);

  for (const source of ["label", "line", "any"] as const) {
    for (const not of [false, true]) {
      const kept = [{ ...SHOP, others: ["a.b", "c|d"], not, source }];
      assert.deepEqual(fromLogQL(logql("x", kept)), { text: "x", kept });
    }
  }
});

test("the labels of an alert become filters, also with the spelling of earlier releases", () => {
  const q = '{app="shop"} | __search2__=="level>=warn" | __fields__=="*" | drop user="" | app="shop" | user="root"';
  const { text, kept } = read(new URLSearchParams({ q, simple: "1" }).toString(), false);

  assert.deepEqual([text, kept], ["level>=warn", [SHOP, { name: "user", value: "root", not: false, source: "any" }]]);
  assert.equal(read(new URLSearchParams({ q }).toString(), false).text, q);
});

test("other queries stay as they are", () => {
  for (const text of [
    "", "timeout", '{a=~"b|c.*"}', '{a="b"} |= "c"', '{a="b"} | json | c="d"', '{a="b"} | c="d" or e="f"', '{a="\\x00"}', '{a="b"} | drop c="d"',
    '{a="b"} | detected_level="error"', '{a="b"} | c="d" | __fields__="*" | e="f"', '{a="b"} | __search__="c" | __search__="d"',
    '{a="b"} | __search__="{c="', '{service_name=~".+", a="b"}', 'rate({a="b"}[1m])',
  ]) assert.deepEqual(fromLogQL(text), { text, kept: [] });
});
