//! Locates a pack in the chunk store, in the spool or on another node. A pack that is found nowhere is
//! recorded as missing, so that queries warn about it and nothing waits for it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::COLD_STORE_NOT_REACHED;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::Worker;
use grapevine_cluster::rpc::methods::{HOT_PACK, PACK, PACK_TOMBSTONE, SPOOLED_PACK};
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use grapevine_storage::index::{Day, Index, IndexError, PackId, PackState};
use grapevine_storage::pack::PackSummary;
use tokio::time::{Instant, timeout};

use super::pending::Pending;
use crate::packs::catalog::pack_footer::{FooterReader, summary_bytes};
use crate::packs::catalog::rebuild::is_archived;
use crate::replication::replicas::ReplicaState;

const HAS_TOMBSTONE: Rpc<String, bool> = Rpc::new(PACK_TOMBSTONE);

/// How long a node may take to report whether it has a tombstone for a pack.
const TOMBSTONE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the lookup of a pack may take before the spool of its node is tried. A query waits one second for new packs.
const LOOKUP_WAIT: Duration = Duration::from_millis(500);

/// This node's cold store is not that of the other nodes, or does not respond.
#[derive(Debug, thiserror::Error)]
#[error("this node {COLD_STORE_NOT_REACHED}; mount it, or check `cold.store`")]
struct OtherColdStore;

/// A pack cannot be indexed until this node reaches the cold store again.
#[derive(Debug, thiserror::Error)]
#[error("the pack is in the cold store, which this node cannot reach")]
pub(super) struct OnlyInColdStore;

/// Locates packs, and fetches them from other nodes if necessary.
#[derive(Debug)]
pub(crate) struct PackLocator {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) index: Arc<Index>,
    pub(crate) spool: Spool,
    pub(crate) store: ChunkStore,
    /// The queue of missing packs to request from other nodes.
    pub(crate) announcing: Arc<Pending>,
    pub(crate) metrics: Arc<Metrics>,
    /// Held while a pack is being fetched.
    pub(crate) fetching: tokio::sync::Mutex<()>,
    /// Whether the last pack came from a spool because the store did not respond.
    pub(crate) prefers_spool: AtomicBool,
    /// The packs of which another node has sent a damaged copy since the last complete sync.
    pub(crate) damaged: Mutex<BTreeSet<String>>,
    /// The worker whose rate limit applies to reading packs.
    pub(crate) worker: Arc<Worker>,
}

impl PackLocator {
    /// Returns a pack's summary and location. The pack is read from the chunk store, or fetched from a node
    /// that has it, trying `from` first. Returns `None` if neither the store nor any live node has an intact
    /// copy.
    ///
    /// # Errors
    /// The store or a node does not respond, so it may have the pack.
    pub(crate) async fn find_pack(
        &self,
        object_key: &str,
        from: Option<SocketAddr>,
    ) -> Result<Option<(PackSummary, PackState)>> {
        // Ignore a store error for now, because another node may have the pack.
        let old_day = self.old_day(object_key);
        let may_be_in_tier = old_day.is_some_and(|day| self.store.may_be_in_tier(day));
        let store = if may_be_in_tier { self.store.clone() } else { self.store.primary() };
        let has_responded = match Box::pin(self.stored_or_spooled(&store, object_key, from)).await {
            Ok(Some(found)) => return Ok(Some(found)),
            Err(error) if is_archived(&error) => return Err(error),
            stored => stored.is_ok(),
        };
        ensure!(old_day.is_none() || !self.awaits_cold_store(object_key, has_responded), OtherColdStore);

        if !has_responded
            && may_be_in_tier
            && self.is_cold_store_down().await
            && !self.is_spooled(object_key).await
        {
            let from = from.ok_or(OnlyInColdStore)?;
            ensure!(!self.is_only_cold(object_key, from).await?, OnlyInColdStore);
        }

        // One of the two nodes sees a mount point. A rebuild would not find the pack either, so the sync must wait.
        if let Some((day, from)) = old_day.zip(from)
            && self.has_other_cold_store(from, day)
            && !self.is_spooled(object_key).await
        {
            ensure!(!self.is_only_cold(object_key, from).await?, OtherColdStore);
        }

        if self.fetch_from_any(object_key, from).await? {
            return Ok(Some((self.footer_reader().summary(object_key, None).await??, PackState::Spooled)));
        }
        // Check the store again: the pack may have been uploaded, and removed from its node's spool, since the first
        // check.
        Ok(self.stored(&self.store, object_key).await?.map(|summary| (summary, PackState::Shipped)))
    }

