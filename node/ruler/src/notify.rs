//! Decides which notifications are due. As in Alertmanager, alerts with common labels form one notification, a change
//! is sent after `group_interval`, firing alerts are repeated, and an alert that was reported as firing is later
//! reported as resolved.
//!
//! The only state is the record of the last notification. Everything else is derived from the alerts, so any node can
//! take over.

use std::collections::BTreeMap;

use crate::evaluate::{Alert, Phase};
use crate::facts::Told;
use crate::silence::{Matcher, Silence};
use crate::{Labels, SECOND, urgent};

/// A time that lies further ahead than this (ns) stems from a different clock, and is not waited for.
pub(crate) const CLOCK_TOLERANCE: i64 = 5 * SECOND;

/// The value of [`Rhythm::group_by`] that puts each alert into its own group.
pub const EACH_ALONE: &str = "...";

/// The settings for grouping and repeating notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rhythm {
    /// The labels by which alerts are grouped.
    pub group_by: Vec<String>,
    /// How long a group's first notification waits for further alerts, ns.
    pub group_wait: i64,
    /// The minimum time between two notifications of a group, ns.
    pub group_interval: i64,
    /// The time after which alerts that still fire are sent again, ns.
    pub repeat_interval: i64,
}

impl Default for Rhythm {
    fn default() -> Self {
        Rhythm {
            group_by: vec!["alertname".into()],
            group_wait: 0,
            group_interval: 5 * 60 * SECOND,
            repeat_interval: 4 * 3600 * SECOND,
        }
    }
}

/// The notification settings of a receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wish {
    /// Only alerts that satisfy all these matchers are sent.
    pub when: Vec<Matcher>,
    /// Whether resolutions are omitted.
    pub firing_only: bool,
    /// Grouping and timing.
    pub rhythm: Rhythm,
}

/// A notification that is due.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Due<'a> {
    /// The alerts to report as firing, oldest first; some may be resolved by now. If this and `resolved` are empty,
    /// nothing is sent and only `told` is stored.
    pub(crate) firing: Vec<&'a Alert>,
    /// The alerts to report as resolved.
    pub(crate) resolved: Vec<&'a Alert>,
    /// The record to store for this notification.
    pub(crate) told: Told,
}

/// The labels that the alerts of one notification have in common.
pub type GroupLabels = Vec<(String, String)>;

/// Whether an alert satisfies all matchers. `external` are labels that notifications add where the alert lacks them.
pub fn matches(matchers: &[Matcher], alert: &Alert, external: &Labels) -> bool {
    let labels_for =
        |matcher: &Matcher| if alert.labels.contains_key(&matcher.name) { &alert.labels } else { external };
    matchers.iter().all(|matcher| matcher.fits(labels_for(matcher)))
}

/// Whether a silence covers an alert at a time (ns).
pub fn is_silenced(silences: &[&Silence], alert: &Alert, external: &Labels, time: i64) -> bool {
    silences.iter().any(|silence| {
        (silence.starts_at..silence.ends_at).contains(&time)
            && !silence.matchers.is_empty()
            && matches(&silence.matchers, alert, external)
    })
}

/// Whether an alert is silenced now, or was when it was resolved.
pub(crate) fn is_hidden(alert: &Alert, now: i64, is_silenced: impl Fn(&Alert, i64) -> bool) -> bool {
    is_silenced(alert, now) || alert.phase == Phase::Resolved && is_silenced(alert, alert.resolved_at)
}

/// Groups the alerts that a receiver wants.
pub fn groups<'a>(
    wish: &Wish,
    alerts: impl Iterator<Item = &'a Alert>,
    external: &Labels,
) -> BTreeMap<GroupLabels, Vec<&'a Alert>> {
    let mut groups: BTreeMap<GroupLabels, Vec<&'a Alert>> = BTreeMap::new();
    for alert in alerts.filter(|alert| alert.phase != Phase::Pending && matches(&wish.when, alert, external))
    {
        groups.entry(group_of(alert, &wish.rhythm.group_by)).or_default().push(alert);
    }
    groups
}

