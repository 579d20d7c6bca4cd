// Tests calendar ranges in several time zones.
import assert from "node:assert/strict";
import { test } from "node:test";
import { DAY, last, readRange, shown } from "../src/when";
import ranges from "./ranges.json";
import { seeded, texts } from "./seeded";
import { inZone } from "./zone";

const NOW = Date.parse("2026-12-18T14:10:00Z");

function bounds(text: string, now = NOW, offer = 0): string {
  const range = readRange(text, now)[offer]?.range;
  return range ? [range.from, range.to].map((at) => new Date(at).toISOString().slice(0, 16)).join(" ") : "invalid";
}

test("a calendar range starts and ends at midnight in the selected zone", () => inZone("Europe/Berlin", () => {
  for (const text of ["last month", "Previous  Month", "November", "nov", "2026-11", "Nov 2026", "last november"]) {
    assert.equal(bounds(text), "2026-10-31T23:00 2026-11-30T23:00", text);
  }

  for (const text of ["last quarter", "Q3", "2026-Q3", "q3 2026", "July to Sept", "2026-07 to 2026-09-30"]) {
    assert.equal(bounds(text), "2026-06-30T22:00 2026-09-30T22:00", text);
  }

  for (const text of ["2026-13", "2026-0", "2027-01", "0026-11", "novel", "q5", "next month", "2026-11 to 2026-10"]) {
    assert.equal(bounds(text), "invalid", text);
  }

  assert.equal(bounds("previous week"), "2026-12-06T23:00 2026-12-13T23:00");
  assert.equal(bounds("this month"), "2026-11-30T23:00 2026-12-18T14:10");
  assert.equal(bounds("last december"), "2025-11-30T23:00 2025-12-31T23:00");
  assert.equal(bounds("2025"), "2024-12-31T23:00 2025-12-31T23:00");
  assert.equal(bounds("last month", Date.parse("2026-12-31T23:30Z")), "2026-11-30T23:00 2026-12-31T23:00");
}));

test("a range means the same as in the CLI, where a date alone is only that day", () => {
  for (const [name, cases] of Object.entries(ranges)) {
    inZone(name, () => {
      for (const [expected, written] of Object.entries(cases)) {
        for (const text of written) {
          const day = readRange(text, NOW).findIndex(({ says }) => says.startsWith("Only that day"));
          assert.equal(bounds(text, NOW, Math.max(day, 0)), expected, text);
        }
      }
    });
  }
});

test("last week is seven days, and the calendar week is the second offer", () => inZone("UTC", () => {
  assert.equal(bounds("last week"), "2026-12-11T14:10 2026-12-18T14:10");
  assert.equal(bounds("last week", NOW, 1), "2026-12-07T00:00 2026-12-14T00:00");
}));

test("a day on which the clocks change has 23 or 25 hours", () => inZone("Europe/Berlin", () => {
  assert.equal(bounds("2026-10-25", NOW, 1), "2026-10-24T22:00 2026-10-25T23:00");
  assert.equal(bounds("2026-03-29 to 2026-03-29"), "2026-03-28T23:00 2026-03-29T22:00");
}));

test("a relative calendar range moves with the date, and its label names the month", () => inZone("UTC", () => {
  const words = readRange("last month", NOW)[0]?.range.words ?? "";

  assert.equal(shown(last(words, NOW), NOW), "November 2026");
  assert.equal(shown(last(words, NOW + 20 * DAY), NOW + 60 * DAY), "December 2026");
  assert.equal(shown(last("this week", NOW), NOW), "Since 14 Dec 00:00");
}));

test("days and months agree with Intl, even where the clocks change at midnight", () => {
  const random = seeded(6);

  for (const timeZone of ["America/Havana", "America/Santiago", "Asia/Beirut", "Australia/Lord_Howe", "Pacific/Chatham"]) {
    const { format } = new Intl.DateTimeFormat("sv", { timeZone });

    inZone(timeZone, () => {
      for (let day = 0; day < 365; day++) {
        const now = Math.floor(NOW - (day + random() / 4) * DAY);

        for (const [text, digits] of [["previous day", 10], ["previous month", 7]] as const) {
          const { from, to } = last(text, now);
          const name = (at: number): string => format(at).slice(0, digits);
          assert.ok(name(from - 1) < name(from) && name(from) === name(to - 1) && name(to - 1) < name(to) && name(to) === name(now), `${text} ${timeZone} ${now}`);
        }
      }
    });
  }
});

test("every offered calendar range is valid, and its words give the same range", () => {
  for (const text of texts(["last ", "this ", "previous ", "month", "week", "year", "nov", "q", "4", "11", "1970", "2026", "-", " ", " to "], 20_000, 6)) {
    for (const { range } of readRange(text, NOW)) {
      assert.ok(range.from >= 0 && range.from < range.to, text);
      if (range.words) assert.deepEqual(last(range.words, NOW), range, text);
    }
  }
});
