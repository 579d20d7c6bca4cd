//! Evicts the oldest day while the [budget](crate::packs::disk_budget) or `disk.size_max` asks for room, and
//! measures again after each day.
//!
//! Only new logs cause an eviction. Files that wait for their deletion and temporary copies do not count, and go first.
//!
//! With a cold directory, days leave the disk by moving. They are evicted only while that directory is full too.
//!
//! Eviction spares the audit trail while it is small. Otherwise anybody who can push could erase it by filling the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use anyhow::Result;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::Usage;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::problems::DATA_DIR_LOST;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_storage::index::Day;

use super::day_contents::{DayContents, contents};
use super::history::HistoryWatch;
use super::index_sizes::IndexSizes;
use super::{DiskSpace, day_to_give_up, findings};
use crate::compactor::retention::tenants;
use crate::metadata::nodes::EVICTED_DAYS;
use crate::packs::disk_budget::allowance::{Allowance, REPORTING_DELAY, Saved};
use crate::packs::disk_budget::budget::{Holdings, Levels, Logs, percent_of};
use crate::packs::disk_budget::{ColdDisk, EvictedDisk};
use crate::packs::removal::Remover;
use crate::packs::removal::decision::Reason;
use crate::packs::{listing, room};

/// Days that hold only audit records are evicted when they make up more than this share of all packs. A higher value
/// evicts more logs in favor of old audit records.
const AUDIT_PERCENT_MAX: u64 = 10;
/// The kind of problem of a disk that eviction cannot bring below its limit.
const EVICTION_STOPPED: &str = "eviction_stopped";
/// The subject of the information about how many days fit.
const CAPACITY: &str = "capacity";
const FILE: StateFile<Saved> = StateFile::json("eviction.json", 1024);
/// The latest day that this node has evicted, and when it did so, ns.
pub(crate) const LAST_EVICTION: StateFile<(i32, i64)> = StateFile::json("eviction.last", 1024);

/// Coordinates evictions with the other nodes.
#[async_trait::async_trait]
pub(crate) trait ClusterEviction: Send + Sync + std::fmt::Debug {
    /// The limits in effect. In a shared chunk store, and with a cold store, they are the highest of all nodes.
    fn limits(&self, own: Disk, has_cold_store: bool) -> Disk;

    /// Tells the other nodes that this one is about to evict a day. All nodes share the packs of a cold day.
    async fn announce(&self, day: Day, bytes: u64, is_cold: bool) -> Result<()>;

    /// Tells them that it has deleted the files of that day.
    async fn announce_end(&self, day: Day, is_cold: bool) -> Result<()>;

    /// Flushes the heads of all live nodes.
    async fn flush(&self) -> Result<()>;

    /// A day that this node has begun to evict from a shared store, and has not finished.
    fn unfinished_day(&self) -> Option<Day>;

    /// The days that any node has evicted from a shared store.
    fn shared_evictions(&self) -> BTreeSet<Day>;

    /// The token ranges that this node stores when all nodes are present, or `None` with a shared chunk store.
    fn own_ranges(&self) -> Option<TokenRangeSet>;
}

/// What the worker keeps between rounds.
#[derive(Debug, Default)]
pub(crate) struct EvictionState {
    allowance: Allowance,
    /// The content of the file, once it has been read.
    saved: Option<Saved>,
    index_sizes: IndexSizes,
    /// The number of writes to the WAL when the logs were last within their allowance.
    wal_writes: u64,
    /// The times of recent evictions, each with the bytes that the disk did not report as free at once.
    unreported: Vec<(i64, u64)>,
    /// The bytes of this node's packs when it last listed a shared store, and the bytes of all old days there.
    listed: Option<(u64, u64)>,
    /// The revision at which the index of an evicted day last agreed with the shared store.
    checked: BTreeMap<Day, u64>,
    history: HistoryWatch,
}

/// One measurement of the disk that holds the packs.
#[derive(Clone, Copy)]
struct Measurement {
    holdings: Holdings,
    /// The usage as the file system has reported it.
    usage: Usage,
    has_data_dir: bool,
    bytes_to_evict: u64,
}

impl DiskSpace {
    /// Evicts the oldest day if the disk of the chunk store is too full.
    pub(crate) async fn evict_if_full(&self, ingester: Option<&Ingester>) -> Result<()> {
        let outcome = Box::pin(self.run_round(ingester)).await;

        self.has_failed.store(outcome.is_err(), Ordering::Relaxed);
        outcome
    }

