//! Decides whether two counts differ by more than ordinary variation.
//!
//! A score is the log-likelihood ratio of two Poisson rates against one, divided by the dispersion of the baseline (a
//! quasi-Poisson test). Chance exceeds a score of `s` with a probability of less than about `exp(-s)`.

use super::counts::{BUCKETS, CountPair, Counts};

/// The smallest factor that is reported. With enough lines, any drift would be significant.
pub(super) const RATIO_MIN: f64 = 2.0;
/// A count within this factor of an earlier one has occurred before.
const SIMILAR_RATIO: f64 = 1.5;
/// The score that a single test needs.
pub(super) const SCORE_MIN: f64 = 7.0;
/// The lowest dispersion of a source that has stopped. It is below 1 because a heartbeat is more regular than chance.
const HEARTBEAT_DISPERSION: f64 = 0.25;
/// The maximum number of lines of the values from which the variance of a rare value is estimated.
const SMALL_LINES_MAX: u64 = 100;

/// The score that each of so many tests needs (the Bonferroni correction).
pub(super) fn threshold(tests: usize) -> f64 {
    SCORE_MIN + (tests.max(1) as f64).ln()
}

/// The log-likelihood ratio of two counts, of which the first was expected to be `trend` times the second.
pub(super) fn likelihood_ratio((selected, baseline): (f64, f64), trend: f64) -> f64 {
    let expected = (selected + baseline) / (1.0 + trend);
    let term = |count: f64, expected: f64| if count > 0.0 { count * (count / expected).ln() } else { 0.0 };

    term(selected, expected * trend) + term(baseline, expected)
}

/// The variance divided by the mean. It is 1 for independent lines, and about the size of a burst otherwise.
pub(super) fn dispersion(buckets: &[u64]) -> f64 {
    let counts = || buckets.iter().map(|count| *count as f64);
    let mean = counts().sum::<f64>() / buckets.len() as f64;
    let variance = counts().map(|count| (count - mean).powi(2)).sum::<f64>() / (buckets.len() - 1) as f64;

    if mean > 0.0 { variance / mean } else { 1.0 }
}

/// What is ordinary among the messages, or among the values of one label or field.
#[derive(Clone, Copy, Debug)]
pub(super) struct Background {
    /// The factor by which they have changed together.
    pub(super) trend: f64,
    /// Their typical dispersion. A few lines say too little about their own.
    pub(super) dispersion: f64,
}

impl Background {
    pub(super) const NONE: Background = Background { trend: 1.0, dispersion: 1.0 };

    pub(super) fn of(values: &[(&str, CountPair)], total: &CountPair) -> Self {
        let frequent =
            || values.iter().map(|(_, counts)| counts).filter(|counts| counts.baseline.total() >= 5);
        // Of two values, the one that has changed less is the trend.
        let sign = if total.is_rise() { 1.0 } else { -1.0 };
        let trend = lower_median(frequent().map(|counts| sign * counts.ratio())).abs();

        // Dispersion grows with the count, so that of a frequent value would hide the change of a rare one.
        let small = || frequent().filter(|counts| counts.baseline.total() <= SMALL_LINES_MAX);
        let dispersion = if small().count() >= 3 { lower_median(small().map(early_dispersion)) } else { 1.0 };

        Background {
            trend: trend.clamp(total.ratio().min(1.0), total.ratio().max(1.0)),
            dispersion: dispersion.max(1.0),
        }
    }

    /// The score of a change. It is 0 for one that is small, or that follows the trend.
    pub(super) fn score(self, counts: &CountPair) -> f64 {
        let (selected, baseline) = counts.totals();
        let own = dispersion(&counts.baseline.buckets);

        let (trend, dispersion) = if selected == 0.0 {
            (1.0, own.max(HEARTBEAT_DISPERSION))
        } else if counts.is_rise() {
            (self.trend.max(1.0), early_dispersion(counts).max(self.dispersion))
        } else {
            (self.trend.min(1.0), own.max(self.dispersion))
        };

        let factor =
            if counts.is_rise() { selected / (baseline * trend) } else { baseline * trend / selected };
        if factor >= RATIO_MIN { likelihood_ratio((selected, baseline), trend) / dispersion } else { 0.0 }
    }
}

/// The dispersion of the baseline without the start of the spike, in case that was selected a little late.
fn early_dispersion(counts: &CountPair) -> f64 {
    let buckets = &counts.baseline.buckets;
    let whole = dispersion(buckets);
    let early = dispersion(&buckets[..BUCKETS * 3 / 4]);
    let continues = buckets[BUCKETS - 1] > 0 && counts.selected.buckets[0] > 0;

    if continues && early * 3.0 < whole { early } else { whole }
}

fn lower_median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(1.0)
}

/// Whether the periods before the baseline show that the selected count is nothing unusual.
pub(super) fn is_recurring(counts: &CountPair, history: &[Counts]) -> bool {
    let (selected, baseline) = counts.totals();

    if counts.is_rise() {
        return history.iter().any(|earlier| {
            let lines = earlier.total() as f64;
            let score = likelihood_ratio((selected, lines), 1.0) / dispersion(&earlier.buckets).max(1.0);
            lines > baseline && (selected < lines * SIMILAR_RATIO || score < SCORE_MIN)
        });
    }

    // One low period is not enough, because the source may not have existed yet.
    let low = (selected * SIMILAR_RATIO).max(baseline / 10.0);
    history.iter().filter(|earlier| earlier.total() as f64 <= low).count() >= 2
}
