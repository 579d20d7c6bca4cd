//! A background worker: its status, its controls and its loop.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::Serialize;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::failure::Failure;
use super::pace::Pace;
use crate::telemetry::metrics::{HousekeepingLabel, Metrics};

/// Maximum number of pending requests for a round. Further requests would only repeat their work.
const ASKS_MAX: usize = 16;

/// The state of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The worker is waiting for its next round.
    #[default]
    Waiting,
    /// A round is in progress.
    Working,
    /// The last round failed, and the worker will retry.
    Failed,
}

/// A worker's schedule. The first round starts immediately, and each later one after a delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rhythm {
    /// The delay after a successful round.
    pub every: Duration,
    /// The delay after a failed round.
    pub after_failure: Duration,
}

impl Rhythm {
    /// A schedule with the same delay after success and failure.
    pub const fn every(every: Duration) -> Self {
        Rhythm { every, after_failure: every }
    }
}

/// The status of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The current state.
    pub state: State,
    /// Whether the worker is paused.
    pub paused: bool,
    /// The completed steps of the current or last round.
    pub done: u64,
    /// The total steps of that round, as far as they are known.
    pub total: u64,
    /// The number of rounds since the node started.
    pub rounds: u64,
    /// The number of failed rounds.
    pub errors: u64,
    /// The error of the last failed round.
    pub last_error: Option<String>,
    /// The bytes transferred since the node started.
    pub bytes: u64,
    /// The rate limit in bytes per second. `None` means unlimited.
    pub bytes_per_s: Option<u64>,
}

/// Why a requested round did not run, or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// The worker is paused.
    #[error("the worker is paused; resume it first")]
    Paused,
    /// Too many requests for a round are pending.
    #[error("{ASKS_MAX} rounds are already queued; wait until they finish")]
    Busy,
    /// The node is shutting down, or the worker has not started yet.
    #[error("the worker is not running")]
    Gone,
    /// The round failed.
    #[error("{0}")]
    Failed(String),
}

type RunRequest = oneshot::Sender<Result<(), String>>;

/// A background worker.
#[derive(Debug)]
pub struct Worker {
    /// The name that appears in commands, logs and metrics.
    pub name: &'static str,
    /// A short description.
    pub about: &'static str,
    /// Whether failures are expected because other nodes come and go. They are then not logged as warnings.
    forgiving: bool,
    metrics: Arc<Metrics>,
    report: Mutex<Report>,
    pub(super) failure: watch::Sender<Failure>,
    pace: Mutex<Pace>,
    paused: watch::Sender<bool>,
    woken: Notify,
    retried: Notify,
    run_sender: mpsc::Sender<RunRequest>,
    run_receiver: Mutex<Option<mpsc::Receiver<RunRequest>>>,
    is_requested: AtomicBool,
    started: Instant,
}

impl Worker {
    /// Creates a worker that has not run yet.
    pub(super) fn new(
        (name, about): (&'static str, &'static str),
        forgiving: bool,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (run_sender, run_receiver) = mpsc::channel(ASKS_MAX);
        Worker {
            name,
            about,
            forgiving,
            metrics,
            report: Mutex::default(),
            failure: watch::Sender::default(),
            pace: Mutex::default(),
            paused: watch::Sender::new(false),
            woken: Notify::new(),
            retried: Notify::new(),
            run_sender,
            run_receiver: Mutex::new(Some(run_receiver)),
            is_requested: AtomicBool::new(false),
            started: Instant::now(),
        }
    }

    /// Whether its failures are normal while other nodes come and go.
    pub fn tolerates_failures(&self) -> bool {
        self.forgiving
    }

    /// Its current status.
    pub fn report(&self) -> Report {
        let (paused, bytes_per_s) = (self.is_paused(), lock(&self.pace).bytes_per_s());
        Report { paused, bytes_per_s, ..lock(&self.report).clone() }
    }

    /// Records the progress of the current round.
    pub fn progress(&self, done: u64, total: u64) {
        let label = HousekeepingLabel { worker: self.name };
        self.metrics.worker_steps_left.get_or_create(&label).set(total.saturating_sub(done) as i64);
        self.failure.send_modify(Failure::on_step);
        let mut report = lock(&self.report);
        (report.done, report.total) = (done, total);
    }

    /// Pauses the worker. A round in progress ends at its next step.
    pub fn pause(&self) {
        self.paused.send_replace(true);
    }

    /// Resumes the worker.
    pub fn resume(&self) {
        self.paused.send_replace(false);
    }

    /// Whether the worker is paused, and so must stop at its next step.
    pub fn is_paused(&self) -> bool {
        *self.paused.borrow()
    }

    /// Whether the worker starts rounds by itself.
    pub(super) fn is_scheduled(&self) -> bool {
        !self.is_paused() && lock(&self.run_receiver).is_none()
    }

    /// Whether an operator requested the current round.
    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    /// Waits until the worker is not paused.
    pub async fn resumed(&self) {
        // `self` owns the sender, so the channel cannot close.
        let _ = self.paused.subscribe().wait_for(|paused| !paused).await;
    }

    /// Sets the rate limit in bytes per second.
    pub fn set_rate(&self, bytes_per_s: Option<u64>) {
        lock(&self.pace).set(bytes_per_s);
    }

