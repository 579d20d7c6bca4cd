//! The one parser of timestamps, for the lines of a text log and for the fields of documents.
//!
//! A line without a timestamp follows the line before it, as in a stack trace. Lines before the first timestamp get the
//! file's modification time. Reading a file again gives the same times, so that its lines are not stored twice.

pub mod format;
pub mod units;
mod value;
mod zone;

use std::collections::BTreeMap;

use grapevine_agent::distinct::DistinctTimes;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use regex::bytes::{Captures, Regex};
use serde_json::value::RawValue;

use self::format::{COMMON, DATES, TimeFormat, UNIX};
pub use self::value::of_value;
pub(crate) use self::value::{FIELDS, of_text};

/// How much of a line is searched for a timestamp in a format that is recognized automatically.
const PREFIX_BYTES_MAX: usize = 256;
/// How many distinct timestamps are remembered to keep equal lines apart, by default and for an import.
const TIMES_MAX: usize = 1 << 10;
const IMPORT_TIMES_MAX: usize = 1 << 19;
const DAY_NS: i64 = 86_400_000_000_000;
/// How far an imported timestamp may be in the future. A node rejects later ones by default.
const FUTURE_MAX_NS: i64 = 600_000_000_000;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Reads the timestamps of one file's lines.
#[derive(Debug)]
pub struct LineClock {
    zone: TimeZone,
    /// When the file was last written, in nanoseconds since 1970.
    written: i64,
    /// The current time, for an import. Otherwise no timestamp may be more than a day after `written`.
    now: Option<i64>,
    format: Option<TimeFormat>,
    /// How the most recent timestamp was written.
    style: Style,
    /// The time that the previous line was given.
    last: Option<i64>,
    times: DistinctTimes,
}

#[derive(Clone, Copy, Debug)]
enum Style {
    Unknown,
    /// The format with this index in `DATES`, at this offset in the line.
    Date {
        index: usize,
        start: usize,
    },
    Unix,
}

/// What a line says about its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamp {
    Usable(i64),
    Future,
    Missing,
}

impl LineClock {
    /// For a file that was last written at `written`. Timestamps without a zone are in `zone`.
    pub fn new(written: i64, zone: TimeZone) -> Self {
        let times = DistinctTimes::with_capacity(TIMES_MAX);
        LineClock { zone, written, now: None, format: None, style: Style::Unknown, last: None, times }
    }

    /// Prepares for importing a whole file, whose lines may be far out of order.
    #[doc(hidden)]
    pub fn for_import(self, format: Option<TimeFormat>) -> Self {
        LineClock { format, times: DistinctTimes::with_capacity(IMPORT_TIMES_MAX), ..self }
    }

    /// Accepts timestamps up to the current time, whatever the file's modification time is.
    #[doc(hidden)]
    pub fn set_now(&mut self, now: i64) {
        self.now = Some(now);
    }

    /// The file has been written to again.
    pub fn handle_written(&mut self, at: i64) {
        self.written = at;
    }

    /// The time of the next line, in nanoseconds since 1970. No two lines get the same time.
    pub fn time_of(&mut self, line: &str) -> i64 {
        self.read(line).0
    }

    /// Like [`Self::time_of`], and also returns what the line itself says.
    #[doc(hidden)]
    pub fn read(&mut self, line: &str) -> (i64, Timestamp) {
        let timestamp = match self.find(line.as_bytes()) {
            None => Timestamp::Missing,
            Some(time) if time > self.latest() => Timestamp::Future,
            Some(time) => Timestamp::Usable(time),
        };
        let time = match timestamp {
            Timestamp::Usable(time) => time,
            _ => self.last.unwrap_or(self.written.min(self.now.unwrap_or(i64::MAX))),
        };
        (*self.last.insert(self.times.assign(0, time)), timestamp)
    }

    /// The timestamp in a line, if it is in one of the most common formats and not later than the file.
    pub fn told(&self, line: &str) -> Option<i64> {
        let found = DATES[..COMMON].iter().find_map(|format| format.captures(prefix(line.as_bytes())))?;
        self.time(&found).filter(|time| *time <= self.latest())
    }

    fn latest(&self) -> i64 {
        self.now.map_or(self.written.saturating_add(DAY_NS), |now| now.saturating_add(FUTURE_MAX_NS))
    }

    /// The first timestamp of a line. Later ones are part of its message.
    fn find(&mut self, line: &[u8]) -> Option<i64> {
        if let Some(TimeFormat(format)) = &self.format {
            return format.captures_iter(line).find_map(|found| self.time(&found));
        }
        self.in_json_field(line).or_else(|| self.in_text(prefix(line)))
    }

