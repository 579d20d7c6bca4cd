//! The one parser of timestamps, for the lines of a text log and for the fields of documents.
//!
//! A line without a timestamp follows the line before it, as in a stack trace. Lines before the first timestamp get the
//! file's modification time. Reading a file again gives the same times, so that its lines are not stored twice.

pub mod format;
mod header;
pub mod units;
mod value;
mod years;
mod zone;

use std::collections::BTreeMap;

use grapevine_logql::formats::Event;
use grapevine_logql::timestamp::{COMMON, DATES, TimeFormat, UNIX};
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use regex::bytes::{Captures, Regex};
use serde_json::value::RawValue;

pub(crate) use self::header::is_indented;
pub use self::value::{FIELDS, of_text, of_value};
use self::years::Years;
use crate::distinct::DistinctTimes;

/// How much of a line is searched for a timestamp in a format that is recognized automatically.
const PREFIX_BYTES_MAX: usize = 256;
/// How many distinct timestamps are remembered to keep equal lines apart, by default and for an import.
const TIMES_MAX: usize = 1 << 10;
const IMPORT_TIMES_MAX: usize = 1 << 19;
const DAY_NS: i64 = 86_400_000_000_000;
/// How far an imported timestamp may be in the future. A node rejects later ones by default.
const FUTURE_MAX_NS: i64 = 600_000_000_000;
/// How far a wrong time zone can put a line into the future. A later date without a year is from last year.
const ZONE_ERROR_MAX_NS: i64 = 14 * 3_600_000_000_000;
/// How far lines may be out of order in the hour that occurs twice. A larger step back starts its second occurrence.
const DISORDER_MAX_NS: i64 = 300_000_000_000;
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
    /// Whether a timestamp counts only if it is in the header of its line.
    needs_header: bool,
    /// The zone that the log format of the most recent recognized line prescribes.
    format_zone: Option<TimeZone>,
    /// Whether the current event has a multi-line format, and whether its first line is indented.
    is_multiline: bool,
    is_indented: bool,
    /// The most recent timestamp.
    previous: Option<Candidate>,
    years: Years,
    /// The result of [`Self::anniversaries`] for the whole file.
    anniversaries: u8,
    /// The time that the previous line was given.
    last: Option<i64>,
    times: DistinctTimes,
}

