//! Registers the replication workers. Each reports its state, progress and errors, and can be paused and
//! rate-limited. Failures are routine for these workers, because other nodes restart and fail.

use std::sync::Arc;

use grapevine_base::workers::Workers;
use grapevine_base::workers::worker::Worker;

/// The workers of replication.
#[derive(Debug)]
pub struct Background {
    /// Runs anti-entropy.
    pub repair: Arc<Worker>,
    /// Announces packs.
    pub announce: Arc<Worker>,
    /// Runs pack sync.
    pub learn: Arc<Worker>,
    /// Hands off this node's data during a decommission.
    pub leave: Arc<Worker>,
    /// All workers of the node.
    workers: Arc<Workers>,
}

impl Background {
    /// Registers the workers. Each one that transfers stored data is limited to `bytes_per_s`; 0 means no
    /// limit.
    pub fn among(workers: &Arc<Workers>, bytes_per_s: u64) -> Self {
        let background = Background {
            repair: workers.add_forgiving("repair", "sends missing pushes to other replicas (anti-entropy)"),
            announce: workers.add_forgiving("announce", "announces new packs to other replicas"),
            learn: workers.add_forgiving(
                "learn",
                "indexes and fetches the packs of streams newly assigned to this node (pack sync)",
            ),
            leave: workers.add_forgiving("leave", "hands off this node's data when it is decommissioned"),
            workers: workers.clone(),
        };
        background.repair.set_rate(Some(bytes_per_s));
        background.learn.set_rate(Some(bytes_per_s));
        background
    }

    /// Requests a scan of the chunk store.
    pub(crate) fn request_store_scan(&self) {
        if let Some(worker) = self.workers.get("reconcile") {
            worker.retry();
        }
    }
}