    /// The time in a JSON line's own field, which counts more than a date in its message.
    fn in_json_field(&self, line: &[u8]) -> Option<i64> {
        line.starts_with(b"{").then_some(())?;
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).ok()?;
        FIELDS.iter().find_map(|name| {
            of_value(fields.get(*name)?.get().trim_matches('"').as_bytes(), self.written, &self.zone)
        })
    }

    fn in_text(&mut self, line: &[u8]) -> Option<i64> {
        let dated = |index: usize| {
            self.matched(&DATES[index], line).map(|(start, end, time)| (start, end, time, index))
        };
        let unix = || self.matched(&UNIX, line).filter(|(_, _, time)| *time <= self.latest());
        let as_before = match self.style {
            Style::Date { index, start } => {
                dated(index).filter(|found| found.0 <= start).map(|found| found.2)
            }
            Style::Unix => unix().map(|found| found.2),
            Style::Unknown => None,
        };
        if as_before.is_some() {
            return as_before;
        }
        let date =
            (0..DATES.len()).filter_map(dated).min_by_key(|(start, end, ..)| (*start, usize::MAX - end));
        // A number may be anything. It counts as a time in a file without dates, or if the date after it agrees.
        let unix = unix().filter(|(at, _, time)| match date {
            Some((start, _, date, _)) => *at < start && time.abs_diff(date) < DAY_NS.unsigned_abs(),
            None => !matches!(self.style, Style::Date { .. }),
        });
        let (style, time) = match (unix, date) {
            (Some((_, _, time)), _) => (Style::Unix, time),
            (None, Some((start, _, time, index))) => (Style::Date { index, start }, time),
            (None, None) => return None,
        };
        self.style = style;
        Some(time)
    }

    /// The start, the end and the value of a timestamp in `format`.
    fn matched(&self, format: &Regex, line: &[u8]) -> Option<(usize, usize, i64)> {
        let found = format.captures(line)?;
        let span = found.name("e").or(found.get(0))?;
        Some((span.start(), span.end(), self.time(&found)?))
    }

    fn time(&self, found: &Captures<'_>) -> Option<i64> {
        if let Some(digits) = text(found, "e") {
            let unit = 10_i64.pow(19 - digits.len() as u32);
            let fraction = i64::from(fraction(found)) * unit / 1_000_000_000;
            return number(found, "e")?.checked_mul(unit)?.checked_add(fraction);
        }
        let short_year = number(found, "y").map(|year| year + if year < 69 { 2000 } else { 1900 });
        let time = match number(found, "Y").or(short_year) {
            Some(year) => self.at(found, i16::try_from(year).ok()?),
            None => {
                // The latest year in which the date is not after the file's end. February 29 may be years back.
                let written = jiff::Timestamp::from_nanosecond(self.written.into()).ok()?;
                let years = (0..5).map(|back| self.zone.to_datetime(written).year() - back);
                years
                    .filter_map(|year| self.at(found, year))
                    .find(|time| *time <= self.written.saturating_add(DAY_NS))
            }
        };
        time.filter(|time| *time > 0)
    }

    fn at(&self, found: &Captures<'_>, year: i16) -> Option<i64> {
        let month = match text(found, "N") {
            Some(name) => 1 + MONTHS.iter().position(|month| month.eq_ignore_ascii_case(name))? as i64,
            None => number(found, "M")?,
        };
        let [mut hour, minute, second] = ["h", "m", "s"].map(|name| number(found, name).unwrap_or(0));
        if let Some(half) = text(found, "p") {
            hour = hour % 12 + if half.eq_ignore_ascii_case("PM") { 12 } else { 0 };
        }
        let small = |value: i64| i8::try_from(value).ok();
        let (month, day) = (small(month)?, small(number(found, "D")?)?);
        // The calendar has no leap seconds.
        let second = small(second.min(59))?;
        let civil =
            DateTime::new(year, month, day, small(hour)?, small(minute)?, second, fraction(found)).ok()?;
        let time = match text(found, "z") {
            Some(zone) if zone.contains(['+', '-']) => {
                offset(zone.trim_start_matches(char::is_alphabetic))?.to_timestamp(civil).ok()?
            }
            Some(name) => zone::resolve(civil, name, &self.zone)?,
            None => self.zone.to_timestamp(civil).ok()?,
        };
        i64::try_from(time.as_nanosecond()).ok()
    }
}

