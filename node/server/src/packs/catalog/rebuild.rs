//! Rebuilds the index from the packs in the spool and the chunk store.
//!
//! Reconciling a day adds every stored pack that is not in the index. It removes nothing, so packs that are
//! flushed meanwhile are kept. The spool is listed before the chunk store, so a pack that is being uploaded
//! appears in at least one listing. Packs with a tombstone are not added.
//!
//! An unknown pack is indexed rather than deleted, because it may be the only copy of its entries. Missing
//! packs and invalid objects are handled separately.
//!
//! A damaged index keeps its tombstones, so a rebuild indexes neither packs with deleted lines nor compacted
//! ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::StoreError;
use grapevine_storage::index::{
    Day, DayCatalog, DayIndex, DayOverview, Index, IndexError, NewPack, PackId, PackState, PackStatus, holds,
};
use grapevine_storage::pack::{PackError, PackSummary};
use grapevine_storage::stream::StreamId;

use super::returned;
use crate::packs::catalog::decision::{Action, Observation, decide};
use crate::packs::catalog::foreign::ForeignPacks;
use crate::packs::catalog::pack_footer::{FooterReader, tail_bytes};
use crate::packs::catalog::tombstones::Tombstones;
use crate::packs::storage::{DamagedInput, Memo, Place, Storage, fingerprint};
use crate::packs::{listing, removal};

/// Maximum number of pack footers that are read concurrently.
const READS_MAX: usize = 8;
/// How long an index rebuild may delay startup.
const PREPARE_MAX: Duration = Duration::from_secs(60);
/// The kind of problem for what a rebuild could not recover.
const INDEX_STATE_LOST: &str = "index_state_lost";
const NO_TOMBSTONES: &str =
    "its tombstones were unreadable too, so deleted lines reappear if their old packs are still stored";

/// What reconciling a day found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcileReport {
    /// Packs that were added to the index.
    pub added: Vec<String>,
    /// Objects that are named like a pack but cannot be read as one, each with the reason.
    pub unreadable: Vec<(String, String)>,
    /// Uploaded packs that contain streams of this node and are no longer in the chunk store.
    pub missing: Vec<String>,
    /// Replaced packs that are still in the chunk store, with their sizes.
    pub replaced: Vec<(String, u64)>,
}

/// A pack in the chunk store or the spool.
#[derive(Clone, Debug, Hash)]
struct StoredPack {
    key: String,
    /// The size in the chunk store, or `None` for a pack in the spool.
    bytes: Option<u64>,
}

/// The differences between the stored packs of a day and its index.
#[derive(Default)]
struct DayDiff {
    /// Stored packs that must be indexed.
    unknown: Vec<StoredPack>,
    /// Uploaded packs that are not in the chunk store.
    missing: Vec<String>,
    /// Replaced packs that are still in the chunk store, with their sizes.
    replaced: Vec<(String, u64)>,
    /// The keys of those, and of the deleted packs that are still there.
    obsolete: Vec<String>,
    /// Whether a pack was left out that this node may index after a restart.
    is_provisional: bool,
}

