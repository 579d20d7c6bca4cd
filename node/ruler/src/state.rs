//! What is known of a rule group: how each of its rules is, and its alerts.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::evaluate::{Alert, Alerts, Phase, Proof, RESOLVED_FOR};
use crate::{Labels, SECOND};

/// How a rule is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Health {
    /// It was not evaluated yet.
    #[default]
    Unknown,
    /// It was evaluated.
    Good,
    /// It could not be evaluated.
    Bad,
    /// The answer was incomplete: nothing follows from it.
    Unsure,
}

/// A time for which an alert fired.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fired {
    /// Which.
    pub alert: u64,
    /// Since when there were samples, ns.
    pub from: i64,
    /// Until when it fired, ns; 0 if it still does.
    pub to: i64,
}

/// What is known of a rule.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub struct RuleState {
    /// Tells it from the others of its group, also when the group is written anew.
    pub identity: u64,
    /// What people call it.
    pub name: String,
    /// How it is.
    pub health: Health,
    /// Why it is not well; empty if it is.
    pub problem: String,
    /// Since when it is not well, or was not the last time, ns; 0 if it always was.
    pub unwell_since: i64,
    /// Since when it is well again, ns; 0 if it is not.
    pub well_since: i64,
    /// When it was evaluated last, ns; 0 if it never was.
    pub evaluated_at: i64,
    /// How long that took, ns.
    pub took: i64,
    /// What no stream has that it asks for; empty if there is nothing of the kind.
    pub missing: String,
    /// When that was looked at, ns.
    pub missing_at: i64,
    /// Its alerts.
    pub alerts: Alerts,
    /// When they fired, and for which lines.
    pub fired: Vec<Fired>,
}

/// How long a rule may be unwell before that is an alert itself, ns.
const UNWELL_FOR: i64 = 5 * 60 * SECOND;

impl RuleState {
    /// Notes how it is from the moment `at` on.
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

    /// The alert that a rule cannot be told by: somebody relies on it and does not know.
    pub fn complaint(&self, (namespace, group): (&str, &str), now: i64) -> Option<Alert> {
        let rule = self.name.as_str();
        let end = if self.well_since == 0 { now } else { self.well_since };
        let is_over = self.well_since != 0;
        if self.unwell_since == 0
            || end.saturating_sub(self.unwell_since) < UNWELL_FOR
            || (is_over && now.saturating_sub(end) > RESOLVED_FOR)
        {
            return None;
        }
        let texts = |pairs: &[(&str, &str)]| -> Labels {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let problem = if self.problem.is_empty() { "it can tell again" } else { &self.problem };
        Some(Alert {
            labels: texts(&[
                ("alertname", COMPLAINT),
                ("rule", rule),
                ("rule_group", &format!("{namespace};{group}")),
                ("severity", "warning"),
            ]),
            annotations: texts(&[
                ("summary", &format!("The rule {rule} cannot tell whether it fires")),
                ("reason", problem),
            ]),
            value: 1.0,
            phase: if is_over { Phase::Resolved } else { Phase::Firing },
            active_at: self.unwell_since,
            fired_at: self.unwell_since.saturating_add(UNWELL_FOR),
            resolved_at: self.well_since,
            kept_since: 0,
            late_at: 0,
            series: Labels::new(),
            proof: Proof::default(),
        })
    }
}

/// The name of the alert that says that a rule is not well.
pub const COMPLAINT: &str = "RuleCannotTell";

/// How far a group was looked at again for lines that came late.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CaughtUp {
    /// Up to when they came, ns, by the member that took them in.
    pub until: BTreeMap<u64, i64>,
    /// The moment of that look, ns.
    pub at: i64,
    /// How long it took, ns.
    pub took: i64,
}

/// In [`CaughtUp::until`], no member: moments that went by unseen are made up for like lines that came late.
const UNSEEN: u64 = 0;
/// Nor is this one: how often that was tried in vain.
const TRIES: u64 = 1;
/// What is still missing after so many tries, while the present is whole, is missing for good.
const TRIES_MAX: i64 = 10;

