//! Replication: several replicas hold each unflushed entry, and one of them writes the pack that all of them
//! index.
//!
//! ```text
//! write path      sends a push to the replicas of its streams, and waits for the write quorum
//! anti-entropy    compares push IDs between replicas, and resends missing pushes
//! read repair     fetches the pushes that a replica is missing before it serves a query
//! announcements   tell replicas about a new pack, so that they index it and release its entries
//! pack sync       indexes the packs that a node missed, or whose streams are newly assigned to it
//! rebalancing     splits packs by replica set, and releases those of other nodes
//! recovery        fetches missing and damaged packs, and pushes that the WAL lost
//! decommission    hands off a node's data before it leaves the cluster
//! metadata        replicates delete requests, rule groups, saved searches, dashboards and alert state
//! ```
//!
//! Placement, the write quorum and confirmations are state machines without I/O. Replicas compare push IDs,
//! not hashes of the entries. `node/server/REPLICATION.md` describes the protocols.

pub mod anti_entropy;
pub mod background;
mod clean_stop;
pub mod current_placement;
pub mod decommission;
pub mod duty;
mod flush;
pub mod message;
pub(crate) mod metadata;
mod methods;
pub mod pack_owners;
pub mod pack_sync;
pub mod placement;
pub mod read_repair;
pub(crate) mod rebalance;
mod record_batches;
pub(crate) mod records;
pub(crate) mod recovery;
pub(crate) mod registry;
mod replicas;
pub(crate) mod storage_report;
pub mod write;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_access::sessions::Sessions;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::DiskGate;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::capabilities::earlier_peers;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_ingest::deletes::{DeleteRequest, Deletes};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_macros::compile_once;
use grapevine_ruler::facts::{Fact, Key};
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::Index;

use self::anti_entropy::AntiEntropy;
use self::background::Background;
use self::clean_stop::CleanStop;
use self::clean_stop::promise::Promises;
pub use self::current_placement::Placements;
use self::decommission::Decommission;
use self::flush::Flusher;
use self::metadata::{MetadataSync, ReplicatedSet, SyncMode};
use self::pack_sync::PackSync;
use self::pack_sync::announce::Announcer;
use self::placement::Placement;
use self::read_repair::UnconfirmedCollector;
use self::read_repair::catch_up::CatchUp;
use self::replicas::ReplicaState;
use self::write::coordinator::WriteCoordinator;
use crate::compactor::apply_deletes::ClusterDeletes;
use crate::metadata::rules::Rules;
use crate::metadata::rules::alerts::KnownAlerts;
use crate::metadata::rules::kept::Name as RuleName;
use crate::metadata::saved::{Entry, Name as SavedName, Store};
use crate::metadata::searches::Searches;

/// The dependencies of replication.
#[derive(Debug)]
pub struct Parts {
    /// The node's environment.
    pub env: Env,
    /// The cluster membership.
    pub cluster: Arc<Cluster>,
    /// Holds the unflushed entries.
    pub ingester: Arc<Ingester>,
    /// The index of packs.
    pub index: Arc<Index>,
    /// Packs on the local disk.
    pub spool: Spool,
    /// The chunk store.
    pub store: ChunkStore,
    /// Whether the disk has room for pushes.
    pub disk: Arc<DiskGate>,
    /// Delete requests.
    pub deletes: Arc<Deletes>,
    /// Rule groups.
    pub rules: Arc<Rules>,
    /// Saved searches.
    pub searches: Arc<Searches>,
    /// Alert state.
    pub alerts: Arc<KnownAlerts>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The background workers.
    pub background: Background,
}

/// The replication component of a node.
#[derive(Debug)]
pub struct Replication {
    owners: Arc<ReplicaState>,
    write_coordinator: Arc<WriteCoordinator>,
    anti_entropy: Arc<AntiEntropy>,
    announcer: Announcer,
    pack_sync: Arc<PackSync>,
    exchange: Arc<MetadataSync>,
    unconfirmed_collector: Arc<UnconfirmedCollector>,
    catch_up: CatchUp,
    flusher: Flusher,
    departure: Decommission,
    promises: Arc<Promises>,
    clean_stop: CleanStop,
}

grapevine_base::thread_safe! {
    Replication: owners write_coordinator anti_entropy announcer pack_sync exchange unconfirmed_collector catch_up
    flusher departure promises clean_stop
}

