//! Empties a store that is no longer configured.
//!
//! A pack on the node's own disk is deleted as soon as it is copied. In a store that other nodes may use, nothing is
//! deleted before all of them have their copies.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::config::Config;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::error_text::{DAMAGE_LISTED, TOO_FULL};
use grapevine_storage::chunk_store::{ChunkStore, Tier, TierRole};
use xxhash_rust::xxh3::xxh3_64;

use super::cold::ColdDays;
use super::transfer::Transfers;
use crate::metadata::nodes::StoreUse;
use crate::packs::catalog::rebuild::Rebuilder;
use crate::packs::handoff::IndexedPack;
use crate::packs::listing::sizes;
use crate::packs::marker;
use crate::packs::removal::Remover;
use crate::packs::storage::Place;
use crate::stores::known::KnownStores;

/// How often a round starts over because packs were added to the store during the move.
const PASSES_MAX: usize = 3;

/// What a node remembers about a previous store between rounds.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Whether all stored packs have been indexed.
    is_scanned: bool,
    /// Whether this node has begun to copy packs out of a store that other nodes may use.
    pub(super) has_begun: bool,
    /// Whether this node has its copies.
    pub(super) is_copied: bool,
}

/// One round for one store.
pub(super) struct Drain<'a> {
    pub(super) tier: &'a Tier,
    pub(super) progress: &'a Mutex<Progress>,
    pub(super) transfers: &'a Transfers,
    pub(super) cold: &'a ColdDays,
    pub(super) rebuilder: &'a Rebuilder,
    pub(super) config: &'a Config,
    /// The names of the configured stores.
    pub(super) current: &'a BTreeSet<String>,
}

