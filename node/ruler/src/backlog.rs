//! The alerts of a rule group that an unreachable Alertmanager has not received.
//!
//! A backlog is saved and replicated as a fact, so it survives restarts and failover.

use crate::evaluate::Alert;
use crate::facts::{Facts, Key, What, alert_bytes};

/// The most bytes of alerts in one backlog. Every node keeps them in memory and on disk.
const BYTES_MAX: usize = 8 << 20;
/// The most alerts in one backlog. They are sent in one request.
const ALERTS_MAX: usize = crate::evaluate::ALERTS_MAX;

/// Identifies a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogId<'a> {
    /// The name of the Alertmanager.
    pub alertmanager: &'a str,
    /// The tenant, namespace and name of the rule group.
    pub group: [&'a str; 3],
}

impl BacklogId<'_> {
    fn key(&self) -> Key {
        let [tenant, namespace, group] = self.group.map(str::to_owned);
        Key::Backlog { tenant, alertmanager: self.alertmanager.to_owned(), namespace, group }
    }

    /// The stored alerts.
    pub fn alerts<'f>(&self, facts: &'f Facts) -> impl Iterator<Item = &'f Alert> + use<'f> {
        facts.get(&self.key()).into_iter().flat_map(|fact| fact.what.alerts())
    }

    /// The fact that replaces the stored alerts.
    pub fn store<'a>(&self, alerts: impl Iterator<Item = &'a Alert>) -> (Key, What) {
        (self.key(), What::Backlog(alerts.cloned().collect()))
    }
}

/// The space that is left in a backlog.
#[derive(Debug)]
pub struct Space {
    alerts: usize,
    bytes: usize,
}

impl Space {
    /// The space beside these alerts.
    pub fn beside<'a>(alerts: impl ExactSizeIterator<Item = &'a Alert>) -> Self {
        Space {
            alerts: ALERTS_MAX.saturating_sub(alerts.len()),
            bytes: BYTES_MAX.saturating_sub(alerts.map(alert_bytes).sum()),
        }
    }

    /// Takes the space for an alert. Returns false if it does not fit.
    pub fn take(&mut self, alert: &Alert) -> bool {
        let left = self.alerts.checked_sub(1).zip(self.bytes.checked_sub(alert_bytes(alert)));
        left.map(|(alerts, bytes)| *self = Space { alerts, bytes }).is_some()
    }
}

impl Facts {
    /// The backlogs that are not empty.
    pub fn backlogs(&self) -> impl Iterator<Item = BacklogId<'_>> {
        self.iter().filter_map(|(key, fact)| match (key, &fact.what) {
            (Key::Backlog { tenant, alertmanager, namespace, group }, What::Backlog(alerts))
                if !alerts.is_empty() =>
            {
                Some(BacklogId { alertmanager, group: [tenant, namespace, group] })
            }
            _ => None,
        })
    }
}