fn prefix(line: &[u8]) -> &[u8] {
    &line[..line.len().min(PREFIX_BYTES_MAX)]
}

fn text<'l>(found: &Captures<'l>, name: &str) -> Option<&'l str> {
    str::from_utf8(found.name(name)?.as_bytes()).ok()
}

fn number(found: &Captures<'_>, name: &str) -> Option<i64> {
    text(found, name)?.parse().ok()
}

/// The fraction of the second, in nanoseconds.
fn fraction(found: &Captures<'_>) -> i32 {
    match text(found, "L") {
        Some(milliseconds) => milliseconds.parse().unwrap_or(0) * 1_000_000,
        None => format!("{:0<9}", text(found, "f").unwrap_or_default()).parse().unwrap_or(0),
    }
}

fn offset(text: &str) -> Option<Offset> {
    let digits: String = text[1..].chars().filter(char::is_ascii_digit).collect();
    let (hours, minutes) = digits.split_at_checked(2 - digits.len() % 2)?;
    let seconds = hours.parse::<i32>().ok()? * 3600 + minutes.parse::<i32>().unwrap_or(0) * 60;
    Offset::from_seconds(if text.starts_with('-') { -seconds } else { seconds }).ok()
}

#[cfg(test)]
mod tests {
    use jiff::tz::{Offset, TimeZone};
    use proptest::prelude::*;

    use super::LineClock;
    use super::format::TimeFormat;

    fn clock() -> LineClock {
        let written: jiff::Timestamp = "2026-01-02T12:00:00Z".parse().unwrap();
        let zone = TimeZone::fixed(Offset::from_seconds(3600).unwrap());
        LineClock::new(i64::try_from(written.as_nanosecond()).unwrap(), zone)
    }

    fn check(line: &str, time: &str) {
        let told = clock().time_of(line);
        assert_eq!(jiff::Timestamp::from_nanosecond(told.into()).unwrap().to_string(), time, "{line}");
    }

    #[test]
    fn usual_shapes_are_read() {
        check("2025-09-22T04:51:01.5+02:00 host x: y", "2025-09-22T02:51:01.5Z");
        check("2025-09-22T04:51:01Z x", "2025-09-22T04:51:01Z");
        check("2025-09-22 04:51:01 status installed", "2025-09-22T03:51:01Z");
        check("2025-09-22 04:51:01.123 UTC [7] LOG: x", "2025-09-22T04:51:01.123Z");
        check("2025/09/22 04:51:01 [error] 7#7: x", "2025-09-22T03:51:01Z");
        check("Start-Date: 2025-09-22  04:51:01", "2025-09-22T03:51:01Z");
        check("[2025-09-22 04:51:01,250] INFO x", "2025-09-22T03:51:01.25Z");
        check("10.0.0.1 - - [22/Sep/2025:04:51:01 -0200] \"GET / HTTP/1.1\" 200", "2025-09-22T06:51:01Z");
        check("[Mon Sep 22 04:51:01.5 2025] [core:notice] x", "2025-09-22T03:51:01.5Z");
        check("Jan  2 04:51:01 host sshd[1]: x", "2026-01-02T03:51:01Z");
    }