/// Rebuilds the index from the stored packs.
#[derive(Debug)]
pub(crate) struct Rebuilder {
    pub(crate) storage: Arc<Storage>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) deletes: Arc<Deletes>,
    /// Days whose index stays incomplete, with the keys of the packs that cannot be read.
    pub(crate) partial: Mutex<BTreeMap<Day, BTreeSet<String>>>,
    /// Packs that contain none of this node's streams.
    pub(crate) foreign: Mutex<ForeignPacks>,
    /// Whether the index and the stores were empty at the start, and no scan has confirmed that.
    pub(crate) found_nothing: AtomicBool,
    /// The worker that rebuilds the days whose index was lost.
    pub(crate) worker: Arc<Worker>,
    /// The worker whose rate limit applies to reading packs.
    pub(crate) reconciling: Arc<Worker>,
    /// Days with an open problem of the kind [`INDEX_STATE_LOST`], each with its latest cause.
    pub(crate) reported: Mutex<BTreeMap<Day, String>>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Rebuilder {
    /// Rebuilds the days whose index was found corrupt or is incomplete, and closes idle days.
    pub(crate) async fn rebuild_indexes(&self) -> anyhow::Result<()> {
        let changed = self.storage.scans.take_changed();
        if !changed.is_empty() && !injected::is("ignores-late-mounts") {
            self.on_changed_store(&changed).await?;
        }

        let index = self.storage.index.clone();
        let look = move || {
            index.tick();
            let days = index.days()?;
            let is_incomplete = |day| index.day(day)?.map_or(Ok(false), |day| day.is_incomplete());
            let states: Vec<_> = days.iter().map(|day| is_incomplete(*day)).collect();
            Ok::<_, IndexError>((days, states))
        };
        let (days, states) = self.storage.env.exec.run(Lane::Disk, look).await?;
        self.report_damage(&days);
        // Until the node knows its token ranges it indexes nothing, and its queries warn.
        if !self.storage.ownership.is_settled() {
            return Ok(());
        }
        // One day that cannot be opened does not hold up the others.
        let mut outcome = Ok(());
        for (day, is_incomplete) in days.into_iter().zip(states) {
            match is_incomplete {
                // Unreadable packs are retried at the next reconciliation.
                Ok(true) if !lock(&self.partial).contains_key(&day) => {
                    let Some(found) = unless_archived(self.reconcile_day(day).await)? else { continue };
                    let (packs, unreadable) = (found.added.len(), found.unreadable.len());
                    tracing::info!(%day, packs, unreadable, "rebuilt the index of a day");
                    // Pack sync may have left packs to this rebuild that no store has.
                    self.storage.ownership.on_awaited(day);
                    self.worker.progress(1, 1);
                }
                Ok(_) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        Ok(outcome?)
    }

    /// Has the stores scanned, because another volume may have taken the place of one.
    async fn on_changed_store(&self, names: &BTreeSet<String>) -> anyhow::Result<()> {
        self.reconciling.retry();
        let Err(error) = self.note_missing_days().await else { return Ok(()) };

        // The outage of a store that has not changed hides nothing. New days need a warning while they are indexed.
        if let Some(cold) = self.storage.store.cold().filter(|cold| names.iter().eq([cold.name()]))
            && let Ok(store) = cold.available().await
            && let Ok(stored) = listing::days(&store).await
            && self.storage.days().await.is_ok_and(|known| stored.is_subset(&BTreeSet::from_iter(known)))
            && self.storage.ownership.is_settled()
            && self.index_unknown_packs(Place::Behind(cold), true).await.is_ok()
        {
            return Err(error);
        }

        // Queries warn until all stores can be listed, and the reachable ones are indexed meanwhile.
        self.require_scan().await?;
        self.reconciling.retry();
        Err(error)
    }

    /// Records durably that the stores may have packs that are not indexed. Queries warn until the next reconciliation.
    pub(crate) async fn require_scan(&self) -> anyhow::Result<()> {
        let index = self.storage.index.clone();

        Ok(self.storage.env.exec.run(Lane::Disk, move || index.want_search()).await?)
    }

    /// Counts the days that were set aside, and reports those whose tombstones are lost. `days` are all days, sorted.
    fn report_damage(&self, days: &[Day]) {
        for aside in self.storage.index.take_set_aside() {
            tracing::warn!(day = %aside.day, reason = aside.reason, "rebuilding the index of a day from its packs");
            self.metrics.index_days_damaged.inc();
            lock(&self.partial).remove(&aside.day);
        }

        let without_tombstones = self.storage.index.days_without_tombstones();
        without_tombstones.iter().for_each(|day| self.report(*day, NO_TOMBSTONES));

        lock(&self.partial).retain(|day, _| days.binary_search(day).is_ok());
        lock(&self.reported).retain(|day, what| {
            let is_recovered = what == NO_TOMBSTONES && !without_tombstones.contains(day);
            let remains = days.binary_search(day).is_ok() && !is_recovered;
            if !remains {
                self.metrics.problems.clear(INDEX_STATE_LOST, &day.to_string());
            }
            remains
        });
    }

    fn report(&self, day: Day, what: &str) {
        if lock(&self.reported).insert(day, what.to_owned()).is_none() {
            tracing::warn!(%day, "failed to fully rebuild the index of a day: {what}");
            let description = format!(
                "the index of {day} was rebuilt, but {what}; check that day, then restart the node to clear this problem"
            );
            let problem = Problem { description, fix: "systemctl restart grapevine".to_owned() };
            self.metrics.problems.report(INDEX_STATE_LOST, &day.to_string(), problem);
        }
    }

    /// See [`crate::compactor::Compactor::prepare`].
    pub(crate) async fn prepare(&self) {
        let rebuild = async {
            self.rebuild_indexes().await?;
            let missing = self.note_missing_days().await?;
            if !self.storage.ownership.is_settled() {
                // The node does not know which streams to index until it has joined the ring.
                return Ok(());
            }
            for day in missing {
                let Some(found) = unless_archived(self.reconcile_day(day).await)? else { continue };
                tracing::warn!(
                    %day,
                    packs = found.added.len(),
                    "a day was missing from the index; it was rebuilt from its packs"
                );
            }
            self.finish_first_scan().await
        };
        match tokio::time::timeout(PREPARE_MAX, rebuild).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::info!(error = format!("{error:#}"), "failed to scan the stored packs; retrying")
            }
            Err(_) => {
                tracing::info!("the scan of the stored packs is taking long; continuing in the background")
            }
        }
    }

    /// On a single node, makes up for the scan that an outage prevented at an earlier start.
    async fn finish_first_scan(&self) -> anyhow::Result<()> {
        let index = self.storage.index.clone();
        if !index.is_search_due() || !self.storage.ownership.sees_all() {
            return Ok(());
        }

        let searches = index.searches_wanted();
        let matching = self.matching_days().await?;
        for day in self.stored_days().await?.difference(&matching) {
            unless_archived(self.reconcile_day(*day).await)?;
        }
        Ok(self.storage.env.exec.run(Lane::Disk, move || index.finish_search(searches)).await?)
    }

    /// Marks all stored days that are missing from the index as incomplete, before the first of them is
    /// scanned.
    pub(crate) async fn note_missing_days(&self) -> anyhow::Result<Vec<Day>> {
        let known: BTreeSet<Day> = self.storage.days().await?.into_iter().collect();
        // An index that has some days has scanned the stores before, unless an outage has prevented that.
        let index = &self.storage.index;
        index.set_unsure(known.is_empty() || index.is_unsure() || index.is_search_due());
        let stored = self.stored_days().await;
        if stored.is_err() && known.is_empty() {
            // After a flush and a restart, the index would look complete.
            self.require_scan().await?;
        }
        let stored = stored?;
        self.found_nothing.fetch_or(stored.is_empty(), Ordering::Relaxed);
        let missing: Vec<Day> = stored.difference(&known).copied().collect();
        // In a cluster, a request stays active for late packs, and a missing day may have only the streams of other nodes.
        if !missing.is_empty() && self.storage.ownership.sees_all() {
            Box::pin(self.deletes.reopen_for(&missing)).await?;
        }

        let (index, days) = (self.storage.index.clone(), missing.clone());
        let mark =
            move || days.into_iter().try_for_each(|day| index.day_or_create(day)?.set_incomplete(true));
        self.storage.env.exec.run(Lane::Disk, mark).await?;
        self.storage.index.set_unsure(false);
        Ok(missing)
    }

    /// Makes queries warn until the next scan if a store that was empty at the start has packs now, or cannot be listed. It may
    /// have been a mount point, and pack sync does not find the packs whose replicas have all lost their disks.
    pub(crate) async fn recheck_empty_store(&self) -> anyhow::Result<()> {
        let is_due = self.found_nothing.swap(false, Ordering::Relaxed)
            && self.is_store_shared()
            && !injected::is("trusts-empty-mount-point");

        if !is_due {
            return Ok(());
        }

        self.storage.guard_when_known(Place::Primary, &self.storage.store).await;
        if !listing::days(&self.storage.store.primary()).await.is_ok_and(|days| days.is_empty()) {
            self.require_scan().await?;
        }
        Ok(())
    }

    /// Whether other nodes write to this node's chunk store.
    fn is_store_shared(&self) -> bool {
        self.storage.ownership.reach().is_some() && !self.storage.ownership.has_own_store()
    }

    /// Indexes the stored packs of a day that are missing from the index, and logs it.
    pub(crate) async fn index_stored_packs(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        let found = self.storage.alone(self.reconcile_day(day)).await?;
        // A scan of a shared store can find another node's pack before that node has announced it.
        let is_shared = self.is_store_shared();

        match found.added.len() {
            0 => {}
            packs if is_shared => tracing::info!(%day, packs, "added packs that were missing from the index"),
            packs => tracing::warn!(%day, packs, "added packs that were missing from the index"),
        }
        Ok(found)
    }

    /// Indexes the unknown packs of one store. Queries still warn until all stores have been scanned together.
    pub(crate) async fn index_one_store(&self, place: Place<'_>) -> anyhow::Result<()> {
        self.index_unknown_packs(place, false).await
    }

    /// `holds_turn` says whether the caller already excludes the other maintenance workers.
    #[compile_once]
    async fn index_unknown_packs(&self, place: Place<'_>, holds_turn: bool) -> anyhow::Result<()> {
        let reader =
            FooterReader { store: self.storage.readable(place).await?, ..self.storage.footer_reader() };

        for (key, bytes) in listing::sizes(&reader.store).await? {
            let Some((day, id)) = PackName::parse(&key).map(|name| (name.day, PackId(name.content_hash)))
            else {
                continue;
            };
            if lock(&self.foreign).is_known(&self.storage.ownership.reach(), id.0) {
                continue;
            }

            let _turn = if holds_turn { None } else { Some(self.storage.turn.lock().await) };
            let index = self.storage.index.clone();
            let status = move || index.day(day)?.map_or(Ok(PackStatus::Unknown), |day| day.pack_status(id));
            let stored = StoredPack { key, bytes: Some(bytes) };
            if self.storage.env.exec.run(Lane::Disk, status).await? == PackStatus::Unknown
                && let Ok(Ok(summary)) = reader.summary(&stored.key, stored.bytes).await
                && self.add(day, &stored, summary).await?
            {
                // Other nodes may have a tombstone for it.
                self.storage.ownership.on_awaited(day);
            }
        }
        Ok(())
    }

    /// The days on which the index matches the stores. It lists each tenant once, because a bucket charges for each request.
    pub(crate) async fn matching_days(&self) -> anyhow::Result<BTreeSet<Day>> {
        let spooled = self.spooled().await?.into_iter().map(|key| StoredPack { key, bytes: None });
        let listed = match listing::sizes(&self.storage.store).await {
            // The scan reports the day whose folder is unreadable.
            Err(error) if !error.kind.is_retryable() => return Ok(BTreeSet::new()),
            listed => listed?,
        };

        let mut days: BTreeMap<Day, Vec<StoredPack>> = BTreeMap::new();
        for pack in
            spooled.chain(listed.into_iter().map(|(key, bytes)| StoredPack { key, bytes: Some(bytes) }))
        {
            if let Some(day) = PackName::parse(&pack.key).map(|name| name.day) {
                days.entry(day).or_default().push(pack);
            }
        }

        let mut matching = BTreeSet::new();
        let has_matched = |index: &DayIndex, _: &DayOverview| {
            let day = index.day();
            let inputs = days.get(&day).map(|stored| self.comparison_inputs(day, stored));
            inputs.is_some_and(|inputs| Memo::Reconciled.holds(index, inputs)) && matching.insert(day)
        };

        let changed = self.storage.days_except(has_matched).await?;
        for day in changed {
            if let Some(stored) = days.remove(&day) {
                match self.matches(day, stored).await {
                    // Retention has just dropped the day.
                    Err(error) if matches!(error.downcast_ref(), Some(IndexError::Closed)) => {}
                    matches => matching.extend(matches?.then_some(day)),
                }
            }
        }
        Ok(matching)
    }

    /// All days that have stored packs or an index, oldest first.
    pub(crate) async fn stored_days(&self) -> anyhow::Result<BTreeSet<Day>> {
        let mut days: BTreeSet<Day> = self.storage.days().await?.into_iter().collect();
        let spooled = self.spooled().await?;
        days.extend(spooled.iter().filter_map(|key| PackName::parse(key)).map(|name| name.day));
        days.extend(listing::days(&self.storage.store).await?);
        Ok(days)
    }

    /// See [`crate::compactor::Compactor::rebuild_day`].
    pub(crate) async fn rebuild_day(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        let index = self.storage.index.clone();
        self.storage.env.exec.run(Lane::Disk, move || removal::reset_index(&index, day)).await?;
        self.reconcile_day(day).await
    }

    /// Indexes every stored pack of a day that is not in the index. After an error, the packs added so far remain
    /// indexed.
    #[compile_once]
    pub(crate) async fn reconcile_day(&self, day: Day) -> anyhow::Result<ReconcileReport> {
        let index = self.storage.open(day).await?;
        let DayDiff { unknown, missing, replaced, obsolete, .. } = self.compared(day, None).await?;
        if let Some(index) = index.clone().filter(|_| missing.is_empty() && !obsolete.is_empty()) {
            Box::pin(returned::mark_obsolete(&self.storage, index, obsolete)).await?;
        }

        let mut found = ReconcileReport { missing, replaced, ..ReconcileReport::default() };
        let mut archived = BTreeMap::new();
        let mut unknown = unknown.into_iter();
        loop {
            // Read in batches instead of from a buffered stream. Reads that are not polled while a pack is being added
            // would hold the disk lane's permits, which adding needs too.
            let batch: Vec<_> = unknown.by_ref().take(READS_MAX).collect();
            if batch.is_empty() {
                break;
            }
            let summaries = join_all(batch.iter().map(|stored| self.summary(stored))).await;
            let read = summaries.iter().flatten().map(tail_bytes).sum();
            self.reconciling.spend(read).await;
            for (stored, summary) in batch.into_iter().zip(summaries) {
                let mut summary = match summary {
                    Err(error) if is_archived(&error) => {
                        archived.insert(stored.key, error);
                        continue;
                    }
                    summary => summary?,
                };
                let is_damaged = summary.is_err();
                if let Some(bytes) =
                    stored.bytes.filter(|_| is_damaged && !injected::is("needs-intact-footers"))
                    && let Ok(Some(recovered)) =
                        self.storage.footer_reader().recover(&stored.key, bytes).await
                {
                    summary = Ok(recovered);
                }
                match summary {
                    Ok(summary) => match self.add(day, &stored, summary).await {
                        Ok(true) => {
                            if is_damaged {
                                self.storage.damage.recheck(&stored.key);
                            }
                            found.added.push(stored.key);
                        }
                        Ok(false) => {}
                        Err(error)
                            if error.downcast_ref().is_some_and(is_caused_by_pack)
                                || error.is::<DamagedInput>()
                                || injected::is("blames-packs-for-index-errors") =>
                        {
                            found.unreadable.push((stored.key, format!("{error:#}")));
                        }
                        // The whole day is retried soon. Otherwise the pack would count as damaged until the
                        // next full scan.
                        Err(error) => {
                            return Err(error.context(format!("failed to index the pack `{}`", stored.key)));
                        }
                    },
                    Err(damage) => found.unreadable.push((stored.key, damage.to_string())),
                }
            }
        }
        if !found.added.is_empty() {
            // Other nodes may have tombstones for the added packs.
            self.storage.ownership.on_awaited(day);
        }
        for (key, why) in &found.unreadable {
            tracing::error!(key, why, "a pack cannot be indexed; run `grapevine pack verify` for details");
        }
        found.added.sort_unstable();
        found.unreadable.sort_unstable();
        if !archived.is_empty() {
            // They are not listed as unreadable, because those packs are deleted after a week.
            self.await_archived(day, archived.keys().cloned().collect()).await?;
        }
        if let Some((_, error)) = archived.pop_first() {
            return Err(error);
        }
        // The day stays incomplete, and queries keep warning, while any pack is unreadable.
        if found.unreadable.is_empty() {
            lock(&self.partial).remove(&day);
            self.set_complete(index).await?;
        } else if self.is_incomplete(index.clone()).await? {
            let keys: BTreeSet<String> = found.unreadable.iter().map(|(key, _)| key.clone()).collect();
            lock(&self.partial).insert(day, keys.clone());
            keys.iter().for_each(|key| self.storage.damage.suspect(key));
            if let Some(index) = index {
                index.set_unindexed(keys, self.storage.index.moment());
            }
        }
        Ok(found)
    }

    /// Makes queries warn about a day, and has its rebuild continue when one of these packs can be read again.
    async fn await_archived(&self, day: Day, keys: BTreeSet<String>) -> Result<(), IndexError> {
        let index = self.storage.index.clone();
        self.storage.env.exec.run(Lane::Disk, move || index.day_or_create(day)?.set_incomplete(true)).await?;

        lock(&self.partial).insert(day, keys.clone());
        keys.iter().for_each(|key| self.storage.damage.suspect(key));
        Ok(())
    }

    pub(crate) async fn is_incomplete(&self, index: Option<Arc<DayIndex>>) -> Result<bool, IndexError> {
        let look = move || index.map_or(Ok(true), |index| index.is_incomplete());
        match self.storage.env.exec.run(Lane::Disk, look).await {
            Err(IndexError::Closed) => Ok(false),
            is_incomplete => is_incomplete,
        }
    }

    /// The keys of the packs that kept the last rebuild of a day from completing.
    pub(crate) fn unindexable(&self, day: Day) -> BTreeSet<String> {
        lock(&self.partial).get(&day).cloned().unwrap_or_default()
    }

    pub(crate) fn is_unindexable(&self, day: Day, key: &str) -> bool {
        lock(&self.partial).get(&day).is_some_and(|keys| keys.contains(key))
    }

    /// Rebuilds a day again if this pack kept its last rebuild from completing.
    pub(crate) fn retry(&self, key: &str) {
        if let Some(name) = PackName::parse(key).filter(|name| self.is_unindexable(name.day, key)) {
            lock(&self.partial).remove(&name.day);
            self.worker.wake();
        }
    }

    /// `index` is the day as it was before the store was listed. If it has been replaced since, the new one stays incomplete.
    async fn set_complete(&self, index: Option<Arc<DayIndex>>) -> anyhow::Result<()> {
        let Some(index) = index else { return Ok(()) };
        let set = move || if index.is_incomplete()? { index.set_incomplete(false) } else { Ok(()) };
        match self.storage.env.exec.run(Lane::Disk, set).await {
            Err(IndexError::Closed) => Ok(()),
            set => Ok(set?),
        }
    }

    /// What decides, besides its index, whether a day matches the stored packs.
    fn comparison_inputs(&self, day: Day, stored: &[StoredPack]) -> u64 {
        let tenants: BTreeSet<&str> =
            stored.iter().filter_map(|pack| Some(PackName::parse(&pack.key)?.tenant)).collect();
        let indexes_foreign: Vec<_> =
            tenants.iter().map(|tenant| self.indexes_foreign(tenant, day)).collect();
        fingerprint((stored, self.storage.ownership.reach(), indexes_foreign))
    }

    /// Whether a complete day has exactly these packs.
    async fn matches(&self, day: Day, stored: Vec<StoredPack>) -> anyhow::Result<bool> {
        let Some(index) = self.storage.open(day).await? else { return Ok(false) };
        let revision = index.revision();
        let inputs = self.comparison_inputs(day, &stored);
        if self.is_incomplete(Some(index.clone())).await? {
            return Ok(false);
        }

        let DayDiff { unknown, missing, obsolete, is_provisional, .. } =
            self.compared(day, Some(stored.clone())).await?;
        let matches = unknown.is_empty() && missing.is_empty() && obsolete.is_empty();
        if matches && !is_provisional && inputs == self.comparison_inputs(day, &stored) {
            Memo::Reconciled.record(&index, revision, inputs);
        }
        Ok(matches)
    }

    /// The packs of a day in the spool and in the chunk store.
    async fn stored(&self, day: Day) -> anyhow::Result<Vec<StoredPack>> {
        let of_day = |key: &str| PackName::parse(key).is_some_and(|name| name.day == day);
        let spooled = self.spooled().await?.into_iter().filter(|key| of_day(key));
        let mut stored: Vec<StoredPack> = spooled.map(|key| StoredPack { key, bytes: None }).collect();
        let listed = listing::objects_of(&self.storage.store, day).await?;
        let packs = listed.into_iter().filter(|object| of_day(&object.key));
        stored.extend(packs.map(|object| StoredPack { key: object.key, bytes: Some(object.bytes) }));
        Ok(stored)
    }

    /// Compares the stored packs of a day with its index. With an earlier listing, newer packs count as missing.
    #[compile_once]
    async fn compared(&self, day: Day, listed: Option<Vec<StoredPack>>) -> anyhow::Result<DayDiff> {
        let shipped_before = self.uploaded_keys(day).await?;
        let stored = match listed {
            Some(listed) => listed,
            None => self.stored(day).await?,
        };
        let index = self.storage.index.clone();
        let look = move || {
            let is_rebuilding = index.day(day)?.map_or(Ok(true), |day| day.is_incomplete())?;
            Ok::<_, IndexError>((catalog_of(&index, day)?, is_rebuilding))
        };
        let (mut catalog, is_rebuilding) = self.storage.env.exec.run(Lane::Disk, look).await?;
        if is_rebuilding {
            for (id, key) in self.last_copies(day, &stored).await? {
                catalog.mark_last_copy(id, key);
            }
        }
        let there = stored.iter().filter(|stored| stored.bytes.is_some());
        let there: BTreeSet<&str> = there.map(|stored| stored.key.as_str()).collect();
        // A pack that was uploaded or removed during the listing is not missing.
        let mut missing = self.uploaded_keys(day).await?;
        missing.retain(|key| shipped_before.contains(key) && !there.contains(key.as_str()));
        let mut compared = DayDiff { missing: missing.into_iter().collect(), ..DayDiff::default() };
        let (reach, foreign) = (self.storage.ownership.reach(), lock(&self.foreign));
        for stored in stored {
            let Some(id) = PackName::parse(&stored.key).map(|name| PackId(name.content_hash)) else {
                continue;
            };
            let observation = match stored.bytes {
                Some(_) => Observation::InStore,
                None => Observation::InSpool { is_rebuilding },
            };
            let status = catalog.status(id, &stored.key);
            if matches!(status, PackStatus::Replaced | PackStatus::Deleted) {
                compared.obsolete.push(stored.key.clone());
            }
            match decide(status, observation) {
                Action::Index if !foreign.is_known(&reach, id.0) => compared.unknown.push(stored),
                Action::Index => {
                    compared.is_provisional |= foreign.days_with_expired.contains(&day)
                        || PackName::parse(&stored.key)
                            .is_some_and(|name| self.indexes_foreign(name.tenant, day));
                }
                Action::OfferAsSource => {
                    compared.replaced.extend(stored.bytes.map(|bytes| (stored.key, bytes)))
                }
                _ => {}
            }
        }
        Ok(compared)
    }

    /// The stored packs that a rebuild must index in spite of their tombstones: the pack that replaced them is
    /// missing, and they hold no deleted lines.
    async fn last_copies(&self, day: Day, stored: &[StoredPack]) -> anyhow::Result<Vec<(PackId, String)>> {
        let Some(index) = self.storage.open(day).await? else { return Ok(Vec::new()) };
        let keys: Vec<String> = stored.iter().map(|stored| stored.key.clone()).collect();
        let look = move || {
            let id = |key: &String| PackName::parse(key).map(|name| PackId(name.content_hash));
            let mut present: BTreeSet<PackId> = keys.iter().filter_map(id).collect();
            present.extend(index.read(|snapshot| snapshot.packs())?.into_iter().map(|(id, _)| id));
            present.extend(index.lost()?.into_iter().map(|(id, _)| id));
            let tombstones = Tombstones::new(index.gone()?, &present);
            let mut last = Vec::new();
            for key in &keys {
                if let Some(name) = PackName::parse(key)
                    && tombstones.is_last_copy(PackId(name.content_hash))
                    && !index.was_erased(name.tenant)?
                {
                    last.push((PackId(name.content_hash), key.clone()));
                }
            }
            Ok::<_, IndexError>((last, tombstones.missing_successors()))
        };
        let (last, missing) = self.storage.env.exec.run(Lane::Disk, look).await?;
        // A node of a cluster need not store a successor, and learns of lost ones from the others.
        if missing > 0 && self.storage.ownership.sees_all() {
            self.report(day, &format!("{missing} compacted packs are missing from the chunk store"));
        }
        Ok(last)
    }

    /// The keys of a day's packs that the index records as uploaded and that contain streams of this node. Packs whose
    /// streams have moved to other nodes are left out, because this node is not notified when they are replaced.
    pub(crate) async fn uploaded_keys(&self, day: Day) -> anyhow::Result<BTreeSet<String>> {
        let Some(index) = self.storage.open(day).await? else { return Ok(BTreeSet::new()) };
        let reach = self.storage.ownership.reach().filter(|_| !injected::is("expects-moved-packs"));
        let is_ours = move |stream: StreamId| reach.as_ref().is_none_or(|arcs| holds(arcs, stream.token()));
        let look = move || {
            index.read(|snapshot| {
                let mut keys = BTreeSet::new();
                for (id, record) in snapshot.packs()? {
                    let mut places = snapshot.places(id)?.into_iter();
                    if record.state == PackState::Shipped && places.any(|(stream, _)| is_ours(stream)) {
                        keys.insert(record.object_key);
                    }
                }
                Ok(keys)
            })
        };
        Ok(self.storage.env.exec.run(Lane::Disk, look).await?)
    }

    /// Returns why an unindexed object is not a valid pack, or `None` if it is valid.
    pub(crate) async fn damage_of(&self, object_key: &str, bytes: u64) -> anyhow::Result<Option<String>> {
        if PackName::parse(object_key).is_none() {
            return Ok(Some("invalid pack name".to_owned()));
        }
        let stored = StoredPack { key: object_key.to_owned(), bytes: Some(bytes) };
        Ok(self.summary(&stored).await?.err().map(|damage| damage.to_string()))
    }

    async fn summary(&self, stored: &StoredPack) -> anyhow::Result<Result<PackSummary, PackError>> {
        self.storage.footer_reader().summary(&stored.key, stored.bytes).await
    }

    /// Indexes this node's streams in a pack. Returns false if the pack was skipped because it has none.
    async fn add(&self, day: Day, stored: &StoredPack, summary: PackSummary) -> anyhow::Result<bool> {
        let name = PackName::parse(&stored.key).context("invalid pack name")?;
        let state = if stored.bytes.is_none() { PackState::Spooled } else { PackState::Shipped };
        let mut pack = NewPack::of_summary(name.tenant, &stored.key, state, &summary, Vec::new());
        let now = self.storage.env.clock.now();
        pack.streams.retain(|stream| !self.retention.is_expired(name.tenant, &stream.labels, day, now));
        let has_expired = pack.streams.len() < summary.directory.streams.len();
        if self.storage.ownership.is_settled() {
            let reach = self.storage.ownership.reach();
            reach.clone().into_iter().for_each(|arcs| pack.keep_within(arcs));
            if pack.streams.is_empty()
                && !self.storage.ownership.sees_all()
                && !self.indexes_foreign(name.tenant, day)
            {
                let mut foreign = lock(&self.foreign);
                foreign.note(reach, name.content_hash);
                foreign.days_with_expired.extend(has_expired.then_some(day));
                return Ok(false);
            }
        }
        if Box::pin(returned::index_without_deleted_lines(&self.storage, &self.deletes, day, &pack)).await? {
            return Ok(true);
        }
        let index = self.storage.index.clone();
        self.storage.env.exec.run(Lane::Disk, move || index.day_or_create(day)?.add_pack(&pack)).await?;
        Ok(true)
    }

    /// A pack that contains only other nodes' streams is not indexed, unless this node must hand its file off.
    /// In other stores, it is indexed only so that retention deletes what an outage, a crash or a restore has left of a day.
    fn indexes_foreign(&self, tenant: &str, day: Day) -> bool {
        (self.storage.ownership.has_own_store() && !self.storage.store.may_be_in_tier(day))
            || (self.retention.is_day_expired(tenant, day, self.storage.env.clock.now())
                && !injected::is("ignores-expired-packs"))
    }

    /// The keys of the packs in the spool.
    async fn spooled(&self) -> anyhow::Result<Vec<String>> {
        let spool = self.storage.spool.clone();
        Ok(self.storage.env.exec.run(Lane::Disk, move || spool.keys()).await?)
    }
}

