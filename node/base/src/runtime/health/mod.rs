//! Judges a node by its progress. A disk that hangs returns no error, so work that is pending for too long counts as failed.
//!
//! Such a node is *stuck*. The parts that must then stand aside all ask [`Health`], which never touches the disk itself.

mod judge;
pub mod watchdog;

use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, watch};

use self::judge::Judge;
pub use self::judge::Work;
use super::exec::lock;

/// The kind of problem of a node that is stuck.
pub const NODE_STUCK: &str = "node_stuck";
/// The command that helps with it.
pub const STUCK_ADVICE: &str =
    "sudo dmesg | tail # then repair the disk or its connection; the node recovers by itself";

/// The pending work of a node, and the verdict of its [`watchdog`].
#[derive(Debug, Default)]
pub struct Health {
    judge: Mutex<Judge>,
    has_work: Notify,
    overdue: watch::Sender<Option<Work>>,
}

/// Work is pending until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Pending {
    health: Arc<Health>,
    id: u64,
}

/// Why a node has given up on something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node is stuck, because {}; retry on another node, or later", .0.description())]
pub struct Stuck(Work);

impl Health {
    /// Notes that some work has begun.
    pub fn begin(self: &Arc<Self>, work: Work) -> Pending {
        let id: u64 = lock(&self.judge).begin(work);
        self.has_work.notify_one();

        Pending { health: self.clone(), id }
    }

    /// Notes that the disk has completed a write.
    pub fn on_progress(&self) {
        lock(&self.judge).on_progress();
    }

    /// Fails while the node is stuck.
    pub fn check(&self) -> Result<(), Stuck> {
        self.overdue.borrow().map_or(Ok(()), |work| Err(Stuck(work)))
    }

    /// Waits until the node is stuck.
    pub async fn stuck(&self) -> Stuck {
        let mut overdue = self.overdue.subscribe();
        let work: Option<Work> = overdue.wait_for(Option::is_some).await.ok().and_then(|work| *work);

        Stuck(work.expect("`self` holds the sender"))
    }

    /// Waits until the node is not stuck.
    pub async fn recovered(&self) {
        drop(self.overdue.subscribe().wait_for(Option::is_none).await);
    }

    /// Drops a future that would have to wait while the node is stuck.
    pub async fn unless_stuck<T>(&self, work: impl Future<Output = T>) -> Result<T, Stuck> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            stuck = self.stuck() => Err(stuck),
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        lock(&self.health.judge).end(self.id);
    }
}
