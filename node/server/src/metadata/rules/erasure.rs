//! Removes the text of deleted lines from the state of alerts. It does no I/O.
//!
//! Each node changes its own copy, and a fact keeps its version. An erasure therefore never overwrites an evaluation or a
//! notification that another node records meanwhile, and older releases see nothing new.
//!
//! The labels of an alert identify it. If they have deleted text, the alert leaves its rule. Its copies in the queues get
//! placeholders instead, so that receivers still get its notifications and its resolution.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_ruler::evaluate::{Alert, Alerts, Proof};
use grapevine_ruler::facts::{Fact, Facts, Key, What};
use grapevine_ruler::queue::QueueId;
use grapevine_ruler::{Labels, fingerprint};

/// Stands for deleted text.
pub(crate) const PLACEHOLDER: &str = "[deleted]";
/// The only annotation of an alert whose labels had deleted text.
const SUMMARY: &str = "The log lines of this alert were deleted";

/// The parts of one alert that came from deleted lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletedText {
    /// The names of labels. Annotations and the query for the lines are made from labels, so they go with them.
    pub(crate) labels: BTreeSet<String>,
    /// The annotations to replace.
    pub(crate) annotations: Labels,
    /// The times of attached lines, ns.
    pub(crate) lines: BTreeSet<i64>,
}

impl DeletedText {
    pub(crate) fn is_empty(&self) -> bool {
        *self == DeletedText::default()
    }

    /// The alert without these parts.
    pub(crate) fn removed_from(&self, alert: &Alert) -> Alert {
        let mut alert: Alert = alert.clone();
        alert.proof.lines.retain(|line| !self.lines.contains(&line.at));
        for (name, text) in &mut alert.annotations {
            self.annotations.get(name).into_iter().for_each(|new| text.clone_from(new));
        }

        if !self.labels.is_empty() {
            let deleted = alert.labels.iter_mut().filter(|(name, _)| self.labels.contains(*name));
            deleted.for_each(|(_, value)| *value = PLACEHOLDER.to_owned());
            alert.annotations = Labels::from([("summary".to_owned(), SUMMARY.to_owned())]);
            alert.series.clear();
            alert.proof = Proof::default();
        }
        alert
    }
}

/// Identifies the copies of an alert, and tells them from a later alert with the same labels.
pub(crate) fn identity(tenant: &str, alert: &Alert) -> u64 {
    fingerprint(&(tenant, &alert.labels, alert.active_at))
}

/// What must leave the state of alerts. It has only hashes of the deleted text.
#[derive(Debug, Default)]
pub(crate) struct Erasure {
    /// By [`identity`].
    alerts: BTreeMap<u64, DeletedText>,
    /// The fingerprints of the labels of streams that had late lines.
    streams: BTreeSet<u64>,
    /// The fingerprints of the tenant and the labels of groups of notifications, which are part of their keys.
    groups: BTreeSet<u64>,
}

/// New values of facts. `None` removes one.
type Changes = BTreeMap<Key, Option<Fact>>;

impl Erasure {
    pub(crate) fn is_empty(&self) -> bool {
        self.alerts.is_empty() && self.streams.is_empty() && self.groups.is_empty()
    }

    pub(crate) fn add_alert(&mut self, identity: u64, text: DeletedText) {
        let known: &mut DeletedText = self.alerts.entry(identity).or_default();

        known.labels.extend(text.labels);
        known.annotations.extend(text.annotations);
        known.lines.extend(text.lines);
    }

    pub(crate) fn add_stream(&mut self, labels: &Labels) {
        self.streams.insert(fingerprint(labels));
    }

    /// Adds the groups of notifications of a tenant that have changed since a time (ns), and that no alert needs.
    pub(crate) fn add_unused_groups(&mut self, facts: &Facts, tenant: &str, since: i64) {
        for (key, fact) in facts.iter().filter(|(key, fact)| key.tenant() == tenant && fact.at >= since) {
            if let (Key::Told { group, .. }, What::Told(_)) = (key, &fact.what)
                && regrouping(facts, key).is_some()
            {
                self.groups.insert(fingerprint(&(tenant, group)));
            }
        }
    }

    pub(crate) fn extend(&mut self, other: Erasure) {
        other.alerts.into_iter().for_each(|(identity, text)| self.add_alert(identity, text));
        self.streams.extend(other.streams);
        self.groups.extend(other.groups);
    }

    /// An alert without its deleted text, if it has any.
    pub(crate) fn redacted(&self, tenant: &str, alert: &Alert) -> Option<Alert> {
        let redacted: Alert = self.alerts.get(&identity(tenant, alert))?.removed_from(alert);

        // The value is not compared, since it may be NaN.
        ((&redacted.labels, &redacted.annotations, &redacted.proof)
            != (&alert.labels, &alert.annotations, &alert.proof))
            .then_some(redacted)
    }

    pub(crate) fn apply(&self, facts: &mut Facts) {
        replace(facts, self.without_text(facts));
        replace(facts, self.without_group_labels(facts));
    }

    fn without_text(&self, facts: &Facts) -> Changes {
        let mut changes = Changes::new();

        for (key, fact) in facts.iter() {
            match &fact.what {
                what if what.alerts().any(|alert| self.redacted(key.tenant(), alert).is_some()) => {
                    let what = self.redacted_value(key.tenant(), what.clone());
                    changes.insert(key.clone(), Some(Fact { what, ..*fact }));
                    changes.extend(self.renamed_in_record(facts, key, &fact.what));
                }
                What::Late(late) if late.iter().any(|late| self.has_stream(late.labels.as_ref())) => {
                    let mut late = late.clone();
                    let deleted = late.iter_mut().filter(|late| self.has_stream(late.labels.as_ref()));
                    deleted.for_each(|late| late.labels = None);
                    changes.insert(key.clone(), Some(Fact { what: What::Late(late), ..*fact }));
                }
                _ => {}
            }
        }
        changes
    }

