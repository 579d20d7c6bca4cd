//! Turns the parts of a timestamp into a time. It supplies the year, the zone and the order of a date that lacks them.

use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::groups::Groups;
use super::order::Usual;
use super::{DAY_NS, LineClock, Stated, ZONE_ERROR_MAX_NS, order, zone};
use crate::clock::SECOND;

/// How far lines may be out of order in the hour that occurs twice. A larger step back starts its second occurrence.
const DISORDER_MAX_NS: i64 = 300 * SECOND;
const MONTHS: [&[u8]; 12] =
    [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"];

/// The numbers of a timestamp down to its minute, in the order of the layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Parts {
    year: Option<i64>,
    short_year: Option<i64>,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
}

/// The start of the minute of the previous timestamp, which the next one usually shares.
#[derive(Debug)]
pub(super) struct Minute {
    parts: Parts,
    zone: Vec<u8>,
    /// The minute of the file's modification time, on which a missing year depends.
    written: i64,
    start: Stated,
}

impl LineClock {
    /// The time that the groups of a text state. The order of day and month is certain unless the layout `is_built_in`.
    pub(super) fn stated_by(&mut self, groups: &Groups, text: &[u8], is_built_in: bool) -> Option<Stated> {
        if let Some(digits) = groups.place::<b'e'>() {
            let unit = 10_i64.pow(19 - digits.len() as u32);
            let fraction = groups.fraction(text) * unit / SECOND;
            return Some(Stated::absolute(
                groups.number::<b'e'>(text)?.checked_mul(unit)?.checked_add(fraction)?,
            ));
        }

        let parts = parts(groups, text)?;
        let zone = groups.text::<b'z'>(text).unwrap_or_default();
        // The calendar has no leap seconds.
        let rest = groups.number::<b's'>(text).unwrap_or(0).min(59) * SECOND + groups.fraction(text);

        let written = self.written / (60 * SECOND);
        let is_cached =
            |known: &&Minute| known.parts == parts && known.written == written && known.zone == zone;
        let may_cache = is_built_in && self.format_zone.is_none();
        if let Some(known) = self.minute.as_ref().filter(is_cached).filter(|_| may_cache) {
            return known.start.plus(rest);
        }

        let name = str::from_utf8(zone).ok()?;
        let start = if is_built_in && has_uncertain_order(groups) {
            self.in_best_order(parts, name, usual_order(groups))?
        } else {
            self.start_of(parts, name)?
        };

        if start.civil.is_some() && zone::repetition(start.time, self.zone()).is_some() {
            let first = start.plus(rest)?;
            return Some(Stated { time: self.second_occurrence(first.time).unwrap_or(first.time), ..first });
        }
        if may_cache {
            self.minute = Some(Minute { parts, zone: zone.to_vec(), written, start });
        }
        start.plus(rest)
    }

    fn in_best_order(&mut self, parts: Parts, zone: &str, usual: Usual) -> Option<Stated> {
        let starts = order::alternatives(parts.short_year, parts.month, parts.day).map(|date| {
            let (short_year, month, day) = date?;
            self.start_of(Parts { short_year, month, day, ..parts }, zone)
        });

        let latest = self.latest().max(self.written.saturating_add(DAY_NS));
        let readings = starts.map(|start| Some(start?.time).filter(|time| *time <= latest));
        let previous = self.previous.map(|previous| previous.stated.time);

        starts[self.order.choose(readings, usual, previous, self.written).unwrap_or(0)]
    }

    fn start_of(&self, parts: Parts, zone: &str) -> Option<Stated> {
        let short_year = parts.short_year.map(|year| year + if year < 69 { 2000 } else { 1900 });
        let start = match parts.year.or(short_year) {
            Some(year) => self.in_year(parts, i16::try_from(year).ok()?, zone),
            None => {
                // The latest year in which the date is not after the file's end. February 29 may be years back.
                let future = self.now.map_or(i64::MAX, |now| now.saturating_add(ZONE_ERROR_MAX_NS));
                let end = self.written.saturating_add(DAY_NS).min(future);
                let last_year =
                    self.zone().to_datetime(jiff::Timestamp::from_second(end / SECOND).ok()?).year();

                (0..5)
                    .filter_map(|back| self.in_year(parts, last_year - back, zone))
                    .find(|start| start.time <= end)
            }
        };
        start.filter(|start| start.time > 0)
    }

