//! The replicated alerting state: the state of each rule group, the notifications, and silences.
//!
//! Each entry is called a *fact*. The node that evaluates a group or sends a notification writes it, and of two facts
//! with the same key the later one wins. Another node can therefore continue after a failure, and knows which
//! notifications were sent.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use crate::evaluate::{Alert, Alerts, Phase};
use crate::late::Late;
use crate::lww::{self, Versioned};
use crate::silence::Silence;
use crate::state::{GroupState, RuleState};
use crate::{Labels, SECOND, late};

/// How long a fact is kept after its last update, ns. It is longer than any reasonable repeat interval.
const ENTRY_TTL: i64 = 30 * 86_400 * SECOND;
/// How far a complete result ranks ahead of a partial one for the same time, ns.
const COMPLETE_LEAD: i64 = 1_000_000;
/// How long a silence is remembered after its end, ns.
const ENDED_SILENCE_TTL: i64 = 5 * 86_400 * SECOND;
/// The most bytes of ended silences that are kept for one tenant: some thousand of the usual size.
const ENDED_SILENCE_BYTES_MAX: usize = 2 << 20;

/// The approximate size of a silence in bytes.
pub fn silence_bytes(silence: &Silence) -> usize {
    let matchers = silence.matchers.iter().map(|matcher| 100 + matcher.name.len() + matcher.value.len());
    300 + silence.comment.len() + silence.created_by.len() + matchers.sum::<usize>()
}

fn label_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len() + 16).sum()
}

/// The approximate size of an alert in bytes.
pub(crate) fn alert_bytes(alert: &Alert) -> usize {
    let lines = alert.proof.lines.iter().map(|line| line.text.len() + 16).sum::<usize>();
    200 + 2 * label_bytes(&alert.labels)
        + label_bytes(&alert.annotations)
        + label_bytes(&alert.series)
        + lines
        + alert.proof.query.len()
}

/// The key of a fact. Rule groups sort first: see [`Facts::groups`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A rule group.
    Group {
        /// The tenant.
        tenant: String,
        /// The namespace.
        namespace: String,
        /// The group's name.
        group: String,
    },
    /// The right to notify a tenant's receivers. The writer of the fact holds it.
    Lease {
        /// The tenant.
        tenant: String,
    },
    /// A tenant that has recently sent lines to some node.
    Active {
        /// The tenant.
        tenant: String,
    },
    /// The alerts of a rule group that an Alertmanager has not received.
    Backlog {
        /// The tenant.
        tenant: String,
        /// The name of the Alertmanager.
        alertmanager: String,
        /// The namespace.
        namespace: String,
        /// The group's name.
        group: String,
    },
    /// The notifications of one group of alerts that wait for a receiver.
    Queue {
        /// The tenant.
        tenant: String,
        /// The receiver.
        receiver: String,
        /// The labels that the alerts have in common.
        group: Vec<(String, String)>,
    },
    /// The last notification to a receiver for one group of alerts.
    Told {
        /// The tenant.
        tenant: String,
        /// The receiver.
        receiver: String,
        /// The labels that the alerts have in common.
        group: Vec<(String, String)>,
    },
    /// A silence.
    Silence {
        /// The tenant.
        tenant: String,
        /// The silence's ID.
        id: String,
    },
    /// The series that a group records for remote write.
    Recorded {
        /// The tenant.
        tenant: String,
        /// The namespace.
        namespace: String,
        /// The group's name.
        group: String,
    },
    /// Lines that arrived late.
    Late {
        /// The tenant.
        tenant: String,
        /// The node that ingested them.
        member: u64,
    },
}