    /// Looks a pack up in a store. If a shared store hangs, `from` has not uploaded its new packs, and sends them instead.
    async fn stored_or_spooled(
        &self,
        store: &ChunkStore,
        object_key: &str,
        from: Option<SocketAddr>,
    ) -> Result<Option<(PackSummary, PackState)>> {
        let mut lookup = Box::pin(async {
            Ok(self.stored(store, object_key).await?.map(|summary| (summary, PackState::Shipped)))
        });
        let Some(from) =
            from.filter(|_| !self.owners.cluster.has_own_store() && !injected::is("waits-for-hung-store"))
        else {
            return lookup.await;
        };

        if !self.prefers_spool.load(Ordering::Relaxed)
            && let Ok(found) = timeout(LOOKUP_WAIT, &mut lookup).await
        {
            return found;
        }

        // After any failure, the store decides.
        let is_fetched = self.fetch_pack(SPOOLED_PACK, object_key, from).await.unwrap_or(false);
        self.prefers_spool.store(is_fetched, Ordering::Relaxed);
        if !is_fetched {
            return lookup.await;
        }

        Ok(Some((self.footer_reader().summary(object_key, None).await??, PackState::Spooled)))
    }

    /// Fetches a pack unless the node has it only in the cold store, and returns whether that is so.
    async fn is_only_cold(&self, object_key: &str, from: SocketAddr) -> Result<bool> {
        Ok(!self.fetch_pack(HOT_PACK, object_key, from).await?)
    }

    pub(super) async fn is_spooled(&self, object_key: &str) -> bool {
        let path = self.spool.path(object_key);

        self.env.exec.run(Lane::Disk, move || path.is_file()).await
    }

    async fn is_cold_store_down(&self) -> bool {
        match self.store.cold() {
            Some(cold) => cold.available().await.is_err() && !injected::is("downloads-cold-days"),
            None => false,
        }
    }

    /// The day of a pack, if it is old enough to be looked up in the tiers. A new pack must not wait for a tier that hangs.
    pub(super) fn old_day(&self, object_key: &str) -> Option<Day> {
        let yesterday = Day(Day::of(self.env.clock.now()).0 - 1);
        // This node's clock may be behind.
        let is_cold = |day: Day| self.store.is_cold(day) && !injected::is("downloads-cold-days");

        PackName::parse(object_key).map(|name| name.day).filter(|day| *day < yesterday || is_cold(*day))
    }

    /// Whether this is a new node that would download a pack only because it does not see the cold store.
    pub(super) fn awaits_cold_store(&self, object_key: &str, has_responded: bool) -> bool {
        let cluster = &self.owners.cluster;
        let is_new = !self.owners.placement().is_active(cluster.me()) && !cluster.is_resuming();
        if !is_new || self.store.cold().is_none() || injected::is("downloads-cold-days") {
            return false;
        }

        let day = PackName::parse(object_key).map(|name| name.day.0);
        let members = self.owners.placements.members();
        let own = members.records.get(cluster.me()).and_then(|record| record.stores.cold.as_ref());
        let theirs = members.of_others(cluster.me(), |record| &record.stores.cold);
        let is_cold = theirs.iter().flatten().any(|(_, last)| Some(*last) >= day);
        let is_same_store = theirs.iter().flatten().any(|(id, _)| own.is_some_and(|(own, _)| own == id));
        theirs.is_empty() || (is_cold && !(is_same_store && has_responded))
    }

    /// Whether a day is cold for the node at an address, in a store with another marker than this node sees.
    fn has_other_cold_store(&self, address: SocketAddr, day: Day) -> bool {
        let placement = self.owners.placement();
        let members = self.owners.placements.members();
        let cold_of = |node: &NodeId| members.records.get(node)?.stores.cold.as_ref();
        let theirs = placement.peer_at(address).and_then(|peer| cold_of(&peer.id));

        cold_of(placement.me()).zip(theirs).is_some_and(|((own, _), (id, last))| own != id && day.0 <= *last)
            && !injected::is("downloads-cold-days")
    }

