//! The notifications that this node has recently sent or failed to send. They are kept in memory only.

use std::collections::{BTreeSet, VecDeque};

use bincode::{Decode, Encode};
use grapevine_ruler::cut;
use grapevine_ruler::evaluate::{Alert, Phase};

use super::outbox::Failure;

/// The number of notifications that are kept for each tenant and receiver.
pub(crate) const RECENT_MAX: usize = 20;
/// The number that is kept in total. All of them are searched whenever one is added.
const TOTAL_MAX: usize = 2000;
/// The number of alert names that are kept for one notification.
const NAMES_MAX: usize = 10;
/// Longer alert names are shortened.
const NAME_BYTES_MAX: usize = 200;

/// Why a notification was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct DeliveryError {
    /// The HTTP status or SMTP reply code, if there was a response.
    pub(crate) status: Option<u16>,
    /// The full message. It may contain addresses and the receiver's response.
    pub(crate) message: String,
}

impl From<&Failure> for DeliveryError {
    fn from(failure: &Failure) -> Self {
        DeliveryError { status: failure.status, message: failure.error.reason.clone() }
    }
}

/// The latest attempt to send one notification. It has no labels, annotations or lines, so it reveals no log content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Attempt {
    /// Identifies the notification across retries and nodes.
    pub(crate) id: u64,
    /// The time of the attempt, ns.
    pub(crate) at: i64,
    /// `None` for a test notification.
    pub(crate) tenant: Option<String>,
    /// The names of its alerts.
    pub(crate) names: BTreeSet<String>,
    pub(crate) firing: usize,
    pub(crate) resolved: usize,
    pub(crate) error: Option<DeliveryError>,
    /// How many attempts have failed, including this one.
    pub(crate) failures: u32,
}

impl Attempt {
    /// Describes a notification of these alerts.
    pub(crate) fn of<'a>(tenant: &str, id: u64, alerts: impl Iterator<Item = &'a Alert>) -> Self {
        let mut attempt = Attempt { id, tenant: Some(tenant.to_owned()), ..Attempt::default() };
        for alert in alerts {
            match alert.phase {
                Phase::Resolved => attempt.resolved += 1,
                Phase::Pending | Phase::Firing => attempt.firing += 1,
            }
            if attempt.names.len() < NAMES_MAX {
                attempt.names.extend(alert.labels.get("alertname").map(|name| short_name(name)));
            }
        }
        attempt
    }

    /// Describes a test notification that is sent at `now`.
    pub(crate) fn test(now: i64) -> Self {
        Attempt { id: now.unsigned_abs(), ..Attempt::default() }
    }
}

/// An alert's name as the history stores it.
pub(crate) fn short_name(name: &str) -> String {
    cut(name, NAME_BYTES_MAX)
}

/// Attempts with the names of their receivers, newest first.
#[derive(Debug, Default)]
pub(crate) struct History(VecDeque<(String, Attempt)>);

impl History {
    /// Adds an attempt. It replaces an earlier one for the same notification, so that retries do not displace others.
    pub(crate) fn record(&mut self, receiver: &str, mut attempt: Attempt) {
        attempt.failures = u32::from(attempt.error.is_some());
        let mut count = 0;
        self.0.retain_mut(|(name, earlier)| {
            // Keep the order if the clock was set back.
            earlier.at = earlier.at.min(attempt.at);
            if name != receiver || earlier.tenant != attempt.tenant {
                return true;
            }
            if earlier.id == attempt.id {
                attempt.failures = attempt.failures.saturating_add(earlier.failures);
                return false;
            }
            count += 1;
            count < RECENT_MAX
        });
        self.0.push_front((receiver.to_owned(), attempt));
        self.0.truncate(TOTAL_MAX);
    }

    /// A tenant's notifications and the tests, with their receivers, newest first.
    pub(crate) fn of_tenant(&self, tenant: &str) -> impl Iterator<Item = &(String, Attempt)> {
        self.0.iter().filter(move |(_, attempt)| attempt.tenant.as_ref().is_none_or(|own| own == tenant))
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempt, DeliveryError, History, RECENT_MAX};

    #[test]
    fn neither_retries_nor_another_tenant_displace_a_notification() {
        let mut history = History::default();
        let attempt = |tenant: &str, id: u64| Attempt::of(tenant, id, [].iter());
        let error = Some(DeliveryError { status: None, message: "down".into() });
        history.record("hook", attempt("a", 1));
        for id in 0..100 {
            history.record("hook", Attempt { error: error.clone(), ..attempt("a", 2) });
            history.record("hook", attempt("b", id));
        }
        history.record("hook", attempt("a", 2));
        let found = history.of_tenant("a").map(|(_, one)| (one.id, one.failures, one.error.is_some()));
        assert_eq!(found.collect::<Vec<_>>(), [(2, 100, false), (1, 0, false)]);
        assert_eq!(history.of_tenant("b").count(), RECENT_MAX);
    }
}
