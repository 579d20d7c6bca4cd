//! Compares the distributions of a numeric field.

use super::significance::{RATIO_MIN, SCORE_MIN, likelihood_ratio};
use super::table::FieldCounts;

/// The number of ranges. They start at 1, 2 and 5 times the powers of ten, so that a row has a round limit.
pub(super) const RANGES: usize = 58;

/// The start of each range, from a millionth on. The first range has all lower numbers.
static STARTS: [f64; RANGES] = {
    let mut starts = [f64::NEG_INFINITY; RANGES];
    let mut at = 0;

    while at + 1 < RANGES {
        starts[at + 1] = ([1, 2, 5][at % 3] * 10_u64.pow(at as u32 / 3)) as f64 / 1e6;
        at += 1;
    }
    starts
};

pub(super) fn range_of(number: f64) -> usize {
    STARTS.partition_point(|start| *start <= number).saturating_sub(1)
}

/// High values that have become more frequent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shift {
    /// The lowest of them.
    pub(super) limit: f64,
    /// Their mean, divided by that of the whole baseline. It is infinite if that is 0.
    pub(super) factor: f64,
    pub(super) score: f64,
}

/// The lines and the sum from a range on.
fn tail(field: &FieldCounts, first: u8) -> (f64, f64) {
    field
        .ranges
        .range(first..)
        .fold((0.0, 0.0), |all, (_, (lines, sum))| (all.0 + *lines as f64, all.1 + sum))
}

/// Finds the limit that separates the two periods best.
pub(super) fn shift(selected: &FieldCounts, baseline: &FieldCounts) -> Option<Shift> {
    let (baseline_lines, baseline_sum) = Some(tail(baseline, 0)).filter(|all| all.0 > 0.0)?;
    let trend = selected.lines as f64 / baseline_lines;

    let shifts =
        selected.ranges.keys().filter(|range| **range > 0).filter_map(|&range| {
            let limit = *STARTS.get(usize::from(range))?;
            let (lines, sum) = tail(selected, range);
            let before = tail(baseline, range).0;
            let factor = sum / lines / (baseline_sum / baseline_lines);
            let score = likelihood_ratio((lines, before), trend);

            // A few values are enough if they are far beyond all earlier ones.
            let is_outlier =
                lines >= 3.0 && baseline_lines >= 50.0 && tail(baseline, range.saturating_sub(3)).0 == 0.0;
            let score = if is_outlier { score + SCORE_MIN } else { score };

            (score >= SCORE_MIN && factor >= RATIO_MIN && lines >= RATIO_MIN * trend * before)
                .then_some(Shift { limit, factor, score })
        });
    shifts.max_by(|one, other| one.score.total_cmp(&other.score))
}
