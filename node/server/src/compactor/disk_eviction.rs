//! Enforces the disk watermarks. One worker measures disk usage and decides whether pushes are accepted.
//! Another evicts the oldest day while usage is above the limit, and measures again after each day.
//!
//! Only new logs cause an eviction. Files that wait for their deletion and temporary copies do not count, and go first.
//!
//! Eviction spares the audit trail while it is small. Otherwise anybody who can push could erase it by filling the disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use grapevine_base::config::latest::Latest;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::{DiskGate, Usage, Watermark, watermark};
use grapevine_base::planted;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::{DATA_DIR_LOST, Problem};
use grapevine_base::workers::worker::Worker;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_querier::scan::packs::Packs;
use grapevine_storage::index::{Day, Index, IndexError};

use super::inodes;
use super::retention::Expiry;
use crate::packs::removal::Remover;
use crate::packs::removal::decision::Reason;
use crate::packs::room;
use crate::packs::storage::Storage;

/// Days that hold only audit records are evicted when they make up more than this share of all packs. A higher value
/// evicts more logs in favor of old audit records.
const AUDIT_PERCENT_MAX: u64 = 10;

/// Coordinates evictions with the other nodes.
#[async_trait::async_trait]
pub(crate) trait ClusterEviction: Send + Sync + std::fmt::Debug {
    /// The limits in effect. In a shared chunk store, they are the highest of all nodes.
    fn limits(&self, own: Disk) -> Disk;

    /// Tells the other nodes that this one is about to evict a day.
    async fn announce(&self, day: Day, bytes: u64) -> anyhow::Result<()>;

    /// The token ranges that this node stores when all nodes are present, or `None` with a shared chunk store.
    fn own_ranges(&self) -> Option<TokenRangeSet>;
}

/// Keeps the disk from filling up.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    pub(crate) storage: Arc<Storage>,
    pub(crate) limits: Latest<Disk>,
    /// `None` on a standalone node.
    pub(crate) cluster: Option<Arc<dyn ClusterEviction>>,
    /// The gate that tells the write path whether the disk has room.
    pub(crate) disk: Arc<DiskGate>,
    /// Drops the evicted days.
    pub(crate) expiry: Arc<Expiry>,
    pub(crate) metrics: Arc<Metrics>,
    /// The worker that evicts days.
    pub(crate) relief: Arc<Worker>,
    /// The WAL directory as it was at the first check. While it is open, no other directory can get its inode number.
    pub(crate) wal_dir: Arc<OnceLock<File>>,
    /// The packs that queries keep open. `None` in commands that work on a stopped node.
    pub(crate) open_packs: Option<Arc<Packs>>,
}

impl DiskSpace {
    /// Closes the packs that queries have left open, measures disk usage, and updates the watermark.
    pub(crate) async fn watch_disk(&self) -> anyhow::Result<()> {
        self.check_data_dir().await?;
        let (dir, spool) = (self.storage.env.data_dir.clone(), self.metrics.spool_bytes.get().max(0) as u64);
        let exec = self.storage.env.exec.clone();
        let open_packs = self.open_packs.clone();
        let measure = move || {
            if let Some(packs) = open_packs.filter(|_| !planted::is("keeps-deleted-packs-open")) {
                packs.close_all();
            }
            Usage::of(&exec, &dir, spool)
        };

        let usage = self.storage.env.exec.run(Lane::Disk, measure).await?;
        let watermark = watermark(&self.limits, usage);
        self.metrics.disk_used.set(usage.ratio());
        self.metrics.disk_watermark.set(watermark as i64);
        let told = told(watermark, usage, &self.limits);
        match (self.disk.watermark(), watermark) {
            (before, now) if before == now => {}
            (_, Watermark::Free) => tracing::info!("{told}"),
            _ => tracing::warn!("{told}"),
        }
        self.disk.set(watermark, told);
        self.check_inodes().await;
        Ok(())
    }

    async fn check_inodes(&self) {
        let env = &self.storage.env;
        // A simulated disk has no inodes of its own.
        if env.exec.is_inline() {
            return;
        }

        let directory = env.data_dir.clone();
        let problem = env.exec.run(Lane::Disk, move || inodes::check(&directory)).await;
        self.metrics
            .problems
            .replace(inodes::FEW_INODES, problem.map(|problem| (String::new(), problem)).into_iter());
    }