/// A timestamp in a line.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    time: i64,
    style: Style,
    start: usize,
    end: usize,
    has_year: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    /// The format with this index in `DATES`.
    Date(usize),
    Unix,
    /// A JSON field, or the user's format.
    Other,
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
        LineClock {
            zone,
            written,
            now: None,
            format: None,
            needs_header: false,
            format_zone: None,
            is_multiline: false,
            is_indented: false,
            previous: None,
            years: Years::default(),
            anniversaries: 0,
            last: None,
            times,
        }
    }

    /// Prepares for importing a whole file, whose lines may be far out of order.
    pub fn for_import(self, format: Option<TimeFormat>) -> Self {
        LineClock { format, times: DistinctTimes::with_capacity(IMPORT_TIMES_MAX), ..self }
    }

    /// Prepares for any file, also one without timestamps, whose new lines must not move to dates that they mention.
    pub fn for_agent(self, format: Option<TimeFormat>) -> Self {
        LineClock { needs_header: format.is_none(), format, ..self }
    }

    /// How many anniversaries of the file's modification time the dates without a year have passed, if there were such dates.
    pub fn anniversaries(&self) -> Option<u8> {
        self.years.total()
    }

    /// Takes the result of [`Self::anniversaries`] from an earlier pass over the file.
    pub fn set_anniversaries(&mut self, count: u8) {
        self.anniversaries = count;
    }

    /// Accepts timestamps up to the current time, whatever the file's modification time is.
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
    pub fn read(&mut self, line: &str) -> (i64, Timestamp) {
        self.read_event(line.as_bytes(), &Event::default())
    }

    /// Like [`Self::read`], for a line whose log formats are known.
    pub fn read_event(&mut self, line: &[u8], event: &Event) -> (i64, Timestamp) {
        let timestamp = self.timestamp(line, event);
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

    fn zone(&self) -> &TimeZone {
        self.format_zone.as_ref().unwrap_or(&self.zone)
    }

    /// What the next line says about its time.
    pub fn timestamp(&mut self, line: &[u8], event: &Event) -> Timestamp {
        let formats = event.formats();
        let is_multiline = formats.iter().any(|format| format.is_multiline());
        if !formats.is_empty() {
            self.format_zone = zone::of_formats(formats);
            self.is_multiline = is_multiline;
        }

        let Some(mut found) = self.find(line, event) else { return Timestamp::Missing };
        if !found.has_year {
            let back = self.anniversaries.saturating_sub(self.years.add(found.time));
            let back = self.age_of_message(found.time, event).unwrap_or(back);
            found.time = self.years_before(found.time, back).unwrap_or(found.time);
        }

        self.previous = Some(found);
        self.is_multiline = is_multiline;
        self.is_indented = is_indented(line);
        if found.time > self.latest() { Timestamp::Future } else { Timestamp::Usable(found.time) }
    }

    /// How many years before `time` a line is, if its message repeats the date of the syslog header with a year.
    fn age_of_message(&self, time: i64, event: &Event) -> Option<u8> {
        let inner = self.in_text(prefix(event.inner_time()?)).filter(|inner| inner.has_year)?;
        let years = u8::try_from((time.saturating_sub(inner.time) / DAY_NS + 180) / 365).ok()?;

        (self.years_before(time, years)?.abs_diff(inner.time) < DAY_NS.unsigned_abs()).then_some(years)
    }

    fn years_before(&self, time: i64, years: u8) -> Option<i64> {
        let time = jiff::Timestamp::from_nanosecond(time.into()).ok().filter(|_| years > 0)?;
        let civil = self.zone().to_datetime(time);
        let earlier = civil.with().year(civil.year() - i16::from(years)).build().ok()?;

        self.local(earlier).filter(|time| *time > 0)
    }

    /// The timestamp that a format names, or else the first one. Later ones are part of the message.
    fn find(&self, line: &[u8], event: &Event) -> Option<Candidate> {
        let is_own = |found: &Candidate| !self.is_mentioned(line, event, found);
        let is_start = !event.formats().iter().any(|format| format.is_continuation(line));
        let captured = event.time().filter(|_| is_start);
        let declared = || {
            let text = captured?;
            let found =
                event.formats().iter().find_map(|format| self.in_layout(format.time_layout()?, text))?;

            Some(Candidate { start: memchr::memmem::find(line, text).unwrap_or(0), ..found })
        };

        if let Some(format) = &self.format {
            let given = event.time().and_then(|text| self.in_layout(format, text));
            return given.or_else(declared).or_else(|| self.in_layout(format, line).filter(is_own));
        }

        declared()
            .or_else(|| self.in_capture(line, captured?))
            .or_else(|| self.in_json_field(line))
            .or_else(|| self.in_text(prefix(line)).filter(is_own))
    }

    fn in_layout(&self, layout: &TimeFormat, text: &[u8]) -> Option<Candidate> {
        layout.regex().captures_iter(text).find_map(|found| self.candidate(&found, Style::Other))
    }

    /// Whether a timestamp is part of a message, such as a line of an SQL statement.
    fn is_mentioned(&self, line: &[u8], event: &Event, found: &Candidate) -> bool {
        let needs_header = self.needs_header || self.is_multiline && event.formats().is_empty();
        let before = &line[..found.start];
        let has_unix_times = self.previous.is_some_and(|previous| previous.style == Style::Unix);
        let is_header = || match found.style {
            Style::Unix => has_unix_times || header::precedes_number(before),
            _ => header::precedes_date(before),
        };

        let Some(previous) = self.previous else {
            return needs_header && !is_header();
        };
        let is_quoted = before.ends_with(b"'") && previous.start <= 1;
        if found.start > previous.start && is_indented(line) && !self.is_indented {
            return !is_header() || found.time.abs_diff(previous.time) > DAY_NS.unsigned_abs();
        }
        (needs_header || is_quoted) && !is_header()
    }

    /// Parses the text that a log format has captured. It is read in its place, because a zone or a year may follow it.
    fn in_capture(&self, line: &[u8], text: &[u8]) -> Option<Candidate> {
        let place = memchr::memmem::find(line, text);
        let context = prefix(place.map_or(text, |start| &line[start..]));
        // A weekday may come first.
        let is_whole = |found: &Candidate| {
            found.end >= text.len() && !context[..found.start].iter().any(u8::is_ascii_digit)
        };
        let found = self.in_text(context).filter(is_whole).or_else(|| self.in_value(text))?;

        Some(Candidate { start: place.unwrap_or(0), ..found })
    }

    /// The time in a JSON line's own field, which counts more than a date in its message.
    fn in_json_field(&self, line: &[u8]) -> Option<Candidate> {
        line.starts_with(b"{").then_some(())?;
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).ok()?;
        FIELDS.iter().find_map(|name| self.in_value(fields.get(*name)?.get().trim_matches('"').as_bytes()))
    }

    fn in_value(&self, text: &[u8]) -> Option<Candidate> {
        let time = of_value(text, self.written, self.zone())?;
        let is_local = |_: &i64| of_value(text, self.written, &TimeZone::UTC) != Some(time);
        let time = self.second_occurrence(time).filter(is_local).unwrap_or(time);

        Some(Candidate { time, style: Style::Other, start: 0, end: 0, has_year: true })
    }

    fn in_text(&self, line: &[u8]) -> Option<Candidate> {
        let matched = |format: &Regex, style| self.candidate(&format.captures(line)?, style);
        let dated = |index: usize| matched(&DATES[index], Style::Date(index));
        let unix = || matched(&UNIX, Style::Unix).filter(|found| found.time <= self.latest());
        let as_before = self.previous.and_then(|previous| match previous.style {
            Style::Date(index) => dated(index).filter(|found| found.start <= previous.start),
            Style::Unix => unix(),
            Style::Other => None,
        });
        if as_before.is_some() {
            return as_before;
        }

        let date =
            (0..DATES.len()).filter_map(dated).min_by_key(|found| (found.start, usize::MAX - found.end));
        // A number may be anything. It counts as a time in a file without dates, or if the date after it agrees.
        let unix = unix().filter(|number| match date {
            Some(date) => {
                number.start < date.start && number.time.abs_diff(date.time) < DAY_NS.unsigned_abs()
            }
            None => !matches!(self.previous, Some(Candidate { style: Style::Date(_), .. })),
        });
        unix.or(date)
    }

    fn candidate(&self, found: &Captures<'_>, style: Style) -> Option<Candidate> {
        let span = found.name("e").or(found.get(0))?;
        let has_year = ["Y", "y", "e"].iter().any(|name| found.name(name).is_some());

        Some(Candidate { time: self.time(found)?, style, start: span.start(), end: span.end(), has_year })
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
                let future = self.now.map_or(i64::MAX, |now| now.saturating_add(ZONE_ERROR_MAX_NS));
                let end = self.written.saturating_add(DAY_NS).min(future);
                let last_year =
                    self.zone().to_datetime(jiff::Timestamp::from_nanosecond(end.into()).ok()?).year();
                (0..5).filter_map(|back| self.at(found, last_year - back)).find(|time| *time <= end)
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
        let zoned = match text(found, "z") {
            Some(zone) if zone.contains(['+', '-']) => {
                Some(offset(zone.trim_start_matches(char::is_alphabetic))?.to_timestamp(civil).ok()?)
            }
            name => name.and_then(|name| zone::resolve(civil, name, self.zone())),
        };
        zoned.map_or_else(|| self.local(civil), |time| i64::try_from(time.as_nanosecond()).ok())
    }

    fn local(&self, civil: DateTime) -> Option<i64> {
        let time = i64::try_from(self.zone().to_timestamp(civil).ok()?.as_nanosecond()).ok()?;

        Some(self.second_occurrence(time).unwrap_or(time))
    }

    /// The later meaning of a local time that occurs twice, if the log has passed the earlier one.
    fn second_occurrence(&self, first: i64) -> Option<i64> {
        let second = zone::repetition(first, self.zone())?;
        let step = self.previous.map_or(i64::MAX, |previous| first.saturating_sub(previous.time));
        // A quiet log shows no step back, but its modification time dates its last line.
        let is_last_write = step > DISORDER_MAX_NS && self.written.abs_diff(second) < 10_000_000_000;
        let has_begun =
            self.previous.is_some_and(|previous| zone::changes_between(first, previous.time, self.zone()));

        (has_begun || step < -DISORDER_MAX_NS || is_last_write).then_some(second)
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
    fn a_zone_counts_after_a_date_that_starts_with_a_weekday() {
        check("Mon Sep 22 2025 04:51:01 -0500 (Eastern Standard Time) started", "2025-09-22T09:51:01Z");
        check("Mon Sep 22 2025 04:51:01 GMT-0500 (Eastern Standard Time) started", "2025-09-22T09:51:01Z");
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
        check("22 Sep 04:51:01.5 x", "2025-09-22T03:51:01.5Z");
        check("2024 Sep 22 04:51:01 x", "2024-09-22T03:51:01Z");
        check("I20240922 04:51:01.5 x", "2024-09-22T03:51:01.5Z");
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
        check("Sep 22 04:51:01 MESZ: x", "2025-09-22T02:51:01Z");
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