    async fn run_round(&self, ingester: Option<&Ingester>) -> Result<()> {
        let state = &mut *self.eviction.lock().await;
        Box::pin(self.follow_shared_evictions(state)).await?;

        let own = Disk::clone(&self.budget.limits);
        let percent = own.retention_percent;
        let cold: Option<ColdDisk> = *lock(&self.budget.cold);
        let mut limits = self.cluster.iter().fold(own, |own, cluster| cluster.limits(own, cold.is_some()));
        if cold.is_some() {
            // This limit moves days, which ends the excess.
            limits.size_max.0 = 0;
        }

        let take_flushed = || ingester.map(Ingester::take_flushed_lines).unwrap_or_default();
        Box::pin(self.delete_marked_files()).await?;
        if !self.may_evict(&limits, cold) {
            take_flushed();
            state.history = HistoryWatch::default();
            self.report_history(&state.history);
            self.publish(state, percent, None, &[], 0, 0);
            return Ok(());
        }

        let remover = Remover::lock(&self.storage).await;
        let mut days = self.days().await?;
        let disk = match limits.retention_percent {
            0 => None,
            _ => Some(Box::pin(self.measure(state, &limits, &mut days, &remover)).await?),
        };
        let cold_room: u64 = cold.map_or(0, |cold| cold.room);
        self.publish(state, percent, disk, &days, limits.size_max.0, cold_room);

        let packs: u64 = days.iter().map(|day| day.bytes).sum();
        let over_size = if limits.size_max.0 > 0 { packs.saturating_sub(limits.size_max.0) } else { 0 };
        let is_full =
            self.exceeds_temporary_data(disk, over_size).await? && cold.is_none_or(|cold| cold.is_full);

        let today = Day::of(self.storage.env.clock.now());
        let oldest = next_eviction(&days, true, today)
            .filter(|day| cold.is_none() || self.storage.store.is_cold(day.day));
        let room: u64 = findings::room(&days, disk.map(|disk| disk.holdings), limits.size_max.0)
            .saturating_add(cold_room);
        Box::pin(self.watch_history(
            &mut state.history,
            &days,
            take_flushed(),
            room,
            oldest.copied(),
            is_full,
        ))
        .await;

        if let Some(&day) = oldest.filter(|_| is_full) {
            tracing::warn!(
                day = %day.day,
                bytes = day.bytes,
                needed = disk.map_or(0, |disk| disk.bytes_to_evict).max(over_size),
                "disk usage is above the limit; evicting the oldest day before its retention ends"
            );
            Box::pin(self.evict(&remover, day, cold.is_some())).await?;
            self.on_evicted(state, day, disk).await?;
        }

        self.save(state, disk.map_or(0, |disk| disk.usage.total)).await;
        Ok(())
    }

    async fn on_evicted(
        &self,
        state: &mut EvictionState,
        day: DayContents,
        before: Option<Measurement>,
    ) -> Result<()> {
        state.allowance.saved.last_day = day.cost;
        state.index_sizes.forget(day.day);

        if let Some(before) = before {
            let storage = self.storage.clone();
            let measure = move || room::store_usage(&storage.env, &storage.store);
            let after = self.storage.env.exec.run(Lane::Disk, measure).await?;

            let freed = before.usage.used.saturating_sub(after.used);
            state.unreported.push((self.storage.env.clock.now(), day.cost.saturating_sub(freed)));
        }

        // The worker `move` tells whether the cold directory is still full.
        if let Some(cold) = &mut *lock(&self.budget.cold) {
            cold.is_full = false;
            self.budget.cold_freed.notify_one();
        }

        // The next day may be needed too. Nodes that share a store first hear of each other's evictions.
        if self.indexes_whole_store() {
            self.relief.wake();
        }

        self.relief.progress(1, 1);
        self.watch_disk().await
    }