impl Replication {
    /// The token ranges of which this node has all packs.
    pub(crate) fn synced_ranges(&self) -> TokenRangeSet {
        let placements = &self.owners.placements;
        let synced = lock(&placements.synced).kept.clone().unwrap_or_else(|| TokenRangeSet::of([]));
        synced.without(&placements.waiting().ranges())
    }

    /// Whether this node has all packs of its token ranges, except on the days that most other nodes have evicted too.
    pub(crate) fn has_whole_share(&self) -> bool {
        let placement = self.placement();
        let has_evicted = lock(&self.owners.placements.holding).has_evicted();
        let evicts_early =
            has_evicted && self.owners.placements.members().evicts_before_others(placement.me());

        self.synced_ranges().covers(placement.kept())
            && !evicts_early
            && !injected::is("trusts-share-estimate")
    }

    /// Sets the limits below which copies must stay.
    pub(crate) fn set_disk_limits(&self, limits: &Disk) {
        self.pack_sync.admission.set_limits(limits.clone());
    }

    /// The bytes that copies may still take on this node's disk.
    pub(crate) async fn room_for_copies(&self) -> Result<u64> {
        self.pack_sync.admission.room().await
    }

    /// Runs the background work of replication until the future is dropped.
    #[compile_once]
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            self.anti_entropy.broadcast_confirmations(),
            self.anti_entropy.compare_all(),
            self.catch_up.replica_writer.expire_push_ids(),
            self.announcer.announce_all(),
            self.pack_sync.run_sync_loop(),
            self.promises.withdraw()
        );
    }

    /// The number of nodes that currently accept pushes, including this one.
    pub fn living(&self) -> usize {
        self.owners.placements.now().view().living().max(1)
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.owners.cluster
    }

    /// The current stream placement.
    pub fn placement(&self) -> Arc<Placement> {
        self.owners.placement()
    }

    /// The nodes that have stopped cleanly, and hold no acknowledged entry that the others lack.
    pub(crate) async fn stopped_nodes(&self, deadline: tokio::time::Instant) -> Vec<NodeId> {
        self.promises.confirmed(deadline).await
    }

    /// Replicates a push, and returns once the write quorum is reached.
    ///
    /// # Errors
    /// Too few nodes were reachable or had disk space. Some may have stored the push nevertheless.
    pub async fn push(&self, tenant: Arc<str>, batch: PushBatch) -> Result<(), PushError> {
        self.promises.admit().await.map(drop).map_err(|why| PushError::new(ErrorCode::Unavailable, why))?;
        self.write_coordinator.push(tenant, batch).await
    }

    /// Prepares a clean stop, after which queries on other nodes are complete without this one. No push is accepted any more.
    pub(crate) async fn prepare_stop(&self) {
        match Box::pin(self.clean_stop.prepare()).await {
            Ok(()) => {
                tracing::info!("the other replicas hold all entries of this node; queries stay complete")
            }
            Err(error) => {
                tracing::info!(reason = format!("{error:#}"), "queries will warn while this node is stopped");
            }
        }
    }

    /// Makes every live node flush and upload its streams, and returns when all have.
    ///
    /// # Errors
    /// A node failed or was unreachable.
    #[compile_once]
    pub(crate) async fn flush_everywhere(&self) -> Result<()> {
        self.flusher.flush_everywhere().await
    }

    /// The same, but if another node cannot flush, for example on a full disk, this one flushes its own replicas instead.
    /// `announced` is awaited only then, and says whether this node has heard of all packs of the others.
    pub(crate) async fn flush_for_backup(&self, announced: impl Future<Output = bool> + Send) -> Result<()> {
        Box::pin(self.flusher.flush_for_backup(Box::pin(announced))).await
    }

    /// Asks every live node for its packs of all days, and fetches those that this node should have.
    pub(crate) async fn fetch_all_packs(&self) -> Result<()> {
        self.pack_sync.sync_with_all(&self.placement(), usize::MAX).await
    }

    /// Sends a new or cancelled delete request to all live nodes.
    pub(crate) async fn tell_delete(&self, tenant: &str, id: &str) {
        self.exchange.tell_delete(tenant, id).await;
    }

    /// The same for a cancellation. Returns whether so many nodes have it that no node can start to process the request.
    pub(crate) async fn send_cancellation(&self, tenant: &str, id: &str) -> bool {
        self.exchange.tell_delete(tenant, id).await
    }

    /// Sends changed or deleted rule groups to all live nodes.
    pub(crate) async fn tell_rules(&self, names: &[RuleName]) {
        self.exchange.send_entries(&*self.exchange.rules, names).await;
    }

    /// Sends a saved or deleted search to all live nodes.
    pub(crate) async fn tell_search(&self, name: &SavedName) {
        self.exchange.send_entries(&*self.exchange.searches, std::slice::from_ref(name)).await;
    }

    /// Starts replicating a store. It must be called before the node starts to gossip.
    pub(crate) fn share<S: ReplicatedSet>(&self, store: Arc<S>) {
        self.exchange.share(store, SyncMode::UnlessEmpty);
    }

    /// Sends changed entries of a [shared](Self::share) store to all live nodes. Returns how many have stored them.
    pub(crate) async fn send_entries<E: Entry>(&self, store: &Store<E>, names: &[SavedName]) -> usize {
        self.exchange.send_entries(store, names).await
    }

    /// Sends items of a [shared](Self::share) set to all live nodes. Returns how many have stored them.
    pub(crate) async fn broadcast<S: ReplicatedSet>(&self, items: Vec<S::Item>) -> usize {
        self.exchange.broadcast::<S>(items).await
    }

    /// Whether fewer than half of the nodes are live.
    pub(crate) fn is_minority(&self) -> bool {
        self.owners.placements.is_minority()
    }

    /// Whether another member runs an earlier release.
    pub(crate) fn has_earlier_release(&self) -> bool {
        earlier_peers(&self.cluster().view()).next().is_some()
    }

    /// Like [`Self::swap_alerts`], for a [shared](Self::share) store.
    pub(crate) async fn sync_store<S: ReplicatedSet>(&self, store: &S) -> bool {
        self.exchange.sync_with_live(store).await
    }

    /// Starts replicating login sessions. `None` means that this node has none.
    pub(crate) fn share_sessions(&self, sessions: Option<Arc<Sessions>>) {
        self.exchange.share_sessions(sessions);
    }

    /// Sends a new or ended login session to all live nodes.
    pub(crate) async fn send_session(&self, sessions: &Sessions, key: String) {
        self.exchange.send_entries(sessions, &[key]).await;
    }

    /// Fetches the login sessions of all live nodes, unless that was done since this node started.
    pub(crate) async fn catch_up_sessions(&self) {
        self.exchange.catch_up_sessions().await;
    }

    /// Syncs alert state with all live nodes that respond in time. Returns whether at least half of all nodes
    /// took part.
    pub(crate) async fn swap_alerts(&self) -> bool {
        self.exchange.sync_with_live(&*self.exchange.alerts).await
    }

    /// Like [`Self::swap_alerts`], for rule groups.
    pub(crate) async fn sync_rules(&self) -> bool {
        self.exchange.sync_with_live(&*self.exchange.rules).await
    }

    /// Sends changes of alert state to all live nodes.
    pub(crate) async fn tell_alerts(&self, news: Vec<(Key, Fact)>) {
        self.exchange.tell_alerts(news).await;
    }

    /// Asks this node to leave its cluster.
    pub fn ask_to_leave(&self) {
        self.departure.asked.notify_one();
    }

    /// Waits until the decommission has ended, and returns its result.
    pub(crate) async fn decommissioned(&self) -> Result<(), String> {
        self.departure.finished().await
    }

    /// Why the decommission failed, if it did.
    pub fn decommission_error(&self) -> Option<String> {
        self.departure.outcome.borrow().clone()?.err()
    }

    /// Waits until the node is asked to leave.
    pub async fn asked_to_leave(&self) {
        self.departure.asked.notified().await;
    }

    /// Decommissions this node, and returns when other nodes have taken over all its data. `told` receives
    /// progress reports.
    ///
    /// # Errors
    /// No other node can take over, or it takes longer than `most`. The node then stays in the cluster, and
    /// its WAL keeps everything.
    pub async fn hand_over(&self, most: Duration, told: impl FnMut(&str)) -> Result<()> {
        self.departure.hand_over(most, told).await
    }
}

#[async_trait::async_trait]
impl ClusterDeletes for Replication {
    async fn sync_with_majority(&self) -> bool {
        self.exchange.sync_deletes().await
    }

    async fn publish(&self, request: &DeleteRequest) {
        self.exchange.tell_delete(&request.tenant, &request.id).await;
    }

    async fn is_unfinished(&self, request: &DeleteRequest) -> bool {
        self.exchange.is_unfinished(request).await
    }
}

#[cfg(test)]
pub(crate) mod tests;