    /// The summary of a pack in the chunk store, or `None` if the object is missing or invalid.
    async fn stored(&self, store: &ChunkStore, object_key: &str) -> Result<Option<PackSummary>> {
        let bytes = match store.head(object_key).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            stored => stored?.bytes,
        };
        Ok(self.footer_reader().summary(object_key, Some(bytes)).await?.ok())
    }

    /// Fetches a pack into the spool from any live node, unless it is already there. Returns whether a copy
    /// was found.
    ///
    /// # Errors
    /// No responding node had the pack, and at least one node did not respond.
    async fn fetch_from_any(&self, object_key: &str, first: Option<SocketAddr>) -> Result<bool> {
        // Check the spool first. A node that has just started may have the only copy, and know no other nodes yet.
        if self.is_spooled(object_key).await {
            return Ok(true);
        }
        let placement = self.owners.placement();
        let others = placement.live_peers().map(|peer| peer.address).filter(|at| Some(*at) != first);
        let mut outcome = Ok(false);
        for address in first.into_iter().chain(others) {
            match self.fetch_pack(PACK, object_key, address).await {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Records a pack as missing, unless a node has a tombstone for it. The node that announced it may have
    /// none, because it is not notified about packs whose streams belong to other nodes.
    ///
    /// # Errors
    /// A node does not respond, or the index fails.
    pub(crate) async fn note_lost(&self, object_key: &str) -> Result<()> {
        if self.has_tombstone_on_peer(object_key).await? {
            return Ok(());
        }
        let name = PackName::parse(object_key).context("invalid pack name")?;
        let (index, key, day) = (self.index.clone(), object_key.to_owned(), name.day);
        let id = PackId(name.content_hash);
        let note = move || index.day_or_create(day)?.note_lost(id, &key);
        let is_news: Result<bool, IndexError> = self.env.exec.run(Lane::Disk, note).await;
        if !is_news? {
            return Ok(());
        }
        self.metrics.missing_packs.inc();
        let hint = "queries return a warning until the object is restored";
        if lock(&self.damaged).remove(object_key) {
            // That node logs an error if it cannot repair its copy.
            tracing::warn!(
                object_key,
                "a pack is missing from the chunk store; another node has a damaged copy: {hint}"
            );
        } else if self.owners.placement().is_any_away() {
            tracing::warn!(
                object_key,
                "a pack is missing from the chunk store; an unreachable node may have a copy: {hint}"
            );
        } else {
            tracing::error!(
                object_key,
                "a pack is missing from the chunk store and no node has a copy; its lines are lost: {hint}"
            );
        }
        Ok(())
    }

    async fn has_tombstone_on_peer(&self, object_key: &str) -> Result<bool> {
        let (placement, peers) = (self.owners.placement(), self.owners.cluster.peers());
        let (deadline, key) = (Instant::now() + TOMBSTONE_TIMEOUT, object_key.to_owned());
        let ask =
            async |peer: &Peer| anyhow::Ok(HAS_TOMBSTONE.call(peers, peer.address, &key, deadline).await?);
        let answers = join_all(placement.live_peers().map(ask)).await;
        match answers.iter().any(|answer| matches!(answer, Ok(true))) {
            true => Ok(true),
            false => answers.into_iter().collect::<Result<Vec<bool>>>().map(|_| false),
        }
    }

    /// Fetches the packs that are missing from this node's chunk store from other nodes. The uploader then stores them
    /// again. Returns whether all were found.
    ///
    /// # Errors
    /// A node did not respond. The remaining packs are queued again.
    pub(crate) async fn fetch_missing(&self) -> Result<bool> {
        let mut sought = self.announcing.take_missing_packs();
        let mut has_all = true;

        while let Some(key) = sought.pop_first() {
            match self.fetch_from_any(&key, None).await {
                Ok(true) => self.on_found(&key).await?,
                Ok(false) => has_all = false,
                Err(error) => {
                    self.announcing.seek(sought.into_iter().chain([key]));
                    return Err(error);
                }
            }
        }
        Ok(has_all)
    }

    /// Schedules the upload of a pack that was missing from the chunk store and is now in the spool.
    pub(crate) async fn on_found(&self, object_key: &str) -> Result<()> {
        let name = PackName::parse(object_key).context("invalid pack name")?;
        let (index, day, id) = (self.index.clone(), name.day, PackId(name.content_hash));
        let note = move || index.day(day)?.map_or(Ok(false), |day| day.mark_spooled(id));
        let is_known: Result<bool, IndexError> = self.env.exec.run(Lane::Disk, note).await;
        if is_known? {
            tracing::warn!(
                object_key,
                "restored a pack that was missing from the chunk store from another node"
            );
            self.ingester.wake_shipper();
        }
        Ok(())
    }

    /// Reads summaries.
    pub(crate) fn footer_reader(&self) -> FooterReader {
        FooterReader { exec: self.env.exec.clone(), spool: self.spool.clone(), store: self.store.clone() }
    }

    /// Counts a summary toward the rate limit of pack sync.
    pub(super) async fn throttle(&self, summary: &PackSummary) {
        self.worker.spend(summary_bytes(summary)).await;
    }
}

/// Reports whether this node has a tombstone for a pack.
pub(crate) struct TombstoneHandler(pub(crate) Arc<PackLocator>);

impl Handler for TombstoneHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        HAS_TOMBSTONE.serve(request, reply, move |object_key| async move {
            let Some(name) = PackName::parse(&object_key) else {
                return Err(Refusal::new(RefusalCode::Invalid, format!("invalid pack name `{object_key}`")));
            };
            let (index, day, id) = (self.0.index.clone(), name.day, PackId(name.content_hash));
            let look = move || index.day(day)?.map_or(Ok(false), |day| day.is_gone(id));
            let knows: Result<bool, IndexError> = self.0.env.exec.run(Lane::Disk, look).await;
            knows.map_err(failed)
        })
    }
}
