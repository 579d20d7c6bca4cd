//! Late lines: computes the alerts that would have fired if the lines had arrived on time.
//!
//! The ingesting node records which streams received old lines. A rule that selects such a stream is evaluated again
//! for the times that missed them. An alert that would have fired then, and did not, fires now, with the original time
//! in its `late` label.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use grapevine_logql::ast::{BinaryOp, Expr, RangeAggregation, RangeOp, SampleExpr};
use grapevine_logql::selector::Selector;

pub use crate::evaluate::LATE_FIRES_FOR as FIRES_FOR;
use crate::evaluate::{ALERTS_MAX, Alert, Phase};
use crate::rehearse::Rehearsal;
use crate::state::{Fired, RuleState};
use crate::{Labels, SECOND, rfc3339};

/// The label that marks an alert as late: its value is when it would have begun to fire.
pub const LABEL: &str = "late";
/// How long a record of late lines is kept, ns. Every group should have been evaluated by then.
pub const KNOWN_FOR: i64 = 2 * 3600 * SECOND;
/// The maximum lateness of a line, ns. The periods in which alerts fired are remembered for this long.
pub const BACK_MAX: i64 = 7 * 86_400 * SECOND;
/// The maximum number of firing periods that a rule remembers. The oldest are dropped first.
const FIRED_MAX: usize = 1000;
/// Times that ended within this period (ns) are kept up to the higher limit. Their evaluations may still be repeated, which
/// would fire a forgotten alert again.
const FIRED_RECENTLY: i64 = 3 * 3600 * SECOND;
const FIRED_RECENTLY_MAX: usize = 3 * ALERTS_MAX;
/// How long after its timestamp a line can become visible without being noted as late, ns: the age from which lines are
/// noted, and the longest time that a push takes.
pub const SETTLE: i64 = 40 * SECOND;

/// The late lines of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Late {
    /// The stream's labels. `None` means any stream, and is used if there were too many.
    pub labels: Option<Labels>,
    /// The timestamp of the oldest line, ns.
    pub from: i64,
    /// The timestamp of the newest line, ns.
    pub to: i64,
    /// When they arrived, ns.
    pub came_at: i64,
}

/// The first and the last evaluation time to repeat, because evaluations before `at` missed lines that the rule counts.
/// Evaluations are `interval` apart, and `at` is one of them. All values are ns.
pub fn missed(expr: &Expr, hold: i64, late: &[Late], at: i64, interval: i64) -> Option<(i64, i64)> {
    let interval = interval.max(1);
    let mut leaves = Vec::new();
    let Expr::Sample(sample) = expr else { return None };
    if !can_gain_series(sample, &mut leaves) {
        return None;
    }
    // Round a time up or down to an evaluation time.
    let after =
        |time: i64| at.saturating_sub(at.saturating_sub(time).div_euclid(interval).saturating_mul(interval));
    let before =
        |time: i64| at.saturating_add(time.saturating_sub(at).div_euclid(interval).saturating_mul(interval));
    let mut missed: Option<(i64, i64)> = None;
    for leaf in leaves {
        let selector = Selector::compile(&leaf.range.log.selector).ok()?;
        for lines in late {
            let first = after(lines.from.saturating_add(leaf.range.offset));
            if first >= at || first > lines.came_at || !is_selected(&selector, lines) {
                continue;
            }
            let last = lines.to.saturating_add(leaf.range.offset).saturating_add(leaf.range.interval - 1);
            let last = before(last).min(at);
            let (from, to) = missed.unwrap_or((first, last));
            missed = Some((from.min(first), to.max(last)));
        }
    }
    // Start earlier by the duration of `for`, since the alert may have been pending already.
    let missed = missed.filter(|(first, last)| first <= last);
    missed.map(|(first, last)| (before(first.saturating_sub(hold)).min(first), last))
}

