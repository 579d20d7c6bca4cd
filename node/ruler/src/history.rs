//! The records of alerts that have ended.
//!
//! A record has no log lines, only the query that finds them. Retention, delete requests and access by label therefore apply to
//! the lines of an ended alert as to any others.

use serde::{Deserialize, Serialize};

use crate::evaluate::{Alert, Phase, Proof};
use crate::state::{GroupState, RuleState};
use crate::{Labels, cut};

/// Longer annotations are shortened in a record.
const ANNOTATION_BYTES_MAX: usize = 2000;

/// One period in which an alert fired. It is stored as a line of JSON, so new fields need defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When the alert began to fire, ns.
    pub since: i64,
    /// When it ended, ns.
    pub ended: i64,
    /// Its labels.
    pub labels: Labels,
    /// Its last annotations.
    pub annotations: Labels,
    /// Its last value, as text because JSON has no NaN.
    pub value: String,
    /// The expression of its rule, which decides who may see it. `None` for a built-in alert, or if the rule was deleted.
    pub expr: Option<String>,
    /// The query for its lines; empty if it has none.
    pub query: String,
    /// The start and the exclusive end of that query's time range, ns.
    pub range: (i64, i64),
    /// The times of the lines that were attached to it, oldest first, ns.
    pub lines: Vec<i64>,
}

impl Record {
    /// The record of a resolved alert.
    pub fn new(alert: &Alert, expr: Option<String>) -> Self {
        let shortened = |(name, text): (&String, &String)| (name.clone(), cut(text, ANNOTATION_BYTES_MAX));

        Record {
            since: alert.fired_at,
            ended: alert.resolved_at,
            labels: alert.labels.clone(),
            annotations: alert.annotations.iter().map(shortened).collect(),
            value: alert.value.to_string(),
            expr,
            query: alert.proof.query.clone(),
            range: (alert.proof.from, alert.proof.to),
            lines: alert.proof.lines.iter().map(|line| line.at).collect(),
        }
    }

    /// The resolved alert, without its lines.
    pub fn alert(&self) -> Alert {
        Alert {
            labels: self.labels.clone(),
            annotations: self.annotations.clone(),
            value: self.value.parse().unwrap_or(f64::NAN),
            phase: Phase::Resolved,
            active_at: self.since,
            fired_at: self.since,
            resolved_at: self.ended,
            kept_since: 0,
            late_at: 0,
            series: Labels::new(),
            proof: Proof {
                query: self.query.clone(),
                from: self.range.0,
                to: self.range.1,
                lines: Vec::new(),
            },
        }
    }
}

/// The alerts that fire in the state `old` of a group but not in `new`, as resolved alerts, each with its rule's identity.
/// `group` is the group's namespace and name.
pub fn ended(group: (&str, &str), old: &GroupState, new: &GroupState, now: i64) -> Vec<(u64, Alert)> {
    let mut found: Vec<(u64, Alert)> = Vec::new();

    for rule in &old.rules {
        let successor: Option<&RuleState> = new.rule(rule.identity);
        let mut compare = |alert: &Alert, next: Option<&Alert>| {
            found.extend(end_of(alert, next, now).map(|alert| (rule.identity, alert)));
        };

        for alert in rule.alerts.values() {
            compare(alert, successor.and_then(|rule| rule.alerts.get(&alert.labels)));
        }
        if let Some(alert) = rule.complaint(group, old.evaluated_at) {
            let at: i64 = new.evaluated_at.max(old.evaluated_at);
            compare(&alert, successor.and_then(|rule| rule.complaint(group, at)).as_ref());
        }
    }
    found
}

/// An alert as resolved, if it fired and `next` does not continue it.
fn end_of(alert: &Alert, next: Option<&Alert>, now: i64) -> Option<Alert> {
    if alert.phase != Phase::Firing {
        return None;
    }

    let resolved_at: i64 = match next.filter(|next| next.fired_at == alert.fired_at) {
        Some(next) if next.phase == Phase::Firing => return None,
        Some(next) if next.phase == Phase::Resolved => next.resolved_at,
        _ => now,
    };

    // The clock may have been set back.
    Some(Alert {
        phase: Phase::Resolved,
        resolved_at,
        fired_at: alert.fired_at.min(resolved_at),
        ..alert.clone()
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::any;
    use proptest::{prop_assert_eq, proptest};

    use super::{Record, ended};
    use crate::evaluate::{Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::state::{COMPLAINT, GroupState, Health, RuleState};
    use crate::{Labels, SECOND};

    const MINUTE: i64 = 60 * SECOND;

    /// Applies a change to a group's only rule once a minute, and returns the records as they are read back.
    fn records(minutes: usize, change: impl Fn(usize, i64, &mut RuleState)) -> Vec<Record> {
        let mut old = GroupState { rules: vec![RuleState::default()], ..GroupState::default() };
        let mut all: Vec<Record> = Vec::new();

        for minute in 0..minutes {
            let now: i64 = (minute as i64 + 1) * MINUTE;
            let mut new = GroupState { evaluated_at: now, ..old.clone() };
            change(minute, now, &mut new.rules[0]);

            for (_, alert) in ended(("n", "g"), &old, &new, now) {
                let line: String = serde_json::to_string(&Record::new(&alert, None)).unwrap();
                all.push(serde_json::from_str(&line).unwrap());
            }
            old = new;
        }
        all
    }

    fn sample_if(is_active: bool, now: i64, state: &mut RuleState) {
        let rule = Rule { alert: "A".into(), hold: MINUTE, ..Rule::default() };
        let samples =
            Vec::from_iter(is_active.then(|| Sample { labels: Labels::new(), value: f64::INFINITY }));

        evaluate((&Group::default(), &rule), &mut state.alerts, samples, now, "").unwrap();
    }

    proptest! {
        #[test]
        fn each_period_of_firing_has_one_record(active in vec(any::<bool>(), 1..60)) {
            let found = records(active.len() + 30, |minute, now, state| {
                sample_if(active.get(minute) == Some(&true), now, state);
            });

            let periods = active.split(|is_active| !is_active).filter(|period| period.len() > 1);
            let expected: Vec<i64> = periods.map(|period| (period.len() as i64 - 1) * MINUTE).collect();
            prop_assert_eq!(Vec::from_iter(found.iter().map(|one| one.ended - one.since)), expected);
            prop_assert_eq!(found.iter().find(|one| one.alert().value != f64::INFINITY), None);
        }
    }

    #[test]
    fn an_alert_that_is_dropped_from_the_state_has_ended() {
        let found = records(9, |minute, now, state| match minute {
            0..4 => sample_if(true, now, state),
            _ => state.alerts.clear(),
        });

        assert_eq!(
            Vec::from_iter(found.iter().map(|one| (one.since, one.ended))),
            [(2 * MINUTE, 5 * MINUTE)]
        );
    }

    #[test]
    fn the_alert_about_a_failing_rule_is_recorded_too() {
        let found = records(40, |minute, now, state| {
            state.note(if minute < 10 { Health::Bad } else { Health::Good }, String::new(), now);
        });

        assert_eq!(Vec::from_iter(found.iter().map(|one| one.labels["alertname"].as_str())), [COMPLAINT]);
    }
}