    fn has_stream(&self, labels: Option<&Labels>) -> bool {
        !self.streams.is_empty() && labels.is_some_and(|labels| self.streams.contains(&fingerprint(labels)))
    }

    fn redacted_value(&self, tenant: &str, mut what: What) -> What {
        let redact = |alert: Alert| self.redacted(tenant, &alert).unwrap_or(alert);
        let redact_all = |alerts: &mut Alerts, keeps_placeholders: bool| {
            for (labels, alert) in std::mem::take(alerts) {
                let alert = redact(alert);
                if keeps_placeholders || alert.labels == labels {
                    alerts.insert(alert.labels.clone(), alert);
                }
            }
        };

        match &mut what {
            What::Group(state) => state.rules.iter_mut().for_each(|rule| redact_all(&mut rule.alerts, false)),
            What::Backlog(alerts) => *alerts = std::mem::take(alerts).into_iter().map(redact).collect(),
            What::Queue(queue) => {
                queue.notifications.iter_mut().for_each(|queued| redact_all(&mut queued.alerts, true));
                redact_all(&mut queue.open, true);
            }
            _ => {}
        }
        what
    }

    /// The record of the notifications of a queue, with the new identities of the alerts that get placeholders.
    fn renamed_in_record(&self, facts: &Facts, key: &Key, queue: &What) -> Option<(Key, Option<Fact>)> {
        let Key::Queue { tenant, receiver, group } = key else { return None };
        let key = QueueId { tenant, destination: receiver, group }.told_key();
        let mut fact: Fact = facts.get(&key)?.clone();
        let What::Told(told) = &mut fact.what else { return None };

        for old in queue.alerts() {
            let Some(new) = self.redacted(key.tenant(), old) else { continue };
            if told.firing.remove(&old.fingerprint()) {
                told.firing.insert(new.fingerprint());
            }
            if told.resolved.remove(&old.episode()) {
                told.resolved.insert(new.episode());
            }
        }
        Some((key, Some(fact)))
    }

    fn without_group_labels(&self, facts: &Facts) -> Changes {
        let mut changes = Changes::new();

        for (key, fact) in facts.iter().filter(|_| !self.groups.is_empty()) {
            let (Key::Told { tenant, receiver, group }, What::Told(_)) = (key, &fact.what) else { continue };
            if !self.groups.contains(&fingerprint(&(tenant.as_str(), group))) {
                continue;
            }
            let Some(regrouping) = regrouping(facts, key) else { continue };

            let id = QueueId { tenant, destination: receiver, group };
            for key_of in [QueueId::told_key, QueueId::key] {
                if let Regrouping::Rename(new) = &regrouping
                    && let Some(fact) = facts.get(&key_of(&id))
                    && let new = key_of(&QueueId { group: new, ..id })
                    && facts.get(&new).is_none_or(|known| (known.at, known.by) < (fact.at, fact.by))
                {
                    changes.insert(new, Some(fact.clone()));
                }
                changes.insert(key_of(&id), None);
            }
        }
        changes
    }
}

/// How the labels of a group of notifications leave its keys.
enum Regrouping {
    /// It has no alerts, so nothing depends on its record.
    Remove,
    /// Its queue has only alerts with placeholders, and gets these labels.
    Rename(Vec<(String, String)>),
}

/// `key` is that of a record of notifications. Returns `None` if its labels have no text from lines, or an alert still has them.
fn regrouping(facts: &Facts, key: &Key) -> Option<Regrouping> {
    let Key::Told { tenant, receiver, group } = key else { return None };
    let from_lines = || group.iter().filter(|(name, _)| name != "alertname");
    from_lines().next()?;

    let is_member = |alert: &Alert| from_lines().all(|(name, value)| alert.labels.get(name) == Some(value));
    let is_live: bool =
        facts.groups().filter(|([owner, ..], _)| owner == tenant).any(|([_, namespace, name], state)| {
            let mut complaints =
                state.rules.iter().filter_map(|rule| rule.complaint((namespace, name), state.evaluated_at));
            state.alerts().any(is_member) || complaints.any(|alert| is_member(&alert))
        });
    if is_live {
        return None;
    }

    let queued: Vec<&Alert> =
        QueueId { tenant, destination: receiver, group }.queue(facts).alerts().collect();
    if queued.is_empty() {
        return Some(Regrouping::Remove);
    }

    // Each group keeps a queue of its own, and all nodes choose the same name for it.
    let placeholder = format!("[deleted {:08x}]", fingerprint(group) as u32);
    let mut renamed: Vec<(String, String)> = group.clone();
    for (name, value) in renamed.iter_mut().filter(|(_, value)| !value.starts_with("[deleted ")) {
        if queued.iter().all(|alert| alert.labels.get(name).is_some_and(|own| own == PLACEHOLDER)) {
            value.clone_from(&placeholder);
        }
    }
    (renamed != *group).then_some(Regrouping::Rename(renamed))
}

/// Replaces facts whatever their versions are.
fn replace(facts: &mut Facts, changes: Changes) {
    if changes.is_empty() {
        return;
    }

    let kept = facts.iter().filter(|(key, _)| !changes.contains_key(key));
    let kept = Vec::from_iter(kept.map(|(key, fact)| (key.clone(), fact.clone())));
    *facts =
        Facts::new(kept.into_iter().chain(changes.into_iter().filter_map(|(key, fact)| Some((key, fact?)))));
}