fn group_of(alert: &Alert, group_by: &[String]) -> GroupLabels {
    let alone = group_by.iter().any(|name| name == EACH_ALONE);
    let belongs = |(name, _): &(&String, &String)| alone || group_by.contains(name);
    alert.labels.iter().filter(belongs).map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Whether an alert was resolved before any notification named it.
pub(crate) fn is_unreported(alert: &Alert, told: &Told) -> bool {
    let id = alert.fingerprint();
    // Release 0.1.1 records fingerprints instead of episodes.
    let was_resolved = told.resolved.contains(&alert.episode())
        || told.resolved.contains(&id) && alert.resolved_at <= told.at;
    alert.phase == Phase::Resolved && !told.firing.contains(&id) && !was_resolved
}

/// The next notification for one group of alerts, if one is due. `repeat_time` is the time by which `repeat_interval`
/// is measured, or `None` if nothing is to be repeated now.
pub(crate) fn message<'a>(
    wish: &Wish,
    alerts: &[&'a Alert],
    before: &Told,
    (now, repeat_time): (i64, Option<i64>),
    is_urgent: &dyn Fn(&Alert) -> bool,
) -> Option<Due<'a>> {
    let was_firing = |alert: &&Alert| before.firing.contains(&alert.fingerprint());
    let (mut firing, all_resolved): (Vec<&Alert>, Vec<&Alert>) =
        alerts.iter().partition(|alert| alert.phase == Phase::Firing);
    let mut resolved: Vec<&Alert> = all_resolved.iter().copied().filter(was_firing).collect();
    let unreported: Vec<&Alert> =
        all_resolved.iter().copied().filter(|alert| is_unreported(alert, before)).collect();
    // Alerts that have disappeared or are silenced do not count. If they come back, they are new.
    let is_new_group = resolved.is_empty() && !firing.iter().any(was_firing);
    let rhythm = &wish.rhythm;
    let is_due = if is_new_group {
        let first = firing.iter().chain(&unreported).map(|alert| alert.fired_at).min()?;
        now >= first.saturating_add(rhythm.group_wait) || first.saturating_sub(now) > CLOCK_TOLERANCE
    } else {
        let has_changed = !firing.iter().all(was_firing)
            || !unreported.is_empty()
            || !resolved.is_empty() && (firing.is_empty() || !wish.firing_only);
        let has_passed = |time: i64, interval: i64| time.saturating_sub(before.at) >= interval;
        let is_overtaking = || {
            let urgent = Vec::from_iter(alerts.iter().copied().filter(|alert| is_urgent(alert)));
            urgent::is_due(&urgent, rhythm, before, now)
        };
        has_changed && (has_passed(now, rhythm.group_interval) || is_overtaking())
            || !firing.is_empty() && repeat_time.is_some_and(|time| has_passed(time, rhythm.repeat_interval))
    };
    if !is_due {
        // No notification reports these resolutions. They are recorded, so that an alert that fires again is a change.
        let is_unrecorded = wish.firing_only && !resolved.is_empty() && firing.iter().any(was_firing);
        return is_unrecorded.then(|| {
            let mut told = before.clone();
            resolved.iter().for_each(|alert| _ = told.firing.remove(&alert.fingerprint()));
            told.resolved = all_resolved
                .iter()
                .filter(|alert| !is_unreported(alert, before))
                .map(|alert| alert.episode())
                .collect();
            Due { firing: Vec::new(), resolved: Vec::new(), told }
        });
    }
    let mut told = Told {
        at: now,
        firing: firing.iter().map(|alert| alert.fingerprint()).collect(),
        resolved: all_resolved.iter().map(|alert| alert.episode()).collect(),
    };
    if wish.firing_only {
        resolved.clear();
        firing.extend(unreported);
    } else if is_new_group && firing.is_empty() {
        // Many receivers ignore the resolution of a group that they have not seen firing.
        told.firing = unreported.iter().map(|alert| alert.fingerprint()).collect();
        firing = unreported;
    } else {
        // An urgent alert is announced first, and its resolution follows in a later notification.
        let (urgent, others): (Vec<&Alert>, Vec<&Alert>) =
            unreported.into_iter().partition(|alert| is_urgent(alert));
        told.firing.extend(urgent.iter().map(|alert| alert.fingerprint()));
        firing.extend(urgent);
        resolved.extend(others);
    }
    firing.sort_by_key(|alert| alert.fired_at);
    Some(Due { firing, resolved, told })
}

