// Tests the ways in which people type lengths and ranges.
import assert from "node:assert/strict";
import { test } from "node:test";
import { wider } from "../src/range-steps";
import { last, readRange, rfc3339, shown } from "../src/when";
import { texts } from "./seeded";
import { inZone } from "./zone";

/** Friday 18 December 2026, 15:10 in Berlin. */
const NOW: number = Date.parse("2026-12-18T14:10:00Z");

function check(cases: Readonly<Record<string, readonly string[]>>, now: number = NOW): void {
  inZone("Europe/Berlin", () => {
    for (const [expected, written] of Object.entries(cases)) {
      for (const text of written) {
        const range = readRange(text, now)[0]?.range;
        const times = range && [range.from, range.to].map((at) => rfc3339(at).slice(5, 16)).join(" ");
        assert.equal(range?.words || times || "invalid", expected, text);
      }
    }
  });
}

test("a length can have several units, fractions and words", () =>
  check({
    "90m": [
      "1h30m",
      "1h 30m",
      "1h30",
      "1.5h",
      "1 hour and 30 minutes",
      "last 1 hr, 30 mins",
      "-90m",
      "now-1h30m",
      "now-90m to now",
    ],
    "1h": ["an hour", "hour", "in the last hour", "past one hour"],
    "30m": ["half an hour"],
    "2d": ["last two days", "previous 2 days", " Last  2  Days "],
    "36h": ["1d12h"],
    "2mo": ["last 2 months", "2mo", "two months", "now-2M"],
    "1mo": ["past month", "a month"],
    "18mo": ["1y6mo", "1.5 years"],
    "previous month": ["last month"],
    invalid: ["0h", "1h30x", "h1", "2 moons", "1h and", "last"],
  }));

test("months are counted back in the calendar", () =>
  inZone("Europe/Berlin", () => {
    assert.equal(rfc3339(last("2mo", NOW).from), "2026-10-18T15:10:00.000+02:00");
    assert.equal(rfc3339(last("1mo", Date.parse("2026-03-31T10:00Z")).from), "2026-02-28T12:00:00.000+01:00");
    assert.equal(last("999999999mo", NOW).from, 0);
    assert.equal(shown(last("2mo", NOW), NOW), "Last 2 months");
    assert.equal(wider(last("2mo", NOW), NOW)?.words, "4mo");
  }));

test("two times can be joined in many ways, and the end can be on the next day", () =>
  check({
    "12-18T10:00 12-18T11:00": [
      "10:00-11:00",
      "10:00 -11:00",
      "10:00—11:00",
      "10-11",
      "10-11am",
      "10am-11am",
      "from 10:00 to 11:00",
      "between 10 and 11 a.m.",
      "today 10:00-11:00",
      "today from 10 to 11",
      "10:00-11:00 today",
      "2026-12-18 10:00-11:00",
      "18.12.2026 10:00 -> 11:00",
      "2026/12/18 10:00-2026/12/18 11:00",
      "2026-12-18T09:00:00Z/2026-12-18T10:00:00Z",
      "2026-12-18T04:00:00-05:00 to 2026-12-18 10:00:00 UTC",
    ],
    "12-17T22:00 12-18T06:00": ["22:00 to 6:00", "22:00-06:00", "10pm-6am", "22-6", "10-6am", "yesterday 22:00 to 6:00"],
    "12-17T22:00 12-18T00:00": ["22:00 to midnight", "22:00-24:00"],
    "12-17T23:50 12-18T00:10": ["23:50-0:10"],
    "12-17T21:00 12-17T23:00": ["9-11pm", "9pm to 11"],
    "12-14T09:00 12-14T17:00": ["monday 9-5", "monday 9-17", "9am to 5pm on monday"],
    "12-17T15:00 12-18T15:10": ["3pm yesterday", "since yesterday 15:00", "2026-12-17 15:00:00.000123456 +01:00"],
    "12-01T00:00 12-06T00:00": ["Dec 1-5", "1-5 December 2026", "dec 1st through dec 5th", "2026-12-01-2026-12-05"],
    "12-14T00:00 12-19T00:00": ["mon-fri"],
    "11-01T00:00 12-18T15:10": ["since November"],
    "10-18T15:10 12-18T15:10": ["2 months ago"],
    invalid: ["15:20-15:10", "10:00-25:00", "10:00-", "2026-02-30", "2026-12-18 to 2026-12-17", "a-b"],
  }));

test("a night in which the clocks change ends at the typed time", () =>
  check({ "10-24T22:00 10-25T06:00": ["22:00 to 6:00"] }, Date.parse("2026-10-25T10:00Z")));

test("no text breaks the parser, and the words of a range give the same range", () => {
  const parts: string[] = "0|1|9|24|:00|-|/| |.|pm|h|mo|y|dec|mon| to |now|since |an |2026|999999999999|t|z".split("|");

  for (const text of texts(parts, 20_000, 7)) {
    for (const { range } of readRange(text, NOW)) {
      assert.ok(range.from < range.to, text);
      if (range.words) assert.deepEqual(readRange(range.words, NOW)[0]?.range, range, text);
    }
  }
});
