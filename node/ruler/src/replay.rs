//! Keeps log lines from firing an alert again when a clock that was set back moves them through a rule's window once more.
//!
//! The lines that have fired are part of the rule's state, so they survive restarts and failover.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::ast::Expr;

use crate::evaluate::{Alert, Phase};
use crate::fingerprint;
use crate::late::{LABEL, can_gain_series};
use crate::state::{FiredLine, RuleState};

/// How many lines a rule remembers besides those of its firing alerts. Each adds about 27 bytes to the replicated state.
const LINES_MAX: usize = 1000;

/// Identifies a firing alert together with its newest line, whether it fired on time or late.
fn line_key(alert: &Alert) -> Option<u64> {
    let line = alert.proof.lines.last().filter(|_| alert.phase == Phase::Firing)?;
    let labels: Vec<_> =
        alert.labels.iter().filter(|(name, _)| alert.late_at == 0 || *name != LABEL).collect();
    Some(fingerprint(&(labels, line.at, &line.text)))
}

impl RuleState {
    /// The clock was set back after the evaluation for the time `last` (ns).
    pub(crate) fn expect_replay(&mut self, last: i64) {
        for line in &mut self.fired_lines {
            line.until = line.until.max(last.saturating_add(1));
        }
    }

    /// Whether lines that have already fired may be in the window at the time `at` (ns) again.
    pub fn is_replaying(&self, at: i64) -> bool {
        self.fired_lines.iter().any(|line| at < line.until)
    }

    /// Removes the alerts that began to fire at `at` (ns) although their newest line fired them before the clock was set back,
    /// and remembers the lines of the others. An alert on missing lines, such as `absent_over_time`, is never removed.
    pub fn remove_repeats(&mut self, expr: &Expr, at: i64) {
        if !matches!(expr, Expr::Sample(sample) if can_gain_series(sample, &mut Vec::new())) {
            return;
        }
        let known: BTreeMap<u64, i64> = self.fired_lines.iter().map(|line| (line.key, line.until)).collect();
        let is_replayed = |key: u64| known.get(&key).is_some_and(|until| at < *until);
        self.alerts.retain(|_, alert| alert.fired_at != at || !line_key(alert).is_some_and(is_replayed));

        let firing: BTreeSet<u64> = self.alerts.values().filter_map(line_key).collect();
        let new = firing.iter().filter(|key| !known.contains_key(key));
        self.fired_lines.extend(new.map(|key| FiredLine { key: *key, until: at }));
        let mut excess = known.keys().filter(|key| !firing.contains(key)).count().saturating_sub(LINES_MAX);
        self.fired_lines.retain(|line| {
            let is_dropped = excess > 0 && !firing.contains(&line.key);
            excess -= usize::from(is_dropped);
            !is_dropped
        });
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;

    use super::LINES_MAX;
    use crate::evaluate::{Line, Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::state::RuleState;

    const COUNT: &str = r#"count_over_time({a="b"}[1m]) > 0"#;

    /// Whether a new alert with a line of the time `line` fires at the time `at`.
    fn fires(state: &mut RuleState, query: &str, line: i64, at: i64) -> bool {
        let samples = vec![Sample { labels: Default::default(), value: 1.0 }];
        state.alerts.clear();
        evaluate((&Group::default(), &Rule::default()), &mut state.alerts, samples, at, "").unwrap();
        state
            .alerts
            .values_mut()
            .for_each(|alert| alert.proof.lines = vec![Line { at: line, text: "x".into() }]);
        state.remove_repeats(&parse(query).unwrap(), at);
        !state.alerts.is_empty()
    }

    #[test]
    fn a_line_is_suppressed_only_in_the_repeated_time_and_never_for_an_absence() {
        for (query, repeats) in [(COUNT, false), (r#"absent_over_time({a="b"}[1m])"#, true)] {
            let mut state = RuleState::default();
            assert!([10, 10, 20].into_iter().all(|at| fires(&mut state, query, 9, at)));
            state.expect_replay(30);
            let fired =
                [(9, 10), (8, 10), (9, 30), (9, 31)].map(|(line, at)| fires(&mut state, query, line, at));
            assert_eq!(fired, [repeats, true, repeats, true], "{query}");
        }
    }

    #[test]
    fn only_the_newest_lines_are_remembered() {
        let (mut state, last) = (RuleState::default(), LINES_MAX as i64 + 50);
        (1..=last).for_each(|at| assert!(fires(&mut state, COUNT, at, at)));
        assert_eq!(state.fired_lines.len(), LINES_MAX + 1);
        state.expect_replay(last);
        assert_eq!([last - 1, 1].map(|line| fires(&mut state, COUNT, line, line)), [false, true]);
    }
}
