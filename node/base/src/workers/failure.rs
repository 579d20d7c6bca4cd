//! Tells whether the error of a worker's last round still applies.
//!
//! A worker retries up to a minute after a failure, and its cause can be gone long before that. Only another round can show it.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::Workers;
use super::worker::Worker;

/// How long [`recheck`] waits. A longer time delays `doctor` while a store or a node hangs.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The error of the last round, and how far the next one has come.
#[derive(Debug, Default)]
pub(super) struct Failure {
    error: Option<String>,
    /// The steps that the last round took.
    last_steps: u64,
    /// The steps of the round in progress.
    steps: u64,
    /// The rounds that have begun, and the number of the last one that has ended.
    started: u64,
    ended: u64,
}

impl Failure {
    pub(super) fn on_start(&mut self) {
        self.started += 1;
        self.steps = 0;
    }

    /// Other tasks use a worker's rate limit between its rounds.
    pub(super) fn on_step(&mut self) {
        self.steps += u64::from(self.started > self.ended);
    }

    pub(super) fn on_end(&mut self, error: Option<String>) {
        *self =
            Failure { error, last_steps: self.steps, steps: 0, started: self.started, ended: self.started };
    }

    /// A long round has left the error behind once it has come further than the round that failed.
    fn current(&self) -> Option<&String> {
        self.error.as_ref().filter(|_| self.steps <= self.last_steps)
    }
}

/// The error of a worker's last round, unless the round in progress has got past it.
pub fn current_error(worker: &Worker) -> Option<String> {
    worker.failure.borrow().current().cloned()
}

/// Has each worker that has failed try again now, and waits briefly for the results.
pub async fn recheck(workers: &Workers) {
    let deadline = Instant::now() + RECHECK_TIMEOUT;
    let mut retries = Vec::new();

    for worker in workers.list().into_iter().filter(|worker| worker.is_scheduled()) {
        let failure = worker.failure.borrow();
        if failure.current().is_some() {
            // A round in progress may have met the cause before it was gone, so only a later one counts.
            retries.push((worker.failure.subscribe(), failure.started));
            worker.retry();
        }
    }

    for (mut failure, earlier) in retries {
        let is_known = failure.wait_for(|failure| failure.error.is_none() || failure.ended > earlier);
        let _ = timeout_at(deadline, is_known).await.map(drop);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use tokio::time::sleep;

    use super::{Worker, Workers, current_error, recheck};
    use crate::telemetry::metrics::Metrics;
    use crate::workers::worker::Rhythm;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Starts a worker, and returns it after its first failure, with the switch that removes the cause. A round takes `to_fail`
    /// to get past the cause, and then `to_finish`.
    async fn failing(to_fail: Duration, to_finish: Duration) -> (Arc<Workers>, Arc<Worker>, Arc<AtomicBool>) {
        let workers = Workers::new(Metrics::new());
        let worker = workers.add("w", "works");
        let is_fixed: Arc<AtomicBool> = Arc::default();

        let running = (worker.clone(), is_fixed.clone());
        tokio::spawn(async move {
            let (worker, is_fixed) = &running;
            let round = || async move {
                let was_fixed = is_fixed.load(Ordering::Relaxed);
                worker.progress(0, 2);
                sleep(to_fail).await;
                anyhow::ensure!(was_fixed, "no store");

                worker.progress(1, 2);
                sleep(to_finish).await;
                Ok(())
            };
            worker.keep(Rhythm::every(60 * MINUTE), round).await;
        });

        sleep(to_fail + SECOND).await;
        (workers, worker, is_fixed)
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_ends_with_its_cause_however_long_the_next_round_takes() {
        for to_finish in [Duration::ZERO, MINUTE] {
            let (workers, worker, is_fixed) = failing(SECOND, to_finish).await;
            recheck(&workers).await;
            worker.spend(1).await;
            worker.spend(1).await;
            assert_eq!(current_error(&worker).as_deref(), Some("no store"));

            is_fixed.store(true, Ordering::Relaxed);
            recheck(&workers).await;
            assert_eq!(current_error(&worker), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_fails_slowly_keeps_its_error_while_it_retries() {
        let (workers, worker, _) = failing(MINUTE, SECOND).await;

        for _ in 0..50 {
            recheck(&workers).await;
            assert_eq!(current_error(&worker).as_deref(), Some("no store"));
        }
        assert!(worker.report().errors > 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_that_began_before_the_repair_does_not_decide() {
        let (workers, worker, is_fixed) = failing(SECOND, Duration::ZERO).await;
        worker.retry();
        sleep(SECOND / 2).await;

        is_fixed.store(true, Ordering::Relaxed);
        recheck(&workers).await;
        assert_eq!(current_error(&worker), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_succeeds_is_not_run_again() {
        let (workers, worker, is_fixed) = failing(SECOND, Duration::ZERO).await;
        is_fixed.store(true, Ordering::Relaxed);

        for _ in 0..3 {
            recheck(&workers).await;
            sleep(MINUTE).await;
        }
        assert_eq!(worker.report().rounds, 2);
    }
}