/// Whether an indexing error was caused by the pack's contents, and not by a failure of the index.
pub(crate) fn is_caused_by_pack(error: &IndexError) -> bool {
    matches!(error, IndexError::Invalid { .. } | IndexError::TooLarge { .. })
}

/// Cleans up the spool at startup, before the first flush. Days that have spooled packs but no index are marked for a
/// rebuild. Packs of a flush that a crash interrupted are removed, because the WAL still has their entries.
///
/// # Errors
/// The spool or the index cannot be read.
pub(crate) fn settle_spool(index: &Index, spool: &Spool) -> anyhow::Result<()> {
    let existing: BTreeSet<Day> = index.days()?.into_iter().collect();
    for key in spool.keys()? {
        let Some(name) = PackName::parse(&key) else { continue };
        let day = index.day_or_create(name.day)?;
        if !existing.contains(&name.day) {
            day.set_incomplete(true)?;
            continue;
        }
        if day.is_incomplete()? {
            continue;
        }
        let status = catalog_of(index, name.day)?.status(PackId(name.content_hash), &key);
        let action = decide(status, Observation::InSpoolAtStartup);
        if action == Action::UploadAgain {
            day.mark_spooled(PackId(name.content_hash))?;
        } else if action == Action::Discard {
            tracing::info!(
                key,
                "removing a pack that was never indexed; its entries are still in the write-ahead log"
            );
            removal::discard(spool, &key)?;
        }
    }
    Ok(())
}

/// The catalog of a day, which is empty if the day has no index.
fn catalog_of(index: &Index, day: Day) -> Result<DayCatalog, IndexError> {
    index.day(day)?.map_or_else(|| Ok(DayCatalog::default()), |day| day.catalog())
}

pub(crate) fn is_archived(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(StoreError::is_archived)
}

/// Returns `None` for a day with archived packs, which are reported as a problem and must not hold up the other days.
pub(crate) fn unless_archived(
    found: anyhow::Result<ReconcileReport>,
) -> anyhow::Result<Option<ReconcileReport>> {
    match found {
        Err(error) if is_archived(&error) => Ok(None),
        found => found.map(Some),
    }
}
