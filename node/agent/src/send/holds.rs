//! The streams and tenants that a server does not accept at present, and the batches that wait for each of them.
//!
//! A hold exists for exactly as long as a batch has lines that wait for it. Only its earliest batch may try again, so the
//! lines of a stream stay in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::restamp::original_stream;
use super::retry::Retry;
use crate::config::Backoff;

/// How often a stream is retried while the host exceeds its budget. The node saves up the budget of five seconds.
const BUDGET_RETRY: Duration = Duration::from_secs(1);

/// One stream of a tenant, or all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    tenant: Option<String>,
    stream: Option<String>,
}

impl Scope {
    pub(super) fn new(tenant: Option<&str>, selector: Option<&str>) -> Scope {
        Scope { tenant: tenant.map(str::to_owned), stream: selector.map(original_stream).map(str::to_owned) }
    }

    /// The scopes that a stream belongs to.
    fn around(tenant: Option<&str>, selector: &str) -> [Scope; 2] {
        [Scope::new(tenant, Some(selector)), Scope::new(tenant, None)]
    }
}

/// Tells a reader whether a hold still exists.
#[derive(Debug, Default)]
pub(crate) struct HoldWatch(Weak<()>);

impl HoldWatch {
    pub(crate) fn is_active(&self) -> bool {
        self.0.strong_count() > 0
    }
}

#[derive(Debug, Default)]
struct Hold {
    /// The numbers of the batches.
    batches: BTreeSet<u64>,
    /// The time of the next attempt and the later delays, if the last attempt failed.
    retry: Option<(Instant, Retry)>,
    watched: Arc<()>,
}

/// The holds of one send queue.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<Scope, Hold>);

impl Holds {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The hold for which a batch's lines of this stream must wait.
    pub(super) fn blocking(
        &self,
        batch: u64,
        tenant: Option<&str>,
        selector: &str,
        now: Instant,
    ) -> Option<Scope> {
        let blocks = |hold: &Hold| {
            hold.batches.first().is_some_and(|first| *first < batch)
                || hold.retry.as_ref().is_some_and(|(due, _)| now < *due)
        };

        Scope::around(tenant, selector).into_iter().find(|scope| self.0.get(scope).is_some_and(blocks))
    }

    /// Watches the hold of a stream, if it has one.
    pub(super) fn watch(&self, tenant: Option<&str>, selector: &str) -> Option<HoldWatch> {
        let hold = Scope::around(tenant, selector).iter().find_map(|scope| self.0.get(scope))?;

        Some(HoldWatch(Arc::downgrade(&hold.watched)))
    }

    /// Records a rejection, and returns the delay until the next attempt.
    pub(super) fn handle_rejected(
        &mut self,
        scope: Scope,
        batch: u64,
        backoff: Backoff,
        now: Instant,
    ) -> Duration {
        let hold = self.0.entry(scope).or_default();
        hold.batches.insert(batch);

        let (due, retry) = hold.retry.get_or_insert_with(|| (now, Retry::new(backoff, batch)));
        let wait = retry.wait();
        *due = now + wait;
        wait
    }

    /// Records a rejection for the host's budget. A stream that has just had its turn waits longer, so that others get theirs.
    pub(super) fn handle_over_budget(
        &mut self,
        scope: Scope,
        batch: u64,
        backoff: Backoff,
        now: Instant,
        jitter: f64,
    ) {
        let hold = self.0.entry(scope).or_default();
        hold.batches.insert(batch);

        let wait = if hold.retry.is_some() { BUDGET_RETRY } else { 2 * BUDGET_RETRY };
        hold.retry = Some((now + wait.mul_f64(jitter), Retry::new(backoff, batch)));
    }

    pub(super) fn handle_accepted(&mut self, tenant: Option<&str>, selector: &str) {
        for scope in Scope::around(tenant, selector) {
            self.0.entry(scope).and_modify(|hold| hold.retry = None);
        }
    }

    /// Makes a batch wait for these holds too.
    pub(super) fn add(&mut self, batch: u64, scopes: &BTreeSet<Scope>) {
        for scope in scopes {
            self.0.entry(scope.clone()).or_default().batches.insert(batch);
        }
    }

    /// Sets all that a batch waits for after an attempt.
    pub(super) fn set(&mut self, batch: u64, scopes: &BTreeSet<Scope>) {
        self.add(batch, scopes);

        self.0.retain(|scope, hold| {
            if !scopes.contains(scope) {
                hold.batches.remove(&batch);
            }
            !hold.batches.is_empty()
        });
    }

    /// Ends all delays, because the settings have changed.
    pub(super) fn retry_now(&mut self) {
        self.0.values_mut().for_each(|hold| hold.retry = None);
    }

    /// When each hold is tried again, and with which batch.
    pub(super) fn attempts(&self, now: Instant) -> impl Iterator<Item = (Instant, u64)> {
        self.0.values().map(move |hold| {
            let batch = hold.batches.first().expect("a hold ends with its last batch");
            (hold.retry.as_ref().map_or(now, |(due, _)| *due), *batch)
        })
    }
}