#[cfg(test)]
mod tests {
    use super::{Rhythm, Wish, groups, is_silenced};
    use crate::evaluate::{Alert, Phase, Proof};
    use crate::facts::Facts;
    use crate::queue::{Planner, QueueId, add_open_groups};
    use crate::silence::{Matcher, Silence};
    use crate::{Labels, SECOND};

    const MINUTE: i64 = 60 * SECOND;

    fn alert(name: &str, app: &str, fired: i64, resolved: Option<i64>) -> Alert {
        let labels = [("alertname", name), ("app", app)];
        Alert {
            labels: labels.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect(),
            annotations: Labels::new(),
            value: 1.0,
            phase: if resolved.is_some() { Phase::Resolved } else { Phase::Firing },
            active_at: fired * MINUTE,
            fired_at: fired * MINUTE,
            resolved_at: resolved.unwrap_or(0) * MINUTE,
            kept_since: 0,
            late_at: 0,
            series: Labels::new(),
            proof: Proof::default(),
        }
    }

    /// Describes a notification: `+a` means firing, and `-a` resolved.
    fn describe(minute: i64, firing: &[&Alert], resolved: &[&Alert]) -> String {
        let names = |sign: char, alerts: &[&Alert]| -> String {
            alerts.iter().map(|alert| format!("{sign}{}", alert.labels["app"])).collect()
        };
        format!("{minute}{}{}", names('+', firing), names('-', resolved))
    }

    /// Fills the queues as the node does, and then empties them. Returns the notifications.
    fn plan_and_deliver(
        facts: &mut Facts,
        wish: &Wish,
        silences: &[&Silence],
        alerts: &[Alert],
        minute: i64,
    ) -> Vec<String> {
        let (now, external) = (minute * MINUTE, Labels::new());
        let is_silenced = &|alert: &Alert, time: i64| is_silenced(silences, alert, &external, time);
        let phase_of =
            &|labels: &Labels| alerts.iter().find(|alert| alert.labels == *labels).map(|alert| alert.phase);
        let mut planner = Planner { wish, alerts_max: 100, now, last_number: 0, is_silenced, phase_of };
        let mut groups = groups(wish, alerts.iter(), &external);
        add_open_groups(&mut groups, facts.queues());
        let mut delivered = Vec::new();
        for (group, live) in &groups {
            let id = QueueId { tenant: "t", destination: "r", group };
            let before = id.told(facts).cloned().unwrap_or_default();
            let planned = planner.plan((id, id.queue(facts)), live, &before, 0, &|_| false);
            planned.into_iter().flatten().for_each(|(key, what)| facts.put(key, what, now, 1));
            for notification in &id.queue(facts).notifications {
                let (mut firing, resolved): (Vec<&Alert>, Vec<&Alert>) =
                    notification.alerts.values().partition(|alert| alert.phase == Phase::Firing);
                firing.sort_by_key(|alert| alert.fired_at);
                delivered.push(describe(minute, &firing, &resolved));
            }
            id.remove(facts, 0..=u64::MAX).into_iter().for_each(|(key, what)| facts.put(key, what, now, 1));
        }
        delivered
    }

    /// Runs the planner once a minute, and returns its notifications.
    fn notification_history(
        wish: &Wish,
        silences: &[&Silence],
        minutes: i64,
        alerts: impl Fn(i64) -> Vec<Alert>,
    ) -> Vec<String> {
        let mut facts = Facts::default();
        (0..minutes)
            .flat_map(|minute| plan_and_deliver(&mut facts, wish, silences, &alerts(minute), minute))
            .collect()
    }

