//! Opens the data directory of a stopped node for maintenance commands.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use grapevine_base::clock::GuardedClock;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::Workers;
use grapevine_cluster::node_state;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_server::backup::source::Settings;
use grapevine_server::compactor::Compactor;
use grapevine_server::node::open_store;
use grapevine_server::packs::ownership::Everything;
use grapevine_server::packs::storage::Storage;
use grapevine_server::stores::open::ensure_mounted;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Index, IndexOptions};

use super::hung_share::ensure_responds;
use super::lock::lock;
use super::owner::Owner;
use super::protection::{open_checked, protect_stores, use_recorded};
use crate::cli::server::config_sources::ConfigArgs;
use crate::cli::server::data_dir::DataDir;
use crate::cli::server::service::{Place, is_named};

/// The storage of a stopped node.
pub(crate) struct Stopped {
    pub(crate) compactor: Compactor,
    pub(crate) index: Arc<Index>,
    pub(crate) store: ChunkStore,
    pub(crate) spool: Spool,
    pub(crate) data_dir: PathBuf,
    /// Whether it belongs to a cluster.
    pub(crate) is_member: bool,
    /// Gives newly created files to the node's user.
    _owner: Option<Owner>,
    /// Prevents a node from starting.
    _lock: std::fs::File,
}

/// Locks the data directory, and opens the index, the spool and the chunk store.
///
/// # Errors
/// A node is using the directory, or one of them cannot be opened.
pub(crate) async fn open(args: &ConfigArgs) -> Result<Stopped> {
    // With the wrong chunk store, every pack would appear to be missing.
    let mut node = if is_named(args) { Place::with_unit(args)? } else { Place::by_hand(args)? };
    DataDir::of(&node).check()?;
    if let Some(recorded) = Settings::recorded(&node.config.server.data_dir).filter(|_| args.config.is_none())
    {
        use_recorded(&recorded, &mut node.config)?;
    }
    let config = &node.config;
    grapevine_base::tls::install_crypto();
    let dir = config.server.data_dir.clone();
    anyhow::ensure!(
        dir.is_dir(),
        "`{}` does not exist; set --data-dir to a node's data directory",
        dir.display()
    );
    let (_owner, _lock) = (Owner::of(&dir), lock(&dir)?);
    let mut env = Env::system(dir.clone());
    GuardedClock::install(&mut env).await;
    ensure_responds(config)?;
    protect_stores(&node)?;
    let store = open_checked(config, || open_store(config, env.seed, |name| node.variable(name)))?;
    ensure_mounted(config, &store, |name| node.variable(name)).await?;

    let index = Arc::new(Index::open(&dir.join("index"), IndexOptions::default())?);
    let spool = Spool::open(&dir.join("spool"))?;
    let limits = Arc::new(config.tenant_limits());
    let retention = Arc::new(Retention::new(&limits)?.confirmed_by(env.clock.clone()));
    let deletes = Arc::new(Deletes::open(env.clone(), limits, retention.clone(), None).await?);
    let is_member = node_state::key(&dir)?.is_some();
    let metrics = Metrics::new();
    let packs = Storage::new(env, index.clone(), store.clone(), spool.clone(), Arc::new(Everything));
    let (disk, workers) = (Arc::new(DiskGate::default()), Workers::new(metrics.clone()));
    let compactor = Compactor::over(packs, config, retention, deletes, disk, &workers, metrics);
    Ok(Stopped { compactor, index, store, spool, data_dir: dir, is_member, _owner, _lock })
}
