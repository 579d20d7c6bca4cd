//! The notifications of one group of alerts that wait to be delivered to one destination.
//!
//! A queue is saved and replicated as a fact, so it survives restarts and failover.

use std::collections::BTreeMap;

use crate::evaluate::{Alert, Alerts, Phase, Proof};
use crate::facts::{Facts, Key, Notification, Queue, Told, What};
use crate::new_error_labels::RESOLUTION;
use crate::new_errors::FIRES_FOR;
use crate::notify::{CLOCK_TOLERANCE, GroupLabels, Wish, is_hidden, is_unreported, message};
use crate::{Labels, SECOND, fingerprint};

/// While a group has this many notifications queued, further changes are collected for a single one.
const NOTIFICATIONS_MAX: usize = 16;
/// A notification with more alerts than its service can show is split into at most this many.
const PARTS_MAX: usize = 10;
/// How long an alert that has disappeared may take to come back before it counts as resolved, ns.
const MISSING_MAX: i64 = 30 * SECOND;
/// The longest pause between two notifications of alerts that are sent once, ns. Each is about another service.
const ONCE_INTERVAL_MAX: i64 = 60 * SECOND;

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
    /// The key of the queue.
    pub fn key(&self) -> Key {
        let (tenant, receiver) = (self.tenant.to_owned(), self.destination.to_owned());
        Key::Queue { tenant, receiver, group: self.group.to_vec() }
    }

    /// The key of the record of its notifications.
    pub fn told_key(&self) -> Key {
        let (tenant, receiver) = (self.tenant.to_owned(), self.destination.to_owned());
        Key::Told { tenant, receiver, group: self.group.to_vec() }
    }

    /// What the notifications for this group have said so far, including those that are still queued.
    pub fn told<'f>(&self, facts: &'f Facts) -> Option<&'f Told> {
        facts.told(&self.told_key())
    }

    /// The queue, which may be empty.
    pub fn queue<'f>(&self, facts: &'f Facts) -> &'f Queue {
        static EMPTY: Queue = Queue { notifications: Vec::new(), open: Alerts::new(), open_at: 0 };

        match facts.get(&self.key()).map(|fact| &fact.what) {
            Some(What::Queue(queue)) => queue,
            _ => &EMPTY,
        }
    }

    /// The facts for a new state of the queue. Both are always written, so that after a partition the same node's
    /// version of both wins, and `told` never claims a notification that the queue has lost.
    fn facts(&self, queue: Queue, told: Told) -> [(Key, What); 2] {
        [(self.key(), What::Queue(queue)), (self.told_key(), What::Told(told))]
    }

    /// The facts that remove the notifications with these numbers.
    pub fn remove(&self, facts: &Facts, numbers: std::ops::RangeInclusive<u64>) -> [(Key, What); 2] {
        let mut queue = self.queue(facts).clone();
        queue.notifications.retain(|queued| !numbers.contains(&queued.number));

        self.facts(queue, self.told(facts).cloned().unwrap_or_default())
    }
}

