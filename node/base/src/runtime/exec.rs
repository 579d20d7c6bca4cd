//! Runs blocking work outside the async runtime: compression, scans, LMDB transactions and disk I/O.
//!
//! Each kind of work has its own pool with a fixed concurrency, so a heavy query cannot delay the write-ahead
//! log. In production the work runs on the runtime's blocking threads. In a simulation it runs inline, so
//! that a seed always gives the same order of events.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, panic};

use grapevine_macros::compile_once;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::health::{Health, Work};
use super::scan_queue::{Request, ScanQueue};
use crate::runtime::budget::{self, Budget, Gauges, detect};

/// Locks a mutex and ignores poisoning. Use it only for state that a panic cannot leave inconsistent, and never hold
/// the guard across an await.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A kind of blocking work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The write-ahead log and the heads: one at a time, in order.
    Log,
    /// Decoding and validating pushed bodies.
    Decode,
    /// Compressing blocks and writing packs.
    Seal,
    /// Reading blocks for queries.
    Scan,
    /// Index reads and writes, files.
    Disk,
    /// The probe that tests the disk while the other pools wait.
    Probe,
}

impl Lane {
    /// What its work counts as while it runs. Decoding needs no disk, and the watchdog notes its own probe.
    fn work(self) -> Option<Work> {
        match self {
            Lane::Log => Some(Work::Log),
            Lane::Scan => Some(Work::Scan),
            Lane::Seal | Lane::Disk => Some(Work::Other),
            Lane::Decode | Lane::Probe => None,
        }
    }
}

const LANES: [Lane; 6] = [Lane::Log, Lane::Decode, Lane::Seal, Lane::Scan, Lane::Disk, Lane::Probe];

/// The concurrency of the disk pool. More would only queue in the device.
const DISK_CONCURRENCY: usize = 4;

/// Runs blocking work. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Exec {
    /// One semaphore for each pool, in the order of [`LANES`], or `None` if work runs inline.
    slots: Option<Arc<[Arc<Semaphore>; LANES.len()]>>,
    cores: usize,
    scans: Arc<ScanQueue>,
    budget: Arc<Budget>,
    health: Arc<Health>,
    disk_bytes: Option<u64>,
    /// The used and the total bytes of a simulated disk that fills up.
    disk_usage: Option<Arc<Mutex<(u64, u64)>>>,
    /// Set only by the simulator.
    slow_disk: Option<Arc<SlowDisk>>,
}

