//! Backtesting: runs a rule's past samples through the alert state machine to find when it would have fired.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use grapevine_logql::series::Series;

use crate::Labels;
use crate::evaluate::{Alert, Alerts, Context, Phase, Refused, Sample, evaluate_in};
use crate::group::{Group, Rule};

/// The maximum number of alerts that are listed. Further ones are only counted.
pub const TOLD_MAX: usize = 100;

/// The result of a backtest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rehearsal {
    /// How many times the rule would have fired.
    pub times: usize,
    /// The alerts as they were when they began to fire, oldest first, with the times at which they were resolved.
    pub alerts: Vec<Alert>,
    /// All alerts as they are at the end.
    pub last: Alerts,
}

/// Yields the samples of series in time order, and copies labels for one evaluation at a time.
struct Timeline {
    series: Vec<Series>,
    /// The time, series and index of the next point of each series.
    next: BinaryHeap<Reverse<(i64, usize, usize)>>,
}

impl Timeline {
    fn new(mut series: Vec<Series>) -> Self {
        series.iter_mut().for_each(|one| one.points.sort_by_key(|(at, _)| *at));
        let first = |(number, one): (usize, &Series)| Some(Reverse((one.points.first()?.0, number, 0)));
        Timeline { next: series.iter().enumerate().filter_map(first).collect(), series }
    }

    /// The samples at a time in milliseconds. Earlier points are skipped.
    fn samples_at(&mut self, millis: i64) -> Vec<Sample> {
        let mut samples = Vec::new();
        while let Some(&Reverse((at, number, index))) = self.next.peek().filter(|next| next.0.0 <= millis) {
            self.next.pop();
            let Series { labels, points } = &self.series[number];
            if at == millis {
                samples.push(Sample {
                    labels: labels.pairs().iter().cloned().collect(),
                    value: points[index].1,
                });
            }
            self.next.extend(points.get(index + 1).map(|(at, _)| Reverse((*at, number, index + 1))));
        }
        samples
    }
}

/// Evaluates a rule at each step from `start` to `end` (ns), both inclusive. `series` has the rule's samples at those
/// times, and `external_url` is the value of `$externalURL` in templates.
///
/// # Errors
/// One of the evaluations was rejected.
pub fn rehearse(
    rule: (&Group, &Rule),
    series: Vec<Series>,
    moments: (i64, i64, i64),
    external_url: &str,
) -> Result<Rehearsal, Refused> {
    rehearse_in(rule, series, moments, Context::new(external_url, &Labels::new()), TOLD_MAX)
}

/// Like [`rehearse`], and lists up to `alerts_max` alerts.
///
/// # Errors
/// As [`rehearse`].
pub fn rehearse_in(
    (group, rule): (&Group, &Rule),
    series: Vec<Series>,
    (start, end, step): (i64, i64, i64),
    context: Context<'_>,
    alerts_max: usize,
) -> Result<Rehearsal, Refused> {
    let mut timeline = Timeline::new(series);
    let mut alerts = Alerts::new();
    let mut rehearsal = Rehearsal::default();
    // The firing alerts, with their positions in `rehearsal.alerts` if they are listed.
    let mut firing: BTreeMap<Labels, Option<usize>> = BTreeMap::new();
    let mut at = start;
    while at <= end {
        let samples = timeline.samples_at(at.div_euclid(1_000_000));
        if !samples.is_empty() || !alerts.is_empty() {
            evaluate_in((group, rule), &mut alerts, samples, at, context)?;
        }
        for (labels, alert) in &alerts {
            if alert.phase == Phase::Firing && !firing.contains_key(labels) {
                rehearsal.times += 1;
                let place = (rehearsal.alerts.len() < alerts_max).then(|| {
                    rehearsal.alerts.push(alert.clone());
                    rehearsal.alerts.len() - 1
                });
                firing.insert(labels.clone(), place);
            }
        }
        firing.retain(|labels, place| {
            let resolved = alerts.get(labels).filter(|alert| alert.phase != Phase::Firing);
            if let (Some(alert), Some(place)) = (resolved, *place) {
                rehearsal.alerts[place].resolved_at = alert.resolved_at;
            }
            resolved.is_none()
        });
        at = at.saturating_add(step.max(1));
    }
    rehearsal.last = alerts;
    Ok(rehearsal)
}

#[cfg(test)]
mod tests {
    use grapevine_logql::series::{Series, SeriesLabels};

    use super::{Rehearsal, TOLD_MAX, rehearse};
    use crate::SECOND;
    use crate::group::{Group, Rule};

    fn backtest(hold: i64, seconds: &[i64]) -> Rehearsal {
        let rule = Rule { alert: "A".into(), hold: hold * SECOND, ..Rule::default() };
        let points = seconds.iter().map(|second| (second * 1000, 1.0)).collect();
        let series = Series { labels: SeriesLabels::default(), points };
        rehearse((&Group::default(), &rule), vec![series], (0, 10_000 * SECOND, 10 * SECOND), "").unwrap()
    }

    #[test]
    fn a_backtest_fires_and_resolves_alerts_according_to_the_pending_period() {
        let seconds = [10, 50, 60, 70, 80, 9990, 10_000];
        let moments = |rehearsal: Rehearsal| -> Vec<(i64, i64)> {
            rehearsal
                .alerts
                .iter()
                .map(|alert| (alert.fired_at / SECOND, alert.resolved_at / SECOND))
                .collect()
        };
        assert_eq!(moments(backtest(0, &seconds)), [(10, 20), (50, 90), (9990, 0)]);
        assert_eq!(moments(backtest(20, &seconds)), [(70, 90)]);
        assert!(moments(backtest(100, &seconds)).is_empty());
    }

    #[test]
    fn a_backtest_counts_all_alerts_and_lists_a_limited_number() {
        let seconds: Vec<i64> = (0..500).map(|n| n * 20).collect();
        let rehearsal = backtest(0, &seconds);
        assert_eq!((rehearsal.times, rehearsal.alerts.len()), (500, TOLD_MAX));
    }
}