impl Facts {
    /// All queues that have notifications or open alerts.
    pub fn queues(&self) -> impl Iterator<Item = (QueueId<'_>, &Queue)> {
        self.iter().filter_map(|(key, fact)| match (key, &fact.what) {
            (Key::Queue { tenant, receiver, group }, What::Queue(queue))
                if !queue.notifications.is_empty() || !queue.open.is_empty() =>
            {
                Some((QueueId { tenant, destination: receiver, group }, queue))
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
    /// The phase of the tenant's alert with these labels, if a rule has one.
    pub phase_of: &'a dyn Fn(&Labels) -> Option<Phase>,
}

impl std::fmt::Debug for Planner<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Planner").field("wish", self.wish).field("now", &self.now).finish_non_exhaustive()
    }
}

impl Planner<'_> {
    /// The facts to write for one group, if anything changes. `live` are its firing and recently resolved alerts.
    /// `jumped` is how far the clock has jumped ahead since the last notification, in ns; that time causes no repeat.
    /// A new urgent alert does not wait for `group_interval`, and is never sent only as resolved.
    pub fn plan(
        &mut self,
        (id, queue): (QueueId<'_>, &Queue),
        live: &[&Alert],
        before: &Told,
        jumped: i64,
        is_urgent: &dyn Fn(&Alert) -> bool,
    ) -> Option<[(Key, What); 2]> {
        let is_silenced = self.is_silenced;
        let is_muted = |alert: &Alert| is_silenced(alert, self.now);
        let was_notified = |alert: &Alert| before.firing.contains(&alert.fingerprint());
        // An alert that the receiver does not know, and that ended in a silence, is never sent.
        let live = live.iter().copied().filter(|alert| {
            alert.phase != Phase::Resolved || was_notified(alert) || !is_hidden(alert, self.now, is_silenced)
        });
        let waiting = queue.open.values().filter(|alert| alert.phase == Phase::Resolved);
        let by_labels: BTreeMap<&Labels, &Alert> =
            waiting.chain(live).map(|alert| (&alert.labels, alert)).collect();
        let absent =
            queue.open.values().filter(|alert| !by_labels.contains_key(&alert.labels) && was_notified(alert));
        let (lost, missing): (Vec<Alert>, Vec<Alert>) = absent
            .filter_map(|alert| self.follow_absent(alert))
            .partition(|alert| alert.phase == Phase::Resolved);
        let alerts: Vec<&Alert> = by_labels.into_values().chain(&lost).collect();
        let queued = queue.notifications.len();
        let repeat_time = (queued == 0).then_some(self.now.saturating_sub(jumped));
        let (muted, audible): (Vec<&Alert>, Vec<&Alert>) = alerts.iter().partition(|alert| is_muted(alert));
        let mut due = message(self.wish, &audible, before, (self.now, repeat_time), is_urgent)
            .filter(|_| queued < NOTIFICATIONS_MAX);
        if let Some(due) = &mut due {
            // Their resolutions wait for the end of the silence, or until the missing alerts count as resolved.
            let owed =
                muted.iter().copied().filter(|alert| alert.phase == Phase::Resolved && was_notified(alert));
            due.told.firing.extend(owed.chain(&missing).map(Alert::fingerprint));
        }
        let told = due.as_ref().map_or(before, |due| &due.told);
        let is_open =
            |alert: &&Alert| told.firing.contains(&alert.fingerprint()) || is_unreported(alert, told);
        let open = alerts.iter().copied().filter(is_open).map(|alert| (alert, 0));
        let mut open: Vec<(&Alert, i64)> =
            open.chain(missing.iter().map(|alert| (alert, alert.kept_since))).collect();
        open.sort_by_key(|(alert, _)| &alert.labels);
        let was_set_back = told.at.saturating_sub(self.now) > CLOCK_TOLERANCE;
        let is_same = open
            .iter()
            .map(|(alert, missing_since)| (&alert.labels, alert.fired_at, alert.phase, *missing_since))
            .eq(queue
                .open
                .values()
                .map(|alert| (&alert.labels, alert.fired_at, alert.phase, alert.kept_since)));
        if due.is_none() && is_same && !was_set_back {
            return None;
        }

        let mut next = Queue { notifications: queue.notifications.clone(), ..Queue::default() };
        if let Some(due) = &due {
            let firing = due.firing.iter().map(|alert| alert.while_firing());
            let all: Vec<Alert> = firing.chain(due.resolved.iter().copied().cloned()).collect();
            self.enqueue(&mut next, &all);
        }
        if !open.is_empty() {
            next.open = keyed(open.into_iter().map(|(alert, since)| open_record(alert, since)));
            next.open_at = self.now;
        }
        Some(id.facts(next, Told { at: told.at.min(self.now), ..told.clone() }))
    }

    /// Like [`Self::plan`], for alerts that are sent once, and are resolved only if a unit has succeeded. They need a queue
    /// of their own.
    pub fn plan_once(
        &mut self,
        (id, queue): (QueueId<'_>, &Queue),
        live: &[&Alert],
        before: &Told,
    ) -> Option<[(Key, What); 2]> {
        // Unlike the time of firing, the time of the lines is the same if two nodes have fired the alert.
        let key = |alert: &Alert| fingerprint(&(&alert.labels, alert.proof.from));
        let was_sent = |alert: &Alert| before.firing.contains(&key(alert));
        let (sent, mut unsent): (Vec<&Alert>, Vec<&Alert>) = live.iter().partition(|alert| was_sent(alert));
        let (told, mut ended): (Vec<&Alert>, Vec<&Alert>) = sent
            .iter()
            .filter(|alert| alert.annotations.contains_key(RESOLUTION) && !self.wish.firing_only)
            .partition(|alert| before.resolved.contains(&key(alert)));
        for alerts in [&mut unsent, &mut ended] {
            alerts.retain(|alert| !is_hidden(alert, self.now, self.is_silenced));
        }

        let has_passed = |since: i64, wait: i64| self.now.abs_diff(since) >= wait.unsigned_abs();
        let first: i64 = unsent.iter().chain(&ended).map(|alert| alert.fired_at).min()?;
        if !has_passed(first, self.wish.rhythm.group_wait.min(FIRES_FOR / 2))
            || !has_passed(before.at, self.wish.rhythm.group_interval.min(ONCE_INTERVAL_MAX))
        {
            return None;
        }

        let mut next = queue.clone();
        self.enqueue(&mut next, &Vec::from_iter(unsent.iter().map(|alert| alert.while_firing())));

        self.enqueue(&mut next, &Vec::from_iter(ended.iter().copied().cloned()));

        let [firing, resolved] =
            [[sent, unsent], [told, ended]].map(|alerts| alerts.concat().into_iter().map(key).collect());
        Some(id.facts(next, Told { at: self.now, firing, resolved }))
    }

    /// Adds the notifications for these alerts to a queue.
    fn enqueue(&mut self, queue: &mut Queue, alerts: &[Alert]) {
        for part in alerts.chunks(self.alerts_max.max(alerts.len().div_ceil(PARTS_MAX)).max(1)) {
            self.last_number = self.last_number.saturating_add(1).max(self.now.max(0).unsigned_abs());
            let alerts = keyed(part.iter().cloned());
            queue.notifications.push(Notification { number: self.last_number, queued_at: self.now, alerts });
        }
    }

    /// What becomes of a notified alert that is neither firing nor resolved in its group. Returns `None` if it fires outside
    /// the group, because the receiver's settings have changed.
    fn follow_absent(&self, alert: &Alert) -> Option<Alert> {
        let alert = alert.clone();
        Some(match (self.phase_of)(&alert.labels) {
            Some(Phase::Firing) => return None,
            Some(Phase::Pending) => Alert { kept_since: 0, ..alert },
            _ if alert.kept_since == 0 => Alert { kept_since: self.now, ..alert },
            _ if self.now.abs_diff(alert.kept_since) < MISSING_MAX.unsigned_abs() => alert,
            _ => Alert { phase: Phase::Resolved, resolved_at: self.now, ..alert },
        })
    }
}

fn keyed(alerts: impl Iterator<Item = Alert>) -> Alerts {
    alerts.map(|alert| (alert.labels.clone(), alert)).collect()
}

/// An open alert as it is stored. `kept_since` says since when it is missing, and is 0 if it is not. A firing alert loses its
/// texts, since every destination has a copy of it for as long as it fires.
fn open_record(alert: &Alert, missing_since: i64) -> Alert {
    let alert = Alert { kept_since: missing_since, ..alert.clone() };
    match alert.phase {
        Phase::Firing => {
            Alert { annotations: Labels::new(), series: Labels::new(), proof: Proof::default(), ..alert }
        }
        _ => alert,
    }
}

/// Adds the groups that only have open alerts, so that they are planned too.
pub fn add_open_groups<'f>(
    groups: &mut BTreeMap<GroupLabels, Vec<&Alert>>,
    queues: impl Iterator<Item = (QueueId<'f>, &'f Queue)>,
) {
    for (id, queue) in queues {
        if !queue.open.is_empty() && !groups.contains_key(id.group) {
            groups.insert(id.group.to_vec(), Vec::new());
        }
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
    use crate::notify::{Rhythm, Wish, groups};
    use crate::silence::Matcher;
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
            self.notify(now, jumped, is_up);
        }

        fn notify(&mut self, now: i64, jumped: i64, is_up: bool) {
            let queue = ID.queue(&self.facts);
            let last_number = queue.notifications.iter().map(|one| one.number).max().unwrap_or(0);
            let is_silenced = &|_: &Alert, time| self.silence.contains(&time);
            let phase_of = &|labels: &Labels| self.alerts.get(labels).map(|alert| alert.phase);
            let mut planner =
                Planner { wish: &self.wish, alerts_max: 100, now, last_number, is_silenced, phase_of };
            let told = ID.told(&self.facts).cloned().unwrap_or_default();
            let live = groups(&self.wish, self.alerts.values(), &Labels::new()).into_values().flatten();
            let planned = planner.plan((ID, queue), &live.collect::<Vec<_>>(), &told, jumped, &|_| false);
            planned.into_iter().flatten().for_each(|(key, what)| self.facts.put(key, what, now, 1));
            let numbers: Vec<u64> =
                ID.queue(&self.facts).notifications.iter().map(|one| one.number).collect();
            for next in numbers.into_iter().filter(|_| is_up) {
                let alerts = ID.queue(&self.facts).notifications[0].alerts.values();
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
                prop_assert!(ID.queue(&site.facts).notifications.len() <= NOTIFICATIONS_MAX);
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

    /// A site whose receiver knows that the hosts 0 and 1 fire, and whose rule has then lost the alert of host 0.
    fn with_lost_alert() -> (Site, Alert) {
        let rhythm = Rhythm { group_interval: SECOND, ..Rhythm::default() };
        let mut site = Site { wish: Wish { rhythm, ..Wish::default() }, ..Site::default() };
        site.step(MINUTE, 0, &[0, 1], true);
        let (_, lost) = site.alerts.pop_first().unwrap();
        (site, lost)
    }

    fn phases_of_host_0(site: &Site) -> Vec<Phase> {
        site.received.iter().flatten().filter(|(host, _)| host == "0").map(|(_, phase)| *phase).collect()
    }

    #[test]
    fn an_alert_that_disappears_is_resolved_once_although_its_group_is_notified_meanwhile() {
        let (mut site, _) = with_lost_alert();
        site.step(2 * MINUTE, 0, &[1], true);
        site.step(2 * MINUTE + 29 * SECOND, 0, &[1, 2], true);
        assert_eq!((site.received.len(), phases_of_host_0(&site)), (2, vec![Phase::Firing]));
        for minute in 3..6 {
            site.step(minute * MINUTE, 0, &[1, 2], true);
            assert_eq!(phases_of_host_0(&site), [Phase::Firing, Phase::Resolved]);
        }
    }

    #[test]
    fn an_alert_that_disappears_and_comes_back_causes_no_notification() {
        let (mut site, lost) = with_lost_alert();
        site.notify(2 * MINUTE, 0, true);
        for (minute, phase) in [(3, Phase::Pending), (4, Phase::Pending), (5, Phase::Firing)] {
            site.alerts.insert(lost.labels.clone(), Alert { phase, ..lost.clone() });
            site.notify(minute * MINUTE, 0, true);
        }
        assert_eq!(site.received.len(), 1);
    }

    #[test]
    fn an_alert_that_a_receiver_no_longer_wants_is_not_reported_as_resolved() {
        let mut site = Site::default();
        site.step(MINUTE, 0, &[0], true);
        site.wish.when = Matcher::read_all("host=1").unwrap();
        (2..20).for_each(|minute| site.step(minute * MINUTE, 0, &[0], true));
        assert_eq!((site.received.len(), site.facts.queues().count()), (1, 0));
    }
}
