//! The constructor of the compactor that release 0.1.0 published.
#![allow(deprecated, reason = "this is the deprecated constructor")]

use std::sync::Arc;

use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Index;

use crate::compactor::Compactor;
use crate::packs::ownership::Ownership;
use crate::packs::storage::Storage;

/// The parts of a node that housekeeping works on.
#[deprecated(note = "pass the parts to `Compactor::over`")]
#[derive(Debug)]
pub struct Parts {
    /// Time, lanes, the node's directory.
    pub env: Env,
    /// Disk limits and tenants' limits.
    pub config: Config,
    /// How long entries are kept.
    pub retention: Arc<Retention>,
    /// The node's index.
    pub index: Arc<Index>,
    /// Where packs are.
    pub store: ChunkStore,
    /// Where packs wait.
    pub spool: Spool,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// What pushes ask whether the disk has room.
    pub disk: Arc<DiskGate>,
    /// Where workers are listed.
    pub workers: Arc<Workers>,
    /// What is to be deleted.
    pub deletes: Arc<Deletes>,
    /// Which packs are this node's to look after.
    pub custody: Arc<dyn Ownership>,
}

impl Compactor {
    /// Over the parts of a node.
    #[deprecated(note = "use `over`")]
    pub fn new(parts: Parts) -> Self {
        let Parts { env, config, retention, index, store, spool, metrics, disk, workers, deletes, custody } =
            parts;
        let storage = Storage::new(env, index, store, spool, custody);
        Compactor::over(storage, &config, retention, deletes, disk, &workers, metrics)
    }
}
