//! The state of a rule group: the health and the alerts of each rule.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::evaluate::{Alert, Alerts, Phase, Proof, RESOLVED_FOR};
use crate::{Labels, SECOND};

/// The health of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Health {
    /// The rule has not been evaluated yet.
    #[default]
    Unknown,
    /// The last evaluation succeeded.
    Good,
    /// The last evaluation failed.
    Bad,
    /// The last evaluation returned a partial result.
    Unsure,
}

/// A period in which an alert fired.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fired {
    /// The alert's fingerprint.
    pub alert: u64,
    /// When the alert became active, ns.
    pub from: i64,
    /// When it stopped firing, ns; 0 if it still fires.
    pub to: i64,
}

/// A log line that has fired an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FiredLine {
    /// A fingerprint of the alert's labels and the line.
    pub key: u64,
    /// The time from which the line may fire again, ns.
    pub until: i64,
}

/// The state of a rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleState {
    /// Identifies the rule within its group, also across updates of the group.
    pub identity: u64,
    /// The name of the alert or of the recorded series.
    pub name: String,
    /// The outcome of the last evaluation.
    pub health: Health,
    /// The error of the last evaluation; empty if the rule is healthy.
    pub problem: String,
    /// The start of the current or last unhealthy period, ns; 0 if there was none.
    pub unwell_since: i64,
    /// The end of that period, ns; 0 if it has not ended.
    pub well_since: i64,
    /// The time of the last evaluation, ns; 0 if there was none.
    pub evaluated_at: i64,
    /// The duration of the last evaluation, ns.
    pub took: i64,
    /// A warning about selectors that match no stream; empty if there are none.
    pub missing: String,
    /// When the selectors were last checked, ns.
    pub missing_at: i64,
    /// Its alerts.
    pub alerts: Alerts,
    /// When they fired.
    pub fired: Vec<Fired>,
    /// The lines that fired them, oldest first.
    pub fired_lines: Vec<FiredLine>,
}

/// How long a rule may be unhealthy before `RuleCannotTell` fires, ns.
const UNHEALTHY_FOR: i64 = 5 * 60 * SECOND;

impl RuleState {
    /// Records the health of the evaluation at the time `at` (ns).
    pub fn note(&mut self, health: Health, problem: String, at: i64) {
        let is_well = health == Health::Good;
        if is_well && self.unwell_since != 0 && self.well_since == 0 {
            self.well_since = at;
        }
        if !is_well && (self.unwell_since == 0 || self.well_since != 0) {
            (self.unwell_since, self.well_since) = (at, 0);
        }
        (self.health, self.problem) = (health, problem);
    }

    /// The `RuleCannotTell` alert for this rule, if it is firing or was resolved recently. Without it, users would rely
    /// on a rule that does not work.
    pub fn complaint(&self, (namespace, group): (&str, &str), now: i64) -> Option<Alert> {
        let rule = self.name.as_str();
        let end = if self.well_since == 0 { now } else { self.well_since };
        let is_over = self.well_since != 0;
        if self.unwell_since == 0
            || end.saturating_sub(self.unwell_since) < UNHEALTHY_FOR
            || (is_over && now.saturating_sub(end) > RESOLVED_FOR)
        {
            return None;
        }
        let texts = |pairs: &[(&str, &str)]| -> Labels {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let problem =
            if self.problem.is_empty() { "the rule is evaluated successfully again" } else { &self.problem };
        Some(Alert {
            labels: texts(&[
                ("alertname", COMPLAINT),
                ("rule", rule),
                ("rule_group", &format!("{namespace};{group}")),
                ("severity", "warning"),
            ]),
            annotations: texts(&[
                ("summary", &format!("Evaluation of the rule {rule} fails or returns partial results")),
                ("reason", problem),
            ]),
            value: 1.0,
            phase: if is_over { Phase::Resolved } else { Phase::Firing },
            active_at: self.unwell_since,
            fired_at: self.unwell_since.saturating_add(UNHEALTHY_FOR),
            resolved_at: self.well_since,
            kept_since: 0,
            late_at: 0,
            series: Labels::new(),
            proof: Proof::default(),
        })
    }
}

/// The name of the built-in group for the findings of `doctor`. Built-in groups have an empty namespace.
pub const DOCTOR_GROUP: &str = "node-problems";

/// The name of the alert that fires for an unhealthy rule.
pub const COMPLAINT: &str = "RuleCannotTell";

/// The progress of repeating a group's evaluations for late lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaughtUp {
    /// For each ingesting node, the arrival time up to which late lines have been processed, ns.
    pub until: BTreeMap<u64, i64>,
    /// The last evaluation time before those that were skipped or partial, ns. They are repeated like those for late lines.
    pub missed_since: Option<i64>,
    /// The number of failed attempts to repeat them.
    pub tries: i64,
    /// The evaluation time of the last catch-up, ns.
    pub at: i64,
    /// The duration of the last catch-up, ns.
    pub took: i64,
}

