//! Parses the times that users type. Every flag that takes a time uses [`parse`], which accepts the forms of
//! `journalctl --since`, log timestamps, calendar periods and Unix timestamps in any unit.

mod calendar;
mod flags;
mod length;
mod natural_language;
mod range;
mod spelling;

use grapevine_ingest::push::checks::time_units::{self, NANOSECONDS_FROM};
use grapevine_pipeline::timestamp::LineClock;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

pub(crate) use self::flags::{TimeArgs, since};
use self::natural_language::{Direction, MONTHS, WEEKDAYS, position};
use self::range::RangeParser;
pub(crate) use self::spelling::in_full;

/// Reads a point in time, ns since 1970. One without a zone is in `zone`; `now` tells which day and which year are meant
/// where none is given. A day or a longer period means its start.
pub(crate) fn parse(text: &str, now: i64, zone: &TimeZone) -> Option<i64> {
    parse_toward(Direction::Past, text, now, zone)
}

/// Like [`parse`], but a weekday or a date without a year means the next such day.
pub(crate) fn parse_future(text: &str, now: i64, zone: &TimeZone) -> Option<i64> {
    parse_toward(Direction::Future, text, now, zone)
}

/// The first form that fits decides. A new form goes last, so that no accepted value changes its meaning.
fn parse_toward(direction: Direction, text: &str, now: i64, zone: &TimeZone) -> Option<i64> {
    let text = text.trim();
    let in_words = |text: &str| {
        let now = Timestamp::from_nanosecond(now.into()).ok()?;
        nanoseconds(natural_language::parse_toward(direction, text, now, zone)?)
    };

    number(text)
        .or_else(|| nanoseconds(text.parse::<Timestamp>().ok()?))
        .or_else(|| civil(text, zone))
        .or_else(|| clock(text, now, zone))
        .or_else(|| in_words(text))
        .or_else(|| relative(text, now))
        .or_else(|| logged(text, now, zone))
        .or_else(|| match direction {
            Direction::Past => Some(RangeParser { now, zone }.whole_days(text)?.0),
            Direction::Future => {
                position(&WEEKDAYS, &text.to_lowercase()).and(in_words(&format!("{text} 0:00")))
            }
        })
        .or_else(|| in_words(&in_full(text)))
}

/// A timestamp as logs write it. [`LineClock`] passes over other words, such as `PST`, `pm` or a wrong weekday, so none may
/// occur.
fn logged(text: &str, now: i64, zone: &TimeZone) -> Option<i64> {
    let time: i64 = LineClock::new(now, zone.clone()).told(text)?;
    let weekday =
        zone.to_datetime(Timestamp::from_nanosecond(time.into()).ok()?).weekday().to_monday_zero_offset();

    let is_read = |word: &str| {
        let lower: String = word.to_lowercase();
        matches!(word, "" | "T" | "Z")
            || position(&MONTHS, &lower).is_some()
            || position(&WEEKDAYS, &lower) == Some(weekday as usize)
    };
    text.split(|c: char| !c.is_alphabetic()).all(is_read).then_some(time)
}

fn nanoseconds(time: Timestamp) -> Option<i64> {
    i64::try_from(time.as_nanosecond()).ok()
}

/// Seconds, milliseconds, microseconds or nanoseconds since 1970: the size tells which. Seconds may have a fraction.
fn number(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    // `20261218` is a date as `date +%Y%m%d` prints it, not a Unix time in 1970.
    if text.len() == 8 && text.parse::<Date>().is_ok() {
        return None;
    }
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) || fraction.len() > 9 {
        return None;
    }
    let number: i64 = whole.parse().ok()?;
    if fraction.is_empty() && number >= 100_000_000 {
        return Some(if number < NANOSECONDS_FROM { time_units::meant(number) } else { number });
    }
    let fraction: i64 = format!("{fraction:0<9}").parse().ok()?;
    number.checked_mul(1_000_000_000)?.checked_add(fraction)
}

/// `now` and `now-1h`, as in Grafana, and `-1h`, `+1h`, `1h ago`, `1h left` and `@SECONDS`, as in systemd.
fn relative(text: &str, now: i64) -> Option<i64> {
    let text = text.replace(' ', "");
    if let Some(seconds) = text.strip_prefix('@') {
        return length::parse(seconds).or_else(|| length::parse(&format!("{seconds}s")));
    }

    let offset = text.strip_prefix("now").unwrap_or(&text);
    if let Some(before) = offset.strip_prefix('-').or_else(|| text.strip_suffix("ago")) {
        now.checked_sub(length::parse(before)?)
    } else if let Some(after) = offset.strip_prefix('+').or_else(|| text.strip_suffix("left")) {
        now.checked_add(length::parse(after)?)
    } else {
        (text == "now").then_some(now)
    }
}

/// A date with or without a time of day; with a zone behind a blank if there is one.
fn civil(text: &str, zone: &TimeZone) -> Option<i64> {
    let text = text.replace(',', ".");
    if let Some((time, name)) = text.rsplit_once(' ')
        && (name.starts_with(['+', '-']) || ["Z", "UTC", "GMT"].contains(&name))
    {
        let zone = if name.starts_with(['+', '-']) { name } else { "Z" };
        return nanoseconds(format!("{time}{zone}").parse().ok()?);
    }
    nanoseconds(zone.to_timestamp(text.parse::<DateTime>().ok()?).ok()?)
}

