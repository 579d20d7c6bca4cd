//! Tells the lines that have a date and a time. Such a line is one event wherever it appears, while a program can write any other
//! line again.
//!
//! This needs neither the format nor the zone, so it works for jobs without stages.

use std::sync::LazyLock;

use grapevine_pipeline::clock::SECOND;
use regex::bytes::Regex;

pub(super) const DAY_SECONDS: u32 = 86_400;
/// The beginning of a line that is searched.
const LINE_BYTES_MAX: usize = 1024;
/// A number that is further from the file's time is no Unix time.
const AGE_SECONDS_MAX: u64 = 30 * DAY_SECONDS as u64;

/// A time that follows the last digit of a date, or a Unix time.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)\d\D{1,5}([0-2]\d):([0-5]\d):([0-6]\d)|\b(\d{10})(?:\d{3}){0,3}\b")
        .expect("the expression is valid")
});

/// The second of the day at which a line is dated. `modified` is the time of its file.
pub(super) fn time_of_day(line: &[u8], modified: i64) -> Option<u32> {
    TIME.captures_iter(&line[..line.len().min(LINE_BYTES_MAX)]).find_map(|parts| {
        let number = |group| str::from_utf8(parts.get(group)?.as_bytes()).ok()?.parse::<i64>().ok();
        let seconds = match number(4) {
            Some(unix) => Some(unix).filter(|unix| unix.abs_diff(modified / SECOND) <= AGE_SECONDS_MAX)?,
            None => (number(1)? * 60 + number(2)?) * 60 + number(3)?,
        };

        u32::try_from(seconds % i64::from(DAY_SECONDS)).ok()
    })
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
