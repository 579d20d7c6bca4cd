//! The audit trail: queues records without blocking, and stores them in the internal tenant `__audit__`.
//!
//! `api/middleware/audit` decides what is recorded. Records are replicated and flushed like any push.

pub(crate) mod event;
mod login_log;
mod polls;
pub(crate) mod queue;
mod summary;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::{LogGate, Metrics};
use grapevine_base::telemetry::problems::Problem;
use grapevine_ingest::push::error::PushError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::event::{Event, Fields};
use self::login_log::LoginLog;
use self::polls::Polls;
use self::queue::Queue;
use self::summary::Summaries;
use crate::distributor::Distributor;

/// The pause after a write. Records that arrive meanwhile share the next `fdatasync`.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a failed write, and the longest wait for new records.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The length of a window of [`Summaries`].
const WINDOW: Duration = Duration::from_secs(60);
/// The length of a window of [`Polls`]. A longer one makes fewer records, and a crash loses more counts.
const POLL_WINDOW: Duration = Duration::from_secs(600);
/// How long writes may fail before that is reported. A node that restarts or joins has no quorum for a moment.
const REPORT_AFTER: Duration = Duration::from_secs(30);
/// How long `grapevine doctor` reports dropped records.
const DROP_REPORTED_FOR: Duration = Duration::from_secs(3600);
/// How long a shutdown waits for the queued records to be stored.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
const PROBLEM: &str = "audit_trail";

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    summaries: Summaries,
    polls: Polls,
    login_log: LoginLog,
    last_drop: Option<Instant>,
}

/// The audit trail of one node.
#[derive(Debug)]
pub(crate) struct Trail {
    clock: Arc<dyn WallClock>,
    distributor: Arc<Distributor>,
    metrics: Arc<Metrics>,
    /// The node's name in its cluster.
    node: Option<String>,
    /// The next value of the field `id`, which keeps equal records from being removed as duplicates. It starts at a
    /// random number, so that nodes and restarts do not share values.
    next_id: AtomicU64,
    state: Mutex<State>,
    queued: Notify,
    /// Held while a batch is written, so that no record is sent twice.
    writing: tokio::sync::Mutex<()>,
    drop_log: LogGate,
}

impl Trail {
    /// Creates the trail, and reserves the label `__audit__` for it.
    pub(crate) fn new(
        clock: Arc<dyn WallClock>,
        distributor: Arc<Distributor>,
        metrics: Arc<Metrics>,
        node: Option<String>,
    ) -> Self {
        distributor.reserve_audit_label();
        Trail {
            clock,
            distributor,
            metrics,
            node,
            next_id: AtomicU64::new(rand::random()),
            state: Mutex::default(),
            queued: Notify::new(),
            writing: tokio::sync::Mutex::new(()),
            drop_log: LogGate::default(),
        }
    }

    /// Records an event.
    pub(crate) fn record(&self, event: Event) {
        self.enqueue(&mut lock(&self.state), event);
    }

    /// Records an event that clients can cause at any rate. Repetitions are only counted.
    pub(crate) fn record_or_count(&self, event: Event) {
        let mut state = lock(&self.state);
        let has_room = state.queue.is_below_half();
        if let Some(event) = state.summaries.offer(event, has_room) {
            self.enqueue(&mut state, event);
        }
    }

    /// Records a read that the web UI may repeat on a timer. Repetitions are only counted.
    pub(crate) fn record_poll(&self, event: Event) {
        let mut state = lock(&self.state);
        if !state.polls.count(&event) {
            self.enqueue(&mut state, event);
        }
    }

    /// Writes the reason of a failed login to the node's log, which the operator can read without logging in.
    pub(crate) fn log_failed_login(&self, fields: &Fields) {
        if lock(&self.state).login_log.allow(fields, Instant::now()) {
            let [user, address, reason] = ["user", "address", "reason"].map(|name| fields.text(name));
            tracing::info!(user, address, reason, "a login failed (repetitions are logged once per minute)");
        }
    }

    fn enqueue(&self, state: &mut State, mut event: Event) {
        event.fields.set_text("outcome", event.outcome.name());
        if let Some(node) = &self.node {
            event.fields.set_text("node", node);
        }
        event.fields.set_text("id", &format!("{:016x}", self.next_id.fetch_add(1, Ordering::Relaxed)));
        let dropped = state.queue.push(event, self.clock.now());
        self.metrics.audit_queued.set(state.queue.len() as i64);
        self.queued.notify_one();
        if dropped > 0 {
            state.last_drop = Some(Instant::now());
            self.report_dropped(dropped);
        }
    }