    /// Passes a measurement on to the budget, the metrics and `doctor`. `percent` is the node's own limit.
    fn publish(
        &self,
        state: &mut EvictionState,
        percent: u8,
        disk: Option<Measurement>,
        days: &[DayContents],
        size_max: u64,
        cold_room: u64,
    ) {
        let holdings = disk.map(|disk| disk.holdings);
        let (evicted, evictable) = match disk {
            None => (EvictedDisk::None, 0),
            Some(Measurement { has_data_dir: false, .. }) => (EvictedDisk::Store, 0),
            Some(Measurement { holdings, .. }) => (EvictedDisk::Data(holdings), holdings.logs.evictable),
        };
        self.budget.publish(percent, evicted);
        self.metrics.disk_evictable.set(i64::try_from(evictable).unwrap_or(i64::MAX));

        let now = self.storage.env.clock.now();
        state.unreported.retain(|(at, _)| (0..REPORTING_DELAY).contains(&now.saturating_sub(*at)));
        let unreported: u64 = state.unreported.iter().map(|(_, bytes)| bytes).sum();

        let problems = &self.metrics.problems;
        let obstacle =
            holdings.and_then(|holdings| findings::obstacle(holdings, days, Day::of(now), unreported));
        problems.replace(EVICTION_STOPPED, obstacle.map(|problem| (String::new(), problem)).into_iter());

        let fitting = findings::days_that_fit(days, holdings, size_max, cold_room);
        *lock(&self.days_that_fit) = fitting;
        match fitting
            .and_then(|fitting| findings::capacity(days, fitting, state.allowance.saved.last_day > 0))
        {
            Some(information) => problems.report(EVICTED_DAYS, CAPACITY, information),
            None => problems.clear(EVICTED_DAYS, CAPACITY),
        };
    }

    fn may_evict(&self, limits: &Disk, cold: Option<ColdDisk>) -> bool {
        let storage = &self.storage;
        // Evicting packs from a remote store frees no local space.
        let is_local = storage.store.is_directory() || storage.ownership.has_own_store();
        let is_lost = self.metrics.problems.find(DATA_DIR_LOST, "").is_some();

        // A part of the day would return from a previous store, or from a cold one that cannot be reached.
        storage.store.tiers().len() == usize::from(cold.is_some())
            && is_local
            && !is_lost
            && (limits.retention_percent > 0 || limits.size_max.0 > 0)
    }

    async fn days(&self) -> Result<Vec<DayContents>> {
        let index = self.storage.index.clone();

        Ok(self.storage.env.exec.run(Lane::Disk, move || contents(&index)).await?)
    }

    async fn evict(&self, remover: &Remover<'_>, contents: DayContents, is_cold: bool) -> Result<()> {
        let DayContents { day, bytes, has_audit, has_logs, .. } = contents;
        self.storage.check_owner().await?;
        if let Some(cluster) = &self.cluster {
            cluster.announce(day, bytes, is_cold).await?;
        }

        let is_evicted = |tenant: &str| tenant != AUDIT_TENANT || (has_audit && !has_logs);
        let reason = if is_cold { Reason::EvictedByAll } else { Reason::Evicted };
        Box::pin(remover.delete_day(day, &is_evicted, reason)).await?;
        if has_audit && has_logs {
            self.expiry.rebuilder.rebuild_day(day).await?;
        }

        if let Some(cluster) = &self.cluster {
            cluster.announce_end(day, is_cold).await?;
        }

        let env = &self.storage.env;
        if LAST_EVICTION.load(env).await.ok().flatten().is_none_or(|(last, _)| last < day.0)
            && let Err(error) = LAST_EVICTION.write(env, (day.0, env.clock.now())).await
        {
            tracing::info!(%error, "failed to record the evicted day; retrying with the next one");
        }
        Ok(())
    }

