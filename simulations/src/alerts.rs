//! Checks alerting under faults: lines that must cause notifications, an outbox that records them, and the invariants.
//!
//! Each alarm is one log line and one alert. After all faults have ended, the receiver must have been notified once
//! that it fires and once that it is resolved, whichever nodes failed. A duplicate is allowed only if the node that
//! sent the first copy had a fault at that time, since it may have been unable to replicate the record of it.
//!
//! A *short alarm* has a window as long as its interval, and its line arrives late. It must be notified at least once.
//! The *constant alarm* fires throughout, and must not be repeated. The receiver is unavailable from time to time.
//!
//! With `expect.new_errors`, an alarm is a new error of a service whose name is its number. The constant one is a usual error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use grapevine_ruler::evaluate::Phase;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::late::LABEL;
use grapevine_ruler::new_errors;
use grapevine_server::ruler::notifications::outbox::{Mail, Outbox, Post, SendError};
use serde::Deserialize;

use crate::findings::{self, Announcement};
use crate::invariant::Invariant::{
    AlertDelivery, AlertLatency, AlertNoDuplicates, AlertTimers, Coverage, NoFalseAlarm, RuleEvaluation,
};
use crate::member::Nodes;
use crate::scenario::format::Expect;
use crate::{det, trace};

/// The rule group in the API's format. An alarm fires after 30 seconds and is resolved after two minutes.
pub const RULES: &str = "name: alarms\ninterval: 5s\nrules:\n- alert: Alarm\n  expr: sum by (alarm) \
                         (count_over_time({job=\"alarms\"} | logfmt alarm [2m])) > 0\n  for: 30s\n";
/// The group for the short alarms and the constant one.
pub(crate) const MORE_RULES: &str = "name: more\ninterval: 5s\nrules:\n- alert: Short\n  expr: sum by (alarm) \
                                     (count_over_time({job=\"short\"} | logfmt alarm [5s])) > 0\n\
                                     - alert: Constant\n  expr: vector(1)\n  labels: {alarm: '999999'}\n";
/// The number of the constant alarm. Short alarms have higher numbers.
pub(crate) const CONSTANT: u64 = 999_999;
/// The number that stands for the daily summary.
pub(crate) const SUMMARY: u64 = CONSTANT - 1;
/// The receivers file: each alarm is its own group, and changes are sent at once.
pub const RECEIVERS: &str =
    "group_by = ['alarm']\ngroup_interval = '1s'\n\n[receivers.people]\nwebhook = 'http://people.invalid/'\n";
/// For this long before and after a node's fault, the other nodes may miss what it did.
const UNHEARD: Duration = Duration::from_secs(1);
/// For this long after its fault, a node may still receive an outdated state of alerts.
const UNTOLD: Duration = Duration::from_secs(90);

/// Whether the alarm of a scenario with new errors is a unit that fails, and whose success must be notified too.
pub(crate) fn has_failed_unit(alarm: u64) -> bool {
    alarm.is_multiple_of(4)
}

/// The record of all alarms. It survives node crashes and is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Alerts(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// Alarms whose lines were acknowledged.
    owed: BTreeMap<u64, Duration>,
    is_receiver_down: bool,
    /// The evaluations that were seen on any node, and when the last new one was. Each has its time and the version of its
    /// result, since a clock that is set back repeats times.
    evaluations: BTreeSet<(i64, i64)>,
    evaluated_at: Option<Duration>,
    told: BTreeMap<u64, Vec<Telling>>,
    findings: Vec<Announcement>,
    /// When each alarm became active according to each node, ns.
    since: BTreeMap<(usize, u64), i64>,
    /// The start and end of each node's faults.
    troubles: BTreeMap<usize, Vec<(Duration, Duration)>>,
}

/// A notification about an alarm.
#[derive(Clone, Copy, Debug)]
struct Telling {
    node: usize,
    at: Duration,
    fires: bool,
    /// The alert fired late, and so keeps firing beyond the end of a run.
    is_late: bool,
}

impl Known {
    fn was_unwell(&self, node: usize, at: Duration, reach: Duration) -> bool {
        let mut troubles = self.troubles.get(&node).into_iter().flatten();
        troubles.any(|(from, to)| *from <= at + UNHEARD && at <= *to + reach)
    }

