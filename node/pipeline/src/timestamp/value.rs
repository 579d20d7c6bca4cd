//! Reads the timestamps that senders put into documents.

use jiff::tz::TimeZone;

use super::units::{self, NANOSECONDS_FROM};
use super::{DocumentTimes, LineClock, Stated, prefix};

/// The fields that can hold the timestamp, in order of priority.
pub const FIELDS: [&str; 14] = [
    "@timestamp",
    "timestamp",
    "time",
    "ts",
    "_time",
    "@t",
    "Timestamp",
    "timereported",
    "ISODATE",
    "System.TimeCreated",
    "TimeCreated",
    "__REALTIME_TIMESTAMP",
    "date",
    "EventTime",
];
/// No timestamp is longer. Longer values are not parsed.
const TIME_BYTES_MAX: usize = 128;
/// The length of `2026-01-02T03:04`. A date without a time of day is not a timestamp.
const DATE_AND_TIME_BYTES_MIN: usize = 16;

/// Parses a date and time, which is in `zone` unless it has an offset, or a Unix time in any unit. A time before March 1973
/// is not accepted: such a number is a duration or a counter, and such a date comes from a clock that was never set.
pub fn of_value(value: &[u8], now: i64, zone: &TimeZone) -> Option<i64> {
    stated(value, now, zone).map(|stated| stated.time)
}

/// Like [`of_value`], and tells whether the value has a zone.
#[inline]
pub(super) fn stated(value: &[u8], now: i64, zone: &TimeZone) -> Option<Stated> {
    let text = std::str::from_utf8(value).ok().filter(|text| text.len() <= TIME_BYTES_MAX)?;
    let stated = match value.get(4) {
        Some(b'-') => date_and_time(text, zone),
        _ => seconds_or_integer(text).or_else(|| units::read(text)).map(Stated::absolute),
    };
    stated.or_else(|| in_text(value, now, zone)).filter(|stated| stated.time >= NANOSECONDS_FROM)
}

impl DocumentTimes {
    /// The time in a field of a document that has arrived at `now`. One without an offset is in `zone`, unless it agrees with
    /// the arrival only in UTC or in the node's zone.
    #[inline]
    pub fn read(&mut self, text: &[u8], now: i64, zone: &TimeZone) -> Option<i64> {
        Some(self.decide(stated(text, now, zone)?, now))
    }
}

/// The time of a document by the first timestamp in its text, in any known format. It has arrived at `now`.
pub fn of_text(text: &[u8], now: i64, zone: &TimeZone) -> Option<i64> {
    Some(DocumentTimes::default().decide(in_text(text, now, zone)?, now))
}

fn in_text(text: &[u8], now: i64, zone: &TimeZone) -> Option<Stated> {
    LineClock::new(now, zone.clone()).in_text(prefix(text)).map(|found| found.stated)
}

fn date_and_time(text: &str, zone: &TimeZone) -> Option<Stated> {
    match text.parse::<jiff::Timestamp>() {
        Ok(time) => i64::try_from(time.as_nanosecond()).ok().map(Stated::absolute),
        Err(_) => Stated::local(text.parse().ok().filter(|_| text.len() >= DATE_AND_TIME_BYTES_MIN)?, zone),
    }
}

/// Parses the common forms of a Unix time without allocating: an integer, or ten digits of seconds with a fraction.
fn seconds_or_integer(text: &str) -> Option<i64> {
    let Some((seconds, fraction)) = text.split_once('.') else {
        return text.parse().ok().map(units::meant);
    };
    let is_usual =
        seconds.len() == 10 && fraction.len() <= 9 && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let (seconds, digits): (i64, i64) = (seconds.parse().ok().filter(|_| is_usual)?, fraction.parse().ok()?);
    seconds.checked_mul(1_000_000_000)?.checked_add(digits * 10_i64.pow(9 - fraction.len() as u32))
}

#[cfg(test)]
mod tests {
    use super::{LineClock, TimeZone, of_value};

    #[test]
    fn fields_and_lines_have_the_same_formats() {
        let time = 1_790_052_661_000_000_000;
        for text in [
            "2026-09-22 04:51:01.000 UTC",
            "2026-09-22 06:51:01 +0200",
            "22/Sep/2026:04:51:01 +0000",
            "Mon Sep 21 2026 23:51:01 GMT-0500 (Eastern Standard Time)",
            "2026-09-22 10:21:01 UTC+5:30",
            "1790052661",
        ] {
            assert_eq!(of_value(text.as_bytes(), time + 1, &TimeZone::UTC), Some(time), "{text}");
            for line in [
                format!("{text} started"),
                format!(r#"{{"msg":"since 2026-01-01 00:00:00","time":"{text}"}}"#),
            ] {
                assert_eq!(LineClock::new(time + 1, TimeZone::UTC).time_of(&line), time, "{line}");
            }
        }
    }
}
