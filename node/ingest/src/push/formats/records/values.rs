//! Reads the timestamps and levels that senders put into documents.

use crate::push::checks::time_units::{self, NANOSECONDS_FROM};

/// No timestamp is longer. Longer values are not parsed.
const TIME_BYTES_MAX: usize = 64;
/// The length of `2026-01-02T03:04`. A date without a time of day is not a timestamp.
const DATE_AND_TIME_BYTES_MIN: usize = 16;

/// The words for each level, in the order of [`LEVELS`], and the number that pino and Bunyan use.
const LEVEL_WORDS: [&[&str]; 7] = [
    &["info", "information", "informational", "notice", "30"],
    &["warn", "warning", "40"],
    &["error", "err", "severe", "50"],
    &["debug", "verbose", "20"],
    &["trace", "10"],
    &["critical", "crit", "alert", "emerg", "emergency"],
    &["fatal", "panic", "60"],
];
/// The levels, by the names that `detected_level` has.
pub(super) const LEVELS: [&str; 7] = ["info", "warn", "error", "debug", "trace", "critical", "fatal"];

/// The position in [`LEVELS`] of the level that a value names.
pub(super) fn level(value: &[u8]) -> Option<usize> {
    LEVEL_WORDS.iter().position(|words| words.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(value)))
}

/// Parses a date and time, which is in UTC unless it has an offset, or a Unix time in any unit. A time before March 1973
/// is not accepted: such a number is a duration or a counter, and such a date comes from a clock that was never set.
pub(super) fn time(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value).ok().filter(|text| text.len() <= TIME_BYTES_MAX)?;
    let time = match value.get(4) {
        Some(b'-') => date_and_time(text),
        _ => seconds_or_integer(text).or_else(|| time_units::read(text)),
    };
    time.filter(|time| *time >= NANOSECONDS_FROM)
}

fn date_and_time(text: &str) -> Option<i64> {
    let in_utc = || {
        let civil: jiff::civil::DateTime =
            text.parse().ok().filter(|_| text.len() >= DATE_AND_TIME_BYTES_MIN)?;
        jiff::tz::Offset::UTC.to_timestamp(civil).ok()
    };
    let time: jiff::Timestamp = text.parse().ok().or_else(in_utc)?;
    i64::try_from(time.as_nanosecond()).ok()
}

/// Parses the common forms of a Unix time without allocating: an integer, or ten digits of seconds with a fraction.
fn seconds_or_integer(text: &str) -> Option<i64> {
    let Some((seconds, fraction)) = text.split_once('.') else {
        return text.parse().ok().map(time_units::meant);
    };
    let is_usual =
        seconds.len() == 10 && fraction.len() <= 9 && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let (seconds, digits): (i64, i64) = (seconds.parse().ok().filter(|_| is_usual)?, fraction.parse().ok()?);
    seconds.checked_mul(1_000_000_000)?.checked_add(digits * 10_i64.pow(9 - fraction.len() as u32))
}