/// Whether a line that arrives within [`SETTLE`] can miss every evaluation whose window contains it. The recent evaluations
/// of such a rule must be repeated. `interval` and `query_offset` are those of its group, in ns.
pub fn has_short_window(expr: &Expr, interval: i64, query_offset: i64) -> bool {
    let (mut leaves, needed) = (Vec::new(), interval.saturating_add(SETTLE).saturating_sub(query_offset));
    matches!(expr, Expr::Sample(sample) if can_gain_series(sample, &mut leaves))
        && leaves.iter().any(|leaf| leaf.range.interval.saturating_add(leaf.range.offset) < needed)
}

/// The first and the last of the evaluations before `at` that took place at or after `since`. All values are ns.
pub fn evaluations_since(since: i64, at: i64, interval: i64) -> Option<(i64, i64)> {
    let count = at.saturating_sub(since) / interval.max(1);
    (count > 0).then(|| (at.saturating_sub(count.saturating_mul(interval)), at.saturating_sub(interval)))
}

fn is_selected(selector: &Selector, lines: &Late) -> bool {
    lines.labels.as_ref().is_none_or(|labels| {
        let pairs: Vec<(&str, &str)> =
            labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        selector.matches_by_any_name(&pairs)
    })
}

/// Whether additional lines can add a series to the result of an expression. Also collects its range aggregations.
pub(crate) fn can_gain_series<'e>(sample: &'e SampleExpr, leaves: &mut Vec<&'e RangeAggregation>) -> bool {
    match sample {
        SampleExpr::Range(range) => {
            leaves.push(range);
            range.op != RangeOp::AbsentOverTime
        }
        SampleExpr::Vector(vector) => can_gain_series(&vector.inner, leaves),
        SampleExpr::LabelReplace(replace) => can_gain_series(&replace.inner, leaves),
        SampleExpr::Binary(binary) => {
            !matches!(binary.op, BinaryOp::Less | BinaryOp::LessEqual)
                && can_gain_series(&binary.lhs, leaves)
                && can_gain_series(&binary.rhs, leaves)
        }
        SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => true,
    }
}