    fn wish(wait: i64, interval: i64, repeat: i64) -> Wish {
        let rhythm = Rhythm {
            group_wait: wait * MINUTE,
            group_interval: interval * MINUTE,
            repeat_interval: repeat * MINUTE,
            ..Rhythm::default()
        };
        Wish { rhythm, ..Wish::default() }
    }

    /// `a` fires from minute 1 to 9, and `b` from 2 to 30.
    fn two(minute: i64) -> Vec<Alert> {
        let one = |app, from: i64, to: i64| {
            (from <= minute).then(|| alert("A", app, from, (to <= minute).then_some(to)))
        };
        [one("a", 1, 9), one("b", 2, 30)].into_iter().flatten().collect()
    }

    #[test]
    fn each_change_is_notified_once_and_firing_alerts_are_repeated() {
        assert_eq!(notification_history(&wish(0, 5, 20), &[], 60, two), ["1+a", "6+a+b", "11+b-a", "30-b"]);
        assert_eq!(
            notification_history(&wish(2, 5, 8), &[], 60, two),
            ["3+a+b", "9+b-a", "17+b", "25+b", "30-b"]
        );
        let firing_only = Wish { firing_only: true, ..wish(0, 5, 60) };
        assert_eq!(notification_history(&firing_only, &[], 60, two), ["1+a", "6+a+b"]);
    }

    #[test]
    fn an_alert_that_is_resolved_before_its_first_notification_is_still_reported() {
        let short =
            |minute: i64| Vec::from_iter((minute > 0).then(|| alert("A", "a", 1, (minute > 1).then_some(2))));
        assert_eq!(notification_history(&wish(5, 5, 60), &[], 30, short), ["6+a", "11-a"]);
        let firing_only = Wish { firing_only: true, ..wish(5, 5, 60) };
        assert_eq!(notification_history(&firing_only, &[], 30, short), ["6+a"]);
        let behind = |minute| [vec![alert("A", "b", 0, None)], short(minute)].concat();
        assert_eq!(notification_history(&wish(0, 5, 60), &[], 30, behind), ["0+b", "5+b-a"]);
        let matchers = Matcher::read_all(r#"app="a""#).unwrap();
        let silence = Silence { matchers, ends_at: 3 * MINUTE, ..Silence::default() };
        assert_eq!(notification_history(&wish(0, 5, 60), &[&silence], 30, behind), ["0+b"]);
    }

    #[test]
    fn a_firing_only_receiver_gets_an_alert_that_fires_again_while_another_keeps_firing() {
        let alerts = |minute: i64| {
            let again = match minute {
                0..10 => alert("A", "a", 0, None),
                10..20 => alert("A", "a", 0, Some(10)),
                _ => alert("A", "a", 20, None),
            };
            vec![again, alert("A", "b", 0, None)]
        };
        let firing_only = Wish { firing_only: true, ..wish(0, 5, 60) };
        assert_eq!(notification_history(&firing_only, &[], 30, alerts), ["0+a+b", "20+b+a"]);
    }

    #[test]
    fn groups_are_notified_separately_and_silenced_alerts_are_not_sent() {
        let both = |_| vec![alert("A", "a", 0, None), alert("B", "b", 0, None)];
        assert_eq!(notification_history(&wish(0, 5, 60), &[], 3, both), ["0+a", "0+b"]);
        let silence = Silence {
            matchers: Matcher::read_all(r#"app="a""#).unwrap(),
            ends_at: 10 * MINUTE,
            ..Silence::default()
        };
        assert_eq!(notification_history(&wish(0, 5, 60), &[&silence], 20, both), ["0+b", "10+a"]);
        let when = Wish { when: Matcher::read_all(r#"alertname="B""#).unwrap(), ..wish(0, 5, 60) };
        assert_eq!(notification_history(&when, &[], 3, both), ["0+b"]);
        let mut together = wish(0, 5, 60);
        together.rhythm.group_by.clear();
        assert_eq!(notification_history(&together, &[], 3, both), ["0+a+b"]);
        together.rhythm.group_by = vec!["...".into()];
        assert_eq!(notification_history(&together, &[], 3, both), ["0+a", "0+b"]);
    }
}
