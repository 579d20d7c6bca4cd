// Tests the formats that are made from patterns.
import assert from "node:assert/strict";
import { test } from "node:test";
import { nameProblem, patternOf } from "../src/formats/definition";
import { generalized, withPlaceholdersOf } from "../src/formats/generalize";
import { messageField } from "../src/formats/mined";
import { hasPattern, isPlaceholder, templateOf } from "../src/formats/template";
import { texts } from "./seeded";

/** Names all placeholders, and returns the values that the format finds in `other`. */
function values(pattern: string, examples: string[], other: string, field?: string): string[] {
  const parts = templateOf(pattern, examples.map((text) => ({ text, host: "alpha" })));
  const source = patternOf(parts, parts.map((part, at) => (isPlaceholder(part) ? `f${at}` : "")), field).replace("%{timestamp}", "\\w+ +\\d+ [\\d:]+");

  assert.ok(!/['\x00-\x1f\x7f]|%\{/.test(source), source);
  return Object.values(new RegExp(`^${source}$`, "s").exec(other)?.groups ?? {});
}

test("a format matches on another date and host", () => {
  const examples = ["Dec  9 14:00:00 web till[7]: sold tea", "Dec 10 14:00:00 web till[7]: sold jam"];
  for (const pattern of ["<_> web till[7]: sold <_>", "<_> <_> till[7]: sold <_>"]) {
    assert.deepEqual(values(pattern, examples, "Jan 21 01:02:03 db.example.com till[812]: sold rye"), ["db.example.com", "rye"]);
  }

  assert.deepEqual(values("Mon 9 Dec CET alpha sold <_>", ["Mon 9 Dec CET alpha sold tea"], "Fri 21 Jun CEST beta sold rye"), ["beta", "rye"]);
});

test("a placeholder takes several words only if an example has them", () => {
  assert.deepEqual(values("user <_>", ["user ada"], "user ada logged out"), []);
  assert.deepEqual(values("in <_> now", ["in Hall East now", "in Lobby now"], "in a b c now"), ["a b c"]);
  assert.deepEqual(values("got <_> <_>", ["got a b c", "got d e f"], "got x y z"), ["x", "y", "z"]);
  assert.deepEqual(values("to <_>.example.com", ["to a.example.com"], "to b.test"), ["b.test"]);
});

test("a value that differs in another line becomes a placeholder, and the rest stays", () => {
  const pattern = "<_>:<_> [main] user ada king opened /srv/tea for <_>";
  assert.equal(generalized(pattern, "10:30 [main] user bob opened /srv/tea for 5"), "<_>:<_> [main] user <_> opened /srv/tea for <_>");
  assert.equal(generalized(pattern, "10:30 [pool] user ada king opened /tmp/jam for 5"), "<_>:<_> [<_>] user ada king opened /<_>/<_> for <_>");
  assert.equal(generalized(pattern, "something else entirely"), undefined);
});

test("a widened pattern matches the new line", () => {
  const lines = [...texts(["ada", "bob", " ", " ", ":", "/", "7", "é"], 2000, 7)].map((text) => `the user ${text} has left`);

  for (const [at, line] of lines.entries()) {
    const wider = generalized(lines[at - 1]?.replaceAll("7", "<_>") ?? "", line);
    assert.ok(wider === undefined || hasPattern(wider, line), `${wider} for ${line}`);
  }
});

test("a placeholder of the message stays one, although all lines have the same value", () => {
  const pattern = "<_> gate app[<_>]: user ada logged in from <_>:<_> as root";
  assert.equal(withPlaceholdersOf("user <_> logged in from <_> as <_>", pattern), "<_> gate app[<_>]: user <_> logged in from <_>:<_> as <_>");
  for (const message of ["<_>", "<_> <_>", "disk <_> is full"]) assert.equal(withPlaceholdersOf(message, pattern), pattern);
});

test("an IPv6 address is not taken for a port", () => {
  assert.deepEqual(values("from <_>:<_>", ["from 192.0.2.1:80"], "from 2001:db8::1:443"), ["2001:db8::1", "443"]);
});

test("color codes and trailing spaces are left out", () => {
  assert.deepEqual(values("\x1b[<_> sold <_> \r", ["\x1b[32mok\x1b[0m sold tea \r"], "ok sold rye"), ["ok", "rye"]);
});

test("any constant text matches itself, in a line and in a message field", () => {
  for (const text of texts([..."'\"\\.*+?()[]{}|^$#<>/é😀\n\t\x7f a7", "%{int:x}", "(?<y>", "'''"], 1000, 12)) {
    const [pattern, example, other] = [`a${text}: <_> z`, `a${text}: tea z`, `a${text}: rye z`];
    const json = JSON.stringify({ n: 1, msg: other, last: "z" });
    const ascii = json.replace(/[^ -~]|</g, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);

    assert.deepEqual(values(pattern, [example], other), ["rye"], text);
    for (const line of [json, ascii, `msg=${JSON.stringify(other)} n=1`]) assert.deepEqual(values(pattern, [example], line, "msg"), ["rye"], line);
  }
});

test("names that would not become fields are rejected", () => {
  assert.equal(nameProblem("till", ["item", "client_ip"], ["app"]), undefined);
  assert.ok(nameProblem("..", ["item"], []));
  for (const fields of [[], ["_a"], ["a>b"], ["level"], ["app"], ["a", "a"]]) assert.ok(nameProblem("till", fields, ["app"]), fields.join());
});

test("a format describes the quoted message field, or else the whole line", () => {
  assert.equal(messageField(`{"log":"a","@m":"b"}`), "_m");
  assert.equal(messageField(`{"fields":{"message":"a"}}`), "fields_message");
  assert.equal(messageField(`n=1 error="no route"`), "error");
  assert.equal(messageField(`Dec  9 14:00:00 gate app: msg="no route"`), "msg");
  assert.equal(messageField(`failed to connect error="no route"`), undefined);
  assert.equal(messageField(`{"event":7,"Msg":"a"}`), undefined);
});
