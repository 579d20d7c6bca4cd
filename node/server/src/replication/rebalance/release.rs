//! Releases packs of other replica sets, once every replica has confirmed a verified copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_base::workers::worker::Worker;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, DayIndex, PackId};
use tokio::time::Instant;

use super::copies::{ConfirmRequest, Copies, PACKS_MAX};
use crate::packs::handoff;
use crate::packs::handoff::{Destination, IndexedPack};
use crate::packs::storage::Storage;
use crate::replication::pack_sync::PackSync;
use crate::replication::pack_sync::layout::ForeignPack;
use crate::replication::placement::Placement;
use crate::replication::rebalance::copies::CONFIRM;

/// A batch ends with the pack that exceeds this size. A replica may have to read all of it within one call.
const BATCH_BYTES: u64 = 128 << 20;
/// How long a replica may take to look packs up, and to verify them.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(300);

/// Releases packs.
#[derive(Debug)]
pub(super) struct Releaser {
    pub(super) sync: Arc<PackSync>,
    pub(super) storage: Arc<Storage>,
    pub(super) copies: Arc<Copies>,
    pub(super) worker: Arc<Worker>,
}

impl Releaser {
    /// Releases those of the packs that all their replicas have, and returns their bytes.
    ///
    /// # Errors
    /// The index fails, or a replica does not respond. The packs of other replicas are still released.
    pub(super) async fn release(
        &self,
        index: &Arc<DayIndex>,
        packs: &[ForeignPack],
        placement: &Placement,
    ) -> Result<u64> {
        // A node that is not in the ring keeps its files, in case its decommission is abandoned.
        if !placement.is_active(placement.me()) || injected::is("never-releases") {
            return Ok(0);
        }
        self.sync.record_ranges(placement).await?;
        let (mut rest, mut released, mut outcome) = (packs.iter().peekable(), 0, Ok(()));
        while rest.peek().is_some() && self.is_current(placement) && !self.worker.is_paused() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(pack) = rest.next_if(|_| bytes < BATCH_BYTES && batch.len() < PACKS_MAX) {
                bytes += pack.record.bytes;
                batch.push(pack);
            }

            let mut replicas = OtherNodes::new(self, placement, index.day(), &batch);
            let batch = batch
                .iter()
                .map(|pack| IndexedPack { index: index.clone(), id: pack.id, record: pack.record.clone() })
                .collect();
            let moved =
                Box::pin(handoff::run(&self.storage, batch, handoff::Source::Node, &mut replicas)).await?;
            outcome = outcome.and(replicas.finish());

            let bytes: u64 = moved.iter().map(|pack| pack.record.bytes).sum();
            released += bytes;
            self.worker.spend(bytes).await;
        }
        outcome.map(|()| released)
    }

    /// Whether the placement still applies, and this node has indexed and recorded its ranges under it.
    fn is_current(&self, placement: &Placement) -> bool {
        let is_same = self.sync.owners.placement().hash() == placement.hash();
        let synced = lock(&self.sync.owners.placements.synced);
        is_same && synced.covers(placement.kept()) && synced.stored == *placement.kept()
    }

    async fn request(
        &self,
        owner: &NodeId,
        request: &ConfirmRequest,
        placement: &Placement,
    ) -> Result<BTreeSet<u128>> {
        let cluster = &self.sync.owners.cluster;
        let address = placement.view().peer(owner).context("the node is no longer in the cluster")?.address;
        let deadline = Instant::now() + if request.verify { VERIFY_TIMEOUT } else { LOOKUP_TIMEOUT };
        let call = CONFIRM.call(cluster.peers(), address, request, deadline);
        let response = cluster.liveness().while_alive(address, call).await.map_err(anyhow::Error::msg)??;
        Ok(response.into_iter().collect())
    }
}

