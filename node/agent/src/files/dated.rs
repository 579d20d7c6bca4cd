//! Tells the lines that have a date and a time. Such a line is one event wherever it appears, while a program can write any other
//! line again.
//!
//! It knows the formats of [`DATES`] and needs no zone, so it works for jobs without stages.

use grapevine_logql::timestamp::{DATES, UNIX, date_format, may_have_date, may_have_unix_time};
use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::timestamp::units;
use regex::bytes::Captures;

pub(super) const DAY_SECONDS: u32 = 86_400;
/// The beginning of a line that is searched.
const LINE_BYTES_MAX: usize = 1024;
/// A number that is further from the file's time is no Unix time.
const AGE_SECONDS_MAX: u64 = 30 * DAY_SECONDS as u64;

/// The second of the day at which a line is dated. `modified` is the time of its file.
pub(super) fn time_of_day(line: &[u8], modified: i64) -> Option<u32> {
    let line = &line[..line.len().min(LINE_BYTES_MAX)];
    let seconds = of_date(line).or_else(|| of_unix_time(line, modified))?;

    u32::try_from(seconds % i64::from(DAY_SECONDS)).ok()
}

fn of_date(line: &[u8]) -> Option<i64> {
    may_have_date(line).then_some(())?;
    let layouts = DATES.matches(line).into_iter().map(date_format);
    let matching = layouts.filter_map(|layout| Some((layout.find(line)?.start(), layout)));
    let parts = matching.min_by_key(|(start, _)| *start)?.1.captures(line)?;

    Some((number(&parts, "h")? * 60 + number(&parts, "m")?) * 60 + number(&parts, "s")?)
}

fn of_unix_time(line: &[u8], modified: i64) -> Option<i64> {
    may_have_unix_time(line).then_some(())?;
    let seconds = units::meant(number(&UNIX.captures(line)?, "e")?) / SECOND;

    (seconds.abs_diff(modified / SECOND) <= AGE_SECONDS_MAX).then_some(seconds)
}

fn number(parts: &Captures<'_>, group: &str) -> Option<i64> {
    str::from_utf8(parts.name(group)?.as_bytes()).ok()?.parse().ok()
}

/// Whether a text is a dated log if so many of its lines are dated. The others may be stack traces.
pub(super) fn is_enough(dated: usize, lines: usize) -> bool {
    dated >= 2 && dated * 4 >= lines
}

/// Whether a text is part of a dated log.
pub(super) fn is_log(text: &[u8], modified: i64) -> bool {
    let lines = || text.split_inclusive(|byte| *byte == b'\n');

    is_enough(lines().filter_map(|line| time_of_day(line, modified)).count(), lines().count())
}

#[cfg(test)]
mod tests {
    use super::{SECOND, time_of_day};

    #[test]
    fn a_time_counts_only_with_a_date() {
        let time = |line: &str| time_of_day(line.as_bytes(), 1_799_400_000 * SECOND);

        for line in [
            "2027-01-08 01:02:03 up",
            r#"{"message":"up","time":"2027-01-08T01:02:03.5Z"}"#,
            "Jan  8 01:02:03 host up",
            "[08/Jan/2027:01:02:03 +0000] up",
            "20270108T010203Z up",
            "1799370123: up",
            "time=1799370123456 up",
        ] {
            assert_eq!(time(line), Some(3723), "{line}");
        }
        for line in ["[01:02:03] up", "2027-01-08 up", "took 01:02:03", "1234567890 bytes", ""] {
            assert_eq!(time(line), None, "{line}");
        }
    }
}
