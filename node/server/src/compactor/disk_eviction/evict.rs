//! Evicts the oldest day while the [plan](super::plan) or `disk.size_max` asks for room, and measures again after each day.
//!
//! Only new logs cause an eviction. Files that wait for their deletion and temporary copies do not count, and go first.
//!
//! Eviction spares the audit trail while it is small. Otherwise anybody who can push could erase it by filling the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use anyhow::Result;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::planted;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::problems::{DATA_DIR_LOST, Problem};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_storage::index::Day;

use super::plan::{Measurement, Obstacle, Planner};
use super::{DayContents, DiskSpace, contents, day_to_give_up};
use crate::compactor::retention::tenants;
use crate::packs::removal::Remover;
use crate::packs::removal::decision::Reason;
use crate::packs::storage::Place;
use crate::packs::{listing, room};

/// Days that hold only audit records are evicted when they make up more than this share of all packs. A higher value
/// evicts more logs in favor of old audit records.
const AUDIT_PERCENT_MAX: u64 = 10;
/// The kind of problem of a disk that eviction cannot bring below its limit.
const EVICTION_STOPPED: &str = "eviction_stopped";
const FILE: StateFile<Planner> = StateFile::json("eviction.json", 1024);

/// Coordinates evictions with the other nodes.
#[async_trait::async_trait]
pub(crate) trait ClusterEviction: Send + Sync + std::fmt::Debug {
    /// The limits in effect. In a shared chunk store, they are the highest of all nodes.
    fn limits(&self, own: Disk) -> Disk;

    /// Tells the other nodes that this one is about to evict a day.
    async fn announce(&self, day: Day, bytes: u64) -> Result<()>;

    /// Tells them that it has deleted the files of that day.
    async fn announce_end(&self, day: Day) -> Result<()>;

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
    planner: Planner,
    /// The content of the file, once it has been read.
    saved: Option<Planner>,
    wal_below_limit: Option<u64>,
    /// The bytes of this node's packs when it last listed a shared store, and the bytes of all old days there.
    listed: Option<(u64, u64)>,
    /// The revision at which the index of an evicted day last agreed with the shared store.
    checked: BTreeMap<Day, u64>,
}

/// The room that the disk of the packs needs.
#[derive(Default)]
struct Need {
    disk: Option<Measurement>,
    /// By how much it is above its limit, and how much of that eviction may free.
    excess: u64,
    planned: u64,
    is_refusing: bool,
}

impl DiskSpace {
    /// Evicts the oldest day if the disk of the chunk store is too full.
    pub(crate) async fn evict_if_full(&self) -> Result<()> {
        let state = &mut *self.eviction.lock().await;
        Box::pin(self.follow_shared_evictions(state)).await?;

        let limits = self.cluster.iter().fold(Disk::clone(&self.limits), |own, cluster| cluster.limits(own));
        if !self.may_evict(&limits) {
            self.metrics.problems.clear(EVICTION_STOPPED, "");
            return Ok(());
        }

        let remover = Remover::lock(&self.storage).await;
        let days = self.days().await?;
        let today = Day::of(self.storage.env.clock.now());
        let need = self.need(state, &limits, &days, &remover).await?;

        let packs: u64 = days.iter().map(|day| day.bytes).sum();
        let over_size = if limits.size_max.0 > 0 { packs.saturating_sub(limits.size_max.0) } else { 0 };
        let is_full = self.exceeds_temporary_data(&need, over_size).await?;

        if let Some(&day) = next_eviction(&days, is_full, today) {
            tracing::warn!(
                day = %day.day,
                bytes = day.bytes,
                needed = need.planned.max(over_size),
                "disk usage is above the limit; evicting the oldest day before its retention ends"
            );
            let deleted = Box::pin(self.evict(&remover, day)).await?;
            need.disk.into_iter().for_each(|before| state.planner.on_evicted(before, day.bytes, deleted));

            self.relief.progress(1, 1);
            self.watch_disk().await?;
        }

        self.save(state).await;
        Ok(())
    }

