//! What moves to the cold store and out of previous stores have in common.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::disk::Usage;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::STORE_NOT_MEASURED;
use grapevine_base::workers::worker::Worker;
use grapevine_querier::scan::packs::Packs;
use grapevine_storage::chunk_store::Tier;
use grapevine_storage::index::{DayIndex, PackState};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cold::lacks_marker;
use super::destination::OtherStore;
use super::known::KnownStores;
use crate::metadata::nodes::StoreUse;
use crate::metadata::nodes::members::Members;
use crate::packs::disk_budget::budget::Budget;
use crate::packs::disk_budget::{ColdDisk, DiskBudget};
use crate::packs::handoff;
use crate::packs::handoff::IndexedPack;
use crate::packs::room::is_beside_packs;
use crate::packs::storage::{Place, Storage};
use crate::replication::Placements;

/// How long a round waits for the other nodes to publish that they are ready.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// What both kinds of move need.
#[derive(Debug)]
pub(super) struct Transfers {
    pub(super) storage: Arc<Storage>,
    pub(super) budget: Arc<DiskBudget>,
    pub(super) packs: Arc<Packs>,
    pub(super) placements: Option<Arc<Placements>>,
    pub(super) worker: Arc<Worker>,
    /// Held while `stores.json` is changed.
    pub(super) recording: tokio::sync::Mutex<()>,
}

impl Transfers {
    /// Changes the record of the stores, and returns it.
    pub(super) async fn record(&self, change: impl FnOnce(&mut KnownStores)) -> Result<KnownStores> {
        let _turn = self.recording.lock().await;
        KnownStores::update(&self.storage.env, change).await
    }

    /// The uploaded packs of a day. Each node has its own order, so that replicas rarely upload the same pack.
    pub(super) async fn packs_of(&self, index: Arc<DayIndex>) -> Result<Vec<IndexedPack>> {
        let (env, of_day) = (&self.storage.env, index.clone());
        let mut packs = env.exec.run(Lane::Disk, move || of_day.read(|snapshot| snapshot.packs())).await?;
        packs.retain(|(_, record)| record.state == PackState::Shipped);
        packs.sort_by_key(|(id, _)| xxh3_64_with_seed(&id.0.to_le_bytes(), env.seed));
        Ok(packs.into_iter().map(|(id, record)| IndexedPack { index: index.clone(), id, record }).collect())
    }

    /// Makes sure that `to` has an intact copy. Returns false if it has none because the source is damaged.
    pub(super) async fn copy(&self, pack: &IndexedPack, from: Place<'_>, to: Place<'_>) -> Result<bool> {
        let mut destination = OtherStore::new(&self.storage, &self.worker, from, to).await?;
        handoff::replicate(vec![pack.clone()], &mut destination).await?;
        Ok(!destination.is_source_damaged)
    }

    /// Copies a pack and deletes the source. Returns false if the source is damaged.
    pub(super) async fn move_pack(&self, pack: &IndexedPack, from: Place<'_>, to: Place<'_>) -> Result<bool> {
        let mut destination = OtherStore::new(&self.storage, &self.worker, from, to).await?;
        Box::pin(handoff::run(
            &self.storage,
            vec![pack.clone()],
            handoff::Source::Store(from),
            &mut destination,
        ))
        .await?;

        self.packs.close(pack.id);
        Ok(!destination.is_source_damaged)
    }

    /// The bytes that the disk of the chunk store can take before it is close to its first limit.
    pub(super) async fn room(&self, config: &Config) -> Result<u64> {
        let Some(object) = self.storage.store.primary().local_path("object") else { return Ok(u64::MAX) };
        let exec = self.storage.env.exec.clone();
        let measure = move || Usage::of(&exec, object.parent().unwrap_or(&object), 0);
        let usage = self.storage.env.exec.run(Lane::Disk, measure).await.context(STORE_NOT_MEASURED)?;

        Ok(Budget::without_eviction(&config.disk, usage).bytes_before_moving())
    }

    /// Measures a cold directory, and tells the budget whether it is too full for this pack. Returns whether the pack fits.
    pub(super) async fn has_cold_room(&self, tier: &Tier, pack: Option<&IndexedPack>) -> Result<bool> {
        let (cold, storage) = (tier.available().await?, self.storage.clone());
        // A simulated disk has only the packs of the chunk store.
        let Some(object) = cold.local_path("object").filter(|_| !storage.env.exec.is_inline()) else {
            return Ok(true);
        };

        let measure = move || {
            let directory = object.parent().unwrap_or(&object);
            // An empty mount point would seem to be on the disk of the packs.
            if let Some(reason) = lacks_marker(directory) {
                return Err(std::io::Error::other(reason));
            }

            Usage::of(&storage.env.exec, directory, 0)
                .map(|usage| (usage, is_beside_packs(&storage, directory)))
        };
        let (usage, is_same_disk) =
            self.storage.env.exec.run(Lane::Disk, measure).await.context(STORE_NOT_MEASURED)?;
        let room: u64 = Budget::without_eviction(&self.budget.limits, usage).cold_bytes_max();

        let fits: bool = match pack.filter(|pack| pack.record.bytes > room) {
            // Another replica may have moved it.
            Some(pack) => cold.head(&pack.record.object_key).await.is_ok(),
            None => true,
        };
        let room: u64 = if is_same_disk { 0 } else { room };
        *lock(&self.budget.cold) = Some(ColdDisk { room, is_full: is_same_disk || !fits, is_same_disk });
        Ok(fits)
    }

    /// Waits until no node has an objection. That is given how the node uses its stores, and whether it is up.
    pub(super) async fn await_others(
        &self,
        objection: impl Fn(&StoreUse, bool) -> Option<String>,
    ) -> Result<()> {
        let Some(placements) = &self.placements else { return Ok(()) };
        let obstacle = |members: &Members| match members.is_complete {
            false => Some("a node has not published its settings".to_owned()),
            true => members.records.iter().find_map(|(node, record)| {
                Some(format!(
                    "node `{node}` {}",
                    objection(&record.stores, !members.unconfirmed.contains(node))?
                ))
            }),
        };
        let mut members = placements.members.subscribe();
        let _ = timeout(AGREEMENT_TIMEOUT, members.wait_for(|members| obstacle(members).is_none()))
            .await
            .map(drop);
        obstacle(&placements.members()).map_or(Ok(()), |reason| Err(anyhow::Error::msg(reason)))
    }
}
