//! Moves old days to the cold store.
//!
//! A day is cold for the whole cluster as soon as it is for one node. Its packs are then neither split nor released, so
//! all replicas agree on them, and the cold store has one copy. No node moves a day before all live nodes know that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::config::Config;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::{ANOTHER_COLD_STORE, DAMAGE_LISTED};
use grapevine_gossip::ring::NodeId;
use grapevine_storage::chunk_store::{ChunkStore, StoreError, Tier};
use grapevine_storage::index::Day;
use xxhash_rust::xxh3::xxh3_64;

use super::known::KnownStores;
use super::transfer::Transfers;
use crate::compactor::disk_eviction::sizes;
use crate::metadata::nodes::StoreUse;
use crate::packs::claims::OwnerUnknown;
use crate::packs::handoff::IndexedPack;
use crate::packs::storage::Place;
use crate::packs::{listing, marker};

/// The object with a random ID. It shows that a directory is mounted, and that all nodes reach the same store.
pub(super) const MARKER: &str = "@cold";
const MARKER_GONE: &str = "its object `@cold` is gone, so it seems not to be mounted; if its data is lost, \
    create that object with any text";

const MARKER_REPLACED: &str = "it has no packs and a new object `@cold`, so it seems not to be mounted; if its data is lost, \
                               write any other text to that object";

const COLD_FULL: &str =
    "its disk is full; enlarge it, shorten the retention period, or set `disk.retention_percent`";

