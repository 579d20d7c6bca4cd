//! Reads the timestamps of syslog headers, including the variants that devices add to RFC 3164.

use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use crate::timestamp::Stated;

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Time zone abbreviations that have one meaning, with their offsets in hours.
const ZONES: [(&str, i32); 24] = [
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("MEZ", 1),
    ("MESZ", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("HKT", 8),
    ("SGT", 8),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("EST", -5),
    ("EDT", -4),
    ("CDT", -5),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];
/// Abbreviations with several meanings. They are read as the local time zone.
const AMBIGUOUS_ZONES: [&str; 4] = ["CST", "IST", "BST", "AST"];

/// 2001-01-01. Devices without a clock start in 1970, 1993 or 2000.
const EARLIEST: i64 = 978_307_200_000_000_000;
const DAY: u64 = 86_400_000_000_000;

static LOCAL: LazyLock<TimeZone> = LazyLock::new(TimeZone::system);

/// A timestamp at the start of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp<'t> {
    /// The timestamp as it was written.
    pub(super) text: &'t str,
    /// It is `None` if the date does not exist or comes from a clock that was never set.
    pub(super) time: Option<Stated>,
    /// The text after the timestamp.
    pub(super) rest: &'t str,
}

#[derive(Default)]
struct Fields {
    year: Option<i32>,
    month: i32,
    day: i32,
    /// Hour, minute, second and nanosecond.
    clock: [i32; 4],
    /// Seconds east of UTC.
    offset: Option<i32>,
}

/// Reads the timestamp at the start of `text`. A date without a year is the one nearest to `now`.
pub(super) fn read(text: &str, now: i64) -> Option<Stamp<'_>> {
    let this_year = i32::from(TimeZone::UTC.to_datetime(Timestamp::from_nanosecond(now.into()).ok()?).year());
    let (fields, rest) = rfc3339(text).or_else(|| rfc3164(text, this_year))?;
    if !(rest.is_empty() || rest.starts_with([' ', ':'])) {
        return None;
    }
    let time = match fields.year {
        Some(year) => fields.instant(year),
        None => {
            let is_near = |stated: &Stated| stated.time.abs_diff(now) < 183 * DAY;
            let nearest =
                [0, -1, 1].into_iter().filter_map(|years| fields.instant(this_year + years)).find(is_near);
            // A device that has just started without a clock says January 1.
            nearest
                .filter(|stated| (fields.month, fields.day) != (1, 1) || stated.time.abs_diff(now) < 7 * DAY)
        }
    };
    Some(Stamp {
        text: &text[..text.len() - rest.len()],
        time: time.filter(|stated| stated.time >= EARLIEST),
        rest,
    })
}

impl Fields {
    fn instant(&self, year: i32) -> Option<Stated> {
        let small = |value: i32| i8::try_from(value).ok();
        let [hour, minute, second, nanosecond] = self.clock;
        let (year, month, day) = (i16::try_from(year).ok()?, small(self.month)?, small(self.day)?);
        let second = if second == 60 { 59 } else { small(second)? };
        let civil = DateTime::new(year, month, day, small(hour)?, small(minute)?, second, nanosecond).ok()?;
        let Some(seconds) = self.offset else { return Stated::local(civil, &LOCAL) };

        let time = Offset::from_seconds(seconds).ok()?.to_timestamp(civil).ok()?;
        i64::try_from(time.as_nanosecond()).ok().map(Stated::absolute)
    }
}

/// `2026-03-05T10:20:30.5+01:00`, with or without the zone.
fn rfc3339(text: &str) -> Option<(Fields, &str)> {
    let (year, rest) = number(text, 4, 4)?;
    let (month, rest) = number(rest.strip_prefix('-')?, 2, 2)?;
    let (day, rest) = number(rest.strip_prefix('-')?, 2, 2)?;
    let (clock, rest) = clock(rest.strip_prefix('T')?)?;
    let zone = rest.strip_prefix('Z').map(|rest| (0, rest)).or_else(|| offset(rest));
    let (offset, rest) = zone.map_or((None, rest), |(offset, rest)| (Some(offset), rest));
    Some((Fields { year: Some(year), month, day, clock, offset }, rest))
}