    fn in_year(&self, parts: Parts, year: i16, zone: &str) -> Option<Stated> {
        let [month, day, hour, minute] =
            [parts.month, parts.day, parts.hour, parts.minute].map(|value| i8::try_from(value).ok());
        let civil = DateTime::new(year, month?, day?, hour?, minute?, 0, 0).ok()?;

        let zoned = match zone {
            "" => None,
            _ if zone.contains(['+', '-']) => {
                Some(offset(zone.trim_start_matches(char::is_alphabetic))?.to_timestamp(civil).ok()?)
            }
            _ => zone::resolve(civil, zone, self.zone()),
        };
        match zoned {
            Some(time) => Some(Stated::absolute(i64::try_from(time.as_nanosecond()).ok()?)),
            None => Stated::local(civil, self.zone()),
        }
    }

    pub(super) fn years_before(&self, time: i64, years: u8) -> Option<Stated> {
        (years > 0).then_some(())?;
        let civil = self.zone().to_datetime(jiff::Timestamp::from_nanosecond(time.into()).ok()?);
        let earlier = civil.with().year(civil.year() - i16::from(years)).build().ok()?;
        let first = Stated::local(earlier, self.zone()).filter(|stated| stated.time > 0)?;

        Some(Stated { time: self.second_occurrence(first.time).unwrap_or(first.time), ..first })
    }

    /// The later meaning of a local time that occurs twice, if the log has passed the earlier one.
    pub(super) fn second_occurrence(&self, first: i64) -> Option<i64> {
        let second = zone::repetition(first, self.zone())?;
        let previous = self.previous.map(|previous| previous.stated.time);
        let step = previous.map_or(i64::MAX, |previous| first.saturating_sub(previous));
        // A quiet log shows no step back, but its modification time dates its last line.
        let is_last_write = step > DISORDER_MAX_NS && self.written.abs_diff(second) < 10_000_000_000;
        let has_begun = previous.is_some_and(|previous| zone::changes_between(first, previous, self.zone()));

        (has_begun || step < -DISORDER_MAX_NS || is_last_write).then_some(second)
    }
}

fn parts(groups: &Groups, text: &[u8]) -> Option<Parts> {
    let month = match groups.text::<b'N'>(text) {
        Some(name) => 1 + MONTHS.iter().position(|month| month.eq_ignore_ascii_case(name))? as i64,
        None => groups.number::<b'M'>(text)?,
    };
    let hour = match (groups.number::<b'h'>(text).unwrap_or(0), groups.text::<b'p'>(text)) {
        (hour @ ..=12, Some(half)) => hour % 12 + if half.eq_ignore_ascii_case(b"PM") { 12 } else { 0 },
        (hour, _) => hour,
    };

    Some(Parts {
        year: groups.number::<b'Y'>(text),
        short_year: groups.number::<b'y'>(text),
        month,
        day: groups.number::<b'D'>(text)?,
        hour,
        minute: groups.number::<b'm'>(text).unwrap_or(0),
    })
}

/// Whether a date starts with a year of two digits, or with the number of a month that a separator follows.
fn has_uncertain_order(groups: &Groups) -> bool {
    let (Some(month), Some(day)) = (groups.place::<b'M'>(), groups.place::<b'D'>()) else { return false };
    let starts_with_month =
        month.end < day.start && groups.place::<b'Y'>().is_none_or(|year| year.start > day.start);

    groups.place::<b'y'>().is_some() || starts_with_month
}

/// Only the United States write the year last and the hour with AM or PM.
fn usual_order(groups: &Groups) -> Usual {
    match (groups.place::<b'y'>(), groups.place::<b'Y'>(), groups.place::<b'p'>()) {
        (Some(_), _, _) => Usual::Likely,
        (None, Some(_), None) => Usual::Unknown,
        _ => Usual::Assumed,
    }
}

fn offset(text: &str) -> Option<Offset> {
    let digits: String = text[1..].chars().filter(char::is_ascii_digit).collect();
    let (hours, minutes) = digits.split_at_checked(2 - digits.len() % 2)?;
    let seconds = hours.parse::<i32>().ok()? * 3600 + minutes.parse::<i32>().unwrap_or(0) * 60;
    Offset::from_seconds(if text.starts_with('-') { -seconds } else { seconds }).ok()
}