impl Fact {
    /// Its approximate size in bytes.
    pub fn bytes(&self) -> usize {
        let alerts = self.what.alerts().map(alert_bytes).sum::<usize>();
        let others = match &self.what {
            What::Group(state) => {
                let fired = |rule: &RuleState| rule.fired.len() + rule.fired_lines.len();
                state.rules.iter().map(|rule| 100 + rule.problem.len() + 24 * fired(rule)).sum::<usize>()
            }
            What::Lease { .. } | What::Active { .. } => 0,
            What::Backlog(alerts) => 100 * alerts.len(),
            What::Queue(queue) => 100 * (queue.notifications.len() + usize::from(!queue.open.is_empty())),
            What::Told(told) => 16 * (told.firing.len() + told.resolved.len()),
            What::Silence(silence) => silence.comment.len() + 100 * silence.matchers.len(),
            What::Recorded(rules) => rules.values().flatten().map(label_bytes).sum::<usize>(),
            What::Late(late) => {
                late.iter().map(|late| 40 + late.labels.as_ref().map_or(0, label_bytes)).sum::<usize>()
            }
        };

        100 + alerts + others
    }
}

impl Key {
    /// The tenant that the fact belongs to.
    pub fn tenant(&self) -> &str {
        match self {
            Key::Group { tenant, .. }
            | Key::Lease { tenant }
            | Key::Active { tenant }
            | Key::Backlog { tenant, .. }
            | Key::Queue { tenant, .. }
            | Key::Told { tenant, .. }
            | Key::Silence { tenant, .. }
            | Key::Recorded { tenant, .. }
            | Key::Late { tenant, .. } => tenant,
        }
    }
}

/// The last notification to a receiver for one group of alerts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Told {
    /// The time of the notification, ns.
    pub at: i64,
    /// The alerts that were reported as firing.
    pub firing: BTreeSet<u64>,
    /// The alerts that were reported as resolved.
    pub resolved: BTreeSet<u64>,
}

/// The notifications of one group of alerts that wait for a receiver.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Queue {
    /// Oldest first.
    pub notifications: Vec<Notification>,
    /// The resolved alerts that wait for the group's next notification, and the labels of the firing alerts that were
    /// notified. A firing alert can disappear from its rule's state, for example in a failover, and is then resolved from here.
    pub open: Alerts,
    /// When the open alerts were written, ns; 0 if there are none.
    pub open_at: i64,
}

/// A queued notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// Orders the notifications of a receiver. It is never 0.
    pub number: u64,
    /// When it was queued, ns.
    pub queued_at: i64,
    /// Its alerts, firing and resolved.
    pub alerts: Alerts,
}

impl Notification {
    /// Its approximate size in bytes.
    pub fn bytes(&self) -> usize {
        self.alerts.values().map(alert_bytes).sum()
    }
}

impl Queue {
    /// The alerts of all notifications, and the open ones.
    pub fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.notifications.iter().flat_map(|queued| queued.alerts.values()).chain(self.open.values())
    }
}

/// The value of a fact.
#[derive(Clone, Debug, PartialEq)]
pub enum What {
    /// The state of a rule group.
    Group(GroupState),
    /// A lease.
    Lease {
        /// When it was claimed, ns.
        claimed_at: i64,
    },
    /// An active tenant.
    Active {
        /// When a node had unflushed lines of it, ns.
        seen_at: i64,
    },
    /// The alerts of a backlog.
    Backlog(Vec<Alert>),
    /// A queue of notifications.
    Queue(Queue),
    /// A record of the last notification.
    Told(Told),
    /// A silence.
    Silence(Silence),
    /// The series that each rule recorded last, by the rule's identity. Their labels include `__name__`.
    Recorded(BTreeMap<u64, BTreeSet<Labels>>),
    /// The streams that received late lines.
    Late(Vec<Late>),
}

