//! Releases packs of other replica sets, once every replica has confirmed a verified copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::join_all;
use grapevine_base::planted::{self, Mutation};
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::workers::worker::Worker;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, DayIndex, PackId};
use tokio::time::Instant;

use super::copies::{ConfirmRequest, Copies, PACKS_MAX};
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
        if !placement.is_active(placement.me()) || planted::is(Mutation::NeverReleases) {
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
            *lock(&self.copies.marked) = batch.iter().map(|pack| pack.id).collect();
            if !planted::is(Mutation::ReleasesEarly) {
                batch.retain(|pack| pack.owners.iter().all(|owner| placement.is_live(owner)));
                for verify in [false, true] {
                    outcome =
                        outcome.and(self.keep_confirmed(index.day(), &mut batch, placement, verify).await);
                }
            }
            let committed = self.commit(index, &batch, placement).await;
            lock(&self.copies.marked).clear();
            let bytes = committed?;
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

    /// Removes the packs from a batch that one of their replicas does not confirm.
    async fn keep_confirmed(
        &self,
        day: Day,
        batch: &mut Vec<&ForeignPack>,
        placement: &Placement,
        verify: bool,
    ) -> Result<()> {
        let mut requests: BTreeMap<NodeId, ConfirmRequest> = BTreeMap::new();
        for pack in batch.iter() {
            let file = self.copies.file_id(&pack.record.object_key).await;
            if file.is_none() && self.storage.store.local_path(&pack.record.object_key).is_some() {
                lock(&self.sync.layout.damaged).insert(pack.id);
            }
            for owner in &pack.owners {
                let empty =
                    ConfirmRequest { placement: placement.hash().0, day: day.0, packs: Vec::new(), verify };
                requests.entry(owner.clone()).or_insert(empty).packs.push((pack.id.0, file));
            }
        }
        let calls: Vec<_> =
            requests.iter().map(|(owner, request)| self.request(owner, request, placement)).collect();
        let mut outcome = Ok(());
        for (owner, response) in requests.keys().zip(join_all(calls).await) {
            batch.retain(|pack| {
                !pack.owners.contains(owner) || response.as_ref().is_ok_and(|ids| ids.contains(&pack.id.0))
            });
            outcome = outcome.and(
                response.map(drop).with_context(|| format!("node `{owner}` did not confirm its copies")),
            );
        }
        outcome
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
        let response = cluster.pulse().while_alive(address, call).await.map_err(anyhow::Error::msg)??;
        Ok(response.into_iter().collect())
    }

    /// Removes confirmed packs from the index, unless the ring has changed. Returns their bytes.
    async fn commit(
        &self,
        index: &Arc<DayIndex>,
        batch: &[&ForeignPack],
        placement: &Placement,
    ) -> Result<u64> {
        let _turns = (self.storage.turn.lock().await, self.sync.recording.lock().await);
        if batch.is_empty() || !self.is_current(placement) {
            return Ok(0);
        }
        let (ids, index): (Vec<PackId>, _) = (batch.iter().map(|pack| pack.id).collect(), index.clone());
        let (env, now) = (&self.storage.env, self.storage.env.clock.now());
        // Reads and syncs that overlap the transaction at either end must notice it.
        let notify =
            || lock(&self.sync.owners.placements.synced).on_release(placement.kept(), Instant::now());
        notify();
        let released = env.exec.run(Lane::Disk, move || index.release_packs(&ids, now)).await;
        notify();
        released?;
        Ok(batch.iter().map(|pack| pack.record.bytes).sum())
    }
}