    #[test]
    fn compact_short_and_numeric_formats_are_read() {
        check("09-22 04:51:01.250  811  902 D Radio: on", "2025-09-22T03:51:01.25Z");
        check("[09.22 04:51:01] app.exe - open", "2025-09-22T03:51:01Z");
        check("250922 045101 17 INFO x", "2025-09-22T03:51:01Z");
        check("25/09/22 04:51:01 INFO x", "2025-09-22T03:51:01Z");
        check("20250922-4:51:1:25|Steps|x", "2025-09-22T03:51:01.025Z");
        check("20250922T045101Z x", "2025-09-22T04:51:01Z");
        check("I0922 04:51:01.500000 7 main.go:1] x", "2025-09-22T03:51:01.5Z");
        check("7:M 22 Sep 2025 04:51:01.5 * ready", "2025-09-22T03:51:01.5Z");
        check("Sep 22, 2025 4:51:01 PM Main run", "2025-09-22T15:51:01Z");
        check("Mon Sep 22 04:51:01 UTC 2024 x", "2024-09-22T04:51:01Z");
        check("22.09.2025 04:51:01 x", "2025-09-22T03:51:01Z");
        check("9/22/2025 12:51:01 AM x", "2025-09-21T23:51:01Z");
        check("2025-09-22-04.51.01.500000 x", "2025-09-22T03:51:01.5Z");
        check("1758516661.5 12 10.0.0.1 TCP_MISS/200", "2025-09-22T04:51:01.5Z");
        check("81 rack-2 fan state.slow 1758516661 1 x", "2025-09-22T04:51:01Z");
        check(r#"{"level":"info","ts":1758516661250}"#, "2025-09-22T04:51:01.25Z");
    }

    #[test]
    fn zone_names_and_short_offsets_are_applied() {
        check("2025-09-22 04:51:01.5 CEST [7] LOG: x", "2025-09-22T02:51:01.5Z");
        check("2025-09-22 04:51:01 PDT x", "2025-09-22T11:51:01Z");
        check("2025-09-22 04:51:01 +03 [7] LOG: x", "2025-09-22T01:51:01Z");
        check("Mon Sep 22 04:51:01 JST 2025 x", "2025-09-21T19:51:01Z");
        // Neither is a zone, and `CST` has three meanings.
        for rest in ["GET /", "-12 degrees", "CST x"] {
            check(&format!("2025-09-22 04:51:01 {rest}"), "2025-09-22T03:51:01Z");
        }
    }

    #[test]
    fn a_name_of_the_local_zone_decides_an_hour_that_occurs_twice() {
        let zone = TimeZone::posix("CST6CDT,M3.2.0,M11.1.0").unwrap();
        let mut clock = LineClock::new(i64::MAX / 2, zone);
        let summer = clock.time_of("2025-11-02 01:30:00 CDT x");
        assert_eq!(clock.time_of("2025-11-02 01:30:00 CST x") - summer, 3_600_000_000_000);
    }

    #[test]
    fn the_first_timestamp_counts_and_other_numbers_do_not() {
        check("25/09/22 04:51:01 expires 2025-12-01 00:00:00", "2025-09-22T03:51:01Z");
        check("1234567890 2025-09-22 04:51:01 x", "2025-09-22T03:51:01Z");
        check("- 1758516661 n7 2025-09-21-21.51.01.5 x", "2025-09-22T04:51:01Z");
        let mut clock = clock();
        let first = clock.time_of("2025-09-22 04:51:01 failed");
        assert_eq!(clock.time_of("  order 1234567890"), first + 1);
    }

    #[test]
    fn a_format_from_the_user_is_found_anywhere_in_the_line() {
        for (format, line) in [
            ("%d/%m/%Y %H:%M:%S", "till 3: 02/09/2025 04:51:01 paid"),
            ("02/01/06 15:04:05.000 -0700", "02/09/25 05:51:01.000 +0200 paid"),
            ("%Y年%m月%d日 %I:%M:%S %p", "2025年9月2日 4:51:01 am"),
            ("UnixMs", "id=7 at=1756785061000"),
        ] {
            let mut clock = clock().for_import(Some(TimeFormat::parse(format).unwrap()));
            assert_eq!(clock.time_of(line), 1_756_785_061_000_000_000, "{format}");
        }
        for format in ["yyyy-MM-dd HH:mm:ss", "%H:%M", "%m %d %Q", "%m %d %d"] {
            TimeFormat::parse(format).unwrap_err();
        }
    }

    #[test]
    fn a_date_without_a_year_is_never_after_the_file() {
        check("Dec 31 04:51:01 host sshd[1]: x", "2025-12-31T03:51:01Z");
    }

    #[test]
    fn no_time_or_an_impossible_one_is_that_of_the_file() {
        for line in ["hello", "", "2025-13-40 99:00:00 x", "2099-01-01 00:00:00 x", "Xyz 10 10:10:10 x"] {
            check(line, "2026-01-02T12:00:00Z");
        }
    }

    #[test]
    fn lines_without_a_time_follow_the_one_before_and_lines_of_one_second_stay_apart() {
        let mut clock = clock();
        let first = clock.time_of("2025-09-22 04:51:01 x");
        let others = ["  at frame", "2025-09-22 04:51:01 x", "more"].map(|line| clock.time_of(line));
        assert_eq!(others, [first + 1, first + 2, first + 3]);
        assert_eq!(clock.time_of("2025-09-22 04:51:02 x"), first + 1_000_000_000);
        assert_eq!(clock.time_of("2025-09-22 04:51:01 x"), first + 4);
    }

    proptest! {
        #[test]
        fn no_line_is_too_strange(line in "\\PC{0,300}", stamp in "[0-9:/ TZ+.-]{0,40}") {
            clock().time_of(&line);
            clock().time_of(&stamp);
        }
    }
}