/// `Mar  5 10:20:30`, optionally with a fraction, a zone, and a year before the month, before the time or at the end.
fn rfc3164(text: &str, this_year: i32) -> Option<(Fields, &str)> {
    let mut fields = Fields::default();
    let mut rest = leading_year(text, &mut fields);
    fields.month = (1..).zip(MONTHS).find(|(_, name)| rest.starts_with(name))?.0;
    (fields.day, rest) = number(rest[3..].strip_prefix(' ')?.trim_start_matches(' '), 1, 2)?;
    (fields.clock, rest) = clock(leading_year(rest.strip_prefix(' ')?, &mut fields))?;
    let mut has_zone = false;
    while let Some(next) = rest.strip_prefix(' ') {
        let is_word = |after: &str| after.is_empty() || after.starts_with([' ', ':']);
        let (word, after) = next.split_at(next.find([' ', ':']).unwrap_or(next.len()));
        let zone = ZONES.iter().find(|(name, _)| *name == word).map(|(_, hours)| hours * 3600);
        // Any other number is more likely the start of the text.
        let is_year = |year: &i32| year.abs_diff(this_year) <= 1 || *year == 1970;
        if let Some(year) = word.parse().ok().filter(|year| fields.year.is_none() && is_year(year)) {
            (fields.year, rest) = (Some(year), after);
        } else if !has_zone && (zone.is_some() || AMBIGUOUS_ZONES.contains(&word)) {
            (has_zone, fields.offset, rest) = (true, zone, after);
        } else if let Some((offset, after)) = offset(next).filter(|(_, after)| !has_zone && is_word(after)) {
            (has_zone, fields.offset, rest) = (true, Some(offset), after);
        } else {
            break;
        }
    }
    Some((fields, rest))
}

fn leading_year<'t>(text: &'t str, fields: &mut Fields) -> &'t str {
    let found = number(text, 4, 4).and_then(|(year, rest)| Some((year, rest.strip_prefix(' ')?)));
    let Some((year, rest)) = found.filter(|_| fields.year.is_none()) else { return text };
    fields.year = Some(year);
    rest
}

/// `10:20:30` with an optional fraction.
fn clock(text: &str) -> Option<([i32; 4], &str)> {
    let (hour, rest) = number(text, 1, 2)?;
    let (minute, rest) = number(rest.strip_prefix(':')?, 2, 2)?;
    let (second, rest) = number(rest.strip_prefix(':')?, 2, 2)?;
    let Some((fraction, after)) = rest.strip_prefix(['.', ',']).and_then(|digits| number(digits, 1, 9))
    else {
        return Some(([hour, minute, second, 0], rest));
    };
    let digits = rest.len() - after.len() - 1;
    Some(([hour, minute, second, (digits..9).fold(fraction, |fraction, _| fraction * 10)], after))
}

/// `+01:00` or `-0500`, in seconds.
fn offset(text: &str) -> Option<(i32, &str)> {
    let (hours, rest) = number(text.strip_prefix(['+', '-'])?, 2, 2)?;
    let (minutes, rest) = number(rest.strip_prefix(':').unwrap_or(rest), 2, 2)?;
    let seconds = hours * 3600 + minutes * 60;
    Some((if text.starts_with('-') { -seconds } else { seconds }, rest))
}

fn number(text: &str, digits_min: usize, digits_max: usize) -> Option<(i32, &str)> {
    let digits = text.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
    Some((text[..digits].parse().ok().filter(|_| digits >= digits_min)?, &text[digits..]))
}

#[cfg(test)]
mod tests {
    use super::read;

    /// 2023-11-14T22:13:20Z
    const NOW: i64 = 1_700_000_000_000_000_000;

    #[test]
    fn fractions_years_and_zones_belong_to_the_timestamp() {
        for (stamp, milliseconds) in [
            ("2023-11-14T22:13:20Z", 0),
            ("2023-11-14T23:13:20.25+01:00", 250),
            ("Nov 14 22:13:20.123 UTC", 123),
            ("Nov 14 2023 23:13:20 CET", 0),
            ("Nov 14 17:13:20 EST 2023", 0),
            ("Nov 14 22:13:20 2023 GMT", 0),
            ("2023 Nov 14 20:13:21 -0200", 1000),
        ] {
            let text = format!("{stamp} host");
            let found = read(&text, NOW).unwrap();
            assert_eq!(
                (found.text, found.time.map(|stated| stated.time), found.rest),
                (stamp, Some(NOW + milliseconds * 1_000_000), " host")
            );
        }
        assert_eq!(read("Nov 14 22:13:20 2000 packets lost", NOW).unwrap().rest, " 2000 packets lost");
    }

    #[test]
    fn a_date_without_a_year_is_the_nearest() {
        let new_year = 1_704_067_200_000_000_000;
        assert_eq!(
            read("Dec 31 23:59:59 UTC", new_year).unwrap().time.unwrap().time,
            new_year - 1_000_000_000
        );
        assert_eq!(read("Jan  1 00:00:00 UTC", new_year - 5).unwrap().time.unwrap().time, new_year);
    }

    #[test]
    fn impossible_dates_and_unset_clocks_have_no_time() {
        for stamp in
            ["2023-02-30T10:00:00Z", "1970-01-01T00:00:12Z", "9999-01-01T00:00:00Z", "Jan  1 00:00:12"]
        {
            let found = read(stamp, NOW).unwrap();
            assert_eq!((found.text, found.time), (stamp, None));
        }
    }
}