    /// Measures the disk of the packs, and completes the cost of each day. Above the limit, it deletes the marked files early.
    async fn measure(
        &self,
        state: &mut EvictionState,
        limits: &Disk,
        days: &mut [DayContents],
        remover: &Remover<'_>,
    ) -> Result<Measurement> {
        let env = &self.storage.env;
        if state.saved.is_none() {
            state.allowance.saved = FILE.load(env).await.ok().flatten().unwrap_or_default();
            state.saved = Some(state.allowance.saved);
        }

        let storage = self.storage.clone();
        let percent = limits.retention_percent;
        let listed = Vec::from_iter(days.iter().map(|day| day.day));
        let mut sizes = std::mem::take(&mut state.index_sizes);
        let measure = move || {
            let usage = room::store_usage(&storage.env, &storage.store)?;
            let is_over = usage.used > percent_of(usage.total, percent) && !injected::is("evicts-for-copies");
            let transient = if is_over { room::transient_bytes(&storage)? } else { 0 };

            let has_data_dir = room::is_beside_packs(&storage, &storage.env.data_dir);
            let index_dir = storage.env.data_dir.join("index");
            if !storage.env.exec.is_inline() && room::is_beside_packs(&storage, &index_dir) {
                sizes.update(&index_dir, listed.into_iter(), usage);
            }
            anyhow::Ok((usage, transient, has_data_dir, sizes))
        };
        let (usage, transient, has_data_dir, sizes) = env.exec.run(Lane::Disk, measure).await?;
        if transient > 0 {
            self.expiry.delete_early(remover).await?;
        }

        for day in days.iter_mut() {
            day.cost = if self.is_simulated() { day.bytes } else { day.cost + sizes.bytes(day.day) };
        }
        state.index_sizes = sizes;

        let mut levels = Levels::new(limits, usage);
        let wal = if has_data_dir { self.wal_bytes() } else { 0 };
        let lasting_wal = levels.lasting_wal(wal);
        levels.used = levels.used.saturating_sub(transient + (wal - lasting_wal));

        let now = env.clock.now();
        let logs = Logs {
            bytes: days.iter().map(|day| day.cost).sum::<u64>() + lasting_wal,
            next_day: next_eviction(days, true, Day::of(now)).map_or(0, |day| day.cost),
            evictable: self.evictable_bytes(state, levels.excess(), days).await?,
            is_partial: !self.indexes_whole_store(),
        };
        let holdings = state.allowance.update(percent, levels, logs, now);

        let wal_writes = self.metrics.wal_syncs.get();
        let has_new_lines = wal_writes != state.wal_writes;
        if holdings.growth() == 0 || levels.excess() == 0 {
            state.wal_writes = wal_writes;
        }

        let bytes_to_evict = match () {
            () if injected::is("evicts-without-plan") => levels.excess(),
            () if injected::is("stops-after-eviction") && state.allowance.saved.last_day > 0 => 0,
            () => holdings.bytes_to_evict(has_new_lines),
        };
        Ok(Measurement { holdings, usage, has_data_dir, bytes_to_evict })
    }

