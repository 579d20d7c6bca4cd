// Tests the search in the manual.
import assert from "node:assert/strict";
import { test } from "node:test";
import { sectionsOf } from "../src/manual/contents";
import { findSections, soughtBy } from "../src/manual/search";
import { texts } from "./seeded";

test("a search finds the sections with its words, and ranks headings first", () => {
  const sections = sectionsOf({ name: "storage", title: "Storage" }, "# Storage\nSet [retention](hidden.md).\n```sh\n# a comment\n```\n## Retention\nOld lines go.\n");
  const find = (...words: string[]): string[] => findSections(sections, words.join(" ")).map(({ anchor }) => anchor);
  assert.deepEqual([find("RETENTION"), find("storage", "old"), find("comment"), find("hidden")], [["retention", "storage"], ["retention"], ["storage"], []]);
});

test("a question finds the section about its rarest word, in any of its forms", () => {
  const markdown = "# Alerts\nSet a rule.\n## Rules\nSet and add.\n## Silences\nSet one, or add one.\n## Add a receiver\nUse `|=`.\n## Queries\nSet it.\n";
  const sections = sectionsOf({ name: "alerts", title: "Alerts" }, markdown);

  for (const [query, expected] of [
    ["How do I add a receiver?", "add-a-receiver"], ["set receivers", "add-a-receiver"], ["recei", "add-a-receiver"], ["|=", "add-a-receiver"],
    ["silencing", "silences"], ["query", "queries"], ["unheard rules", "rules"], ["unheard", undefined],
  ] as const) {
    assert.equal(findSections(sections, query)[0]?.anchor, expected, query);
  }
});

test("any text can be searched for, and highlights nothing empty", () => {
  for (const text of texts([..."a(\\[*?\"'. é", "the", "ing"], 2000, 6)) {
    if (text.trim()) assert.ok(!soughtBy(text).test(""), text);
  }
});
