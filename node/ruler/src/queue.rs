//! The notifications of one group of alerts that wait to be delivered to one destination.
//!
//! A queue is saved and replicated as a fact, so it survives restarts and failover. Release 0.1.1 must be able to decode
//! every fact. A queue therefore has the form of a [`GroupState`], under a key that no release uses for a rule group:
//! each notification is a [`RuleState`] whose `identity` is its number, and the one with the number 0 holds the resolved
//! alerts that wait for the group's next notification.

use std::collections::BTreeMap;

use crate::Labels;
use crate::evaluate::{Alert, Alerts, Phase};
use crate::facts::{Facts, Key, Told, What, alert_bytes};
use crate::notify::{CLOCK_TOLERANCE, GroupLabels, Wish, is_unreported, message};
use crate::state::{GroupState, RuleState};

/// Precedes the destination in the key of a queue.
const PREFIX: &str = "\0queue ";
/// While a group has this many notifications queued, further changes are collected for a single one.
const NOTIFICATIONS_MAX: usize = 16;
/// A notification with more alerts than its service can show is split into at most this many.
const PARTS_MAX: usize = 10;
/// The number of the entry that holds the waiting resolved alerts.
const RESOLVED: u64 = 0;

/// Identifies a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId<'a> {
    /// The tenant of the alerts.
    pub tenant: &'a str,
    /// The receiver, or one of its mailboxes.
    pub destination: &'a str,
    /// The labels that the alerts have in common.
    pub group: &'a [(String, String)],
}

impl QueueId<'_> {
    fn key(&self, prefix: &str) -> Key {
        let receiver = format!("{prefix}{}", self.destination);
        Key::Told { tenant: self.tenant.to_owned(), receiver, group: self.group.to_vec() }
    }

    /// What the notifications for this group have said so far, including those that are still queued.
    pub fn told<'f>(&self, facts: &'f Facts) -> Option<&'f Told> {
        facts.told(&self.key(""))
    }

    /// The queue, which may be empty.
    pub fn queue<'f>(&self, facts: &'f Facts) -> Queue<'f> {
        Queue(facts.group(&self.key(PREFIX)).map_or(&[], |state| &state.rules))
    }

    /// The facts for a new state of the queue. Both are always written, so that after a partition the same node's
    /// version of both wins, and `told` never claims a notification that the queue has lost.
    fn facts(&self, entries: Vec<RuleState>, told: Told) -> [(Key, What); 2] {
        let state = GroupState { rules: entries, ..GroupState::default() };
        [(self.key(PREFIX), What::Group(state)), (self.key(""), What::Told(told))]
    }

    /// The facts that remove the notifications with these numbers.
    pub fn remove(&self, facts: &Facts, numbers: std::ops::RangeInclusive<u64>) -> [(Key, What); 2] {
        let stays = |entry: &&RuleState| entry.identity == RESOLVED || !numbers.contains(&entry.identity);
        let entries = self.queue(facts).0.iter().filter(stays).cloned().collect();
        self.facts(entries, self.told(facts).cloned().unwrap_or_default())
    }
}

/// The content of a queue.
#[derive(Clone, Copy, Debug)]
pub struct Queue<'f>(&'f [RuleState]);

/// A queued notification.
#[derive(Clone, Copy, Debug)]
pub struct Notification<'f> {
    /// Orders the notifications of a destination.
    pub number: u64,
    /// When it was queued, ns.
    pub queued_at: i64,
    /// Its alerts, firing and resolved.
    pub alerts: &'f Alerts,
}

impl Notification<'_> {
    /// Its approximate size in bytes.
    pub fn bytes(&self) -> usize {
        self.alerts.values().map(alert_bytes).sum()
    }
}

impl<'f> Queue<'f> {
    /// The notifications, oldest first.
    pub fn notifications(self) -> impl Iterator<Item = Notification<'f>> {
        let entries = self.0.iter().filter(|entry| entry.identity != RESOLVED);
        entries.map(|entry| Notification {
            number: entry.identity,
            queued_at: entry.evaluated_at,
            alerts: &entry.alerts,
        })
    }

    fn resolved(self) -> impl Iterator<Item = &'f Alert> {
        self.0.iter().filter(|entry| entry.identity == RESOLVED).flat_map(|entry| entry.alerts.values())
    }
}

impl Facts {
    /// All queues that are not empty.
    pub fn queues(&self) -> impl Iterator<Item = (QueueId<'_>, Queue<'_>)> {
        self.iter().filter_map(|(key, fact)| match (key, &fact.what) {
            (Key::Told { tenant, receiver, group }, What::Group(state)) if !state.rules.is_empty() => {
                let destination = receiver.strip_prefix(PREFIX)?;
                Some((QueueId { tenant, destination, group }, Queue(&state.rules)))
            }
            _ => None,
        })
    }
}

