//! Removes the index records of packs that are in no store, and whose streams now belong to other nodes.
//!
//! A node is not told when such a pack is replaced in a shared store, and does not bring it back from there. Delete
//! requests and rebalancing would wait for it forever. If the pack is really lost, its current replicas report that.

use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_storage::chunk_store::ErrorKind;
use grapevine_storage::index::{DayIndex, IndexError, PackId, PackState};

use crate::packs::storage::{Storage, streams_of};

impl Storage {
    /// Removes the stale records of a day. The caller holds [`Storage::turn`].
    pub(crate) async fn forget_stale_packs(&self, index: &Arc<DayIndex>) -> Result<(), IndexError> {
        let Storage { env, ownership, store, .. } = self;
        let Some(reach) = ownership.reach().filter(|_| ownership.is_informed()) else { return Ok(()) };
        let (day, kept) = (index.clone(), TokenRangeSet::of_arcs(&reach));
        for (id, key) in env.exec.run(Lane::Disk, move || packs_outside(&day, &kept)).await? {
            let is_primary = !ownership.has_own_store() && ownership.maintains(&key);
            if !is_primary
                && store.head(&key).await.is_err_and(|error| error.kind == ErrorKind::NotFound)
                && ownership.reach().as_ref() == Some(&reach)
            {
                let day = index.clone();
                env.exec.run(Lane::Disk, move || day.forget_pack(id)).await?;
            }
        }
        Ok(())
    }
}

/// The uploaded packs that have no stream in these token ranges, each with its key.
fn packs_outside(day: &DayIndex, kept: &TokenRangeSet) -> Result<Vec<(PackId, String)>, IndexError> {
    // Until new ranges are indexed, any pack may have streams in them.
    if day.reach()?.is_some_and(|indexed| !TokenRangeSet::of_arcs(&indexed).covers(kept)) {
        return Ok(Vec::new());
    }
    day.read(|snapshot| {
        let mut packs = Vec::new();
        for (id, record) in snapshot.packs()? {
            if record.state == PackState::Shipped
                && !streams_of(snapshot, id)?.iter().any(|stream| kept.holds(*stream))
            {
                packs.push((id, record.object_key));
            }
        }
        Ok(packs)
    })
}