    fn may_evict(&self, limits: &Disk) -> bool {
        let storage = &self.storage;
        // Evicting packs from a remote store frees no local space.
        let is_local = storage.store.is_directory() || storage.ownership.has_own_store();
        let is_lost = self.metrics.problems.find(DATA_DIR_LOST, "").is_some();

        // With tiers, the worker `move` makes room instead, or a part of the day would return from another store.
        storage.store.tiers().is_empty()
            && is_local
            && !is_lost
            && (limits.retention_percent > 0 || limits.size_max.0 > 0)
    }

    async fn days(&self) -> Result<Vec<DayContents>> {
        let index = self.storage.index.clone();

        Ok(self.storage.env.exec.run(Lane::Disk, move || contents(&index)).await?)
    }

    /// Deletes a day, and returns the bytes of its files.
    async fn evict(&self, remover: &Remover<'_>, contents: DayContents) -> Result<u64> {
        let DayContents { day, bytes, has_audit, has_logs } = contents;
        self.storage.check_owner().await?;
        if let Some(cluster) = &self.cluster {
            cluster.announce(day, bytes).await?;
        }

        let is_evicted = |tenant: &str| tenant != AUDIT_TENANT || (has_audit && !has_logs);
        let deleted = Box::pin(remover.delete_day(day, &is_evicted, Reason::Evicted)).await?;
        if has_audit && has_logs {
            self.expiry.rebuilder.rebuild_day(day).await?;
        }

        if let Some(cluster) = &self.cluster {
            cluster.announce_end(day).await?;
        }
        Ok(deleted)
    }

    /// Measures the disk of the packs, and reports why eviction cannot help if that is so.
    async fn need(
        &self,
        state: &mut EvictionState,
        limits: &Disk,
        days: &[DayContents],
        remover: &Remover<'_>,
    ) -> Result<Need> {
        if limits.retention_percent == 0 {
            self.metrics.problems.clear(EVICTION_STOPPED, "");
            return Ok(Need::default());
        }
        if state.saved.is_none() {
            state.planner = FILE.load(&self.storage.env).await.ok().flatten().unwrap_or_default();
            state.saved = Some(state.planner.clone());
        }

        let disk = self.measure(limits.retention_percent, days, remover).await?;
        let excess = disk.excess();
        let evictable = if excess > 0 { self.evictable_bytes(state, disk, days).await? } else { 0 };
        let wal_below_limit = state.wal_below_limit.filter(|_| excess > 0).unwrap_or(disk.wal);
        state.wal_below_limit = Some(wal_below_limit);

        let plan = match planted::is("evicts-without-plan") {
            true => Ok(excess),
            false => state.planner.plan(disk, evictable, wal_below_limit),
        };
        let problem = plan.err().map(|obstacle| (String::new(), describe(obstacle, disk, evictable)));
        self.metrics.problems.replace(EVICTION_STOPPED, problem.into_iter());

        let is_refusing = disk.used > room::percent_of(disk.total, limits.refuse_percent);
        Ok(Need { disk: Some(disk), excess, planned: plan.unwrap_or(0), is_refusing })
    }

    /// Also deletes the marked files early if the disk is above the limit.
    async fn measure(&self, percent: u8, days: &[DayContents], remover: &Remover<'_>) -> Result<Measurement> {
        let storage = self.storage.clone();
        let measure = move || {
            let usage = room::store_usage(&storage.env, &storage.store)?;
            let is_over =
                usage.used > room::percent_of(usage.total, percent) && !planted::is("evicts-for-copies");
            anyhow::Ok((usage, if is_over { room::transient_bytes(&storage)? } else { 0 }))
        };
        let (usage, transient) = self.storage.env.exec.run(Lane::Disk, measure).await?;
        if transient > 0 {
            self.expiry.delete_early(remover).await?;
        }

        let is_beside_wal = self.storage.shared_name(Place::Primary).is_none();
        let next_day = next_eviction(days, self.indexes_whole_store(), Day::of(self.storage.env.clock.now()));
        Ok(Measurement {
            next_day: next_day.map_or(0, |day| day.bytes),
            percent,
            total: usage.total,
            used: usage.used.saturating_sub(transient),
            packs: days.iter().map(|day| day.bytes).sum(),
            wal: if is_beside_wal { self.metrics.wal_bytes.get().unsigned_abs() } else { 0 },
        })
    }