    /// Rejects pushes while the WAL directory is missing or replaced. Writes to its open files would still succeed, but the
    /// next start would not find them.
    async fn check_data_dir(&self) -> anyhow::Result<()> {
        let env = &self.storage.env;
        if env.exec.disk_bytes().is_some() {
            return Ok(());
        }
        let (path, first) = (env.data_dir.join("wal"), self.wal_dir.clone());
        let Err(error) = env.exec.run(Lane::Disk, move || check_unchanged(&path, &first)).await else {
            self.metrics.problems.clear(DATA_DIR_LOST, "");
            return Ok(());
        };
        let description = format!(
            "the data directory `{}` was unmounted, moved or deleted ({error}), so pushes are rejected",
            env.data_dir.display()
        );
        let fix = "systemctl restart grapevine # after the disk is back".to_owned();
        self.metrics.problems.report(DATA_DIR_LOST, "", Problem { description: description.clone(), fix });
        self.disk.set(Watermark::ReadOnly, description.clone());
        anyhow::bail!(description)
    }

    /// Whether the lasting data exceeds a limit. If temporary copies do, it has them released.
    async fn needs_eviction(
        &self,
        limits: &Disk,
        pack_bytes: u64,
        remover: &Remover<'_>,
    ) -> anyhow::Result<bool> {
        let (over_disk, is_refusing) = self.disk_excess(limits, remover).await?;
        let over_size = if limits.size_max.0 > 0 { pack_bytes.saturating_sub(limits.size_max.0) } else { 0 };
        let excess = over_disk.max(over_size);

        if excess == 0 || planted::is("evicts-for-copies") {
            return Ok(excess > 0);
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
        let is_needed = is_refusing || excess > self.storage.env.exec.run(Lane::Disk, measure).await?;
        self.expiry.bytes_to_release.store(if is_needed { 0 } else { excess }, Ordering::Relaxed);
        Ok(is_needed)
    }

    /// By how much the disk of the packs will exceed `disk.retention_percent` once the marked files are deleted, and whether it
    /// will still be too full for pushes.
    async fn disk_excess(&self, limits: &Disk, remover: &Remover<'_>) -> anyhow::Result<(u64, bool)> {
        let percent = limits.retention_percent;
        if percent == 0 {
            return Ok((0, false));
        }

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

        let over = |percent: u8| {
            usage.used.saturating_sub(transient).saturating_sub(room::percent_of(usage.total, percent))
        };
        Ok((over(percent), over(limits.refuse_percent) > 0))
    }

    /// Evicts the oldest day if the disk of the chunk store is too full.
    pub(crate) async fn evict_if_full(&self) -> anyhow::Result<()> {
        // The worker `move` makes room instead, or a part of the day would return from another store.
        if !self.storage.store.tiers().is_empty() {
            return Ok(());
        }
        let limits = self.cluster.iter().fold(Disk::clone(&self.limits), |own, cluster| cluster.limits(own));

        // Evicting packs from a remote store frees no local space.
        let is_local = self.storage.store.is_directory() || self.storage.ownership.has_own_store();
        let is_lost = self.metrics.problems.find(DATA_DIR_LOST, "").is_some();
        if is_lost || !is_local || (limits.retention_percent == 0 && limits.size_max.0 == 0) {
            return Ok(());
        }
        let remover = Remover::lock(&self.storage).await;
        let index = self.storage.index.clone();
        let days = self.storage.env.exec.run(Lane::Disk, move || contents(&index)).await?;
        let today = Day::of(self.storage.env.clock.now());
        let is_full = self.needs_eviction(&limits, days.iter().map(|day| day.bytes).sum(), &remover).await?;

        if let Some(&DayContents { day, bytes, has_audit, has_logs }) = next_eviction(&days, is_full, today) {
            self.storage.check_owner().await?;
            if let Some(cluster) = &self.cluster {
                cluster.announce(day, bytes).await?;
            }
            tracing::warn!(%day, bytes, "disk usage is above the limit; evicting the oldest day before its retention ends");
            let is_evicted = |tenant: &str| tenant != AUDIT_TENANT || (has_audit && !has_logs);
            Box::pin(remover.delete_day(day, &is_evicted, Reason::Evicted)).await?;
            if has_audit && has_logs {
                self.expiry.rebuilder.rebuild_day(day).await?;
            }
            self.relief.progress(1, 1);
            // Measure again, so that the next day is evicted only if the disk is still too full.
            self.watch_disk().await?;
        }
        Ok(())
    }
}

/// Fails if `path` no longer leads to the directory that it led to at first.
fn check_unchanged(path: &Path, first: &OnceLock<File>) -> io::Result<()> {
    let Some(first) = first.get() else {
        // The directory does not exist before the first start of the ingester.
        File::open(path).into_iter().for_each(|dir| drop(first.set(dir)));
        return Ok(());
    };
    let (then, now) = (first.metadata()?, std::fs::metadata(path)?);
    match (then.dev(), then.ino()) == (now.dev(), now.ino()) {
        true => Ok(()),
        false => Err(io::Error::other("`wal` is no longer the same directory")),
    }
}

/// Describes the effect of a watermark and when it ends, for the node's log and for rejected pushes.
fn told(watermark: Watermark, usage: Usage, disk: &Disk) -> String {
    let percent = (usage.ratio() * 100.0) as u64;
    let until = |limit: u8| format!("until it is less than {limit}% full");
    let full = format!("the disk is {percent}% full");
    match watermark {
        Watermark::Free => format!("{full}: no data is evicted and no pushes are rejected"),
        Watermark::Retention => {
            format!("{full}: the oldest days are evicted {}", until(disk.retention_percent))
        }
        Watermark::Refuse if percent < u64::from(disk.refuse_percent) => format!(
            "{} MB of packs are waiting for upload to the chunk store: pushes are rejected until they are \
             uploaded",
            usage.spool / 1_000_000
        ),
        Watermark::Refuse => format!("{full}: pushes are rejected {}", until(disk.refuse_percent)),
        Watermark::ReadOnly => {
            format!("{full}: pushes are rejected and compaction is paused {}", until(disk.read_only_percent))
        }
    }
}

/// Bytes of the packs of each day, oldest first.
///
/// # Errors
/// The index cannot be read.
pub fn sizes(index: &Index) -> Result<Vec<(Day, u64)>, IndexError> {
    let mut sizes = Vec::new();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        sizes.push((day, open.overview()?.pack_bytes));
    }
    Ok(sizes)
}

