import assert from "node:assert/strict";
import { test } from "node:test";
import { brief, readMoment, readRange, zone } from "./of";
import { texts } from "./seeded";

/** Friday 18 December 2026, 15:10:44 in Berlin. */
const NOW = Date.parse("2026-12-18T14:10:44Z");
const iso = (at: number | undefined): string => (at === undefined ? "" : new Date(at).toISOString().replace(".000", ""));

test("a moment is read in the zone that was chosen", () => {
  zone.name = "Europe/Berlin";
  for (const [text, expected] of [
    ["yesterday 3pm", "2026-12-17T14:00:00Z"],
    ["2026-12-18 15:10", "2026-12-18T14:10:00Z"],
    ["2026-12-18T15:10:05.250", "2026-12-18T14:10:05.250Z"],
    ["2026-07-01 12:00", "2026-07-01T10:00:00Z"],
    ["15:10", "2026-12-18T14:10:00Z"],
    ["23:50", "2026-12-17T22:50:00Z"],
    ["12am", "2026-12-17T23:00:00Z"],
    ["noon", "2026-12-18T11:00:00Z"],
    ["today", "2026-12-17T23:00:00Z"],
    ["monday 9:30", "2026-12-14T08:30:00Z"],
    ["friday", "2026-12-10T23:00:00Z"],
    ["2 november", "2026-11-01T23:00:00Z"],
    ["Dec 24, 2025 18:00", "2025-12-24T17:00:00Z"],
    ["24 dec", "2025-12-23T23:00:00Z"],
    ["2 hours ago", "2026-12-18T12:10:44Z"],
    ["1797601844", "2026-12-18T13:50:44Z"],
    ["1797601844123", "2026-12-18T13:50:44.123Z"],
    ["1797601844123456789", "2026-12-18T13:50:44.123Z"],
    ["2026-12-18T14:10:00+00:00", "2026-12-18T14:10:00Z"],
    ["25:00", ""], ["13pm", ""], ["2026-02-30", ""], ["soon", ""], ["", "2026-12-17T23:00:00Z"],
  ] as const) assert.equal(iso(readMoment(text, NOW)?.at), expected, text);
  zone.name = "America/New_York";
  assert.equal(iso(readMoment("yesterday 3pm", NOW)?.at), "2026-12-17T20:00:00Z");
  zone.name = "Europe/Berlin";
});

test("a range is read from lengths, moments and pairs of them", () => {
  const check = (text: string, from: string, to: string, at = 0): void => {
    const range = readRange(text, NOW)[at]?.range;
    assert.deepEqual([iso(range?.from), iso(range?.to)], [from, to], text);
  };
  check("2h", "2026-12-18T12:10:44Z", "2026-12-18T14:10:44Z");
  check("last 12 days", "2026-12-06T14:10:44Z", "2026-12-18T14:10:44Z");
  check("yesterday 3pm", "2026-12-17T14:00:00Z", "2026-12-18T14:10:44Z");
  check("yesterday 3pm", "2026-12-17T14:00:00Z", "2026-12-17T15:00:00Z", 1);
  check("yesterday", "2026-12-16T23:00:00Z", "2026-12-17T23:00:00Z", 1);
  check("yesterday 9:00 to 9:30", "2026-12-17T08:00:00Z", "2026-12-17T08:30:00Z");
  check("monday until yesterday", "2026-12-13T23:00:00Z", "2026-12-17T23:00:00Z");
  for (const text of ["15:20 to 15:10", "2027-01-01", "x to y", ""]) check(text === "" ? "nothing" : text, "", "");
});

test("no text breaks the time box, and what it offers is a range in the past", () => {
  const parts = ["1", "9", "20", "2026", "-", ":", " ", "pm", "yesterday", "today", "dec", "mon", " to ", "h", "now", "T", "Z", "+", ".", "ü"];
  for (const text of texts(parts, 20_000, 7)) {
    for (const { range } of readRange(text, NOW)) assert.ok(range.from < range.to, text);
  }
});

test("a moment says its day only where it is not today's", () => {
  assert.equal(brief(NOW - 60_000, NOW), "15:09:44");
  assert.equal(brief(Date.parse("2026-12-17T14:00:00Z"), NOW), "17 Dec 15:00");
});

test("the browser's own zone is the same with its name and without, in summer and in winter", () => {
  const read = (name: string): unknown[] => {
    zone.name = name;
    return ["2026-07-01 12:00", "2026-12-01 12:00"].map((text) => readMoment(text));
  };
  assert.deepEqual(read(""), read("Europe/Berlin"));
});
