//! Time zones: their abbreviated names, the zone of a log format, and the hour that occurs twice.

use std::sync::Arc;

use grapevine_logql::formats::{Format, built_in};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

/// Offsets in hours. Names that several regions use with different offsets, such as `CST` and `IST`, are left out.
const NAMES: &[(i8, &[&str])] = &[
    (-10, &["HST"]),
    (-9, &["AKST"]),
    (-8, &["PST", "AKDT"]),
    (-7, &["MST", "PDT"]),
    (-6, &["MDT"]),
    (-5, &["EST", "CDT"]),
    (-4, &["EDT"]),
    (0, &["Z", "UTC", "GMT", "WET"]),
    (1, &["CET", "MEZ", "WEST", "WAT"]),
    (2, &["CEST", "MESZ", "EET", "SAST"]),
    (3, &["EEST", "MSK"]),
    (8, &["HKT", "SGT", "AWST"]),
    (9, &["JST", "KST"]),
    (10, &["AEST"]),
    (11, &["AEDT"]),
    (12, &["NZST"]),
    (13, &["NZDT"]),
];

/// The instant of `civil` in the zone `name`, if that is known. The local zone's own names come first.
pub(super) fn resolve(civil: DateTime, name: &str, local: &TimeZone) -> Option<Timestamp> {
    let readings = local.to_ambiguous_timestamp(civil);
    let mut own = [readings.earlier(), readings.later()].into_iter().flatten();
    if let Some(time) = own.find(|time| local.to_offset_info(*time).abbreviation() == name) {
        return Some(time);
    }
    let (hours, _) = NAMES.iter().find(|(_, names)| names.contains(&name))?;
    Offset::from_hours(*hours).ok()?.to_timestamp(civil).ok()
}

/// The zone that a line's formats prescribe. Like the time, it comes from a custom format or else from the outermost one.
pub(super) fn of_formats(formats: &[Arc<Format>]) -> Option<TimeZone> {
    let is_custom = |format: &Arc<Format>| !built_in().iter().any(|known| Arc::ptr_eq(known, format));
    let custom = formats.iter().find(|format| format.time_zone().is_some() && is_custom(format));

    TimeZone::get(custom.or(formats.first())?.time_zone()?).ok()
}

/// Whether the zone's clocks are changed after `start`, and not after `end`.
pub(super) fn changes_between(start: i64, end: i64, zone: &TimeZone) -> bool {
    let next = Timestamp::from_nanosecond(start.into()).ok().and_then(|start| zone.following(start).next());

    next.is_some_and(|change| change.timestamp().as_nanosecond() <= i128::from(end))
}

/// The later instant at which the zone's clocks show the same time again, because summer time ends.
pub(super) fn repetition(time: i64, zone: &TimeZone) -> Option<i64> {
    let civil = zone.to_datetime(Timestamp::from_nanosecond(time.into()).ok()?);
    let later = zone.to_ambiguous_timestamp(civil).later().ok()?;

    i64::try_from(later.as_nanosecond()).ok().filter(|later| *later > time)
}