    /// Checks the firing or the resolved notifications of an alarm, and describes a violation.
    fn judge(&self, alarm: u64, fires: bool, may_repeat: bool) -> Option<String> {
        let what = if fires { "fires" } else { "is resolved" };
        let all = self.told.get(&alarm).into_iter().flatten().filter(|telling| telling.fires == fires);
        let all: Vec<&Telling> = all.collect();
        let is_late = |telling: &Telling| telling.is_late;
        if all.is_empty() && !self.told.get(&alarm).into_iter().flatten().any(is_late) {
            return Some(format!("{AlertDelivery} no notification says that alarm {alarm} {what}"));
        }
        let twice =
            all.windows(2).find(|pair| !may_repeat && !self.was_unwell(pair[0].node, pair[0].at, UNHEARD))?;
        let [first, second] =
            [twice[0], twice[1]].map(|telling| format!("node {} at {:.1?}", telling.node, telling.at));
        Some(format!(
            "{AlertNoDuplicates} the receiver was notified twice that alarm {alarm} {what}: by {first}, and by {second}"
        ))
    }
}

impl Alerts {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a node has a fault now.
    pub(crate) fn note_trouble(&self, node: usize) {
        let now = det::elapsed();
        let mut known = self.known();
        let troubles = known.troubles.entry(node).or_default();
        match troubles.last_mut() {
            Some((_, to)) if *to + Duration::from_secs(1) >= now => *to = now,
            _ => troubles.push((now, now)),
        }
    }

    /// The line of an alarm was acknowledged.
    pub(crate) fn owe(&self, alarm: u64) {
        self.known().owed.insert(alarm, det::elapsed());
    }

    /// Starts or ends an outage of the receiver.
    pub(crate) fn set_receiver_down(&self, is_down: bool) {
        self.known().is_receiver_down = is_down;
    }

    /// Reports a pause between two evaluations that is longer than `limit`, once.
    pub(crate) fn stall(&self, limit: Duration) -> Option<String> {
        let since = self.known().evaluated_at.take_if(|at| det::elapsed() - *at > limit)?;
        Some(format!("{RuleEvaluation} no rule was evaluated for {limit:?} after {since:.1?}"))
    }

    /// The outbox for a node's notifications.
    pub fn outbox(&self, node: usize) -> Arc<dyn Outbox> {
        Arc::new(Remembers { alerts: self.clone(), node })
    }

    /// Checks each node's state. An alarm that a node knows as active must not restart its `for` timer, whichever node
    /// evaluates it.
    pub fn look(&self, nodes: &Nodes) -> Vec<String> {
        let now = det::elapsed();
        let mut wrong = Vec::new();
        for (number, node) in nodes.all() {
            let active: Vec<(u64, i64)> = node.ruler.alerts().look(|facts| {
                let states = facts.iter().filter_map(|(key, fact)| match (key, &fact.what) {
                    (Key::Group { group, .. }, What::Group(state)) if group == "alarms" => {
                        Some((state, fact.at))
                    }
                    _ => None,
                });
                let states: Vec<_> = states.collect();
                let mut known = self.known();
                if states
                    .iter()
                    .any(|(state, version)| known.evaluations.insert((state.evaluated_at, *version)))
                {
                    known.evaluated_at = Some(now);
                }
                let alerts = states.into_iter().flat_map(|(state, _)| state.alerts());
                let active = alerts.filter(|alert| alert.phase != Phase::Resolved && alert.late_at == 0);
                active
                    .filter_map(|alert| Some((alert.labels.get("alarm")?.parse().ok()?, alert.active_at)))
                    .collect()
            });
            let mut known = self.known();
            for (alarm, since) in active {
                let before = known.since.insert((number, alarm), since);
                if before.is_some_and(|before| before < since) && !known.was_unwell(number, now, UNTOLD) {
                    wrong.push(format!(
                        "{AlertTimers} the `for` timer of alarm {alarm} restarted on node {number}, which knew that it was active"
                    ));
                }
            }
        }
        wrong
    }

    /// The violations in the notifications so far.
    pub fn judge(&self) -> Vec<String> {
        self.judge_by(&Expect::default())
    }

    pub(crate) fn judge_by(&self, expect: &Expect) -> Vec<String> {
        let (known, mut wrong) = (self.known(), Vec::new());
        if !expect.findings.is_empty() {
            return findings::judge(&expect.findings, &known.findings);
        }
        if expect.new_errors && known.told.contains_key(&CONSTANT) {
            wrong.push(format!("{NoFalseAlarm} a usual error was announced as new"));
        }

        for (&alarm, &acknowledged) in &known.owed {
            if expect.new_errors && has_failed_unit(alarm) {
                wrong.extend([true, false].into_iter().filter_map(|fires| known.judge(alarm, fires, false)));
                continue;
            }
            if expect.new_errors {
                wrong.extend(known.judge(alarm, true, false));
                let resolution = known.told.get(&alarm).into_iter().flatten().find(|telling| !telling.fires);
                wrong.extend(
                    resolution.map(|_| format!("{AlertDelivery} the new error {alarm} was resolved")),
                );
                continue;
            }

            let may_repeat = alarm > CONSTANT || alarm < CONSTANT && expect.alarms_may_refire;
            wrong.extend(known.judge(alarm, true, may_repeat));
            wrong.extend(known.judge(alarm, false, may_repeat).filter(|_| alarm != CONSTANT));
            let tellings = known.told.get(&alarm).map_or(&[][..], Vec::as_slice);
            if alarm != CONSTANT && tellings.iter().rfind(|one| !one.is_late).is_some_and(|last| last.fires) {
                wrong.push(format!(
                    "{AlertDelivery} the last notification says that alarm {alarm} still fires"
                ));
            }
            let delay = tellings.first().map(|first| first.at.saturating_sub(acknowledged));
            if let Some(delay) =
                delay.filter(|delay| expect.alerts_within.is_some_and(|limit| *delay > limit.0))
            {
                wrong.push(format!("{AlertLatency} alarm {alarm} was notified after {delay:.1?}"));
            }
        }
        if known.owed.is_empty() {
            wrong.push(format!("{Coverage} no alarm was acknowledged, so nothing was checked"));
        }
        wrong
    }
}