impl What {
    /// The alerts of a rule group, a backlog or a queue.
    pub fn alerts(&self) -> Box<dyn Iterator<Item = &Alert> + '_> {
        match self {
            What::Group(state) => Box::new(state.alerts()),
            What::Backlog(alerts) => Box::new(alerts.iter()),
            What::Queue(queue) => Box::new(queue.alerts()),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// The phase of each of those alerts, with its rule or its notification. Returns `None` for other values.
    pub fn outcome(&self) -> Option<BTreeSet<(u64, u64, Phase)>> {
        let of = |place: u64, alert: &Alert| (place, alert.fingerprint(), alert.phase);

        match self {
            What::Group(state) => Some(state.outcome()),
            What::Backlog(alerts) => Some(alerts.iter().map(|alert| of(0, alert)).collect()),
            What::Queue(queue) => {
                let mut all = BTreeSet::from_iter(queue.open.values().map(|alert| of(0, alert)));
                for queued in &queue.notifications {
                    all.extend(queued.alerts.values().map(|alert| of(queued.number, alert)));
                }
                Some(all)
            }
            _ => None,
        }
    }
}

/// A value with its version and writer.
#[derive(Clone, Debug, PartialEq)]
pub struct Fact {
    /// When it was written or, for a rule group, evaluated, ns. Each later version is greater, whatever the clock says.
    pub at: i64,
    /// The node that wrote it. If two facts have the same time, the greater writer wins.
    pub by: u64,
    /// The value.
    pub what: What,
}

impl Versioned for Fact {
    fn version(&self) -> impl Ord {
        (self.at, self.by)
    }
}

/// All facts on a node: a last-writer-wins map.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts(BTreeMap<Key, Fact>);

impl Facts {
    /// Builds the map by merging these facts.
    pub fn new(facts: impl IntoIterator<Item = (Key, Fact)>) -> Self {
        let mut known = Facts::default();
        known.learn(facts);
        known
    }

    /// All facts, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Fact)> {
        self.0.iter()
    }

    /// The number of facts.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no facts.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One fact.
    pub fn get(&self, key: &Key) -> Option<&Fact> {
        self.0.get(key)
    }

    /// The states of all groups in the order of tenant, namespace and name.
    pub fn groups(&self) -> impl Iterator<Item = ([&str; 3], &GroupState)> {
        self.0.iter().map_while(|(key, fact)| match (key, &fact.what) {
            (Key::Group { tenant, namespace, group }, What::Group(state)) => {
                Some(([tenant.as_str(), namespace, group], state))
            }
            _ => None,
        })
    }

    /// The state of a group.
    pub fn group(&self, key: &Key) -> Option<&GroupState> {
        match &self.0.get(key)?.what {
            What::Group(state) => Some(state),
            _ => None,
        }
    }

    /// The record of the last notification under a key.
    pub fn told(&self, key: &Key) -> Option<&Told> {
        match &self.0.get(key)?.what {
            What::Told(told) => Some(told),
            _ => None,
        }
    }

    /// A tenant's late lines, by the node that ingested them.
    pub fn late(&self, tenant: &str) -> impl Iterator<Item = (u64, &[Late])> {
        let from = Key::Late { tenant: tenant.to_owned(), member: 0 };
        let of_tenant = self.0.range(from..).take_while(move |(key, _)| key.tenant() == tenant);
        of_tenant.filter_map(|(key, fact)| match (key, &fact.what) {
            (Key::Late { member, .. }, What::Late(late)) => Some((*member, &late[..])),
            _ => None,
        })
    }

    /// A tenant's silences.
    pub fn silences(&self, tenant: &str) -> impl Iterator<Item = (&str, &Silence)> {
        self.0.iter().filter_map(move |(key, fact)| match (key, &fact.what) {
            (Key::Silence { tenant: whose, id }, What::Silence(silence)) if whose == tenant => {
                Some((id.as_str(), silence))
            }
            _ => None,
        })
    }

    /// Writes a new version of a fact.
    pub fn put(&mut self, key: Key, what: What, now: i64, by: u64) {
        let now = match (&key, &what) {
            (Key::Group { .. }, What::Group(state)) => self.rank(&key, state, now),
            _ => now,
        };
        let after = self.0.get(&key).map_or(i64::MIN, |known| known.at.saturating_add(1));
        self.0.insert(key, Fact { at: now.max(after), by, what });
    }