/// Fills the queues of one destination.
pub struct Planner<'a> {
    /// How the destination groups and repeats.
    pub wish: &'a Wish,
    /// The most alerts that one notification can show.
    pub alerts_max: usize,
    /// The wall clock, ns.
    pub now: i64,
    /// The highest number of a queued notification.
    pub last_number: u64,
    /// Whether a silence covers an alert at a time (ns).
    pub is_silenced: &'a dyn Fn(&Alert, i64) -> bool,
}

impl std::fmt::Debug for Planner<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Planner").field("wish", self.wish).field("now", &self.now).finish_non_exhaustive()
    }
}

impl Planner<'_> {
    /// The facts to write for one group, if anything changes. `live` are its firing and recently resolved alerts.
    /// `jumped` is how far the clock has jumped ahead since the last notification, in ns; that time causes no repeat.
    pub fn plan(
        &mut self,
        (id, queue): (QueueId<'_>, Queue<'_>),
        live: &[&Alert],
        before: &Told,
        jumped: i64,
    ) -> Option<[(Key, What); 2]> {
        let is_silenced = self.is_silenced;
        let is_muted = |alert: &Alert| is_silenced(alert, self.now);
        let was_notified = |alert: &Alert| before.firing.contains(&alert.fingerprint());
        // An alert that the receiver does not know, and that ended in a silence, is never sent.
        let live = live.iter().copied().filter(|alert| {
            let is_hidden =
                alert.phase == Phase::Resolved && (is_muted(alert) || is_silenced(alert, alert.resolved_at));
            !is_hidden || was_notified(alert)
        });
        let by_labels = queue.resolved().chain(live).map(|alert| (&alert.labels, alert));
        let alerts: Vec<&Alert> = by_labels.collect::<BTreeMap<&Labels, _>>().into_values().collect();
        let queued = queue.notifications().count();
        let repeat_time = (queued == 0).then_some(self.now.saturating_sub(jumped));
        let (muted, audible): (Vec<&Alert>, Vec<&Alert>) = alerts.iter().partition(|alert| is_muted(alert));
        let mut due = message(self.wish, &audible, before, self.now, repeat_time)
            .filter(|_| queued < NOTIFICATIONS_MAX);
        if let Some(due) = &mut due {
            // Their resolutions wait for the end of the silence.
            let owed = muted.iter().filter(|alert| alert.phase == Phase::Resolved && was_notified(alert));
            due.told.firing.extend(owed.map(|alert| alert.fingerprint()));
        }
        let told = due.as_ref().map_or(before, |due| &due.told);
        let waits = |alert: &&Alert| {
            alert.phase == Phase::Resolved && told.firing.contains(&alert.fingerprint())
                || is_unreported(alert, told)
        };
        let resolved: Vec<&Alert> = alerts.iter().copied().filter(waits).collect();
        let was_set_back = told.at.saturating_sub(self.now) > CLOCK_TOLERANCE;
        let is_same = resolved.iter().map(|alert| alert.episode()).eq(queue.resolved().map(Alert::episode));
        if due.is_none() && is_same && !was_set_back {
            return None;
        }

        let mut entries: Vec<RuleState> =
            queue.0.iter().filter(|entry| entry.identity != RESOLVED).cloned().collect();
        if let Some(due) = &due {
            let firing = due.firing.iter().map(|alert| alert.while_firing());
            let all: Vec<Alert> = firing.chain(due.resolved.iter().copied().cloned()).collect();
            for part in all.chunks(self.alerts_max.max(all.len().div_ceil(PARTS_MAX)).max(1)) {
                self.last_number = self.last_number.saturating_add(1).max(self.now.max(0).unsigned_abs());
                entries.push(self.entry(self.last_number, part.iter()));
            }
        }
        if !resolved.is_empty() {
            entries.push(self.entry(RESOLVED, resolved.into_iter()));
        }
        Some(id.facts(entries, Told { at: told.at.min(self.now), ..told.clone() }))
    }

    fn entry<'a>(&self, number: u64, alerts: impl Iterator<Item = &'a Alert>) -> RuleState {
        let alerts = alerts.map(|alert| (alert.labels.clone(), alert.clone())).collect();
        RuleState { identity: number, evaluated_at: self.now, alerts, ..RuleState::default() }
    }
}

