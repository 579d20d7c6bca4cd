//! Abbreviated time zone names in timestamps.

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
    (1, &["CET", "WEST", "WAT"]),
    (2, &["CEST", "EET", "SAST"]),
    (3, &["EEST", "MSK"]),
    (8, &["HKT", "SGT", "AWST"]),
    (9, &["JST", "KST"]),
    (10, &["AEST"]),
    (11, &["AEDT"]),
    (12, &["NZST"]),
    (13, &["NZDT"]),
];

/// The instant of `civil` in the zone `name`. The local zone's own names come first, and an unknown name means local time.
pub(super) fn resolve(civil: DateTime, name: &str, local: &TimeZone) -> Option<Timestamp> {
    let readings = local.to_ambiguous_timestamp(civil);
    let mut own = [readings.earlier(), readings.later()].into_iter().flatten();
    if let Some(time) = own.find(|time| local.to_offset_info(*time).abbreviation() == name) {
        return Some(time);
    }
    match NAMES.iter().find(|(_, names)| names.contains(&name)) {
        Some((hours, _)) => Offset::from_hours(*hours).ok()?.to_timestamp(civil).ok(),
        None => readings.compatible().ok(),
    }
}
