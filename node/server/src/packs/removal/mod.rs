//! The only code that takes packs out of the index without a replacement, and that deletes their files. `node/clippy.toml`
//! forbids the underlying calls elsewhere.
//!
//! A pack is first *marked*: it leaves the index, and its file stays for the queries that are running. A [`Remover`] deletes
//! the file if the node owns the store and the [`decision`] allows it, and logs and counts the reason.

#![expect(clippy::disallowed_methods, reason = "this module owns all deletions")]

pub(crate) mod decision;
mod marked;
pub(crate) mod removed_days;
mod stale_packs;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::RemovalLabel;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError, TierRole, TierUnavailable};
use grapevine_storage::index::{Day, Index, IndexError, PackId};

use self::decision::{Decision, Location, Reason, Status, decide};
pub(crate) use self::marked::{mark_deleted, mark_objects, mark_released};
use crate::packs::claims::NotOwned;
use crate::packs::listing;
use crate::packs::storage::{Place, Storage};

/// The key of a file that a node has written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PackKey<'a> {
    key: &'a str,
    name: PackName<'a>,
}

impl<'a> PackKey<'a> {
    /// A key from the listing of a store, which may also have the files of other programs.
    pub(crate) fn listed(key: &'a str) -> Option<Self> {
        Self::recorded(key).filter(|_| PackName::is_own(key))
    }

    /// A key from the index or the spool.
    pub(crate) fn recorded(key: &'a str) -> Option<Self> {
        Some(PackKey { key, name: PackName::parse(key)? })
    }
}

/// Deletes files. While it exists, no other worker modifies a day.
#[derive(Debug)]
pub(crate) struct Remover<'a> {
    storage: &'a Storage,
    _turn: tokio::sync::MutexGuard<'a, ()>,
}

impl<'a> Remover<'a> {
    pub(crate) async fn lock(storage: &'a Storage) -> Self {
        Remover { storage, _turn: storage.turn.lock().await }
    }

    /// Deletes the file of a pack from one store, if the reason allows it.
    #[compile_once]
    pub(crate) async fn delete(
        &self,
        pack: PackKey<'_>,
        place: Place<'_>,
        reason: Reason,
    ) -> Result<Decision> {
        let location = self.location(place);
        let possible = decide(Status::Unindexed, location, reason);
        if possible != Decision::Delete {
            return Ok(possible);
        }

        // The store may be slow, so the index is read last.
        let store = self.storage.owned(place).await?;
        let exists = has(&store, pack.key).await?;
        let decision = decide(self.status(pack).await?, location, reason);
        if decision == Decision::Delete {
            // An NFS client may not see the file yet.
            store.delete(pack.key).await?;
            if exists {
                self.record(pack, self.storage.shared_name(place).unwrap_or("packs"), reason);
            }
        }
        Ok(decision)
    }

    /// Deletes the index of a day, so that no query looks for its data, and then the packs of the tenants that `of` selects.
    /// The next scan finds the packs that a crash or an unavailable tier leaves behind. Returns the bytes of the deleted
    /// files in the stores.
    pub(crate) async fn delete_day(
        &self,
        day: Day,
        of: &(dyn Fn(&str) -> bool + Sync),
        reason: Reason,
    ) -> Result<u64> {
        assert!(
            matches!(reason, Reason::Expired | Reason::Evicted | Reason::EvictedByAll),
            "{reason:?} is no reason for a day"
        );
        let storage = self.storage;
        storage.check_owner().await?;

        let index = storage.index.clone();
        let spool = storage.spool.clone();
        let drop_index = move || {
            index.drop_day(day)?;
            anyhow::Ok(spool.keys()?)
        };
        let spooled = storage.env.exec.run(Lane::Disk, drop_index).await?;
        storage.metrics.days_dropped.inc();

        for key in &spooled {
            if let Some(pack) =
                PackKey::recorded(key).filter(|pack| pack.name.day == day && of(pack.name.tenant))
            {
                self.delete_spooled(pack, reason).await?;
            }
        }

        let mut bytes = 0;
        for place in storage.places() {
            bytes += unless_away(place, self.delete_listed(place, day, of, reason).await)?.unwrap_or(0);
        }

        removed_days::record(&storage.env, day).await;
        Ok(bytes)
    }

