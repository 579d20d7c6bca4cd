//! Marks packs for deletion, and later derives from the index why each was marked.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{DayIndex, IndexError, PackId, PackRecord, PackState, Whereabouts};

use super::decision::{Decision, Location, Reason};
use super::{PackKey, Remover, has, unless_away};
use crate::packs::storage::Place;

/// Marks packs that have no line left. Their tombstones make the other nodes do the same.
pub(crate) fn mark_deleted(
    index: &DayIndex,
    ids: &[PackId],
    cause: &str,
    now: i64,
) -> Result<(), IndexError> {
    if !ids.is_empty()
        && let packs @ 1.. = index.remove_packs(ids, now)?
    {
        tracing::info!(day = %index.day(), packs, cause, "marked packs for deletion");
    }
    Ok(())
}

/// Marks this node's copies of packs whose lines are in other packs or on other nodes.
pub(crate) fn mark_released(index: &DayIndex, ids: &[PackId], now: i64) -> Result<(), IndexError> {
    index.release_packs(ids, now)
}

/// Marks the files of packs that have already left the index.
pub(crate) fn mark_objects(index: &DayIndex, keys: &[String], now: i64) -> Result<(), IndexError> {
    index.give_up_objects(keys, now)
}

/// What the index says about a pack that has left it.
struct Evidence {
    reason: Reason,
    /// The pack that has its lines.
    successor: Option<PackRecord>,
}

impl Remover<'_> {
    /// Deletes marked packs from all stores. Returns those that are done; the others stay marked.
    pub(crate) async fn delete_marked(&self, index: Arc<DayIndex>, keys: Vec<String>) -> Result<Vec<String>> {
        let mut done = Vec::new();
        for (key, evidence) in self.look_up(&index, keys).await? {
            let mut is_done = true;
            if let Some(pack) = PackKey::recorded(&key) {
                for place in self.storage.places() {
                    let decision = unless_away(place, self.delete_with(pack, place, &evidence).await)?;
                    is_done &= decision.is_some_and(|decision| decision != Decision::Wait);
                }
                self.delete_spooled(pack, evidence.reason).await?;
            }
            done.extend(is_done.then_some(key));
        }

        if done.is_empty() {
            return Ok(done);
        }

        let spool = self.storage.spool.clone();
        let forget = move || {
            // A power failure could otherwise bring back a file in the spool that is no longer marked.
            if !injected::is("skips-spool-sync") {
                spool.sync().context("failed to sync the spool")?;
            }
            index.forget_given_up(&done)?;
            Ok(done)
        };
        self.storage.env.exec.run(Lane::Disk, forget).await
    }

    /// Deletes a file from one store at once, if the index says that its pack was replaced, deleted or released.
    pub(crate) async fn delete_if_obsolete(&self, key: &str, place: Place<'_>) -> Result<()> {
        let Some(pack) = PackKey::recorded(key) else { return Ok(()) };
        let Some(index) = self.storage.open(pack.name.day).await? else { return Ok(()) };

        let id = PackId(pack.name.content_hash);
        let day = index.clone();
        let is_obsolete = move || anyhow::Ok(day.is_gone(id)? || day.moved_packs()?.contains_key(&id));
        if self.storage.env.exec.run(Lane::Disk, is_obsolete).await? {
            for (_, evidence) in self.look_up(&index, vec![key.to_owned()]).await? {
                self.delete(pack, place, evidence.reason).await?;
            }
        }
        Ok(())
    }

    async fn delete_with(
        &self,
        pack: PackKey<'_>,
        place: Place<'_>,
        evidence: &Evidence,
    ) -> Result<Decision> {
        if let Place::Behind(tier) = place
            && tier.last_day().is_some_and(|last| pack.name.day > last)
        {
            return Ok(Decision::Keep);
        }

        let mut reason = evidence.reason;
        // A full directory may need the room of this pack for its successor.
        let is_in_bucket = matches!(place, Place::Primary) && !self.storage.store.is_directory();
        if is_in_bucket && evidence.successor.as_ref().is_some_and(|pack| pack.state == PackState::Spooled) {
            reason = Reason::Replaced { is_successor_local: true };
        }

        if let Some(successor) = &evidence.successor
            && self.location(place) == Location::Cold
            && self.storage.ownership.has_own_store()
        {
            let cold = self.storage.owned(place).await?;
            reason = Reason::Replaced {
                is_successor_local: has(&cold, pack.key).await? && !has(&cold, &successor.object_key).await?,
            };
        }
        self.delete(pack, place, reason).await
    }

    async fn look_up(&self, index: &Arc<DayIndex>, keys: Vec<String>) -> Result<Vec<(String, Evidence)>> {
        let index = index.clone();
        let look = move || {
            let id_of = |key: &String| PackId(PackName::parse(key).map_or(0, |name| name.content_hash));
            let ids: Vec<PackId> = keys.iter().map(id_of).collect();
            delete_cached_columns(&index, &ids);
            evidence_of(&index, keys, &ids)
        };
        Ok(self.storage.env.exec.run(Lane::Disk, look).await?)
    }
}

fn evidence_of(
    index: &DayIndex,
    keys: Vec<String>,
    ids: &[PackId],
) -> Result<Vec<(String, Evidence)>, IndexError> {
    let moved = index.moved_packs()?;
    let replaced = Reason::Replaced { is_successor_local: false };

    let mut all = Vec::new();
    for ((key, id), found) in keys.into_iter().zip(ids).zip(index.whereabouts(ids)?) {
        let tenant = key.split('/').next().unwrap_or_default();
        let (reason, successor) = match found {
            _ if moved.contains_key(id) && !index.is_gone(*id)? => (Reason::Released, None),
            Whereabouts::In(_, successor) => (replaced, Some(successor)),
            Whereabouts::Deleted if index.was_erased(tenant)? => (Reason::Erased, None),
            Whereabouts::Deleted => (Reason::Expired, None),
            _ => (replaced, None),
        };
        all.push((key, Evidence { reason, successor }));
    }
    Ok(all)
}

/// The cache may hold deleted text.
fn delete_cached_columns(index: &DayIndex, ids: &[PackId]) {
    let ids: BTreeSet<PackId> = ids.iter().copied().collect();
    for file in index.columns().list() {
        if file.pack.is_some_and(|pack| ids.contains(&pack)) {
            // The eviction of columns tries again, and reports errors.
            let _ = std::fs::remove_file(file.path);
        }
    }
}
