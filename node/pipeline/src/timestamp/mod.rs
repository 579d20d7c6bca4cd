//! The one parser of timestamps, for the lines of a text log and for the fields of documents.
//!
//! [`LineClock`] finds the time that a line states, and `Timeline` decides whether it is the time of that line.
//!
//! In an import, a line without a timestamp follows the line before it, as in a stack trace. Lines before the first timestamp
//! get the file's modification time. Reading a file again gives the same times, so that its lines are not stored twice.

mod calendar;
pub mod format;
mod groups;
mod header;
mod order;
mod senders;
#[cfg(test)]
mod tests;
mod timeline;
pub mod units;
mod value;
mod years;
mod zone;

use std::collections::BTreeMap;

use grapevine_logql::formats::Event;
use grapevine_logql::timestamp::{
    COMMON, DATES, TimeFormat, UNIX, date_format, may_have_date, may_have_unix_time,
};
use jiff::tz::TimeZone;
use regex::bytes::Regex;
use serde_json::value::RawValue;

use self::calendar::Minute;
use self::groups::{Groups, Shapes};
pub(crate) use self::header::is_indented;
use self::order::DateOrder;
pub(crate) use self::senders::SenderClocks;
pub use self::senders::{Choice, DocumentTimes};
pub use self::timeline::Stated;
pub(crate) use self::timeline::{CURRENT_NS, Place, Run, Timeline, Verdict};
use self::timeline::{DAY_NS, FUTURE_MAX_NS};
pub use self::value::{FIELDS, of_text, of_value};
use self::years::Years;
use crate::distinct::DistinctTimes;

/// How much of a line is searched for a timestamp in a format that is recognized automatically.
const PREFIX_BYTES_MAX: usize = 256;
/// How many distinct timestamps are remembered to keep equal lines apart, by default and for an import.
const TIMES_MAX: usize = 1 << 10;
const IMPORT_TIMES_MAX: usize = 1 << 19;
/// How far a wrong time zone can put a line into the future. A later date without a year is from last year.
const ZONE_ERROR_MAX_NS: i64 = 14 * 3_600_000_000_000;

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
    /// Whether the user has named `zone`, so that no other one is considered.
    has_named_zone: bool,
    /// The zone that the log format of the most recent recognized line prescribes.
    format_zone: Option<TimeZone>,
    /// Whether the current event has a multi-line format, and whether its first line is indented.
    is_multiline: bool,
    is_indented: bool,
    /// The most recent timestamp.
    previous: Option<Candidate>,
    years: Years,
    /// How many anniversaries of the file's modification time the dates without a year pass in the whole file.
    anniversaries: u8,
    order: DateOrder,
    shapes: Shapes,
    minute: Option<Minute>,
    /// The zone of a pipe's timestamps.
    timeline: Timeline,
    /// The time that the previous line was given.
    last: Option<i64>,
    times: DistinctTimes,
}