    fn indexes_whole_store(&self) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.own_ranges().is_some())
    }

    /// The bytes of the days before today. A store that nodes share has more of them than one node's index.
    async fn evictable_bytes(
        &self,
        state: &mut EvictionState,
        excess: u64,
        days: &[DayContents],
    ) -> Result<u64> {
        let today = Day::of(self.storage.env.clock.now());
        let indexed: u64 = days.iter().filter(|day| day.day < today).map(|day| day.cost).sum();
        if indexed >= excess || self.indexes_whole_store() {
            return Ok(indexed);
        }

        let packs: u64 = days.iter().map(|day| day.bytes).sum();
        if let Some((_, stored)) = state.listed.filter(|(then, _)| *then == packs) {
            return Ok(stored.max(indexed));
        }

        let sizes = Box::pin(listing::sizes(&self.storage.store)).await?;
        let old = sizes.iter().filter(|(key, _)| PackName::parse(key).is_some_and(|name| name.day < today));
        let stored: u64 = old.map(|(_, bytes)| bytes).sum();
        state.listed = Some((packs, stored));
        Ok(stored)
    }

    /// Whether the lasting data exceeds a limit. If temporary copies do, it has them released.
    async fn exceeds_temporary_data(&self, disk: Option<Measurement>, over_size: u64) -> Result<bool> {
        let levels = disk.map(|disk| disk.holdings.levels);
        let excess = levels.map_or(0, Levels::excess).max(over_size);
        let planned = disk.map_or(0, |disk| disk.bytes_to_evict).max(over_size);
        if excess == 0 || injected::is("evicts-for-copies") {
            return Ok(planned > 0);
        }

        let own =
            self.cluster.as_ref().map_or_else(|| Some(TokenRangeSet::all()), |cluster| cluster.own_ranges());
        let mut revived =
            room::REVIVED_PACKS.read(&self.storage.env).await.ok().flatten().unwrap_or_default();
        let storage = self.storage.clone();
        let measure = move || {
            let days = own.map(|own| room::temporary(&storage, &own)).transpose()?;
            let copies: u64 = days.iter().flatten().map(|(_, temporary)| temporary.bytes).sum();
            anyhow::Ok(copies + room::retain_revived(&storage.index, &mut revived)?)
        };

        // A temporary copy that no other node can confirm must not keep new logs out forever.
        let is_needed = planned > 0
            && (levels.is_some_and(Levels::is_above_refuse)
                || planned > self.storage.env.exec.run(Lane::Disk, measure).await?);
        self.expiry.bytes_to_release.store(if is_needed { 0 } else { excess }, Ordering::Relaxed);
        Ok(is_needed)
    }

    async fn save(&self, state: &mut EvictionState, total: u64) {
        let current = state.allowance.saved;
        if state.saved.is_none_or(|saved| !current.supersedes(saved, total)) {
            return;
        }

        match FILE.write(&self.storage.env, current).await {
            Ok(()) => state.saved = Some(current),
            Err(error) => tracing::debug!(%error, "failed to write `{}`; retrying", FILE.name),
        }
    }

    /// Finishes this node's interrupted eviction from a shared store, and applies those of all nodes to its index.
    async fn follow_shared_evictions(&self, state: &mut EvictionState) -> Result<()> {
        let Some(cluster) = &self.cluster else { return Ok(()) };

        if let Some(day) = cluster.unfinished_day() {
            let remover = Remover::lock(&self.storage).await;
            self.evict(&remover, DayContents { has_logs: true, ..DayContents::empty(day) }, true).await?;
            self.index_remaining_packs(day).await?;
        }

        let evicted = cluster.shared_evictions();
        if evicted.is_empty() {
            return Ok(());
        }
        state.checked.retain(|day, _| evicted.contains(day));
        for day in self.storage.days().await?.into_iter().filter(|day| evicted.contains(day)) {
            self.forget_evicted_packs(state, day).await?;
        }
        Ok(())
    }

    /// Builds the index of an evicted day again if it has a tenant of which the store has nothing. It deletes no file, because
    /// the day may have been restored since.
    async fn forget_evicted_packs(&self, state: &mut EvictionState, day: Day) -> Result<()> {
        let remover = Remover::lock(&self.storage).await;
        let Some(index) = self.storage.open(day).await? else { return Ok(()) };
        let revision = index.revision();
        if state.checked.get(&day) == Some(&revision) {
            return Ok(());
        }

        let read = move || anyhow::Ok((index.overview()?.spooled_packs, tenants(&index)?));
        let (spooled, mut gone) = self.storage.env.exec.run(Lane::Disk, read).await?;
        for object in listing::objects_of(&self.storage.store, day).await? {
            gone.remove(PackName::parse(&object.key).map_or("", |name| name.tenant));
        }

        if gone.is_empty() || spooled > 0 {
            state.checked.insert(day, revision);
            return Ok(());
        }
        tracing::info!(%day, "removing a day from the index that a node has evicted from the shared store");
        Box::pin(remover.delete_day(day, &|_| false, Reason::Evicted)).await?;
        self.index_remaining_packs(day).await
    }

    /// Indexes the audit records and the late lines of an evicted day.
    async fn index_remaining_packs(&self, day: Day) -> Result<()> {
        if !listing::objects_of(&self.storage.store, day).await?.is_empty() {
            self.expiry.rebuilder.rebuild_day(day).await?;
        }
        Ok(())
    }
}

/// Like [`day_to_give_up`], but passes over the days that hold only audit records while those are small.
fn next_eviction(days: &[DayContents], is_full: bool, today: Day) -> Option<&DayContents> {
    let is_audit_only = |day: &DayContents| day.has_audit && !day.has_logs;
    let total: u64 = days.iter().map(|day| day.bytes).sum();
    let audit: u64 = days.iter().filter(|day| is_audit_only(day)).map(|day| day.bytes).sum();
    let spares_audit = audit * 100 <= total * AUDIT_PERCENT_MAX;
    let candidates = days.iter().filter(|day| !(spares_audit && is_audit_only(day)));
    let sizes: Vec<(Day, u64)> = candidates.map(|day| (day.day, day.bytes)).collect();
    let chosen = day_to_give_up(&sizes, is_full, 0, today)?;
    days.iter().find(|day| day.day == chosen)
}
