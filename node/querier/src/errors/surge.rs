//! Decides whether the errors of a service surge.
//!
//! The baseline is the fourth-worst day, because the worst ones are often earlier outages, which must not hide the next.

use std::collections::BTreeMap;

use super::table::DAY;
use crate::columns::error_counts::MINUTE;

pub(super) const HOUR: i64 = 60 * MINUTE;
/// How far before the end of a period a surge is looked for.
pub(super) const LOOKBACK: i64 = 25 * HOUR;

/// An hour of a surge has at least this many errors, in this many different minutes, and this many times the usual number.
pub(super) const LINES_MIN: u64 = 20;
const MINUTES_MIN: usize = 5;
const FACTOR: u64 = 5;
/// The number of days that are left out of the baseline.
const WORST_DAYS: usize = 3;

/// Numbers of errors by the start of their minute or hour.
pub(super) type Activity = BTreeMap<i64, u64>;

/// A time in which a service has far more errors than usual. Those that strangers cause do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surge {
    /// The start of its first minute, and the end of its last one.
    pub start: i64,
    pub end: i64,
    /// The number of errors in its busiest hour.
    pub peak: u64,
    /// The same for the fourth-worst of the earlier days.
    pub usual: u64,
}

impl Surge {
    /// Whether so many of its errors between two times would be a surge without the others.
    pub(super) fn is_caused_by(self, lines: u64, (first, last): (i64, i64)) -> bool {
        let minutes: u64 = first.abs_diff(last) / MINUTE.unsigned_abs() + 1;
        let hourly_min: u64 = LINES_MIN.max(self.usual.saturating_mul(FACTOR));

        minutes >= MINUTES_MIN as u64 && lines >= hourly_min.saturating_mul(minutes.div_ceil(60))
    }
}

/// The errors in the busiest hour of the fourth-worst day. More days can only raise it.
pub(super) fn usual(hours: &Activity) -> u64 {
    let mut days: BTreeMap<i64, u64> = BTreeMap::new();
    for (start, lines) in hours {
        let peak: &mut u64 = days.entry(start.div_euclid(DAY)).or_default();
        *peak = (*peak).max(*lines);
    }

    let mut peaks = Vec::from_iter(days.into_values());
    peaks.sort_unstable();
    peaks.into_iter().nth_back(WORST_DAYS).unwrap_or(0)
}

/// The latest surge in some minutes.
pub(super) fn find(minutes: &Activity, usual: u64) -> Option<Surge> {
    find_all(minutes, usual).pop()
}

/// The surges in some minutes, oldest first.
pub(super) fn find_all(minutes: &Activity, usual: u64) -> Vec<Surge> {
    let minutes = Vec::from_iter(minutes.iter().map(|(start, lines)| (*start, *lines)));
    let threshold: u64 = usual.saturating_mul(FACTOR);

    // The positions of the first and the last minute of overlapping hours that surge, and their peak.
    let mut found: Vec<(usize, usize, u64)> = Vec::new();
    let mut first: usize = 0;
    let mut lines: u64 = 0;
    for (last, (start, count)) in minutes.iter().enumerate() {
        lines = lines.saturating_add(*count);
        while minutes[first].0 <= start.saturating_sub(HOUR) && first < last {
            lines = lines.saturating_sub(minutes[first].1);
            first += 1;
        }

        if lines >= LINES_MIN.max(threshold) && last - first + 1 >= MINUTES_MIN {
            let earlier = found.pop_if(|(_, end, _)| *end >= first);
            found.push(earlier.map_or((first, last, lines), |(from, _, peak)| (from, last, peak.max(lines))));
        }
    }

    // Those hours also have the usual errors before and after the surge.
    let trimmed = |(first, last, peak): (usize, usize, u64)| {
        let mut busy =
            minutes[first..=last].iter().filter(|(_, lines)| lines.saturating_mul(60) >= threshold);
        let start: i64 = busy.clone().next()?.0;
        Some(Surge { start, end: busy.next_back()?.0.saturating_add(MINUTE), peak, usual })
    };
    found.into_iter().filter_map(trimmed).collect()
}

#[cfg(test)]
mod tests {
    use super::{Activity, DAY, HOUR, MINUTE, Surge, find, find_all, usual};

    fn minutes(ranges: &[(std::ops::Range<i64>, u64)]) -> Activity {
        ranges
            .iter()
            .flat_map(|(range, lines)| range.clone().map(|minute| (minute * MINUTE, *lines)))
            .collect()
    }

    #[test]
    fn a_surge_needs_twenty_errors_five_minutes_and_five_times_the_usual_number() {
        for (range, lines, usual, expected) in [
            (58..63, 4, 4, true),
            (0..19, 1, 0, false),
            (0..4, 1000, 0, false),
            (0..5, 10, 10, true),
            (0..5, 10, 11, false),
            (0..600, 1, 13, false),
        ] {
            assert_eq!(
                find(&minutes(&[(range.clone(), lines)]), usual).is_some(),
                expected,
                "{range:?} {lines} {usual}"
            );
        }

        let slow: Activity = (0..100).map(|nth| (nth * 4 * MINUTE, 1)).collect();
        assert_eq!(find(&slow, 0), None);
    }

    #[test]
    fn the_latest_surge_is_found_without_the_usual_errors_around_it() {
        let day = minutes(&[(0..1000, 1), (100..110, 50), (500..590, 20)]);

        assert_eq!(
            find(&day, 60),
            Some(Surge { start: 500 * MINUTE, end: 590 * MINUTE, peak: 1200, usual: 60 })
        );
        assert_eq!(Vec::from_iter(find_all(&day, 60).iter().map(|surge| surge.start / MINUTE)), [100, 500]);
    }

    #[test]
    fn three_earlier_outages_do_not_raise_the_baseline() {
        let mut hours: Activity = (0..30 * 24).map(|hour| (hour * HOUR, 2)).collect();
        hours.extend([(DAY, 900), (DAY + HOUR, 800), (5 * DAY, 700), (9 * DAY, 600)]);
        assert_eq!(usual(&hours), 2);

        hours.insert(20 * DAY, 500);
        assert_eq!([usual(&hours), usual(&Activity::from([(0, 9)]))], [500, 0]);
    }
}