impl Exec {
    /// Runs work on threads. Each CPU-bound pool has as many as there are cores.
    pub fn threads() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from).min(detect::cores_max());
        let slots = |lane| match lane {
            Lane::Log | Lane::Probe => 1,
            Lane::Disk => DISK_CONCURRENCY,
            Lane::Decode | Lane::Seal | Lane::Scan => cores,
        };
        let slots = LANES.map(|lane| Arc::new(Semaphore::new(slots(lane))));
        Exec {
            slots: Some(Arc::new(slots)),
            scans: ScanQueue::new(cores),
            cores,
            budget: default_budget(detect::limit()),
            health: Arc::default(),
            disk_bytes: None,
            disk_usage: None,
            slow_disk: None,
        }
    }

    /// Runs all work on the caller's thread, for simulations.
    pub fn inline() -> Self {
        Exec {
            slots: None,
            cores: 1,
            scans: ScanQueue::new(1),
            budget: default_budget(budget::SIMULATED_BYTES),
            health: Arc::default(),
            disk_bytes: None,
            disk_usage: None,
            slow_disk: None,
        }
    }

    /// Simulates a disk of this size that never fills up. A simulated disk is a directory on a shared file system.
    pub fn over_disk(self, bytes: u64) -> Self {
        Exec { disk_bytes: Some(bytes), ..self }
    }

    /// Lets a simulator set the used and the total bytes of the disk while the node runs.
    pub fn with_disk_usage(self, usage: Arc<Mutex<(u64, u64)>>) -> Self {
        Exec { disk_usage: Some(usage), ..self }
    }

    /// The used and the total bytes of a simulated disk.
    pub(crate) fn simulated_usage(&self) -> Option<(u64, u64)> {
        self.disk_usage.as_deref().map(|usage| *lock(usage)).or(self.disk_bytes.map(|total| (0, total)))
    }

    /// Delays inline work by the latency of a simulated disk.
    pub fn with_disk_latency(self, latency: Arc<dyn DiskLatency>) -> Self {
        let slots = LANES.map(|lane| Arc::new(Semaphore::new(SlowDisk::slots(lane))));
        Exec { slow_disk: Some(Arc::new(SlowDisk { latency, slots })), ..self }
    }

    /// The size of the simulated disk, which replaces that of the file system.
    pub fn disk_bytes(&self) -> Option<u64> {
        self.disk_bytes
    }

    /// Sets the node's memory budget.
    pub fn with_budget(self, budget: Budget) -> Self {
        Exec { budget: Arc::new(budget), ..self }
    }

    /// The memory budget that work draws from.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Whether the node's work makes progress.
    pub fn health(&self) -> &Arc<Health> {
        &self.health
    }

    /// Whether work runs inline, as in a simulation.
    pub fn is_inline(&self) -> bool {
        self.slots.is_none()
    }

    /// The number of tasks that a CPU-bound pool can run at once.
    pub fn parallelism(&self) -> usize {
        self.cores
    }

    /// Like [`Self::run`] for one turn of a scan of a tenant's data, in the order that `scan_queue` decides.
    pub async fn run_scan<R: Send + 'static>(
        &self,
        tenant: &str,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let done = self.run_scan_task(tenant, Box::new(move || Box::new(work()))).await;
        *done.downcast().expect("it is what the work returned")
    }

    /// Waits for a slot in the pool, runs the work and returns its result. Work that has started finishes even if the
    /// caller is dropped. A panic in the work propagates to the caller.
    pub async fn run<R, F>(&self, lane: Lane, work: F) -> R
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static,
    {
        let done = self.run_task(lane, Box::new(move || Box::new(work()))).await;
        *done.downcast().expect("it is what the work returned")
    }

    #[compile_once]
    async fn run_scan_task(&self, tenant: &str, work: Task) -> TaskOutput {
        let Some(slots) = &self.slots else { return self.run_task(Lane::Scan, work).await };
        let work: Task = self.watched(Lane::Scan, work);
        in_turn(&self.scans, slots[Lane::Scan as usize].clone(), tenant, work).await
    }

    #[compile_once]
    async fn run_task(&self, lane: Lane, work: Task) -> TaskOutput {
        match (&self.slots, &self.slow_disk) {
            (Some(slots), _) => on_thread(&slots[lane as usize], None, self.watched(lane, work)).await,
            (None, Some(disk)) if disk.delays(lane) => {
                let delay = Delay {
                    length: disk.latency.next(),
                    disk: disk.latency.clone(),
                    health: self.health.clone(),
                    lane,
                };
                on_thread(&disk.slots[lane as usize], Some(delay), Box::new(budget::inherit(work))).await
            }
            (None, _) => work(),
        }
    }

    /// Prepares work for a thread. It is pending while it runs, and not while it waits for its turn.
    fn watched(&self, lane: Lane, work: Task) -> Task {
        let health: Arc<Health> = self.health.clone();

        Box::new(budget::inherit(move || {
            let _pending = lane.work().map(|work| health.begin(work));
            work()
        }))
    }
}

/// The latency of a simulated disk.
pub trait DiskLatency: Send + Sync + fmt::Debug {
    /// Whether the disk is slow at the moment.
    fn is_slow(&self) -> bool;

    /// How long the next operation takes.
    fn next(&self) -> Duration;
    /// Whether no operation completes at the moment.
    fn is_hung(&self) -> bool;
}

/// How a simulated disk delays one piece of work.
struct Delay {
    length: Duration,
    disk: Arc<dyn DiskLatency>,
    health: Arc<Health>,
    lane: Lane,
}

impl Delay {
    const HUNG_POLL: Duration = Duration::from_millis(250);

    async fn around(self, work: Task) -> TaskOutput {
        let _pending = self.lane.work().map(|work| self.health.begin(work));

        self.half().await;
        let result: TaskOutput = work();
        self.half().await;
        result
    }

    async fn half(&self) {
        tokio::time::sleep(self.length / 2).await;
        while self.disk.is_hung() {
            tokio::time::sleep(Self::HUNG_POLL).await;
        }
    }
}

/// The queues of a simulated disk, one for each pool.
#[derive(Debug)]
struct SlowDisk {
    latency: Arc<dyn DiskLatency>,
    slots: [Arc<Semaphore>; LANES.len()],
}

impl SlowDisk {
    fn slots(lane: Lane) -> usize {
        if lane == Lane::Log { 1 } else { DISK_CONCURRENCY }
    }