/// The days that have more than audit records, each with the number of its lines.
pub(crate) fn days_with_logs(index: &Index) -> Result<BTreeMap<i32, u64>, IndexError> {
    let mut days = BTreeMap::new();
    for DayContents { day, .. } in contents(index)?.into_iter().filter(|day| day.has_logs) {
        let Some(open) = index.day(day)? else { continue };
        days.insert(day.0, open.overview()?.entries);
    }
    Ok(days)
}

/// What the packs of a day hold.
#[derive(Clone, Copy, Debug)]
struct DayContents {
    day: Day,
    bytes: u64,
    has_audit: bool,
    has_logs: bool,
}

fn contents(index: &Index) -> Result<Vec<DayContents>, IndexError> {
    let mut days = Vec::new();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        let overview = open.overview()?;
        let has_audit = overview.tenants.iter().any(|tenant| &**tenant == AUDIT_TENANT);
        let has_logs = overview.tenants.len() > usize::from(has_audit);
        days.push(DayContents { day, bytes: overview.pack_bytes, has_audit, has_logs });
    }
    Ok(days)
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

/// Selects the oldest day for eviction if the disk is too full or the packs exceed `size_max`. It never selects today
/// or a later day, whose entries were only just acknowledged. Pushes are rejected instead.
pub fn day_to_give_up(days: &[(Day, u64)], is_full: bool, size_max: u64, today: Day) -> Option<Day> {
    let total: u64 = days.iter().map(|(_, bytes)| bytes).sum();
    let too_much = is_full || size_max > 0 && total > size_max;
    let oldest = days.iter().map(|(day, _)| *day).min().filter(|day| *day < today);
    oldest.filter(|_| too_much)
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::sections::server::Disk;
    use grapevine_base::disk::{Usage, Watermark};
    use grapevine_storage::index::Day;

    use super::{day_to_give_up, told};

    #[test]
    fn the_disk_full_message_states_the_effect_and_when_it_ends() {
        let disk = Disk { retention_percent: 80, ..Disk::default() };
        let at = |watermark, used, spool| told(watermark, Usage { used, total: 100, spool }, &disk);
        let refused = "the disk is 93% full: pushes are rejected until it is less than 92% full";
        assert_eq!(at(Watermark::Refuse, 93, 0), refused);
        assert!(at(Watermark::Refuse, 10, 17_000_000_000).starts_with("17000 MB of packs are waiting"));
        assert!(at(Watermark::ReadOnly, 98, 0).ends_with("until it is less than 97% full"));
        assert!(
            at(Watermark::Retention, 81, 0).contains("the oldest days are evicted until it is less than 80%")
        );
    }

    #[test]
    fn disk_pressure_or_the_size_limit_evicts_the_oldest_day_but_never_today() {
        let days = [(Day(5), 10), (Day(6), 20), (Day(9), 30)];
        for (is_full, size_max, expected) in [
            (false, 0, None),
            (false, 60, None),
            (false, 59, Some(Day(5))),
            (true, 0, Some(Day(5))),
            (true, 1000, Some(Day(5))),
        ] {
            assert_eq!(day_to_give_up(&days, is_full, size_max, Day(9)), expected, "{is_full} {size_max}");
        }
        assert_eq!(day_to_give_up(&days[2..], true, 1, Day(9)), None);
        assert_eq!(day_to_give_up(&[], true, 1, Day(9)), None);
    }
}