/// A timestamp in a line.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    stated: Stated,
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
            has_named_zone: false,
            format_zone: None,
            is_multiline: false,
            is_indented: false,
            previous: None,
            years: Years::default(),
            anniversaries: 0,
            order: DateOrder::default(),
            shapes: Shapes::default(),
            minute: None,
            timeline: Timeline::default(),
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

    /// Makes the zone certain, as if each timestamp had it.
    pub(crate) fn with_named_zone(self, has_named_zone: bool) -> Self {
        LineClock { has_named_zone, ..self }
    }

    /// Whether a date had no year or no certain order of day and month, which only the whole file can tell.
    pub fn needs_whole_file(&self) -> bool {
        self.years.total().is_some() || self.order.is_needed()
    }

    /// Takes what an earlier pass has learned from the whole file.
    pub fn learn_from(&mut self, earlier: &LineClock) {
        self.anniversaries = earlier.years.total().unwrap_or(0);
        self.order = earlier.order.for_second_pass(earlier.written);
    }

    /// Whether a date with a year could be read in several ways, and the file's time has not decided.
    pub fn has_ambiguous_date(&self) -> bool {
        self.order.is_guess()
    }

    /// Accepts timestamps up to the current time, whatever the file's modification time is.
    pub fn set_now(&mut self, now: i64) {
        self.now = Some(now);
    }

    /// The file has been written to again.
    pub fn handle_written(&mut self, at: i64) {
        self.written = at;
    }

    /// The line that was read last has just come from a pipe, and no other one is waiting.
    pub fn handle_caught_up(&mut self) {
        if let Some(previous) = self.previous {
            self.timeline.observe(previous.stated, self.written, false);
        }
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
    pub fn told(&mut self, line: &str) -> Option<i64> {
        let line = prefix(line.as_bytes());
        let groups = (0..COMMON).find_map(|index| self.shapes.find(date_format(index), line))?;

        Some(self.stated_by(&groups, line, false)?.time).filter(|time| *time <= self.latest())
    }

    fn latest(&self) -> i64 {
        self.now.map_or(self.written.saturating_add(DAY_NS), |now| now.saturating_add(FUTURE_MAX_NS))
    }

    fn zone(&self) -> &TimeZone {
        self.format_zone.as_ref().unwrap_or(&self.zone)
    }

    /// What the next line says about its time.
    pub fn timestamp(&mut self, line: &[u8], event: &Event) -> Timestamp {
        let Some(stated) = self.stated(line, event) else { return Timestamp::Missing };
        let now = self.latest().saturating_sub(FUTURE_MAX_NS);

        self.timeline.judge(stated, self.written, now).time().map_or(Timestamp::Future, Timestamp::Usable)
    }

    /// The timestamp in the next line, unless its text shows that it is only mentioned.
    pub(crate) fn stated(&mut self, line: &[u8], event: &Event) -> Option<Stated> {
        let formats = event.formats();
        let is_multiline = formats.iter().any(|format| format.is_multiline());
        if !formats.is_empty() {
            self.format_zone = zone::of_formats(formats);
            self.is_multiline = is_multiline;
        }

        let mut found = self.find(line, event)?;
        if !found.has_year {
            let back = self.anniversaries.saturating_sub(self.years.add(found.stated.time));
            let back = self.age_of_message(found.stated.time, event).unwrap_or(back);
            found.stated = self.years_before(found.stated.time, back).unwrap_or(found.stated);
        }
        if self.has_named_zone || self.format_zone.is_some() {
            found.stated.civil = None;
        }

        self.previous = Some(found);
        self.is_multiline = is_multiline;
        self.is_indented = is_indented(line);
        Some(found.stated)
    }

    /// How many years before `time` a line is, if its message repeats the date of the syslog header with a year.
    fn age_of_message(&mut self, time: i64, event: &Event) -> Option<u8> {
        let inner = self.in_text(prefix(event.inner_time()?)).filter(|inner| inner.has_year)?.stated.time;
        let years = u8::try_from((time.saturating_sub(inner) / DAY_NS + 180) / 365).ok()?;

        (self.years_before(time, years)?.time.abs_diff(inner) < DAY_NS.unsigned_abs()).then_some(years)
    }

    /// The timestamp that a format names, or else the first one. Later ones are part of the message.
    fn find(&mut self, line: &[u8], event: &Event) -> Option<Candidate> {
        let is_start = || !event.formats().iter().any(|format| format.is_continuation(line));
        let captured = event.time().filter(|text| line.starts_with(text) || is_start());

        // The format is borrowed for the search, which needs the rest of the clock.
        if let Some(format) = self.format.take() {
            let found = event
                .time()
                .and_then(|text| self.in_layout(&format, text))
                .or_else(|| self.as_declared(line, event, captured?))
                .or_else(|| {
                    self.in_layout(&format, line).filter(|found| !self.is_mentioned(line, event, found))
                });

            self.format = Some(format);
            return found;
        }

        let named = captured
            .and_then(|text| self.as_declared(line, event, text).or_else(|| self.in_capture(line, text)));
        named.or_else(|| self.in_json_field(line)).or_else(|| {
            let mut found = self.in_text(prefix(line))?;
            found.stated.place = header::place_after(&line[..found.start]);

            (!self.is_mentioned(line, event, &found)).then_some(found)
        })
    }

    /// Parses the text that a log format has captured, if the format declares its layout.
    fn as_declared(&mut self, line: &[u8], event: &Event, text: &[u8]) -> Option<Candidate> {
        let found = event.formats().iter().find_map(|format| self.in_layout(format.time_layout()?, text))?;

        Some(Candidate { start: position(line, text).unwrap_or(0), ..found })
    }

    fn in_layout(&mut self, layout: &TimeFormat, text: &[u8]) -> Option<Candidate> {
        let layout = layout.regex();

        layout
            .captures_iter(text)
            .find_map(|found| self.candidate(&Groups::of(layout, &found), text, Style::Other))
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
        if found.stated.is_mentioned_after(previous.stated, self.written) {
            return true;
        }

        let is_quoted = before.ends_with(b"'") && previous.start <= 1;
        if found.start > previous.start && is_indented(line) && !self.is_indented {
            return !is_header() || found.stated.time.abs_diff(previous.stated.time) > DAY_NS.unsigned_abs();
        }
        (needs_header || is_quoted) && !is_header()
    }

    /// Parses the text that a log format has captured. It is read in its place, because a zone or a year may follow it.
    fn in_capture(&mut self, line: &[u8], text: &[u8]) -> Option<Candidate> {
        let place = position(line, text);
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
        let mut stated = value::stated(text, self.written, self.zone())?;
        if stated.civil.is_some() {
            stated.time = self.second_occurrence(stated.time).unwrap_or(stated.time);
        }

        Some(Candidate { stated, style: Style::Other, start: 0, end: 0, has_year: true })
    }

    fn in_text(&mut self, line: &[u8]) -> Option<Candidate> {
        let as_before = self.previous.and_then(|previous| match previous.style {
            Style::Date(index) if may_have_date(line) => {
                self.dated(index, line).filter(|found| found.start <= previous.start)
            }
            Style::Unix => self.unix(line),
            _ => None,
        });
        if as_before.is_some() {
            return as_before;
        }

        let date = if may_have_date(line) { self.first_date(line) } else { None };
        // A number may be anything. It counts as a time in a file without dates, or if the date after it agrees.
        let unix = self.unix(line).filter(|number| match date {
            Some(date) => {
                number.start < date.start
                    && number.stated.time.abs_diff(date.stated.time) < DAY_NS.unsigned_abs()
            }
            None => !matches!(self.previous, Some(Candidate { style: Style::Date(_), .. })),
        });
        unix.or(date)
    }

    fn first_date(&mut self, line: &[u8]) -> Option<Candidate> {
        let dates = DATES.matches(line).into_iter().filter_map(|index| self.dated(index, line));

        dates.min_by_key(|found| (found.start, usize::MAX - found.end))
    }

    fn dated(&mut self, index: usize, line: &[u8]) -> Option<Candidate> {
        self.matched(date_format(index), line, Style::Date(index))
    }

    fn unix(&mut self, line: &[u8]) -> Option<Candidate> {
        may_have_unix_time(line).then_some(())?;

        self.matched(&UNIX, line, Style::Unix).filter(|found| found.stated.time <= self.latest())
    }

    fn matched(&mut self, layout: &'static Regex, line: &[u8], style: Style) -> Option<Candidate> {
        let groups = self.shapes.find(layout, line)?;

        self.candidate(&groups, line, style)
    }

    fn candidate(&mut self, groups: &Groups, text: &[u8], style: Style) -> Option<Candidate> {
        let unix = groups.place::<b'e'>();
        let has_year = unix.is_some() || groups.place::<b'Y'>().is_some() || groups.place::<b'y'>().is_some();
        let span = unix.unwrap_or(groups.whole.clone());
        let stated = self.stated_by(groups, text, style != Style::Other)?;

        Some(Candidate { stated, style, start: span.start, end: span.end, has_year })
    }
}

fn prefix(line: &[u8]) -> &[u8] {
    &line[..line.len().min(PREFIX_BYTES_MAX)]
}

fn position(line: &[u8], text: &[u8]) -> Option<usize> {
    if line.starts_with(text) { Some(0) } else { memchr::memmem::find(line, text) }
}