    /// Whether new work must queue. After the disk recovers, work still must not overtake what is queued.
    fn delays(&self, lane: Lane) -> bool {
        let is_busy = self.slots[lane as usize].available_permits() < Self::slots(lane);
        lane != Lane::Decode && (self.latency.is_slow() || is_busy)
    }
}

fn default_budget(bytes: usize) -> Arc<Budget> {
    Arc::new(Budget::new(bytes, 0, Gauges::default()))
}

/// One result type for all work. Otherwise the runtime's task code would be instantiated hundreds of times.
type TaskOutput = Box<dyn Any + Send>;
/// Blocking work of any type. Hundreds of callers then share one copy of the code that schedules it.
type Task = Box<dyn FnOnce() -> TaskOutput + Send>;

/// With a simulated `delay`, a task that sleeps before and after the work takes the place of the thread.
async fn on_thread(slots: &Arc<Semaphore>, delay: Option<Delay>, work: Task) -> TaskOutput {
    let start = move |place| match delay {
        None => tokio::task::spawn_blocking(move || {
            let result = work();
            drop(place);
            result
        }),
        Some(delay) => tokio::spawn(async move {
            let result = delay.around(work).await;
            drop(place);
            result
        }),
    };
    let done = match slots.clone().try_acquire_owned() {
        Ok(place) => start(place).await,
        // Wait in a separate task. A slot that is granted to a caller that is not being polled would be unavailable
        // to everyone else.
        Err(_) => {
            let (mut waiting, place) = (JoinSet::new(), slots.clone().acquire_owned());
            waiting.spawn(async move {
                start(place.await.expect("the lanes' semaphores are never closed")).await
            });
            waiting.join_next().await.expect("one task was begun").flatten()
        }
    };
    outcome(done).await
}

/// Runs a scan in its turn. Work without an account is background work, and counts as a long query.
async fn in_turn(queue: &Arc<ScanQueue>, slots: Arc<Semaphore>, tenant: &str, work: Task) -> TaskOutput {
    let account = budget::current();
    let (arrived, spent) = account
        .as_ref()
        .map_or((i64::MAX, Duration::MAX), |query| (query.arrived(), *lock(&query.scan_time)));
    // As in `on_thread`, a separate task waits.
    let (mut waiting, turn) = (JoinSet::new(), queue.enqueue(Request::new(tenant, arrived, spent)));
    waiting.spawn(async move {
        let (_turn, began) = (turn.await, tokio::time::Instant::now());
        let done = on_thread(&slots, None, work).await;
        account.iter().for_each(|query| *lock(&query.scan_time) += began.elapsed());
        done
    });
    outcome(waiting.join_next().await.expect("one task was begun")).await
}

async fn outcome(done: Result<TaskOutput, tokio::task::JoinError>) -> TaskOutput {
    match done {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(reason) => panic::resume_unwind(reason),
            // The runtime is shutting down: the caller is about to be dropped as well.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;

    use super::{Exec, Lane};

    #[tokio::test]
    async fn wal_tasks_run_one_at_a_time() {
        let exec = Exec::threads();
        let running = Arc::new(AtomicUsize::new(0));
        let work = (0..16).map(|_| {
            let running = running.clone();
            exec.run(Lane::Log, move || {
                let others = running.fetch_add(1, Ordering::SeqCst);
                std::thread::yield_now();
                running.fetch_sub(1, Ordering::SeqCst);
                others
            })
        });
        assert_eq!(futures_util::future::join_all(work).await, vec![0; 16]);
    }

    #[tokio::test]
    async fn inline_work_runs_on_the_callers_thread() {
        let here = std::thread::current().id();
        assert_eq!(Exec::inline().run(Lane::Scan, || std::thread::current().id()).await, here);
    }

    #[tokio::test]
    async fn a_caller_that_is_not_polled_does_not_hold_a_slot() {
        let (exec, (end, ended)) = (Exec::threads(), std::sync::mpsc::channel());
        let mut first = Box::pin(exec.run(Lane::Log, move || ended.recv().unwrap()));
        let mut neglected = Box::pin(exec.run(Lane::Log, || ()));
        assert_eq!([(&mut first).now_or_never(), (&mut neglected).now_or_never()], [None, None]);
        end.send(()).unwrap();
        tokio::time::timeout(std::time::Duration::from_secs(60), exec.run(Lane::Log, || ())).await.unwrap();
    }
}
