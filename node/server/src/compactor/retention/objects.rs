//! Deletes objects from the chunk store and its tiers. A tier that is away delays only its own deletions.

use std::collections::BTreeSet;

use anyhow::Result;
use grapevine_base::planted::{self, Mutation};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError, Tier, TierRole, TierUnavailable};
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, Whereabouts};

use crate::packs::listing;
use crate::packs::storage::{Place, Storage};

/// Why an object is marked for deletion.
pub(super) enum Reason {
    /// This node has split or released the pack. Others may still use it.
    Moved,
    /// Its lines are in the pack with this key.
    Replaced(String),
    Deleted,
}

/// Looks up the reason for each object, and deletes what was cached from it, because that may hold deleted text.
pub(super) fn prepare(index: &DayIndex, keys: &[String]) -> Result<Vec<Reason>, IndexError> {
    let ids: Vec<PackId> =
        keys.iter().map(|key| PackId(PackName::parse(key).map_or(0, |name| name.content_hash))).collect();
    let (moved, marked) = (index.moved_packs()?, BTreeSet::from_iter(&ids));
    for file in
        index.columns().list().into_iter().filter(|file| file.pack.is_some_and(|pack| marked.contains(&pack)))
    {
        // The eviction of columns tries again, and reports errors.
        let _ = std::fs::remove_file(file.path);
    }
    let reason = |(id, found): (&PackId, Whereabouts)| {
        Ok(match found {
            _ if moved.contains_key(id) && !index.is_gone(*id)? => Reason::Moved,
            Whereabouts::In(_, successor) => Reason::Replaced(successor.object_key),
            _ => Reason::Deleted,
        })
    };
    ids.iter().zip(index.whereabouts(&ids)?).map(reason).collect()
}

/// Deletes a marked object, and returns whether no store has it left.
pub(super) async fn delete(storage: &Storage, day: Day, key: &str, reason: &Reason) -> Result<bool> {
    let (is_moved, mut is_done) = (matches!(reason, Reason::Moved), true);
    if !(is_moved && storage.shared_name(Place::Primary).is_some()) {
        storage.store.delete(key).await?;
    }
    for tier in storage.store.tiers() {
        if tier.last_day().is_some_and(|last| day > last) || is_moved && tier.role() != TierRole::PreviousOwn
        {
            continue;
        }
        let deleted = async {
            let store = storage.owned(Place::Behind(tier)).await?;
            // The successor may be on one node's disk only.
            if let (Reason::Replaced(successor), TierRole::Cold) = (reason, tier.role())
                && storage.ownership.has_own_store()
                && has(&store, key).await?
                && !has(&store, successor).await?
            {
                return Ok(false);
            }
            store.delete(key).await?;
            Ok(true)
        };
        is_done &= unless_away(tier, Box::pin(deleted).await) == Some(true);
    }
    Ok(is_done)
}

/// Deletes the packs of a day for the tenants that `of` selects. The next scan finds those in a tier that is away.
pub(super) async fn delete_day(storage: &Storage, day: Day, of: impl Fn(&str) -> bool) -> Result<()> {
    delete_packs(&storage.store.primary(), day, &of).await?;
    for tier in storage.store.tiers() {
        let deleted = async { delete_packs(&storage.owned(Place::Behind(tier)).await?, day, &of).await };
        unless_away(tier, Box::pin(deleted).await);
    }
    Ok(())
}

/// Other programs may have files in folders with the same date, and those stay.
async fn delete_packs(store: &ChunkStore, day: Day, of: &impl Fn(&str) -> bool) -> Result<()> {
    for object in listing::objects_of(store, day).await? {
        let is_pack = PackName::is_own(&object.key) || planted::is(Mutation::DeletesForeignFiles);
        if is_pack && object.key.split('/').next().is_some_and(of) {
            store.delete(&object.key).await?;
        }
    }
    Ok(())
}

async fn has(store: &ChunkStore, key: &str) -> Result<bool> {
    match store.head(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        found => Ok(found.map(|_| true)?),
    }
}

fn unless_away<T>(tier: &Tier, result: Result<T>) -> Option<T> {
    let failed = |error: &anyhow::Error| match error.downcast_ref::<StoreError>() {
        Some(error) if error.source.is::<TierUnavailable>() => {}
        Some(error) if error.kind.is_retryable() => tier.suspend(Some(error.reason())),
        _ => tracing::warn!(
            store = tier.name(),
            error = format!("{error:#}"),
            "failed to delete packs; retrying"
        ),
    };
    result.inspect_err(failed).ok()
}