    fn report_dropped(&self, count: u64) {
        self.metrics.audit_dropped.inc_by(count);
        if self.drop_log.allow() {
            let total = self.metrics.audit_dropped.get();
            tracing::warn!(
                total,
                "dropped audit records because the queue was full (logged at most once per second)"
            );
        }
        let description = "audit records were dropped because the queue was full".to_owned();
        let fix = r#"grapevine query '{__audit__="gap"}' # shows how many, and when"#.to_owned();
        self.metrics.problems.report(PROBLEM, "dropped", Problem { description, fix });
    }

    /// Stores records as they arrive, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut window_start, mut failing_since) = (Instant::now(), None);
        let mut poll_window_start = window_start;
        loop {
            // The timeout lets an idle node close its window too.
            let _ = timeout(RETRY_INTERVAL, self.queued.notified()).await;
            // During an outage the window stays open, so that its summaries do not fill the queue.
            if window_start.elapsed() >= WINDOW && lock(&self.state).queue.is_below_half() {
                window_start = Instant::now();
                self.close_window();
            }
            if poll_window_start.elapsed() >= POLL_WINDOW && lock(&self.state).queue.is_below_half() {
                poll_window_start = Instant::now();
                self.close_poll_window();
            }
            if lock(&self.state).last_drop.take_if(|at| at.elapsed() >= DROP_REPORTED_FOR).is_some() {
                self.metrics.problems.clear(PROBLEM, "dropped");
            }
            match self.write_batch().await {
                Ok(_) => {
                    if failing_since.take().is_some() && self.metrics.problems.clear(PROBLEM, "delayed") {
                        tracing::info!("audit records are being stored again");
                    }
                    if lock(&self.state).queue.len() > 0 {
                        self.queued.notify_one();
                    }
                    sleep(WRITE_INTERVAL).await;
                }
                Err(error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= REPORT_AFTER {
                        self.report_delayed(&error);
                    }
                    self.queued.notify_one();
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    fn report_delayed(&self, error: &PushError) {
        let description = format!("audit records cannot be stored, and are waiting in memory: {error}");
        let fix =
            "grapevine ring; grapevine capacity # then restore the quorum or free disk space".to_owned();
        if self.metrics.problems.report(PROBLEM, "delayed", Problem { description, fix }) {
            tracing::warn!(%error, "failed to store audit records; retrying");
        }
    }

    fn close_window(&self) {
        let mut state = lock(&self.state);
        for event in state.summaries.close() {
            self.enqueue(&mut state, event);
        }
    }

    fn close_poll_window(&self) {
        let mut state = lock(&self.state);
        for event in state.polls.close() {
            self.enqueue(&mut state, event);
        }
    }

    /// Stores the oldest records. Returns false if there were none.
    async fn write_batch(&self) -> Result<bool, PushError> {
        let _writing = self.writing.lock().await;
        let (streams, count) = lock(&self.state).queue.batch();
        if count == 0 {
            return Ok(false);
        }
        self.distributor.store_audit_records(streams).await?;
        self.metrics.audit_stored.inc_by(count as u64);
        let mut state = lock(&self.state);
        state.queue.remove(count);
        self.metrics.audit_queued.set(state.queue.len() as i64);
        if let Some(gap) = state.queue.take_gap() {
            self.enqueue(&mut state, gap);
        }
        Ok(true)
    }

    /// Stores everything that was recorded or counted so far.
    pub(crate) async fn flush(&self) -> Result<(), PushError> {
        while self.write_batch().await? {}
        self.close_window();
        self.close_poll_window();
        while self.write_batch().await? {}
        Ok(())
    }

    /// Flushes at shutdown, and logs how many records are lost if that fails.
    pub(crate) async fn finish(&self) {
        let retrying = async {
            while self.flush().await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        if timeout(FLUSH_TIMEOUT, retrying).await.is_err() {
            self.close_window();
            self.close_poll_window();
            let records = lock(&self.state).queue.len();
            tracing::warn!(records, "failed to store audit records before the shutdown; they are lost");
        }
    }
}