/// An outbox that records all notifications of a node.
#[derive(Debug)]
struct Remembers {
    alerts: Alerts,
    node: usize,
}

#[derive(Deserialize)]
struct Message {
    alerts: Vec<Told>,
}

#[derive(Deserialize)]
struct Told {
    status: String,
    labels: BTreeMap<String, String>,
}

#[async_trait]
impl Outbox for Remembers {
    async fn post(&self, post: Post) -> Result<(), SendError> {
        if self.alerts.known().is_receiver_down {
            return Err(SendError { is_final: false, reason: "the receiver is down".into() });
        }
        trace::event("told", self.node, &post.body);
        let broken = |error: serde_json::Error| SendError { is_final: true, reason: error.to_string() };
        let message: Message = serde_json::from_slice(&post.body).map_err(broken)?;
        let mut known = self.alerts.known();
        for Told { status, labels } in message.alerts {
            if let Some(kind) = labels.get("finding").cloned() {
                let node = labels.get("node").cloned().unwrap_or_default();
                known.findings.push(Announcement {
                    kind,
                    node,
                    at: det::elapsed(),
                    fires: status == "firing",
                });
            }
            let is_summary: bool = labels.get("alertname").is_some_and(|name| name == new_errors::SUMMARY);
            let number = labels.get("alarm").or(labels.get("service")).and_then(|alarm| alarm.parse().ok());
            if let Some(alarm) = number.or(is_summary.then_some(SUMMARY)) {
                let (fires, is_late) = (status == "firing", labels.contains_key(LABEL));
                let telling = Telling { node: self.node, at: det::elapsed(), fires, is_late };
                known.told.entry(alarm).or_default().push(telling);
            }
        }
        Ok(())
    }

    async fn mail(&self, _: Mail) -> Result<(), SendError> {
        Err(SendError { is_final: true, reason: "there is no mail here".into() })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Alerts, Telling};

    /// The violations for these notifications of alarm 1: the node, the second, and whether it fires. Node 2 had a
    /// fault from second 50 to 60.
    fn wrong(told: &[(usize, u64, bool)]) -> Vec<String> {
        let alerts = Alerts::default();
        alerts.owe(1);
        let mut known = alerts.known();
        known.troubles.insert(2, vec![(Duration::from_secs(50), Duration::from_secs(60))]);
        let telling = |(node, at, fires): &(usize, u64, bool)| Telling {
            node: *node,
            at: Duration::from_secs(*at),
            fires: *fires,
            is_late: false,
        };
        known.told.insert(1, told.iter().map(telling).collect());
        drop(known);
        alerts.judge()
    }

    #[test]
    fn what_nobody_was_told_of_or_twice_is_caught() {
        assert_eq!(wrong(&[(0, 10, true), (1, 100, false)]), [""; 0]);
        assert_eq!(wrong(&[]).len(), 2);
        assert_eq!(
            wrong(&[(0, 10, true)])[0],
            "[AlertDelivery] no notification says that alarm 1 is resolved"
        );
        assert!(wrong(&[(0, 10, false), (0, 20, true)])[0].contains("still fires"));
        let twice = wrong(&[(0, 10, true), (1, 11, true), (1, 100, false)]);
        assert!(twice.len() == 1 && twice[0].contains("notified twice"), "{twice:?}");
        assert_eq!(
            wrong(&[(2, 50, true), (1, 55, true), (1, 200, false)]),
            [""; 0],
            "it died after it had told"
        );
        assert_eq!(wrong(&[(2, 45, true), (1, 55, true), (1, 200, false)]).len(), 1, "it had time to say so");
        assert_eq!(Alerts::default().judge().len(), 1, "a run without alarms shows nothing");
    }
}