/// Adds the groups that only have resolved alerts waiting, so that they are planned too.
pub fn add_waiting_groups<'f>(
    groups: &mut BTreeMap<GroupLabels, Vec<&Alert>>,
    queues: impl Iterator<Item = (QueueId<'f>, Queue<'f>)>,
) {
    for (id, _) in queues.filter(|(_, queue)| queue.resolved().next().is_some()) {
        groups.entry(id.group.to_vec()).or_default();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::any;
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::{NOTIFICATIONS_MAX, Planner, QueueId};
    use crate::evaluate::{Alert, Alerts, Phase, Sample, evaluate};
    use crate::facts::Facts;
    use crate::group::{Group, Rule};
    use crate::notify::{Rhythm, Wish};
    use crate::{Labels, SECOND};

    const MINUTE: i64 = 60 * SECOND;
    const ID: QueueId<'static> = QueueId { tenant: "t", destination: "r", group: &[] };

    /// One rule and one receiver.
    #[derive(Default)]
    struct Site {
        wish: Wish,
        alerts: Alerts,
        facts: Facts,
        silence: std::ops::Range<i64>,
        /// The hosts and their states in each delivered notification.
        received: Vec<Vec<(String, Phase)>>,
    }

    impl Site {
        fn step(&mut self, now: i64, jumped: i64, hosts: &[usize], is_up: bool) {
            let sample = |host: &usize| Sample {
                labels: Labels::from([("host".into(), host.to_string())]),
                value: 1.0,
            };
            let rule = Rule { alert: "A".into(), ..Rule::default() };
            evaluate(
                (&Group::default(), &rule),
                &mut self.alerts,
                hosts.iter().map(sample).collect(),
                now,
                "",
            )
            .unwrap();
            let queue = ID.queue(&self.facts);
            let last_number = queue.notifications().map(|one| one.number).max().unwrap_or(0);
            let is_silenced = &|_: &Alert, time| self.silence.contains(&time);
            let mut planner = Planner { wish: &self.wish, alerts_max: 100, now, last_number, is_silenced };
            let told = ID.told(&self.facts).cloned().unwrap_or_default();
            let planned = planner.plan((ID, queue), &self.alerts.values().collect::<Vec<_>>(), &told, jumped);
            planned.into_iter().flatten().for_each(|(key, what)| self.facts.put(key, what, now, 1));
            let numbers: Vec<u64> = ID.queue(&self.facts).notifications().map(|one| one.number).collect();
            for next in numbers.into_iter().filter(|_| is_up) {
                let alerts = ID.queue(&self.facts).notifications().next().unwrap().alerts.values();
                self.received.push(alerts.map(|alert| (alert.labels["host"].clone(), alert.phase)).collect());
                ID.remove(&self.facts, next..=next)
                    .into_iter()
                    .for_each(|(key, what)| self.facts.put(key, what, now, 1));
            }
        }
    }

    proptest! {
        #[test]
        fn every_alert_is_delivered_and_then_resolved_whatever_the_outages_and_intervals(
            minutes in vec((any::<[bool; 3]>(), 0..10), 1..80), wait in 0..30_i64, interval in 0..60_i64, firing_only: bool
        ) {
            let rhythm = Rhythm { group_wait: wait * MINUTE, group_interval: interval * MINUTE, ..Rhythm::default() };
            let mut site = Site { wish: Wish { rhythm, firing_only, ..Wish::default() }, ..Site::default() };
            for minute in 0..250 {
                let (active, luck) = minutes.get(minute).copied().unwrap_or_default();
                let hosts: Vec<usize> = (0..3).filter(|host| active[*host]).collect();
                site.step((minute as i64 + 1) * MINUTE, 0, &hosts, luck == 0);
                prop_assert!(ID.queue(&site.facts).notifications().count() <= NOTIFICATIONS_MAX);
            }
            let last: BTreeMap<String, Phase> = site.received.iter().flatten().cloned().collect();
            let fired = (0..3).filter(|host| minutes.iter().any(|(active, _)| active[*host]));
            let phase = if firing_only { Phase::Firing } else { Phase::Resolved };
            prop_assert_eq!(last, fired.map(|host| (host.to_string(), phase)).collect());
            prop_assert_eq!(site.facts.queues().count(), 0);
        }
    }

    #[test]
    fn a_resolution_during_a_silence_is_sent_at_its_end_and_the_next_incident_is_notified() {
        for (firing_only, minutes) in [(false, 20), (false, 90), (true, 20), (true, 90)] {
            let wish = Wish { firing_only, ..Wish::default() };
            let mut site = Site { wish, silence: 2 * MINUTE..minutes * MINUTE, ..Site::default() };
            for minute in 1..minutes + 12 {
                let hosts: &[usize] = match minute {
                    1..10 => &[0],
                    10..15 => &[1],
                    _ if minute >= minutes + 10 => &[0],
                    _ => &[],
                };
                site.step(minute * MINUTE, 0, hosts, true);
                assert!(minute >= minutes || site.received.len() == 1);
            }
            let phases: &[Phase] = match firing_only {
                true => &[Phase::Firing, Phase::Firing],
                false => &[Phase::Firing, Phase::Resolved, Phase::Firing],
            };
            let expected: Vec<_> = phases.iter().map(|phase| vec![("0".to_owned(), *phase)]).collect();
            assert_eq!(site.received, expected);
        }
    }

    #[test]
    fn clock_jumps_neither_repeat_a_notification_nor_delay_the_next_change() {
        let (mut site, day) = (Site::default(), 24 * 60 * MINUTE);
        site.step(9 * day, 0, &[0], true);
        site.step(10 * day, day, &[0], true);
        site.step(day, 0, &[0], true);
        assert_eq!(site.received.len(), 1);
        site.step(day + 5 * MINUTE, 0, &[0, 1], true);
        assert_eq!(site.received.len(), 2);
        site.step(2 * day, 0, &[0, 1], true);
        assert_eq!(site.received.len(), 3, "real time still causes a repeat");
    }
}