    fn indexes_whole_store(&self) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.own_ranges().is_some())
    }

    /// The bytes of the days before today. A store that nodes share has more of them than one node's index.
    async fn evictable_bytes(
        &self,
        state: &mut EvictionState,
        disk: Measurement,
        days: &[DayContents],
    ) -> Result<u64> {
        let today = Day::of(self.storage.env.clock.now());
        let indexed: u64 = days.iter().filter(|day| day.day < today).map(|day| day.bytes).sum();
        if indexed >= disk.excess() || self.indexes_whole_store() {
            return Ok(indexed);
        }
        if let Some((_, stored)) = state.listed.filter(|(packs, _)| *packs == disk.packs) {
            return Ok(stored.max(indexed));
        }

        let sizes = Box::pin(listing::sizes(&self.storage.store)).await?;
        let old = sizes.iter().filter(|(key, _)| PackName::parse(key).is_some_and(|name| name.day < today));
        let stored: u64 = old.map(|(_, bytes)| bytes).sum();
        state.listed = Some((disk.packs, stored));
        Ok(stored)
    }

    /// Whether the lasting data exceeds a limit. If temporary copies do, it has them released.
    async fn exceeds_temporary_data(&self, need: &Need, over_size: u64) -> Result<bool> {
        let excess = need.excess.max(over_size);
        let planned = need.planned.max(over_size);
        if excess == 0 || planted::is("evicts-for-copies") {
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
            && (need.is_refusing || planned > self.storage.env.exec.run(Lane::Disk, measure).await?);
        self.expiry.bytes_to_release.store(if is_needed { 0 } else { excess }, Ordering::Relaxed);
        Ok(is_needed)
    }

    async fn save(&self, state: &mut EvictionState) {
        if state.saved.as_ref().is_none_or(|saved| *saved == state.planner) {
            return;
        }

        match FILE.write(&self.storage.env, state.planner.clone()).await {
            Ok(()) => state.saved = Some(state.planner.clone()),
            Err(error) => tracing::debug!(%error, "failed to write `{}`; retrying", FILE.name),
        }
    }

    /// Finishes this node's interrupted eviction from a shared store, and applies those of all nodes to its index.
    async fn follow_shared_evictions(&self, state: &mut EvictionState) -> Result<()> {
        let Some(cluster) = &self.cluster else { return Ok(()) };

        if let Some(day) = cluster.unfinished_day() {
            let remover = Remover::lock(&self.storage).await;
            self.evict(&remover, DayContents { day, bytes: 0, has_audit: false, has_logs: true }).await?;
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

fn describe(obstacle: Obstacle, disk: Measurement, evictable: u64) -> Problem {
    let megabytes = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
    let (reason, advice) = match obstacle {
        Obstacle::SpaceNotReturned => (
            "evicting the last day freed no space".to_owned(),
            "then remove the snapshots, hard links or processes that keep its files",
        ),
        Obstacle::TooFewOldLogs => (
            format!("the logs before today take only {}", megabytes(evictable)),
            "then enlarge the disk, or move other files off it",
        ),
        Obstacle::OtherFiles => (
            "other files have grown, and not the logs".to_owned(),
            "then enlarge the disk, or move those files off it",
        ),
    };

    Problem {
        description: format!(
            "the disk of the packs is {} above `disk.retention_percent`, but no day is evicted, because {reason}",
            megabytes(disk.excess())
        ),
        fix: format!("df -h # {advice}"),
    }
}