impl CaughtUp {
    /// The last moment before some that nobody evaluated or could tell of, ns; none if all were made up for.
    pub fn missed_since(&self) -> Option<i64> {
        self.until.get(&UNSEEN).copied()
    }

    /// It was tried to make up for them.
    pub fn make_up(&mut self, could_tell: bool) {
        let tries = self.until.remove(&TRIES).unwrap_or(0).saturating_add(1);
        if could_tell || tries >= TRIES_MAX {
            self.until.remove(&UNSEEN);
        } else {
            self.until.insert(TRIES, tries);
        }
    }

    /// Whether the past may be looked at again: nine tenths of the time belong to the present, however much comes late.
    pub fn has_rested(&self, at: i64) -> bool {
        at.saturating_sub(self.at) >= self.took.saturating_mul(10)
    }
}

/// What is known of a group.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub struct GroupState {
    /// The moment of its last evaluation, ns.
    pub evaluated_at: i64,
    /// How long that took, ns.
    pub took: i64,
    /// The member that did it.
    pub by: String,
    /// When the group was written that this is about, ns.
    pub written_at: i64,
    /// How far late lines were looked at.
    pub caught_up: CaughtUp,
    /// Its rules.
    pub rules: Vec<RuleState>,
}

impl GroupState {
    /// Whether answers were incomplete, and no rule could tell: its alerts are only what its writer knew before.
    pub fn is_unsure(&self) -> bool {
        let mut evaluated = self.rules.iter().filter(|rule| rule.evaluated_at >= self.evaluated_at);
        evaluated.clone().any(|rule| rule.health == Health::Unsure)
            && evaluated.all(|rule| rule.health != Health::Good)
    }

    /// Whether the last result of any rule was partial.
    pub fn is_partial(&self) -> bool {
        self.rules.iter().any(|rule| rule.health == Health::Unsure)
    }

    /// Notes whether this moment, or some since the one that was evaluated `last`, are to be made up for; all is in ns.
    pub fn note_missed(&mut self, last: i64, interval: i64) {
        let has_gap = last != 0 && self.evaluated_at.saturating_sub(last) >= interval.saturating_mul(2);
        if has_gap || self.is_partial() {
            self.caught_up.until.entry(UNSEEN).or_insert(if last == 0 { self.evaluated_at } else { last });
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
        self.caught_up.until.retain(|member, _| ![UNSEEN, TRIES].contains(member));
        (self.evaluated_at, self.caught_up.at, self.caught_up.took) = (at, at, 0);
    }

    /// What is known of a rule; of a new one nothing.
    pub fn rule(&self, identity: u64) -> Option<&RuleState> {
        self.rules.iter().find(|rule| rule.identity == identity)
    }

    /// The rules that a group no longer has, as long as there is something to tell of them: what fired is resolved at the
    /// moment `at` (ns).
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
            let complains = rule.complaint(("", ""), at).is_some();
            (complains || !rule.alerts.is_empty()).then_some(rule)
        });
        ended.collect()
    }

    /// What people are to know of: what fires, what did until lately, and rules that cannot tell. `group` is the group's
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

    /// What counts for people: which alerts are in which state. Not when it was looked at.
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
    fn a_rule_that_cannot_tell_for_long_is_an_alert_itself() {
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
    fn the_past_takes_a_tenth_of_the_time_at_most() {
        let caught_up = CaughtUp { at: 100, took: 7, ..CaughtUp::default() };
        assert_eq!([100, 169, 170].map(|at| caught_up.has_rested(at)), [false, false, true]);
        assert!(CaughtUp::default().has_rested(1));
    }

    #[test]
    fn what_fires_is_resolved_when_its_rule_is_no_more() {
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
        assert!(phases(&ended, forgotten).is_empty(), "not for ever");
        assert!(ended.without(&BTreeSet::new(), forgotten).is_empty());
    }
}