impl Drain<'_> {
    /// Succeeds only if the store is no longer needed.
    pub(super) async fn run(&self) -> Result<()> {
        Box::pin(self.ensure_seen()).await?;

        for _ in 0..PASSES_MAX {
            if let Some(reason) = Box::pin(self.pass()).await? {
                return self.retire(reason).await;
            }
        }
        bail!("packs keep arriving there")
    }

    /// Fails while only other nodes have seen the marker of the store. This one may have scanned nothing but a mount point.
    async fn ensure_seen(&self) -> Result<()> {
        let storage = &self.transfers.storage;
        let name = self.tier.name();
        if storage.ownership.is_marked_for_others(name) != Some(true)
            || storage.marked_stores().contains(name)
            || injected::is("drops-unseen-stores")
        {
            return Ok(());
        }

        let seen = storage.owned(Place::Behind(self.tier)).await;
        if seen.is_err() && !storage.index.is_search_due() {
            self.rebuilder.require_scan().await?;
            self.rebuilder.reconciling.retry();
        }
        seen.map(drop)
    }

    /// Moves the packs that are known now. Returns why the store is no longer needed, if that is so.
    async fn pass(&self) -> Result<Option<&'static str>> {
        let scanned = Box::pin(self.scan()).await;
        let (mut packs, is_index_complete) = self.indexed(self.is_own()).await?;
        let lacking = self.without_copy(&packs).await?;
        if self.is_redundant(&lacking, scanned.is_ok(), is_index_complete).await? {
            return Ok(Some("all packs are in the configured stores; the previous store is left as it is"));
        }

        let source = self.tier.available().await?;
        let stored = sizes(&source).await?;
        scanned?;
        if Box::pin(self.is_current(&source)).await? {
            return Ok(Some("the previous store is a configured store under another name"));
        }
        self.transfers.record(|known| known.copied_from.extend([self.tier.name().to_owned()])).await?;

        let is_stored = |pack: &IndexedPack| stored.contains_key(&pack.record.object_key);
        let (lacking, absent): (Vec<_>, Vec<_>) = lacking.into_iter().partition(is_stored);
        let absent: BTreeSet<String> = absent.into_iter().map(|pack| pack.record.object_key).collect();
        if !self.is_own() {
            lock(self.progress).has_begun = true;
            if !lacking.is_empty() {
                self.ensure_below_size_limit(&source, &packs).await?;
            }
            Box::pin(self.transfer(&lacking, false)).await?;
            self.ensure_found(&absent).await?;
            self.await_other_copies().await?;
            packs.extend(self.copied_for_others(&packs).await?);
        }

        packs.retain(is_stored);
        Box::pin(self.transfer(&packs, true)).await?;
        self.ensure_found(&absent).await?;
        let is_empty = Box::pin(self.clean_up(&source)).await?;
        Ok(is_empty.then_some("all packs have moved out of the previous store"))
    }

    fn is_own(&self) -> bool {
        self.tier.role() == TierRole::PreviousOwn
    }

    /// Those of the packs that are in no configured store.
    async fn without_copy(&self, packs: &[IndexedPack]) -> Result<Vec<IndexedPack>> {
        let store = &self.transfers.storage.store;
        let mut present = sizes(&store.primary()).await?;
        if let Some(cold) = store.cold() {
            present.extend(sizes(&cold.available().await?).await?);
        }
        Ok(packs
            .iter()
            .filter(|pack| present.get(&pack.record.object_key) != Some(&pack.record.bytes))
            .cloned()
            .collect())
    }

    /// The copied packs whose streams this node no longer has. A node that has joined since does not know the previous store,
    /// so it cannot delete them there.
    async fn copied_for_others(&self, own: &[IndexedPack]) -> Result<Vec<IndexedPack>> {
        let ids = |packs: &[IndexedPack]| packs.iter().map(|pack| pack.id).collect::<BTreeSet<_>>();
        let own = ids(own);
        let (mut packs, _) = self.indexed(true).await?;
        packs.retain(|pack| !own.contains(&pack.id) && !injected::is("leaves-previous-store"));

        if !packs.is_empty() {
            let lacking = ids(&self.without_copy(&packs).await?);
            packs.retain(|pack| !lacking.contains(&pack.id));
        }
        Ok(packs)
    }

    /// Whether an operator has copied the packs, or has only renamed the store. The original may be meant to stay.
    async fn is_redundant(
        &self,
        lacking: &[IndexedPack],
        is_scanned: bool,
        is_index_complete: bool,
    ) -> Result<bool> {
        let known = self.transfers.record(|_| {}).await?;
        let name = self.tier.name();

        let knows_all = is_scanned || is_index_complete || known.unused.contains(name);
        let has_all = lacking.iter().all(|pack| !is_scanned && self.is_loss_accepted(pack));
        let is_untouched =
            !self.is_own() && !known.copied_from.contains(name) && !self.is_drained_by_others();
        Ok(knows_all && has_all && (is_untouched || self.tier.open().await.is_err()))
    }

    fn is_drained_by_others(&self) -> bool {
        let Some(placements) = &self.transfers.placements else { return false };

        let has_begun = placements
            .members()
            .records
            .values()
            .any(|record| record.stores.draining.contains(self.tier.name()));

        (has_begun || placements.has_served_previous_store.load(Ordering::Relaxed))
            && !injected::is("leaves-previous-store")
    }

    /// Fails if days to which `disk.size_max` did not apply, in a bucket or in the cold store, would be evicted after the move.
    async fn ensure_below_size_limit(&self, source: &ChunkStore, packs: &[IndexedPack]) -> Result<()> {
        let store = &self.transfers.storage.store;
        let was_limited =
            source.is_directory() && self.transfers.record(|_| {}).await?.marked != self.tier.name();
        let is_limited = store.is_directory() && store.cold().is_none();
        if was_limited || !is_limited || injected::is("evicts-for-copies") {
            return Ok(());
        }

        let bytes: u64 = packs.iter().map(|pack| pack.record.bytes).sum();
        ensure!(
            !(1..bytes).contains(&self.config.disk.size_max.0),
            "the packs wait for room, because their {bytes} bytes would cause an eviction; raise `disk.size_max`"
        );
        Ok(())
    }

    /// Publishes that this node has its copies, and waits until it may delete in the store.
    async fn await_other_copies(&self) -> Result<()> {
        lock(self.progress).is_copied = true;
        let objection = |stores: &StoreUse, _| {
            Some(format!("still needs `{}`", stores.needed.difference(self.current).next()?))
        };
        self.transfers.await_others(objection).await?;
        self.transfers.storage.owned(Place::Behind(self.tier)).await.map(drop)
    }

    fn is_loss_accepted(&self, pack: &IndexedPack) -> bool {
        self.transfers
            .storage
            .damage
            .damaged_pack(&pack.record.object_key)
            .is_some_and(|pack| pack.acknowledged)
    }

    /// Fails if this node needs one of these packs and no store has it.
    async fn ensure_found(&self, keys: &BTreeSet<String>) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        for pack in self.indexed(false).await?.0 {
            let key = &pack.record.object_key;
            if keys.contains(key) && !self.is_loss_accepted(&pack) {
                let is_found = self.transfers.storage.store.head(key).await.is_ok();
                ensure!(is_found, "it lacks the pack `{key}`, so it may not be mounted");
            }
        }
        Ok(())
    }

    /// Indexes the stored packs that the index lacks, so that none is left behind.
    async fn scan(&self) -> Result<()> {
        if !lock(self.progress).is_scanned {
            for day in self.rebuilder.stored_days().await? {
                self.rebuilder.index_stored_packs(day).await?;
            }
        }
        lock(self.progress).is_scanned = true;
        Ok(())
    }

    /// The packs to move, newest first, and whether the index is known to have them all.
    async fn indexed(&self, with_foreign: bool) -> Result<(Vec<IndexedPack>, bool)> {
        let storage = &self.transfers.storage;
        let (mut packs, mut is_complete) = (Vec::new(), !storage.index.is_unsure());
        for day in storage.days().await?.into_iter().rev() {
            let Some(index) = storage.open(day).await? else { continue };
            is_complete &= !self.rebuilder.is_incomplete(Some(index.clone())).await?;
            let (all, own) =
                (self.transfers.packs_of(index).await?, self.rebuilder.uploaded_keys(day).await?);
            // An expired pack has no indexed streams. If it stayed behind, retention would never delete it.
            let is_expired = |tenant: &str| {
                self.rebuilder.retention.is_day_expired(tenant, day, storage.env.clock.now())
                    && !injected::is("leaves-expired-packs")
            };
            packs.extend(all.into_iter().filter(|IndexedPack { record, .. }| {
                with_foreign || own.contains(&record.object_key) || is_expired(&record.tenant)
            }));
        }
        Ok((packs, is_complete))
    }

    /// Whether an object that is written to a configured store appears in `source`.
    async fn is_current(&self, source: &ChunkStore) -> Result<bool> {
        let storage = &self.transfers.storage;
        let (mut targets, key) =
            (vec![storage.store.primary()], format!("@probe-{:x}", xxh3_64(&storage.env.seed.to_le_bytes())));
        if let Some(cold) = storage.store.cold() {
            targets.push(cold.available().await?);
        }
        for target in targets {
            marker::write(&target, &key, key.clone(), &storage.spool, &storage.env.exec).await?;
            let found = marker::read(source, &key).await;
            marker::delete(&target, &key).await?;
            if found?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn transfer(&self, packs: &[IndexedPack], deletes: bool) -> Result<()> {
        let source = Place::Behind(self.tier);
        let Transfers { storage, worker, .. } = self.transfers;
        let (mut done, mut damaged) = (0_u64, 0_usize);
        let days: Vec<&[IndexedPack]> =
            packs.chunk_by(|one, next| one.index.day() == next.index.day()).collect();
        let mut room = u64::MAX;

        for of_day in days {
            let day = of_day[0].index.day();
            let cold = storage.store.cold().filter(|_| storage.store.is_cold(day));
            let target = match cold {
                Some(cold) => Box::pin(self.cold.target(cold, self.transfers, day)).await?,
                None => Place::Primary,
            };
            for pack in of_day {
                worker.progress(done, packs.len() as u64);
                ensure!(!worker.is_paused(), "the worker `move` is paused");

                if cold.is_none()
                    && storage.store.is_directory()
                    && storage.store.primary().head(&pack.record.object_key).await.is_err()
                {
                    // A file system may count the last copies late. A move within one disk frees as much as it takes.
                    let measured = self.transfers.room(self.config).await?;
                    let left = if deletes { measured } else { room.min(measured) };
                    let needed = if injected::is("moves-packs-without-room") { 1 } else { pack.record.bytes };
                    room = left.checked_sub(needed).with_context(|| {
                        format!("the remaining packs wait for room, because the disk of the chunk store {TOO_FULL}")
                    })?;
                }

                let is_intact = match deletes {
                    true => self.transfers.move_pack(pack, source, target).await?,
                    false => self.transfers.copy(pack, source, target).await?,
                };
                (done, damaged) = (done + 1, damaged + usize::from(!is_intact));
            }
        }
        worker.progress(done, done);
        ensure!(damaged == 0, "{damaged} damaged packs stay there; {DAMAGE_LISTED}");
        Ok(())
    }

    /// Deletes the objects that only wait for their deletion. Returns whether this node has no pack left in the store.
    async fn clean_up(&self, source: &ChunkStore) -> Result<bool> {
        let left = sizes(source).await?;
        for key in left.keys() {
            Remover::lock(&self.transfers.storage)
                .await
                .delete_if_obsolete(key, Place::Behind(self.tier))
                .await?;
        }
        Ok(self
            .indexed(self.is_own())
            .await?
            .0
            .iter()
            .all(|pack| !left.contains_key(&pack.record.object_key)))
    }

    async fn retire(&self, reason: &str) -> Result<()> {
        let (store, dir) = (self.tier.name(), &self.transfers.storage.env.data_dir);
        let forget = |known: &mut KnownStores| {
            known.previous.retain(|address| address.name(dir) != store);
            known.copied_from.remove(store);
            known.unused.remove(store);
            if known.marked == store {
                known.marked.clear();
            }
        };
        self.transfers.record(forget).await?;
        self.tier.retire();
        self.transfers.storage.report(store, None);
        self.rebuilder.reconciling.retry();
        tracing::info!(store, "{reason}");
        Ok(())
    }
}