impl RuleState {
    /// Updates the firing periods of the rule's alerts after the evaluation at the time `at` (ns).
    pub fn remember(&mut self, at: i64) {
        let firing = self.alerts.values().filter(|alert| alert.phase == Phase::Firing && alert.late_at == 0);
        let mut firing: BTreeMap<u64, i64> =
            firing.map(|alert| (alert.fingerprint(), alert.active_at)).collect();
        for fired in self.fired.iter_mut().filter(|fired| fired.to == 0) {
            if firing.remove(&fired.alert).is_none() {
                fired.to = at;
            }
        }
        self.fired.extend(firing.into_iter().map(|(alert, from)| Fired { alert, from, to: 0 }));
        self.fired.retain(|fired| fired.to == 0 || at.saturating_sub(fired.to) <= BACK_MAX);
        self.fired_lines.retain(|line| at.saturating_sub(line.until) <= BACK_MAX);

        let mut excess = self.fired.len().saturating_sub(FIRED_MAX);
        self.fired.retain(|fired| {
            let is_dropped = excess > 0 && fired.to != 0 && at.saturating_sub(fired.to) > FIRED_RECENTLY;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
        self.fired.drain(..self.fired.len().saturating_sub(FIRED_RECENTLY_MAX));
    }

    /// Merges the result of evaluations that were repeated up to the time `last`. `at` is the current evaluation time,
    /// and evaluations are `interval` apart. All values are ns.
    pub fn catch_up(&mut self, hold: i64, past: Rehearsal, last: i64, (at, interval): (i64, i64)) {
        if last == at {
            // An alert that is still active may have started earlier than was known.
            for (labels, alert) in past.last.iter().filter(|(_, alert)| alert.phase != Phase::Resolved) {
                if self.alerts.len() >= ALERTS_MAX && !self.alerts.contains_key(labels) {
                    continue;
                }
                // Its lines may have arrived after the current evaluation.
                let pending = || Alert { phase: Phase::Pending, ..alert.clone() };
                let known = self.alerts.entry(labels.clone()).or_insert_with(pending);
                if known.phase != Phase::Pending {
                    continue;
                }
                known.active_at = known.active_at.min(alert.active_at);
                if at.saturating_sub(known.active_at) >= hold {
                    (known.phase, known.fired_at) = (Phase::Firing, at);
                }
            }
            self.remember(at);
        }
        let mut history: BTreeMap<u64, Vec<(i64, i64)>> = BTreeMap::new();
        self.fired
            .iter()
            .for_each(|fired| history.entry(fired.alert).or_default().push((fired.from, fired.to)));
        for alert in past.alerts {
            let id = alert.fingerprint();
            let is_over = alert.resolved_at != 0;
            let end = if is_over { alert.resolved_at } else { last.saturating_add(interval) };
            let overlaps = |(from, to): &(i64, i64)| *from <= end && (*to == 0 || *to >= alert.active_at);
            let was_told = history.get(&id).is_some_and(|times| times.iter().any(overlaps));
            let is_active =
                self.alerts.get(&alert.labels).is_some_and(|known| known.phase != Phase::Resolved);
            let goes_on = !is_over && (last == at || end == at && is_active);
            if goes_on || was_told || self.alerts.len() >= ALERTS_MAX {
                continue;
            }
            self.fired.push(Fired { alert: id, from: alert.active_at, to: end.min(at).max(1) });
            let mut labels = alert.labels.clone();
            labels.insert(LABEL.into(), rfc3339(alert.fired_at));
            let late = Alert { labels: labels.clone(), late_at: at, resolved_at: 0, ..alert };
            self.alerts.insert(labels, late);
        }
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;
    use grapevine_logql::series::{Series, SeriesLabels};
    use proptest::{prop_assert, proptest};

    use super::{FIRES_FOR, LABEL, Late, missed};
    use crate::evaluate::{Phase, Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::rehearse::rehearse;
    use crate::state::RuleState;
    use crate::{Labels, SECOND};

    const MINUTE: i64 = 60 * SECOND;

    /// Late lines of `app=a` with timestamps in the minutes `from` to `to`, which arrived in the minute `came_at`.
    fn late(from: i64, to: i64, came_at: i64) -> Late {
        let labels = Some(Labels::from([("app".into(), "a".into())]));
        Late { labels, from: from * MINUTE, to: to * MINUTE, came_at: came_at * MINUTE }
    }

    #[test]
    fn recent_evaluations_are_repeated_only_for_windows_that_a_delayed_line_can_miss() {
        let is_short = |query: &str, offset| super::has_short_window(&parse(query).unwrap(), MINUTE, offset);
        assert!(is_short(r#"count_over_time({a="b"}[1m]) > 0"#, 0));
        assert!(!is_short(r#"count_over_time({a="b"}[1m]) > 0"#, MINUTE));
        assert!(!is_short(r#"count_over_time({a="b"}[2m]) > 0"#, 0));
        assert!(!is_short(r#"absent_over_time({a="b"}[1m])"#, 0));
        assert_eq!(
            [65, 90, 91].map(|since| super::evaluations_since(since, 100, 10)),
            [Some((70, 90)), Some((90, 90)), None]
        );
    }

    #[test]
    fn only_evaluations_that_missed_lines_are_repeated() {
        let minutes = |expr: &str, hold: i64, late: Late| {
            let found = missed(&parse(expr).unwrap(), hold * MINUTE, &[late], 100 * MINUTE, MINUTE);
            found.map(|(from, to)| (from / MINUTE, to / MINUTE))
        };
        let count = r#"count_over_time({app="a"}[5m]) > 0"#;
        assert_eq!(minutes(count, 0, late(20, 30, 99)), Some((20, 34)));
        assert_eq!(minutes(count, 3, late(20, 30, 99)), Some((17, 34)));
        assert_eq!(minutes(count, 0, late(98, 98, 99)), Some((98, 100)));
        assert_eq!(minutes(count, 0, late(100, 100, 100)), None, "the present moment sees it");
        assert_eq!(minutes(count, 0, late(20, 20, 19)), None, "it was there in time");
        assert_eq!(minutes(r#"count_over_time({app="b"}[5m]) > 0"#, 0, late(20, 30, 99)), None);
        assert_eq!(
            minutes(r#"count_over_time({app="a"}[5m] offset 1h) > 0"#, 0, late(20, 20, 99)),
            Some((80, 84))
        );
        for expr in [r#"absent_over_time({app="a"}[5m])"#, r#"rate({app="a"}[5m]) < 1"#] {
            assert_eq!(minutes(expr, 0, late(20, 30, 99)), None, "more lines cannot make it fire: {expr}");
        }
    }

    proptest! {
        #[test]
        fn the_range_of_missed_evaluations_is_valid_for_any_timestamps(
            from: i64,
            to: i64,
            came_at: i64,
            at: i64,
            interval: i64,
            hold in 0..i64::MAX
        ) {
            let expr = parse(r#"count_over_time({app="a"}[5m]) > 0"#).unwrap();
            let late = Late { labels: None, from, to, came_at };
            if let Some((first, last)) = missed(&expr, hold, &[late], at, interval) {
                prop_assert!(first <= last && last <= at);
            }
        }
    }

    /// Evaluates a rule with samples in the minutes `seen` up to minute 50, then repeats the evaluations up to minute
    /// `last` with samples in the minutes `all`. Returns the state and the `late` labels of its alerts.
    fn caught_up(hold: i64, seen: &[i64], all: &[i64], last: i64) -> (RuleState, Vec<String>) {
        let (group, rule) =
            (Group::default(), Rule { alert: "A".into(), hold: hold * MINUTE, ..Rule::default() });
        let mut state = RuleState::default();
        for minute in 0..=50 {
            let sample = Sample { labels: Labels::new(), value: 1.0 };
            let samples = seen.contains(&minute).then_some(sample).into_iter().collect();
            evaluate((&group, &rule), &mut state.alerts, samples, minute * MINUTE, "").unwrap();
            state.remember(minute * MINUTE);
        }
        for _ in 0..2 {
            // The second pass must change nothing.
            let points = all.iter().map(|minute| (minute * 60_000, 1.0)).collect();
            let series = vec![Series { labels: SeriesLabels::default(), points }];
            let past = rehearse((&group, &rule), series, (0, last * MINUTE, MINUTE), "").unwrap();
            state.catch_up(rule.hold, past, last * MINUTE, (50 * MINUTE, MINUTE));
        }
        let late = state.alerts.values().filter_map(|alert| alert.labels.get(LABEL).cloned()).collect();
        (state, late)
    }

    #[test]
    fn a_missed_alert_fires_once_with_its_original_time() {
        let (mut state, late) = caught_up(0, &[10, 11], &[10, 11, 12, 20, 21, 30], 40);
        assert_eq!(
            late,
            ["1970-01-01T00:20:00.000Z", "1970-01-01T00:30:00.000Z"],
            "the first alert fired on time"
        );
        let rule = Rule { alert: "A".into(), ..Rule::default() };
        let mut phases = |minute: i64| {
            evaluate((&Group::default(), &rule), &mut state.alerts, Vec::new(), minute * MINUTE, "").unwrap();
            state.alerts.values().map(|alert| alert.phase).collect::<Vec<_>>()
        };
        assert_eq!(phases(51), [Phase::Firing; 2], "it stays until receivers have heard of it");
        assert_eq!(phases(50 + FIRES_FOR / MINUTE), [Phase::Resolved; 2]);
    }

    #[test]
    fn late_lines_backdate_an_active_alert_instead_of_adding_one() {
        let (state, late) = caught_up(5, &[49, 50], &(40..=50).collect::<Vec<_>>(), 50);
        let alert = state.alerts.values().next().unwrap();
        assert!(late.is_empty(), "{late:?}");
        assert_eq!((alert.phase, alert.active_at / MINUTE, state.alerts.len()), (Phase::Firing, 40, 1));
    }

    #[test]
    fn late_lines_for_an_ongoing_condition_create_one_firing_alert() {
        let (state, late) = caught_up(5, &[], &(40..=50).collect::<Vec<_>>(), 50);
        let phases: Vec<Phase> = state.alerts.values().map(|alert| alert.phase).collect();
        assert_eq!((phases, late), (vec![Phase::Firing], Vec::new()));
    }
}