/// After this many failed attempts while current results are complete, the missed evaluations are abandoned.
const TRIES_MAX: i64 = 10;

impl CaughtUp {
    /// Records an attempt to repeat the missed evaluations. `could_tell` is true if its results were complete.
    pub fn make_up(&mut self, could_tell: bool) {
        self.tries = self.tries.saturating_add(1);
        if could_tell || self.tries >= TRIES_MAX {
            (self.missed_since, self.tries) = (None, 0);
        }
    }

    /// Whether another catch-up may start. Catch-ups get at most a tenth of the time, however many lines are late.
    pub fn has_rested(&self, at: i64) -> bool {
        at.saturating_sub(self.at) >= self.took.saturating_mul(10)
    }
}

/// The state of a rule group.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub struct GroupState {
    /// The time of the last evaluation, ns.
    pub evaluated_at: i64,
    /// The duration of the last evaluation, ns.
    pub took: i64,
    /// The node that evaluated it.
    pub by: String,
    /// The version of the group's definition that this state belongs to: the time when it was saved, ns.
    pub written_at: i64,
    /// The progress on late lines.
    pub caught_up: CaughtUp,
    /// Its rules.
    pub rules: Vec<RuleState>,
}

impl GroupState {
    /// Whether the last evaluation had partial results and no complete one. Its alerts may then be out of date.
    pub fn is_unsure(&self) -> bool {
        let mut evaluated = self.rules.iter().filter(|rule| rule.evaluated_at >= self.evaluated_at);
        evaluated.clone().any(|rule| rule.health == Health::Unsure)
            && evaluated.all(|rule| rule.health != Health::Good)
    }

    /// Whether the last result of any rule was partial.
    pub fn is_partial(&self) -> bool {
        self.rules.iter().any(|rule| rule.health == Health::Unsure)
    }

    /// Marks evaluations for repetition if this one is partial, or if some were skipped since `last`. All values are
    /// ns.
    pub fn note_missed(&mut self, last: i64, interval: i64) {
        let has_gap = last != 0 && self.evaluated_at.saturating_sub(last) >= interval.saturating_mul(2);
        if has_gap || self.is_partial() {
            self.caught_up.missed_since.get_or_insert(if last == 0 { self.evaluated_at } else { last });
        }
    }

    /// Continues at the time `at` (ns) after the clock was set back. Durations that are running keep their length.
    pub fn set_back(&mut self, at: i64) {
        let (last, jump) = (self.evaluated_at, self.evaluated_at.saturating_sub(at));
        let shift = |time: &mut i64| *time = if *time == 0 { 0 } else { time.saturating_sub(jump) };
        for rule in &mut self.rules {
            // `fired_at` stays, because it identifies the notifications that were sent.
            for alert in rule.alerts.values_mut().filter(|alert| alert.phase != Phase::Resolved) {
                [&mut alert.active_at, &mut alert.kept_since, &mut alert.late_at].into_iter().for_each(shift);
            }
            rule.fired.iter_mut().filter(|fired| fired.to == 0).for_each(|fired| fired.to = last);
            rule.expect_replay(last);
            if rule.well_since != 0 {
                (rule.unwell_since, rule.well_since) = (0, 0);
            }
            [&mut rule.unwell_since, &mut rule.evaluated_at, &mut rule.missing_at]
                .into_iter()
                .for_each(shift);
        }
        (self.caught_up.missed_since, self.caught_up.tries) = (None, 0);
        (self.evaluated_at, self.caught_up.at, self.caught_up.took) = (at, at, 0);
    }

    /// The state of a rule, or `None` for a new rule.
    pub fn rule(&self, identity: u64) -> Option<&RuleState> {
        self.rules.iter().find(|rule| rule.identity == identity)
    }

    /// The rules that were removed from the group and still have something to report. Their firing alerts are resolved
    /// at the time `at` (ns).
    pub fn without(&self, present: &BTreeSet<u64>, at: i64) -> Vec<RuleState> {
        let gone = self.rules.iter().filter(|rule| !present.contains(&rule.identity)).cloned();
        let ended = gone.filter_map(|mut rule| {
            rule.alerts.retain(|_, alert| {
                if alert.phase == Phase::Firing {
                    (alert.phase, alert.resolved_at) = (Phase::Resolved, at);
                }
                alert.phase == Phase::Resolved && !alert.is_forgotten(at)
            });
            rule.note(Health::Good, String::new(), at);
            rule.fired.clear();
            rule.fired_lines.clear();
            let complains = rule.complaint(("", ""), at).is_some();
            (complains || !rule.alerts.is_empty()).then_some(rule)
        });
        ended.collect()
    }

