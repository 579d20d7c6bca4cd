import assert from "node:assert/strict";
import { test } from "node:test";
import { cell, csv } from "../src/csv";
import { fileName, written } from "../src/download";
import { line } from "../src/line";
import { texts } from "./seeded";
import { inZone } from "./zone";

test("a cell is never a formula", () => {
  assert.equal(cell("=1+1"), `"'=1+1"`);
  assert.equal(cell(`say "x"`), `"say ""x"""`);
  for (const text of texts(["=", "+", "-", "@", "\t", "\"", "a", "\r", "\n", ","], 10_000, 5)) {
    const made = cell(text);
    assert.ok(!/^"[=+\-@\t\r]/.test(made) && /^"(?:[^"]|"")*"$/.test(made), JSON.stringify(text));
  }
});

test("no part of a cell is a formula, whatever separator the spreadsheet expects", () => {
  assert.equal(cell("\0=1+1"), `"\\x00=1+1"`);
  assert.equal(cell("a\n\n=2+2;\nb"), `"a\n\n'=2+2;\nb"`);
  for (const text of texts(["=", "@", ";", "\t", "\"", " ", "a", "\n", "\0"], 10_000, 6)) {
    assert.ok(!/\0|[;\t\n][\s"]*[=@]/.test(cell(text)), JSON.stringify(text));
  }
});

test("decimals stay numbers", () => {
  const decimals = ["7.90", "7,90", "0.0", "1735725600.123456", "1.5e-3", "0.25"];
  for (const text of [...decimals, "", "100", "10.0.0.10", "e5"]) assert.equal(cell(text), `"${text}"`);
});

test("a line keeps its nanoseconds in every format", () => inZone("UTC", () => {
  const one = [line("1797603044318123456", "-x", { service_name: "s" })];
  assert.equal(written(one, "text", []), "-x\n");
  assert.equal(written(one, "json", []), `{"time":"2026-12-18T14:10:44.318123456Z","labels":{"service_name":"s"},"line":"-x"}\n`);
  assert.equal(written(one, "csv", []), `"2026-12-18T14:10:44.318123456Z","","","s","'-x"\r\n`);
}));

test("IDs stay text, and computed numbers stay numbers", () => {
  assert.equal(csv([["007", "9007199254740993", "12e45", " =1", "502", -1.5, NaN, undefined]]), `"'007","'9007199254740993","'12e45","' =1","502",-1.5,,\r\n`);
});

test("text and CSV have the source, and the time in the selected zone", () => inZone("America/St_Johns", () => {
  const winter = line("1797603044318123456", "a", { service_name: "my app", host: "db\n2" });
  const summer = line("1783000000000000001", "b", {});

  assert.equal(written([winter, summer], "prefixed", []), "2026-12-18T10:40:44.318123456-03:30 db⏎2 my_app a\n2026-07-02T11:16:40.000000001-02:30 - - b\n");
  assert.ok(written([winter], "csv", []).startsWith(`"2026-12-18T10:40:44.318123456-03:30",`));
  assert.equal(fileName("lines", winter.ms, "csv"), "lines-2026-12-18T1040.csv");
}));
