// Tests the search in the manual.
import assert from "node:assert/strict";
import { test } from "node:test";
import { findSections, sectionsOf } from "../src/manual/contents";

test("a search finds the sections with all words, and ranks headings first", () => {
  const sections = sectionsOf({ name: "storage", title: "Storage" }, "# Storage\nSet [retention](hidden.md).\n```sh\n# a comment\n```\n## Retention\nOld lines go.\n");
  const find = (...words: string[]): string[] => findSections(sections, words).map(({ anchor }) => anchor);
  assert.deepEqual([find("RETENTION"), find("storage", "old"), find("comment"), find("hidden")], [["retention", "storage"], ["retention"], ["storage"], []]);
});
