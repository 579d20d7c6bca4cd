// Tests which searches get notes, and how corrections are applied.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Filters } from "../src/address";
import { correctedSearch, hasSearchTerms } from "../src/notes/model";
import type { Kept } from "../src/query";

const kept: Kept[] = [{ name: "app", value: "shop", not: false, source: "label" }];

const correct = (text: string, search: string, correction: string): Filters | undefined =>
  correctedSearch({ search, message: "", correction }, { text, kept });

test("only a text with search terms is checked", () => {
  assert.deepEqual(["a", `{a="b"} | __search__="c"`, " ", `{a="b"} |= "c"`].map(hasSearchTerms), [true, true, false, false]);
});

test("a correction of the text keeps the filters", () => {
  assert.deepEqual(correct(" a or b ", "a or b", "a OR b"), { text: "a OR b", kept });
  assert.deepEqual(correct(`{"a":1} or b`, `{"a":1} or b`, `{"a":1} OR b`), { text: `{"a":1} OR b`, kept });
});

test("a correction in LogQL replaces the filters", () => {
  assert.deepEqual(correct("/a+/", "/a+/", `{app="shop"} |~ "a+"`), { text: `{app="shop"} |~ "a+"`, kept: [] });
});

test("a correction of another text cannot be applied", () => {
  assert.equal(correct("a or b", "c a or b", "c a OR b"), undefined);
  assert.equal(correct(`{a="b"} | __search__="a or b"`, "a or b", "a OR b"), undefined);
});