/// Whether a node has written a marker, and not an operator.
pub(super) fn is_generated(id: &str) -> bool {
    id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The ID that this process writes to a store without a marker.
fn generated_id(transfers: &Transfers) -> String {
    format!("{:016x}", xxh3_64(&transfers.storage.env.seed.to_le_bytes()))
}

/// Returns why a directory is not the cold store that it was.
pub(super) fn lacks_marker(directory: &Path) -> Option<String> {
    matches!(directory.join(MARKER).try_exists(), Ok(false)).then(|| MARKER_GONE.to_owned())
}

/// The ID in the marker of a cold store.
async fn read_marker(store: &ChunkStore) -> Result<Option<String>> {
    match marker::read(store, MARKER).await {
        // That error advises `store claim`, which does not write this marker.
        Err(error) if error.downcast_ref().is_some_and(StoreError::is_empty_store) => bail!(MARKER_GONE),
        read => read,
    }
}

/// Writes the marker of a cold store, unless this node or its cluster knows that it should have one. Returns its ID.
async fn mark_if_new(tier: &Tier, store: &ChunkStore, transfers: &Transfers) -> Result<String> {
    let storage = &transfers.storage;
    let known = transfers.record(|_| {}).await?;
    ensure!(known.marked != tier.name(), MARKER_GONE);

    if !injected::is("marks-store-before-joining") {
        let is_known = storage.guard_when_known(Place::Behind(tier), store).await;
        ensure!(is_known, OwnerUnknown(tier.name().to_owned()));
        let witness = node_with_marker(tier, &known, transfers);

        // Another node may have written the marker in the meantime.
        if let Some(id) = read_marker(store).await? {
            return Ok(id);
        }
        if let Some(node) = witness {
            bail!(
                "it lacks the object `{MARKER}` that the cold store of `{node}` has, so it is not mounted or is another store; \
                 all nodes must share one"
            );
        }
    }

    marker::write(store, MARKER, generated_id(transfers), &storage.spool, &storage.env.exec).await?;
    read_marker(store).await?.context("it does not keep what is written to it")
}

/// A running node that has seen a marker in what should be this store.
fn node_with_marker(tier: &Tier, known: &KnownStores, transfers: &Transfers) -> Option<NodeId> {
    let members = transfers.placements.as_ref()?.members();

    // Nodes can mount one store at different paths, but the first node that changes `cold.store` really has another one.
    let is_change = !known.marked.is_empty();
    let has_marker =
        |stores: &StoreUse| stores.cold.is_some() && (!is_change || stores.needed.contains(tier.name()));

    members.running().find(|(_, record)| has_marker(&record.stores)).map(|(node, _)| node.clone())
}

/// The state of the cold tier.
#[derive(Debug, Default)]
pub(super) struct ColdDays {
    id: Mutex<Option<String>>,
    /// The days of which the chunk store has no pack, with their revisions. A restore can add packs, so a start lists the store.
    moved: Mutex<BTreeMap<Day, u64>>,
    /// The last day up to which all days have been moved. Late lines may have added a few packs since.
    pub(super) moved_until: Mutex<Option<Day>>,
}

impl ColdDays {
    /// The ID of the store and its last day, once they are known.
    pub(super) fn describe(&self, tier: &Tier) -> Option<(String, i32)> {
        Some((lock(&self.id).clone()?, tier.last_day()?.0))
    }

    /// Whether another node sees another marker. One of the two may see a mount point, on which the share can appear at any time.
    pub(super) fn differs_from_others(&self, transfers: &Transfers) -> bool {
        let Some((placements, id)) = transfers.placements.as_ref().zip(lock(&self.id).clone()) else {
            return false;
        };
        placements
            .members()
            .records
            .values()
            .filter_map(|record| record.stores.cold.as_ref())
            .any(|(other, _)| *other != id)
            && !injected::is("moves-outdated-packs")
    }

    /// Whether this process has found the store without a marker, although another node knows one.
    pub(super) fn may_be_mount_point(&self, transfers: &Transfers) -> bool {
        let is_own = *lock(&self.id) == Some(generated_id(transfers));

        is_own && self.differs_from_others(transfers)
    }

    /// Checks that the store is reachable, and is the one that it was.
    pub(super) async fn probe(&self, tier: &Tier, transfers: &Transfers) -> Result<()> {
        let (store, storage) = (tier.open().await?, &transfers.storage);
        let id = match read_marker(&store).await? {
            Some(id) => id,
            None => Box::pin(mark_if_new(tier, &store, transfers)).await?,
        };
        let mark = |known: &mut KnownStores| {
            known.used_id.take_if(|_| known.marked != tier.name());
            tier.name().clone_into(&mut known.marked);
        };
        let used_id = transfers.record(mark).await?.used_id;

        // A node of an earlier release may have written a marker to a mount point that other nodes see too.
        if used_id.is_some_and(|used| used != id) && is_generated(&id) {
            ensure!(!listing::days(&store).await?.is_empty(), MARKER_REPLACED);
        }

        // A share that is mounted after the start hides the marker that this node wrote to the mount point.
        let has_changed = lock(&self.id).as_ref().is_some_and(|before| *before != id);
        if has_changed || tier.last_day().is_none() {
            tier.extend_to(listing::days(&store).await?.pop_last().unwrap_or(Day(i32::MIN)));
        }
        if has_changed {
            storage.scans.on_changed(tier.name());
        }
        *lock(&self.id) = Some(id);
        Ok(())
    }

    /// Declares the days cold that are old enough, or that are cold for another node.
    pub(super) fn advance(&self, tier: &Tier, transfers: &Transfers, config: &Config) {
        let Some((id, _)) = self.describe(tier) else { return };
        let clock = &transfers.storage.env.clock;
        let limit = clock.now().min(clock.confirmed()).saturating_sub(config.cold.after.nanos());
        tier.extend_to(Day(Day::of(limit).0 - 1));
        if let Some(members) = transfers.placements.as_ref().map(|placements| placements.members()) {
            let theirs = members.records.values().filter_map(|record| record.stores.cold.as_ref());
            theirs.filter(|(other, _)| *other == id).for_each(|(_, day)| tier.extend_to(Day(*day)));
        }
    }

    /// The cold store, once packs of this day may be moved to it.
    pub(super) async fn target<'a>(
        &self,
        tier: &'a Tier,
        transfers: &Transfers,
        day: Day,
    ) -> Result<Place<'a>> {
        let storage = &transfers.storage;
        tier.available().await?;
        Box::pin(self.probe(tier, transfers)).await?;
        storage.owned(Place::Behind(tier)).await?;
        let id = lock(&self.id).clone();
        ensure!(
            marker::read(&storage.store.primary(), MARKER).await? != id,
            "`cold.store` and the chunk store have the same `{MARKER}`, so they seem to be one store"
        );
        let objection = |stores: &StoreUse, is_up: bool| match &stores.cold {
            None => Some("has no `cold.store`, or has not reached it".to_owned()),
            Some((other, _)) if Some(other) != id.as_ref() => {
                Some(format!("{ANOTHER_COLD_STORE}, but all nodes must share one"))
            }
            Some((_, last)) => {
                (is_up && *last < day.0).then(|| format!("does not know yet that {day} is cold"))
            }
        };
        transfers.await_others(objection).await?;

        // Moving days is what frees a full disk, so it must not depend on this write.
        if let Err(error) = transfers.record(|known| known.used_id.clone_from(&id)).await {
            tracing::debug!(%error, "failed to record the ID of the cold store; retrying");
        }
        Ok(Place::Behind(tier))
    }

    /// Moves the cold days, and then further ones while the disk is filling.
    pub(super) async fn move_days(&self, tier: &Tier, transfers: &Transfers, config: &Config) -> Result<()> {
        let (storage, worker) = (&transfers.storage, &transfers.worker);
        let (index, today, local) =
            (storage.index.clone(), Day::of(storage.env.clock.now()), storage.store.primary());
        let days = storage.env.exec.run(Lane::Disk, move || sizes(&index)).await?;
        lock(&self.moved).retain(|day, _| days.binary_search_by_key(day, |(day, _)| *day).is_ok());
        let mut listed = None;
        let (Some(last), mut damaged) = (tier.last_day(), 0_usize) else { return Ok(()) };
        for (done, &(day, _)) in days.iter().enumerate().take_while(|(_, (day, _))| *day < today) {
            let local_bytes: u64 = days[done..].iter().map(|(_, bytes)| bytes).sum();
            let is_too_large = (1..local_bytes).contains(&config.disk.size_max.0);
            if worker.is_paused() || day > last && !is_too_large && transfers.room(config).await? > 0 {
                break;
            }
            tier.extend_to(day);
            let Some(index) = storage.open(day).await? else { continue };
            let revision = index.revision();
            if lock(&self.moved).get(&day) == Some(&revision) {
                continue;
            }

            let (listed_at, local_days) = match &listed {
                Some(listed) => listed,
                None => &*listed.insert((storage.index.moment(), Box::pin(stored_days(&local)).await)),
            };
            let is_absent =
                revision < *listed_at && local_days.as_ref().is_some_and(|days| !days.contains(&day));
            let packs = match is_absent {
                true => Vec::new(),
                false => stored_in(&local, transfers.packs_of(index).await?).await?,
            };

            let before = damaged;
            if !packs.is_empty() {
                storage.check_owner().await?;
                let cold = Box::pin(self.target(tier, transfers, day)).await?;
                for pack in &packs {
                    if worker.is_paused() {
                        return Ok(());
                    }
                    if !transfers.has_cold_room(tier, Some(pack)).await? {
                        // With eviction, the oldest days make room once the chunk store needs it.
                        ensure!(config.disk.retention_percent > 0, COLD_FULL);
                        return Ok(());
                    }
                    damaged += usize::from(!transfers.move_pack(pack, Place::Primary, cold).await?);
                }

                // This node gets no announcements about the packs that it had not released yet when the day became cold.
                if storage.ownership.has_own_store() && !injected::is("moves-outdated-packs") {
                    storage.ownership.on_awaited(day);
                }
                tracing::info!(
                    %day,
                    packs = packs.len() - (damaged - before),
                    is_early = day > last,
                    "moved packs to the cold store"
                );
            } else {
                lock(&self.moved).insert(day, revision);
            }
            let until = lock(&self.moved_until).max(Some(day));
            *lock(&self.moved_until) = until;
            worker
                .progress(done as u64 + 1, days.partition_point(|(other, _)| *other <= last.max(day)) as u64);
        }

        // Nothing waits for room any more, and a directory on the disk of the packs must be known before that is full.
        let is_current: bool =
            lock(&transfers.budget.cold).is_some_and(|cold| !cold.is_full && cold.room > 0);
        if !is_current {
            transfers.has_cold_room(tier, None).await?;
        }

        ensure!(damaged == 0, "{damaged} damaged packs stay in the chunk store; {DAMAGE_LISTED}");
        Ok(())
    }
}

/// The days for which a store has a folder, or `None` if that is unknown.
async fn stored_days(store: &ChunkStore) -> Option<BTreeSet<Day>> {
    let mut days = BTreeSet::new();
    for tenant in listing::candidates(store).await.ok()? {
        let folders = store.folders(&tenant).await.ok()?;
        days.extend(folders.iter().filter_map(|key| key.rsplit('/').next()?.parse::<Day>().ok()));
    }
    Some(days)
}

/// Those packs of one day that a store has.
async fn stored_in(store: &ChunkStore, mut packs: Vec<IndexedPack>) -> Result<Vec<IndexedPack>> {
    let folders: BTreeSet<String> =
        packs.iter().map(|pack| format!("{}/{}", pack.record.tenant, pack.index.day())).collect();
    let mut keys: BTreeSet<String> = BTreeSet::new();
    for folder in folders {
        keys.extend(store.list(&folder).await?.into_iter().map(|object| object.key));
    }
    packs.retain(|pack| keys.contains(&pack.record.object_key));
    Ok(packs)
}
