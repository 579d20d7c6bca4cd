//! The protocol by which a pack moves to other nodes or to another store.
//!
//! 1. **Copy.** The destination gets the pack.
//! 2. **Verify.** It reads all bytes back, and compares them with the hash in the name.
//! 3. **Confirm.** While no other worker modifies a day, it confirms that the copies still count.
//! 4. **Mark.** A pack that goes to other nodes leaves the index. Queries find one in another store by themselves.
//! 5. **Delete.** The source is deleted; a marked one after the grace period.
//!
//! Every step can be repeated, so a move needs no record of its progress.

use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::runtime::exec::Lane;
use grapevine_storage::index::{DayIndex, PackId, PackRecord};

use crate::packs::removal;
use crate::packs::removal::decision::Reason;
use crate::packs::removal::{PackKey, Remover};
use crate::packs::storage::{Place, Storage};

/// A pack in the index.
#[derive(Clone, Debug)]
pub(crate) struct IndexedPack {
    pub(crate) index: Arc<DayIndex>,
    pub(crate) id: PackId,
    pub(crate) record: PackRecord,
}

/// Where packs move. Each step removes the packs from the batch for which it does not succeed.
#[async_trait::async_trait]
pub(crate) trait Destination: Send {
    async fn copy(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()>;

    async fn verify(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()>;

    /// What is confirmed must stay true until the destination is dropped.
    async fn confirm(&mut self, batch: &mut Vec<IndexedPack>) -> Result<()>;
}

/// What gives the packs up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    /// This node, with all its stores.
    Node,
    Store(Place<'a>),
}

/// Takes the first two steps, and returns the packs of which the destination has verified copies.
pub(crate) async fn replicate(
    mut batch: Vec<IndexedPack>,
    to: &mut dyn Destination,
) -> Result<Vec<IndexedPack>> {
    to.copy(&mut batch).await?;
    to.verify(&mut batch).await?;
    Ok(batch)
}

/// Moves packs of one day, and returns those that have moved.
pub(crate) async fn run(
    storage: &Storage,
    batch: Vec<IndexedPack>,
    from: Source<'_>,
    to: &mut dyn Destination,
) -> Result<Vec<IndexedPack>> {
    assert!(batch.windows(2).all(|pair| pair[0].index.day() == pair[1].index.day()), "a batch has one day");
    let mut batch = replicate(batch, to).await?;

    let remover = Remover::lock(storage).await;
    to.confirm(&mut batch).await?;
    let Some(index) = batch.first().map(|pack| pack.index.clone()) else { return Ok(batch) };

    match from {
        Source::Node => {
            let ids: Vec<PackId> = batch.iter().map(|pack| pack.id).collect();
            let now = storage.env.clock.now();
            storage.env.exec.run(Lane::Disk, move || removal::mark_released(&index, &ids, now)).await?;
        }
        Source::Store(place) => {
            for pack in &batch {
                let key = PackKey::recorded(&pack.record.object_key).context("invalid pack name")?;
                remover.delete(key, place, Reason::Copied).await?;
            }
        }
    }
    Ok(batch)
}