    async fn delete_listed(
        &self,
        place: Place<'_>,
        day: Day,
        of: &(dyn Fn(&str) -> bool + Sync),
        reason: Reason,
    ) -> Result<u64> {
        let store = self.storage.owned(place).await?;
        let mut bytes = 0;

        for object in listing::objects_of(&store, day).await? {
            match PackKey::listed(&object.key) {
                Some(pack) if of(pack.name.tenant) => {
                    let is_deleted = self.delete(pack, place, reason).await? == Decision::Delete;
                    bytes += if is_deleted { object.bytes } else { 0 };
                }
                None if injected::is("deletes-foreign-files") => store.delete(&object.key).await?,
                _ => {}
            }
        }
        Ok(bytes)
    }

    async fn delete_spooled(&self, pack: PackKey<'_>, reason: Reason) -> Result<()> {
        if decide(self.status(pack).await?, Location::Local, reason) != Decision::Delete {
            return Ok(());
        }

        let spool = self.storage.spool.clone();
        let key = pack.key.to_owned();
        let remove = move || {
            let exists = spool.path(&key).exists();
            spool.remove(&key).map(|()| exists)
        };
        if self.storage.env.exec.run(Lane::Disk, remove).await? {
            self.record(pack, "spool", reason);
        }
        Ok(())
    }

    fn location(&self, place: Place<'_>) -> Location {
        match place {
            Place::Behind(tier) if tier.role() == TierRole::Cold => Location::Cold,
            _ if self.storage.shared_name(place).is_some() => Location::Shared,
            _ => Location::Local,
        }
    }

    async fn status(&self, pack: PackKey<'_>) -> Result<Status> {
        let index = self.storage.index.clone();
        let PackName { day, content_hash, .. } = pack.name;
        let look = move || {
            index.day(day)?.map_or(Ok(None), |day| day.read(|snapshot| snapshot.pack(PackId(content_hash))))
        };

        Ok(match self.storage.env.exec.run(Lane::Disk, look).await? {
            Some(record) if record.object_key == pack.key => Status::Indexed,
            _ => Status::Unindexed,
        })
    }

    fn record(&self, pack: PackKey<'_>, store: &str, reason: Reason) {
        let reason = reason.name();
        tracing::info!(key = pack.key, store, reason, "deleted a pack");
        self.storage.metrics.packs_deleted.get_or_create(&RemovalLabel { reason }).inc();
    }
}

/// Deletes a file in the spool that no query relies on: an unused result, or a surplus copy of a stored pack.
pub(crate) fn discard(spool: &Spool, key: &str) -> std::io::Result<()> {
    tracing::debug!(key, "discarding a file in the spool");
    spool.remove(key)
}

/// Replaces the index of a day with an empty one that is marked as incomplete. No pack is deleted.
pub(super) fn reset_index(index: &Index, day: Day) -> Result<(), IndexError> {
    index.drop_day(day)?;
    index.day_or_create(day)?.set_incomplete(true)
}

async fn has(store: &ChunkStore, key: &str) -> Result<bool> {
    match store.head(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        found => Ok(found.map(|_| true)?),
    }
}

/// Turns the failure of a tier into `None`, so that it delays only the deletions in that tier.
fn unless_away<T>(place: Place<'_>, result: Result<T>) -> Result<Option<T>> {
    let (Place::Behind(tier), Err(error)) = (place, &result) else { return result.map(Some) };

    match error.downcast_ref::<StoreError>() {
        // These two are already reported as problems.
        Some(error) if error.source.is::<TierUnavailable>() => {}
        None if error.is::<NotOwned>() => {}
        Some(error) if error.kind.is_retryable() => tier.suspend(Some(error.reason())),
        _ => tracing::warn!(
            store = tier.name(),
            error = format!("{error:#}"),
            "failed to delete packs; retrying"
        ),
    }
    Ok(None)
}