/// A time of day: that of today.
fn clock(text: &str, now: i64, zone: &TimeZone) -> Option<i64> {
    let text = Some(text).filter(|text| text.contains(':'))?;
    let today = zone.to_datetime(Timestamp::from_nanosecond(now.into()).ok()?).date();
    nanoseconds(zone.to_timestamp(today.to_datetime(text.parse::<Time>().ok()?)).ok()?)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::{Offset, TimeZone};
    use proptest::prelude::*;

    use super::parse;

    const NOW: i64 = 1_797_710_854_000_000_000; // 2026-12-19T20:07:34Z

    fn zone() -> TimeZone {
        TimeZone::fixed(Offset::from_seconds(5 * 3600 + 1800).unwrap())
    }

    #[track_caller]
    fn check(text: &str, time: &str) {
        let found = parse(text, NOW, &zone())
            .map(|time| Timestamp::from_nanosecond(time.into()).unwrap().to_string());
        assert_eq!(found.as_deref().unwrap_or("no time"), time, "{text}");
    }

    #[test]
    fn a_time_without_a_zone_is_the_users_own() {
        for text in ["2026-12-18T23:50", "2026-12-18 23:50", "2026-12-18 23:50:00", "2026-12-18 23:50:00.000"]
        {
            check(text, "2026-12-18T18:20:00Z");
        }
        check("2026-12-18 23:50:00,5", "2026-12-18T18:20:00.5Z");
        check("2026-12-18", "2026-12-17T18:30:00Z");
        check("20261218", "2026-12-17T18:30:00Z");
        check("2026/12/18 23:50:00", "2026-12-18T18:20:00Z");
        check("18:00", "2026-12-20T12:30:00Z");
        check("Dec 18 23:50:00", "2026-12-18T18:20:00Z");
    }

    #[test]
    fn a_time_with_a_zone_is_that_moment() {
        for text in [
            "2026-12-18T23:50:00Z",
            "2026-12-18 23:50:00Z",
            "2026-12-18 23:50:00 Z",
            "2026-12-18 23:50:00 UTC",
            "2026-12-18 23:50:00 +0000",
            "2026-12-19T01:50:00+02:00",
            "2026-12-19 01:50:00+0200",
            "[19/Dec/2026:01:50:00 +0200]",
            " 1797637800 ",
            "1797637800000",
            "1797637800000000",
            "1797637800000000000",
            "1797637800.0",
        ] {
            check(text, "2026-12-18T23:50:00Z");
        }
    }

    #[test]
    fn times_may_be_counted_from_now() {
        check("now", "2026-12-19T20:07:34Z");
        check("now-1h", "2026-12-19T19:07:34Z");
        check("now - 1h", "2026-12-19T19:07:34Z");
        check("1 hour ago", "2026-12-19T19:07:34Z");
        check("yesterday", "2026-12-18T18:30:00Z");
        check("-1d", "2026-12-18T20:07:34Z");
    }

    #[test]
    fn the_forms_of_journalctl_are_times() {
        for (text, time) in [
            ("today", "2026-12-19T18:30:00Z"),
            ("tomorrow UTC", "2026-12-21T00:00:00Z"),
            ("+3h30min", "2026-12-19T23:37:34Z"),
            ("11min left", "2026-12-19T20:18:34Z"),
            ("-2 weeks 3days", "2026-12-02T20:07:34Z"),
            ("-1M", "2026-11-19T09:37:34Z"),
            ("1.5 days ago", "2026-12-18T08:07:34Z"),
            ("@1797637800.5", "2026-12-18T23:50:00.5Z"),
            ("@60", "1970-01-01T00:01:00Z"),
            ("Fri 2026-12-18 23:50", "2026-12-18T18:20:00Z"),
            ("26-12-18", "2026-12-17T18:30:00Z"),
            ("Fri 26-12-18 23:50 UTC", "2026-12-18T23:50:00Z"),
            ("2026-1-3 1:2:3 UTC", "2026-01-03T01:02:03Z"),
        ] {
            check(text, time);
        }
    }

    #[test]
    fn the_forms_of_the_web_ui_are_times() {
        for text in ["yesterday 5pm", "yesterday at 5 PM", "sat 5pm", "19 Dec, 5pm"] {
            check(text, "2026-12-19T11:30:00Z");
        }
        check("yesterday noon", "2026-12-19T06:30:00Z");
        check("last month", "2026-10-31T18:30:00Z");
        check("friday", "2026-12-17T18:30:00Z");
    }

    #[test]
    fn what_is_no_time_is_none() {
        for text in [
            "",
            "some day",
            "next 2026-12-18 23:50:00",
            "Mon Dec 18 23:50:00 2026",
            "2026-13-01",
            "25:00",
            "now+",
            "nowhere",
            "1h",
            "x",
            "1.x",
            "2026-12-18 23:50:00 PST",
        ] {
            check(text, "no time");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn what_is_printed_is_read_back(ns in 200_000_000_000_000_000i64..4_000_000_000_000_000_000) {
            let time = Timestamp::from_nanosecond(ns.into()).unwrap();
            let local = zone().to_datetime(time).to_string();
            for text in [time.to_string(), local.clone(), local.replace('T', " "), ns.to_string()] {
                prop_assert_eq!(parse(&text, NOW, &zone()), Some(ns), "{}", text);
            }
        }

        #[test]
        fn any_text_is_a_time_or_none(text in "[-0-9:. TZ/+now,h]{0,30}", other in "\\PC{0,30}") {
            let _ = (parse(&text, NOW, &zone()), parse(&other, NOW, &zone()));
        }
    }
}