    /// Records transferred bytes, and waits as long as the rate limit requires.
    pub async fn spend(&self, bytes: u64) {
        {
            let mut report = lock(&self.report);
            report.bytes = report.bytes.saturating_add(bytes);
        }
        self.metrics.worker_bytes.get_or_create(&HousekeepingLabel { worker: self.name }).inc_by(bytes);
        self.failure.send_modify(Failure::on_step);
        let wait = lock(&self.pace).spend(self.started.elapsed(), bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Signals pending work. The next round starts immediately, unless the last one failed.
    pub fn wake(&self) {
        self.woken.notify_one();
    }

    /// Like [`Self::wake`], but also ends the wait after a failure, whose cause may be gone.
    pub fn retry(&self) {
        self.retried.notify_one();
    }

    /// Requests a round and waits until it ends.
    ///
    /// # Errors
    /// [`RunError`]
    pub async fn run_now(&self) -> Result<(), RunError> {
        if self.is_paused() {
            return Err(RunError::Paused);
        }
        let (ask, answer) = oneshot::channel();
        self.run_sender.try_send(ask).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RunError::Busy,
            mpsc::error::TrySendError::Closed(_) => RunError::Gone,
        })?;
        answer.await.map_err(|_| RunError::Gone)?.map_err(RunError::Failed)
    }

    /// Runs rounds until the future is dropped: on schedule, when woken, and on request.
    pub async fn keep<W>(&self, rhythm: Rhythm, round: impl Fn() -> W)
    where
        W: Future<Output = anyhow::Result<()>>,
    {
        let Some(mut run_receiver) = lock(&self.run_receiver).take() else { return };
        let (mut next, mut failed) = (Instant::now(), false);
        loop {
            self.resumed().await;
            let ask = tokio::select! {
                biased;
                ask = run_receiver.recv() => ask,
                // After a failure, an immediate retry would most likely fail too.
                () = self.woken.notified(), if !failed => None,
                () = self.retried.notified() => None,
                () = sleep_until(next) => None,
            };
            if self.is_paused() {
                next = Instant::now();
                continue;
            }
            self.is_requested.store(ask.is_some(), Ordering::Relaxed);
            let done = self.round(round()).await;
            failed = done.is_err();
            next = Instant::now() + if failed { rhythm.after_failure } else { rhythm.every };
            if let Some(ask) = ask {
                // The requester may have stopped waiting.
                let _ = ask.send(done);
            }
        }
    }

    /// Runs one round. A failure is logged, counted and returned, and the next round retries.
    ///
    /// # Errors
    /// The round's error message.
    pub async fn round(&self, work: impl Future<Output = anyhow::Result<()>>) -> Result<(), String> {
        lock(&self.report).state = State::Working;
        self.failure.send_modify(Failure::on_start);

        let done = self.record_round(work.await);
        self.failure.send_modify(|failure| failure.on_end(done.clone().err()));
        done
    }

    fn record_round(&self, outcome: anyhow::Result<()>) -> Result<(), String> {
        let label = HousekeepingLabel { worker: self.name };
        let done = outcome.map_err(|error| format!("{error:#}"));
        if let Err(error) = &done {
            match self.forgiving {
                true => {
                    tracing::info!(worker = self.name, error, "a background worker's round failed; retrying")
                }
                false => tracing::warn!(worker = self.name, error, "background maintenance failed; retrying"),
            }
            self.metrics.housekeeping_errors.get_or_create(&label).inc();
        }
        self.metrics.housekeeping_rounds.get_or_create(&label).inc();
        let mut report = lock(&self.report);
        report.state = if done.is_ok() { State::Waiting } else { State::Failed };
        report.rounds += 1;
        if let Err(error) = &done {
            report.errors += 1;
            report.last_error = Some(error.clone());
        }
        done
    }
}

fn lock<T>(part: &Mutex<T>) -> MutexGuard<'_, T> {
    part.lock().expect("no one panics with a part of a worker locked")
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use super::{Report, Rhythm, State, Worker};
    use crate::telemetry::metrics::Metrics;
    use crate::workers::Workers;

    #[tokio::test]
    async fn only_a_retry_ends_the_wait_after_a_failure() {
        let worker = Workers::new(Metrics::new()).add("w", "works");
        let mut rounds =
            pin!(worker.keep(Rhythm::every(Duration::from_secs(3600)), async || anyhow::bail!("no store")));

        for (signal, expected) in [(Worker::wake as fn(&Worker), 1), (Worker::wake, 1), (Worker::retry, 2)] {
            signal(&worker);
            tokio::time::timeout(Duration::ZERO, &mut rounds).await.unwrap_err();
            assert_eq!(worker.report().rounds, expected);
        }
    }

    #[tokio::test]
    async fn a_failed_round_is_remembered_and_the_next_one_can_succeed() {
        let metrics = Metrics::new();
        let worker = Workers::new(metrics.clone()).add("w", "works");
        let failed = worker.round(async { anyhow::bail!("no room") }).await;
        assert_eq!(failed, Err("no room".to_owned()));
        let report = worker.report();
        assert_eq!(
            (report.state, report.errors, report.last_error.as_deref()),
            (State::Failed, 1, Some("no room"))
        );
        let work = async {
            worker.progress(2, 3);
            Ok(())
        };
        worker.round(work).await.unwrap();
        let last_error = Some("no room".to_owned());
        let expected = Report { done: 2, total: 3, rounds: 2, errors: 1, last_error, ..Report::default() };
        assert_eq!(worker.report(), expected);
        assert!(metrics.text().contains(r#"grapevine_housekeeping_errors_total{worker="w"} 1"#));
    }
}
