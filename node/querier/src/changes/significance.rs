//! Measures how far a count is from ordinary variation, and when it departed from it.
//!
//! A score is the log-likelihood ratio of two Poisson rates against one, divided by the dispersion of the baseline (a
//! quasi-Poisson test). Chance exceeds a score of `s` with a probability of less than about `exp(-s)`.

use std::ops::Range;

use super::counts::{BUCKETS, Period, Series, Timeline};

/// The smallest factor that is a change. With enough lines, any drift would be significant.
pub(super) const RATIO_MIN: f64 = 2.0;
/// The score that is unlikely to be chance, even among thousands of messages.
pub(super) const SCORE_MIN: f64 = 10.0;
/// A count or a pause is unprecedented if it is this many times the largest earlier one.
pub(super) const RECORD_RATIO: u64 = 3;

/// The log-likelihood ratio of two counts, of which the first was expected to be `trend` times the second.
pub(super) fn likelihood_ratio((selected, baseline): (f64, f64), trend: f64) -> f64 {
    let expected = (selected + baseline) / (1.0 + trend);
    let term = |count: f64, expected: f64| if count > 0.0 { count * (count / expected).ln() } else { 0.0 };

    term(selected, expected * trend) + term(baseline, expected)
}

/// The variance divided by the mean. It is 1 for independent lines, and about the size of a burst otherwise.
fn dispersion(buckets: &[u32]) -> f64 {
    let counts = || buckets.iter().map(|count| f64::from(*count));
    let mean = counts().sum::<f64>() / buckets.len() as f64;
    let variance = counts().map(|count| (count - mean).powi(2)).sum::<f64>() / (buckets.len() - 1) as f64;

    if mean > 0.0 { (variance / mean).max(1.0) } else { 1.0 }
}

/// Whether the lines of a source came in large bursts before the selected period.
pub(super) fn is_bursty(series: &Series, timeline: Timeline) -> bool {
    let periods = Vec::from_iter(timeline.known_periods().map(|period| series.history.bucket(period)));
    let is_uneven = periods.iter().any(|lines| f64::from(*lines) * RATIO_MIN < series.peak() as f64);

    periods.len() >= 2
        && is_uneven
        && dispersion(&periods).max(dispersion(&series.baseline.chart())) >= SCORE_MIN / 2.0
}

/// The score of the difference between the selected period and the baseline. It is 0 for a small one.
pub(super) fn score(series: &Series, timeline: Timeline) -> f64 {
    let (selected, baseline) = series.totals();
    if selected.max(baseline) < RATIO_MIN * selected.min(baseline) {
        return 0.0;
    }

    // The baseline ends with the start of a spike that was selected a little late.
    let chart = series.baseline.chart();
    let is_late = series.is_rise() && chart[BUCKETS - 1] > 0 && series.selected.bucket(0) > 0;
    let dispersion = dispersion(if is_late { &chart[..BUCKETS * 3 / 4] } else { &chart });

    // A few earlier periods that are no higher than the baseline make its rate more certain.
    let is_record = series.selected.lines / RECORD_RATIO >= series.peak();
    let periods = if is_record { 1.0 + timeline.known_periods().len().min(3) as f64 } else { 1.0 };
    likelihood_ratio((selected, baseline * periods), 1.0 / periods) / dispersion
}

/// The periods of the history that are closer to the selected period than to the baseline.
pub(super) fn similar_periods(series: &Series, timeline: Timeline) -> Vec<usize> {
    let (selected, baseline) = series.totals();
    let lines = |period: &usize| f64::from(series.history.bucket(*period));
    if series.is_rise() {
        return timeline
            .known_periods()
            .filter(|period| lines(period) >= (selected + baseline) / 2.0)
            .collect();
    }

    // Before its first line, the source may not have existed.
    let periods = timeline.known_periods().skip_while(|period| lines(period) == 0.0).skip(1);
    periods.filter(|period| lines(period) <= (selected * baseline).sqrt()).collect()
}

fn longest_pause(chart: &[u32]) -> Range<usize> {
    let pause = |start: usize| start..start + chart[start..].iter().take_while(|lines| **lines == 0).count();
    (0..chart.len()).map(pause).max_by_key(Range::len).unwrap_or_default()
}

/// The part of the selected period in which a source that logs steadily has no lines.
pub(super) fn pause(series: &Series, selected: Period) -> Option<Period> {
    let chart = series.baseline.chart();
    let pause = longest_pause(&series.selected.chart());
    let missing = series.totals().1 * pause.len() as f64 / BUCKETS as f64;

    let is_unusual = series.selected.lines > 0
        && pause.len() >= RECORD_RATIO as usize * (longest_pause(&chart).len() + 1)
        && missing / dispersion(&chart) >= SCORE_MIN;
    let start =
        if pause.end == BUCKETS { series.selected.last } else { selected.bucket_start(pause.start, BUCKETS) };

    is_unusual.then(|| Period { start, end: selected.bucket_start(pause.end, BUCKETS) })
}

/// The interval in which a count began to differ: the start of the run of intervals with the largest excess.
pub(super) fn onset(series: &Series) -> usize {
    let (selected, baseline) = series.totals();
    let middle = (selected + baseline) / 2.0 / BUCKETS as f64;
    let sign = if series.is_rise() { 1.0 } else { -1.0 };
    let mut best = (0.0, 0);
    let mut run = (0.0, 0);

    for (bucket, lines) in series.selected.chart().into_iter().enumerate() {
        if run.0 <= 0.0 {
            run = (0.0, bucket);
        }
        run.0 += sign * (f64::from(lines) - middle);
        if run.0 > best.0 {
            best = run;
        }
    }
    best.1
}
