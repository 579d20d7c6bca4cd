import assert from "node:assert/strict";
import { test } from "node:test";
import { BREAK, breaks, clean, coloured, cut, folded, hostLabel, hostOf, inked, pieces, rowsOf, type Piece } from "../src/line";
import { marker } from "../src/query";
import { texts } from "./seeded";

test("a folded line shows what was found in it, whatever its width", () => {
  const sought = marker("needle");
  const long = `${"hay ".repeat(60)}needle${" straw".repeat(60)}`;
  for (const width of [30, 60, 120, 250]) {
    const shown = folded(long, sought, width);
    assert.ok(shown.some((piece) => piece.is === "found" && piece.text === "needle"), `${width}`);
    const length = shown.reduce((sum, piece) => sum + piece.text.length, 0);
    assert.ok(length <= width, `${width}: ${length}`);
  }
  assert.deepEqual(folded("one\n  two", undefined, 80), [{ text: "one ⏎ two", at: 0 }]);
});

test("nothing that a terminal would obey is left", () => {
  assert.equal(clean("\x1b[31mred\x1b[0m \x1b]0;title\x07text"), "red text");
  assert.equal(clean("a\u202eb\x00"), "a\ufffdb\u2400");
  for (const text of texts(["\x1b", "[", "]", "31", "m", ";", "\x07", "\r", "\u202e", "a", "\n", "\t", "\x9b"], 20_000, 9)) {
    assert.ok(!/[\x00-\x09\x0b-\x1f\x7f-\x9f\u202a-\u202e]/.test(clean(text)), JSON.stringify(text));
  }
});

const said = (parts: readonly Piece[]): string => parts.map((part) => part.text).join("");

test("a line has the colours of its escape codes, and nothing else of them", () => {
  const shown = (text: string): string[] => coloured(pieces(inked(text).text, marker("found")), inked(text).inks).map((part) => `${part.as ?? part.is ?? ""}:${part.text}`);
  assert.deepEqual(shown("\x1b[1;31mred\x1b[0m text"), ["ink1 bold:red", ": text"]);
  assert.deepEqual(shown("\x1b[38;5;46mgreen \x1b[38;2;20;30;200mblue found\x1b[39m it"), ["ink2:green ", "ink4:blue ", "found:found", ": it"]);
  assert.deepEqual(shown("\x1b[37;40mplain\x1b[90mlow"), [":plain", "ink8:low"]);
  for (const text of texts(["\x1b[31m", "\x1b[0m", "\x1b[38;5;", "\x1b[1;94m", "200m", "\x1b", "word", " ", "\n", "\r", "\t", "4;7"], 20_000, 14)) {
    for (const isFlat of [false, true]) {
      const { text: own, inks } = inked(text);
      if (text.includes("\x1b[")) assert.equal(own, clean(text));
      assert.ok(inks.every(({ from, to, as }, at) => from < to && from >= (inks[at - 1]?.to ?? 0) && /^(ink[1-68])?( ?bold)?$/.test(as)), JSON.stringify([text, inks]));
      const parts = isFlat ? folded(own, marker("word"), 12) : pieces(own, marker("word"));
      assert.equal(said(coloured(parts, inks)), said(parts));
    }
  }
});

test("a text takes as many rows as are counted, none of them too long, and loses nothing", () => {
  assert.deepEqual([rowsOf("", 10), rowsOf("a".repeat(10), 10), rowsOf("a".repeat(11), 10), rowsOf("a\nb\n", 10)], [1, 1, 2, 2]);
  for (const text of texts(["a", "bc", " ", "\n", "word ", "/path/to", "x".repeat(30)], 20_000, 20)) {
    const whole = text.trimEnd();
    const shown = cut(pieces(whole, marker("word")), breaks(whole, 12)).map((one) => one.text).join("");
    const rows = shown.split("\n").map((row) => row.replace("\u200b", "").trimEnd());
    assert.ok(rows.every((row) => row.length <= 12), JSON.stringify([text, shown]));
    assert.equal(rows.length, rowsOf(text, 12), JSON.stringify([text, shown]));
    assert.equal(shown.replaceAll(BREAK, ""), whole);
  }
});

test("OpenTelemetry's host ranks after the host labels and before the fallbacks", () => {
  const more = { host_name: "metadata" };

  for (const name of ["host", "hostname", "host_name", "node_name", "nodename", "k8s_node_name", "instance"]) {
    assert.equal(hostOf({ stream: { node: "fallback", [name]: "label" }, more }), "label", name);
  }

  for (const name of ["node", "machine", "pod", "server"]) {
    const stream = { [name]: "fallback" };
    assert.deepEqual([hostOf({ stream, more }), hostLabel({ stream, more })], ["metadata", undefined]);
    assert.deepEqual([hostOf({ stream, more: undefined }), hostLabel({ stream, more: undefined })], ["fallback", name]);
  }
});