    /// The alerts to report: firing ones, recently resolved ones, and `RuleCannotTell` alerts. `group` is the group's
    /// namespace and name.
    pub fn told(&self, group: (&str, &str), now: i64) -> Vec<Cow<'_, Alert>> {
        let is_told = |alert: &&Alert| alert.phase != Phase::Pending && !alert.is_forgotten(now);
        let mut told = Vec::new();
        for rule in &self.rules {
            told.extend(rule.alerts.values().filter(is_told).map(Cow::Borrowed));
            told.extend(rule.complaint(group, now).map(Cow::Owned));
        }
        told
    }

    /// The phase of each alert, without evaluation times. It changes only if there is something to notify.
    pub fn outcome(&self) -> BTreeSet<(u64, u64, Phase)> {
        let alerts = |rule: &RuleState| {
            let of_rule = rule.alerts.values().map(|alert| (rule.identity, alert.fingerprint(), alert.phase));
            of_rule.collect::<Vec<_>>()
        };
        self.rules.iter().flat_map(alerts).collect()
    }

    /// All alerts.
    pub fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.rules.iter().flat_map(|rule| rule.alerts.values())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{CaughtUp, GroupState, Health, RESOLVED_FOR, RuleState};
    use crate::evaluate::{Phase, Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::{Labels, SECOND};

    #[test]
    fn a_rule_that_stays_unhealthy_raises_its_own_alert() {
        let minute = |minute: i64| minute * 60 * SECOND;
        let mut rule = RuleState::default();
        let mut phase_at = |health, at: i64| {
            rule.note(health, "a member is away".into(), minute(at));
            rule.complaint(("n", "g"), minute(at)).map(|alert| alert.phase)
        };
        let story = [
            (Health::Good, 1),
            (Health::Unsure, 2),
            (Health::Unsure, 6),
            (Health::Bad, 7),
            (Health::Good, 8),
        ];
        let phases = story.map(|(health, at)| phase_at(health, at));
        assert_eq!(phases, [None, None, None, Some(Phase::Firing), Some(Phase::Resolved)]);
        assert_eq!(
            [(Health::Good, 24), (Health::Unsure, 25), (Health::Good, 26)].map(|(h, at)| phase_at(h, at)),
            [None; 3]
        );
    }

    #[test]
    fn catching_up_takes_at_most_a_tenth_of_the_time() {
        let caught_up = CaughtUp { at: 100, took: 7, ..CaughtUp::default() };
        assert_eq!([100, 169, 170].map(|at| caught_up.has_rested(at)), [false, false, true]);
        assert!(CaughtUp::default().has_rested(1));
    }

    #[test]
    fn firing_alerts_are_resolved_when_their_rule_is_removed() {
        let (group, rule) = (Group::default(), Rule { alert: "A".into(), ..Rule::default() });
        let mut state = RuleState { identity: 1, name: "A".into(), ..RuleState::default() };
        let sample = Sample { labels: Labels::new(), value: 1.0 };
        evaluate((&group, &rule), &mut state.alerts, vec![sample], SECOND, "").unwrap();
        state.note(Health::Bad, "wrong".into(), SECOND);
        let group = GroupState { rules: vec![state], ..GroupState::default() };
        assert!(group.without(&[1].into(), 2 * SECOND).is_empty(), "it is there");
        let phases = |group: &GroupState, at: i64| {
            let told = group.told(("n", "g"), at);
            told.iter().map(|alert| (alert.labels["alertname"].clone(), alert.phase)).collect::<Vec<_>>()
        };
        let later = 400 * SECOND;
        let named = |phase| vec![("A".to_owned(), phase), ("RuleCannotTell".to_owned(), phase)];
        assert_eq!(phases(&group, later), named(Phase::Firing));
        let ended = GroupState { rules: group.without(&BTreeSet::new(), later), ..GroupState::default() };
        assert_eq!(phases(&ended, later), named(Phase::Resolved));
        let forgotten = later + RESOLVED_FOR + SECOND;
        assert!(phases(&ended, forgotten).is_empty(), "resolved alerts expire");
        assert!(ended.without(&BTreeSet::new(), forgotten).is_empty());
    }
}