/// The replicas of a batch as the destination of its [`handoff`].
struct OtherNodes<'a> {
    releaser: &'a Releaser,
    placement: &'a Placement,
    /// The nodes that must confirm each pack.
    owners: BTreeMap<PackId, Vec<NodeId>>,
    /// The first failure of a replica. The packs of other replicas move nevertheless.
    failure: Option<anyhow::Error>,
    /// Keeps the recorded token ranges from changing, from the confirmation on.
    recording: Option<tokio::sync::MutexGuard<'a, ()>>,
}

impl<'a> OtherNodes<'a> {
    fn new(releaser: &'a Releaser, placement: &'a Placement, day: Day, batch: &[&ForeignPack]) -> Self {
        *lock(&releaser.copies.marked) = batch.iter().map(|pack| pack.id).collect();

        // A replica does not fetch a day that it has evicted.
        let members = releaser.sync.owners.placements.members();
        let wants_day = |owner: &&NodeId| {
            members.records.get(*owner).is_none_or(|record| !record.evicted_days.contains(&day.0))
        };
        let owners = batch
            .iter()
            .map(|pack| (pack.id, pack.owners.iter().filter(wants_day).cloned().collect()))
            .collect();
        OtherNodes { releaser, placement, owners, failure: None, recording: None }
    }

    fn finish(mut self) -> Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Reads and syncs that overlap the release at either end must notice it.
    fn notify_readers(&self) {
        lock(&self.releaser.sync.owners.placements.synced).on_release(self.placement.kept(), Instant::now());
    }

    /// Removes the packs from a batch that one of their replicas does not confirm.
    async fn keep_confirmed(&mut self, batch: &mut Vec<IndexedPack>, verify: bool) {
        let Self { releaser, placement, owners, failure, .. } = self;
        if injected::is("releases-early") {
            return;
        }
        batch.retain(|pack| {
            !owners[&pack.id].is_empty() && owners[&pack.id].iter().all(|owner| placement.is_live(owner))
        });

        let mut requests: BTreeMap<NodeId, ConfirmRequest> = BTreeMap::new();
        for pack in batch.iter() {
            let file = releaser.copies.file_id(&pack.record.object_key).await;
            if file.is_none() && releaser.storage.store.local_path(&pack.record.object_key).is_some() {
                lock(&releaser.sync.layout.damaged).insert(pack.id);
            }
            for owner in &owners[&pack.id] {
                assert_ne!(owner, placement.me(), "a node cannot confirm its own release");
                let empty = ConfirmRequest {
                    placement: placement.hash().0,
                    day: pack.index.day().0,
                    packs: Vec::new(),
                    verify,
                };
                requests.entry(owner.clone()).or_insert(empty).packs.push((pack.id.0, file));
            }
        }

        let calls: Vec<_> =
            requests.iter().map(|(owner, request)| releaser.request(owner, request, placement)).collect();
        for (owner, response) in requests.keys().zip(join_all(calls).await) {
            batch.retain(|pack| {
                !owners[&pack.id].contains(owner)
                    || response.as_ref().is_ok_and(|ids| ids.contains(&pack.id.0))
            });
            if let Err(error) = response {
                failure.get_or_insert(error.context(format!("node `{owner}` did not confirm its copies")));
            }
        }
    }
}

#[async_trait::async_trait]
impl Destination for OtherNodes<'_> {
    /// A replica that is asked for a pack which it lacks fetches it with its next pack sync.
    async fn copy(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        self.keep_confirmed(batch, false).await;
        Ok(())
    }

    async fn verify(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        self.keep_confirmed(batch, true).await;
        Ok(())
    }

    async fn confirm(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()> {
        let recording = self.releaser.sync.recording.lock().await;
        if batch.is_empty() || !self.releaser.is_current(self.placement) {
            batch.clear();
            return Ok(());
        }

        self.recording = Some(recording);
        self.notify_readers();
        Ok(())
    }
}

impl Drop for OtherNodes<'_> {
    fn drop(&mut self) {
        if self.recording.is_some() {
            self.notify_readers();
        }
        lock(&self.releaser.copies.marked).clear();
    }
}
