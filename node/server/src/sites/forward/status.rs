//! Reports the progress of forwarding in the status, the metrics and the node's log.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::{Discard, Metrics};
use grapevine_querier::export::revisions::TenantDay;
use grapevine_storage::index::Day;
use tokio::sync::watch;
use tokio::time::Instant;

/// Forwarding counts as behind once lines have been waiting for this long. A shorter time would change the status, which
/// is sent to the hub, with every batch.
const BEHIND_AFTER: Duration = Duration::from_secs(10);
/// How long the status mentions lines that will never be forwarded.
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// The state of forwarding on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ForwardStatus {
    /// The age of the oldest line that waits to be forwarded, or `None` if this node does not forward.
    pub(crate) lag_seconds: Option<u64>,
    /// Why lines are delayed, or were recently left out.
    pub(crate) error: Option<String>,
}

/// Why lines will never be forwarded.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss<'a> {
    /// They are no longer in the site's store.
    Removed,
    Oversized,
    /// The hub rejected them for this reason.
    Rejected(&'a str),
}

/// Collects the events that determine the status.
#[derive(Debug)]
pub(super) struct Reporter {
    pub(super) metrics: Arc<Metrics>,
    pub(super) status: watch::Sender<ForwardStatus>,
    clock: Arc<dyn WallClock>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    has_completed_round: bool,
    /// The timestamp of the oldest waiting line, and since when any line has been waiting.
    backlog: Option<(i64, Instant)>,
    refusal: Option<String>,
    error: Option<String>,
    loss: Option<(String, Instant)>,
}

impl State {
    fn set_backlog(&mut self, oldest: Option<i64>) {
        let since = self.backlog.map_or_else(Instant::now, |(_, since)| since);
        self.backlog = oldest.map(|oldest| (oldest, since));
    }
}

impl Reporter {
    pub(super) fn new(clock: Arc<dyn WallClock>, metrics: Arc<Metrics>) -> Self {
        Reporter { metrics, status: watch::Sender::default(), clock, state: Mutex::default() }
    }

    /// Records that this node has stopped forwarding.
    pub(super) fn reset(&self) {
        *lock(&self.state) = State::default();
        self.publish();
    }

    /// Records the timestamp of the oldest line that is known to be waiting.
    pub(super) fn on_backlog(&self, oldest: i64) {
        lock(&self.state).set_backlog(Some(oldest));
    }

    /// Records why the hub refuses lines, or that it no longer does.
    pub(super) fn on_refusal(&self, refusal: Option<String>) {
        replace_error(&mut lock(&self.state).refusal, refusal);
    }

    /// Records what is left after all days have been checked.
    pub(super) fn on_round(&self, oldest: Option<i64>, error: Option<String>) {
        let mut state = lock(&self.state);
        state.has_completed_round = true;
        state.set_backlog(oldest);
        state.refusal.take_if(|_| oldest.is_none());
        replace_error(&mut state.error, error);
        drop(state);
        self.publish();
    }

    pub(super) fn on_loss(&self, (day, tenant): &TenantDay, lines: u64, loss: Loss<'_>) {
        if lines == 0 {
            return;
        }
        let (reason, explanation) = match loss {
            Loss::Removed => ("removed", "expired or deleted without confirmation from the hub".to_owned()),
            Loss::Oversized => ("too_large", "too large to be forwarded".to_owned()),
            Loss::Rejected(reason) => ("rejected", format!("rejected by the hub ({reason:.100})")),
        };
        self.metrics
            .forward_dropped_lines
            .get_or_create(&Discard { reason, tenant: tenant.clone() })
            .inc_by(lines);
        let noun = if lines == 1 { "line" } else { "lines" };
        let text = format!("skipped {lines} {noun} of {}: {explanation}", Day(*day));
        tracing::warn!(tenant, reason = text, "failed to forward some lines; continuing with the others");
        lock(&self.state).loss = Some((text, Instant::now()));
    }

    /// Updates the status. It must be called regularly, because the lag grows with time.
    pub(super) fn publish(&self) {
        let state = lock(&self.state);
        let lag_seconds = match state.backlog.filter(|(_, since)| since.elapsed() >= BEHIND_AFTER) {
            // The timestamp may be in the future.
            Some((oldest, since)) => {
                let age = u64::try_from(self.clock.now().saturating_sub(oldest));
                Some(age.map_or(since.elapsed(), Duration::from_nanos).as_secs())
            }
            None => state.has_completed_round.then_some(0),
        };
        let loss = state.loss.as_ref().filter(|(_, at)| at.elapsed() < LOSS_SHOWN_FOR).map(|(text, _)| text);
        let status = ForwardStatus {
            lag_seconds,
            error: state.refusal.as_ref().or(state.error.as_ref()).or(loss).cloned(),
        };
        self.metrics.forward_lag.set(lag_seconds.unwrap_or(0) as i64);
        self.status.send_if_modified(|current| std::mem::replace(current, status) != *current);
    }
}

/// Logs an error only when it changes.
fn replace_error(current: &mut Option<String>, new: Option<String>) {
    if let Some(error) = new.as_ref().filter(|_| new != *current) {
        tracing::warn!(error, "failed to forward all lines; retrying");
    }
    *current = new;
}
