//! Decides which alerts of a rule group an Alertmanager still has to receive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_ruler::evaluate::{ALERTS_MAX, Alert, Phase};
use grapevine_ruler::fingerprint;
use tokio::time::Instant;

use crate::rules::kept::Name;

/// How often unchanged alerts are sent again. Alertmanager resolves an alert that is not repeated.
pub(super) const RESEND: Duration = Duration::from_secs(60);

/// What one Alertmanager has received of one rule group.
#[derive(Debug, Default)]
pub(super) struct Received {
    /// The fingerprint of the last state that it accepted, and when that was sent.
    last: Option<(u64, Instant)>,
    /// The episodes that it has accepted as firing.
    firing: BTreeSet<u64>,
    /// The episodes that it has accepted as resolved.
    resolved: BTreeSet<u64>,
    /// Alerts that fired and that it has not accepted yet, by episode.
    unsent: BTreeMap<u64, Alert>,
    /// The episodes that were sent after they had ended. They expire by themselves.
    expiring: BTreeSet<u64>,
}

/// The alerts of one request.
pub(super) struct Batch {
    pub(super) name: Name,
    pub(super) current: Vec<Alert>,
    /// Alerts that fired and ended while the Alertmanager was unavailable.
    pub(super) missed: Vec<Alert>,
}

/// A fingerprint of which alerts are in which phase.
pub(super) fn state_of(alerts: &[&Alert]) -> u64 {
    fingerprint(&alerts.iter().map(|alert| (alert.fingerprint(), alert.phase)).collect::<BTreeSet<_>>())
}

impl Received {
    /// Remembers the firing alerts that were not sent yet. Returns whether a request is due.
    pub(super) fn observe(&mut self, alerts: &[&Alert], now: Instant) -> bool {
        for alert in alerts.iter().filter(|alert| alert.phase == Phase::Firing) {
            if !self.firing.contains(&alert.episode()) && self.unsent.len() < ALERTS_MAX {
                self.unsent.entry(alert.episode()).or_insert_with(|| (*alert).clone());
            }
        }
        let is_fresh = self.last.is_some_and(|(state, at)| state == state_of(alerts) && now - at < RESEND);
        !self.unsent.is_empty() || !alerts.is_empty() && !is_fresh
    }

    pub(super) fn batch(&self, name: &Name, alerts: &[&Alert]) -> Batch {
        let firing = alerts.iter().filter(|alert| alert.phase == Phase::Firing);
        let firing: BTreeSet<u64> = firing.map(|alert| alert.fingerprint()).collect();
        let missed = self.unsent.values().filter(|alert| !firing.contains(&alert.fingerprint()));
        // Alertmanager may notify a resolution each time it receives it, so only the periodic request repeats one.
        let is_periodic = self.last.is_some_and(|(state, _)| state == state_of(alerts));
        let is_current = |alert: &&Alert| {
            let episode = alert.episode();
            let is_missed = self.unsent.contains_key(&episode) || self.expiring.contains(&episode);
            alert.phase == Phase::Firing || !is_missed && (is_periodic || !self.resolved.contains(&episode))
        };
        let current = alerts.iter().copied().filter(is_current).cloned().collect();
        Batch { name: name.clone(), current, missed: missed.cloned().collect() }
    }

    /// `state` and `episodes` describe all alerts of the group at the time `sent`.
    pub(super) fn on_accepted(
        &mut self,
        batch: &Batch,
        (state, episodes): &(u64, BTreeSet<u64>),
        sent: Instant,
    ) {
        let firing = batch.current.iter().filter(|alert| alert.phase == Phase::Firing);
        let labels: BTreeSet<u64> = firing.clone().chain(&batch.missed).map(Alert::fingerprint).collect();
        self.unsent.retain(|_, alert| !labels.contains(&alert.fingerprint()));
        self.firing = firing.map(Alert::episode).collect();
        let resolved = batch.current.iter().filter(|alert| alert.phase == Phase::Resolved);
        self.resolved.extend(resolved.map(Alert::episode));
        self.resolved.retain(|episode| episodes.contains(episode) && !self.firing.contains(episode));
        self.expiring.extend(batch.missed.iter().map(Alert::episode));
        self.expiring.retain(|episode| episodes.contains(episode));
        self.last = Some((*state, sent));
    }
}