    /// The time by which a group's new state competes with states that other nodes write concurrently. It is the time that
    /// was evaluated, so that a node which finishes an old evaluation late does not undo newer ones.
    fn rank(&self, key: &Key, state: &GroupState, now: i64) -> i64 {
        // The node may be cut off. A partial result that changes no alert must not replace what others have found.
        if state.is_unsure()
            && self.group(key).map(GroupState::outcome).unwrap_or_default() == state.outcome()
        {
            return now.saturating_sub(ENTRY_TTL / 2);
        }
        match state.rules.iter().map(|rule| rule.evaluated_at).fold(state.evaluated_at, i64::max) {
            0 => now,
            at if state.is_partial() => at,
            at => at.saturating_add(COMPLETE_LEAD),
        }
    }

    /// Merges facts from another node. Returns whether any of them was new.
    pub fn learn(&mut self, theirs: impl IntoIterator<Item = (Key, Fact)>) -> bool {
        lww::merge(&mut self.0, theirs)
    }

    /// The facts that are missing from `theirs`, or newer than the ones in it.
    pub fn news<'t>(&self, theirs: impl IntoIterator<Item = (&'t Key, &'t Fact)>) -> Vec<(Key, Fact)> {
        lww::delta(&self.0, theirs)
    }

    /// Removes expired facts.
    pub fn forget(&mut self, now: i64) {
        self.0.retain(|_, fact| match &fact.what {
            What::Silence(silence) => now.saturating_sub(silence.ends_at) <= ENDED_SILENCE_TTL,
            What::Late(_) => now.saturating_sub(fact.at) <= late::KNOWN_FOR,
            _ => now.saturating_sub(fact.at) <= ENTRY_TTL,
        });
        self.limit_ended_silences(now);
    }

    /// Keeps each tenant's most recently ended silences. All nodes choose the same ones.
    fn limit_ended_silences(&mut self, now: i64) {
        let ended = self.0.iter().filter_map(|(key, fact)| match &fact.what {
            What::Silence(silence) if silence.ends_at <= now => {
                Some((silence.ends_at, key, silence_bytes(silence)))
            }
            _ => None,
        });
        let mut ended: Vec<_> = ended.collect();
        ended.sort_unstable();
        let (mut totals, mut excess) = (BTreeMap::<&str, usize>::new(), Vec::new());
        for (_, key, bytes) in ended.into_iter().rev() {
            let total = totals.entry(key.tenant()).or_default();
            *total += bytes;
            if *total > ENDED_SILENCE_BYTES_MAX {
                excess.push(key.clone());
            }
        }
        for key in excess {
            self.0.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::Strategy;
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::{ENDED_SILENCE_TTL, Fact, Facts, Key, Told, What};
    use crate::SECOND;
    use crate::evaluate::{Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::silence::Silence;
    use crate::state::{GroupState, Health, RuleState};

    /// Facts with the same time and writer have the same value.
    fn facts() -> impl Strategy<Value = Facts> {
        let fact = ("[ab]", 0..3_i64, 0..2_u64).prop_map(|(receiver, at, by)| {
            let key = Key::Told { tenant: "t".into(), receiver, group: Vec::new() };
            let what = What::Told(Told { at: at * 10 + by as i64, ..Told::default() });
            (key, Fact { at, by, what })
        });
        vec(fact, 0..6).prop_map(Facts::new)
    }

    fn both(a: &Facts, b: &Facts) -> Facts {
        Facts::new(a.iter().chain(b.iter()).map(|(key, fact)| (key.clone(), fact.clone())))
    }

    proptest! {
        #[test]
        fn merging_alert_state_is_order_independent(a in facts(), b in facts(), c in facts()) {
            prop_assert_eq!(both(&a, &b), both(&b, &a));
            prop_assert_eq!(both(&both(&a, &b), &c), both(&a, &both(&b, &c)));
            prop_assert_eq!(both(&a, &b).digest(), both(&b, &a).digest());
        }

        #[test]
        fn applying_a_delta_equals_a_full_merge(a in facts(), b in facts()) {
            let theirs: Vec<_> = b.iter().map(|(key, fact)| (key.clone(), fact.clone())).collect();
            let mut told = b.clone();
            let is_new = told.learn(a.news(b.iter()));
            prop_assert_eq!(&told, &both(&a, &b));
            prop_assert_eq!(is_new, told != b);
            prop_assert!(!told.learn(theirs));
        }
    }

    #[test]
    fn a_later_write_wins_regardless_of_the_clock() {
        let key = Key::Silence { tenant: "t".into(), id: "1".into() };
        let silence = |ends_at| What::Silence(Silence { ends_at, ..Silence::default() });
        let mut facts = Facts::default();
        facts.put(key.clone(), silence(5), 100, 1);
        facts.put(key.clone(), silence(6), 50, 1);
        assert_eq!(facts.get(&key), Some(&Fact { at: 101, by: 1, what: silence(6) }));
        facts.forget(6 + ENDED_SILENCE_TTL);
        assert_eq!(facts.silences("t").count(), 1);
        facts.forget(7 + ENDED_SILENCE_TTL);
        assert!(facts.is_empty());
    }

    #[test]
    fn a_partial_evaluation_does_not_overwrite_a_concurrent_complete_one() {
        let key = Key::Group { tenant: "t".into(), namespace: "n".into(), group: "g".into() };
        let put = |facts: &Facts, health, now| {
            let (mut facts, rules) = (facts.clone(), vec![RuleState { health, ..RuleState::default() }]);
            facts.put(key.clone(), What::Group(GroupState { rules, ..GroupState::default() }), now, 1);
            facts
        };
        let common = put(&Facts::default(), Health::Good, 100);
        let (sure, unsure) = (put(&common, Health::Good, 200), put(&common, Health::Unsure, 300));
        assert_eq!((both(&sure, &unsure), both(&common, &unsure)), (sure, unsure));
    }

    #[test]
    fn a_later_evaluation_and_then_a_complete_result_wins_whenever_it_was_written() {
        let key = Key::Group { tenant: "t".into(), namespace: "n".into(), group: "g".into() };
        let written = |evaluated: i64, health, written: i64| {
            let (evaluated_at, mut facts) = (evaluated * SECOND, Facts::default());
            let mut rule = RuleState { health, evaluated_at, ..RuleState::default() };
            let samples = vec![Sample { labels: Default::default(), value: 1.0 }];
            evaluate((&Group::default(), &Rule::default()), &mut rule.alerts, samples, evaluated_at, "")
                .unwrap();
            let state = GroupState { evaluated_at, rules: vec![rule], ..GroupState::default() };
            facts.put(key.clone(), What::Group(state), written * SECOND, 1);
            facts
        };
        let complete = written(10, Health::Good, 11);
        assert_eq!(both(&complete, &written(5, Health::Good, 30)), complete);
        assert_eq!(both(&complete, &written(10, Health::Unsure, 30)), complete);
        let later = written(15, Health::Unsure, 16);
        assert_eq!(both(&complete, &later), later);
    }

    #[test]
    fn ended_silences_are_limited_for_each_tenant_and_live_ones_are_not() {
        let mut facts = Facts::default();
        let mut add = |tenant: &str, id: i64, ends_at: i64| {
            let silence = Silence { ends_at, comment: "x".repeat(500_000), ..Default::default() };
            facts.put(
                Key::Silence { tenant: tenant.into(), id: id.to_string() },
                What::Silence(silence),
                0,
                1,
            );
        };
        add("b", 0, 1);
        (1..=9).for_each(|id| add("a", id, if id == 1 { 200 } else { id }));
        facts.forget(100);
        let ids = |tenant| facts.silences(tenant).map(|(id, _)| id).collect::<Vec<_>>();
        assert_eq!((ids("a"), ids("b")), (vec!["1", "6", "7", "8", "9"], vec!["0"]));
    }
}
