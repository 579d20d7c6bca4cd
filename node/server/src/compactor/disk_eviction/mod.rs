//! Enforces the disk watermarks. One worker measures disk usage and decides whether pushes are accepted.
//! Another evicts days while usage is above the limit; see the module `evict`.

mod day_contents;
mod evict;
mod findings;
mod history;
mod history_report;
mod index_sizes;
mod own_files;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::{DiskGate, Usage, Watermark, watermark};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::PUSHES_REJECTED;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::{DATA_DIR_LOST, Problem};
use grapevine_base::workers::worker::Worker;
use grapevine_querier::scan::packs::Packs;
use grapevine_storage::index::{Day, Index, IndexError};
use tokio::sync::Notify;

use self::day_contents::contents;
use self::evict::EvictionState;
pub(crate) use self::evict::{ClusterEviction, LAST_EVICTION};
use super::inodes;
use super::retention::Expiry;
use crate::packs::disk_budget::DiskBudget;
use crate::packs::room;
use crate::packs::storage::Storage;

/// Keeps the disk from filling up.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    pub(crate) storage: Arc<Storage>,
    pub(crate) budget: Arc<DiskBudget>,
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
    pub(crate) eviction: tokio::sync::Mutex<EvictionState>,
    /// Whether the last round of eviction has failed.
    pub(crate) has_failed: AtomicBool,
    pub(crate) is_nearly_full: AtomicBool,
    pub(crate) flush_wanted: Notify,
    /// How many days like the stored ones eviction would keep, including today.
    pub(crate) days_that_fit: Mutex<Option<u64>>,
}

impl DiskSpace {
    /// Closes the packs that queries have left open, measures disk usage, and updates the watermark.
    pub(crate) async fn watch_disk(&self) -> anyhow::Result<()> {
        self.check_data_dir().await?;
        let (dir, spool) = (self.storage.env.data_dir.clone(), self.metrics.spool_bytes.get().max(0) as u64);
        let exec = self.storage.env.exec.clone();
        let open_packs = self.open_packs.clone();
        let (storage, limits) = (self.storage.clone(), Disk::clone(&self.budget.limits));
        let measure = move || {
            if let Some(packs) = open_packs.filter(|_| !injected::is("keeps-deleted-packs-open")) {
                packs.close_all();
            }
            let usage = Usage::of(&exec, &dir, spool)?;

            let is_needed: bool =
                watermark(&limits, usage) == Watermark::Refuse && room::is_beside_packs(&storage, &dir);
            let transient: u64 = if is_needed { room::transient_bytes(&storage).unwrap_or(0) } else { 0 };
            io::Result::Ok((usage, transient))
        };

        let (usage, transient) = self.storage.env.exec.run(Lane::Disk, measure).await?;
        let budget = self.budget.at(usage);
        self.is_nearly_full.store(budget.is_nearly_full(), Ordering::Relaxed);
        if budget.needs_flush(self.wal_bytes()) {
            self.flush_wanted.notify_waiters();
        }

        let limits: &Disk = &self.budget.limits;
        let can_evict: bool = !self.relief.is_paused() && !self.has_failed.load(Ordering::Relaxed);
        let watermark = budget.watermark(limits, usage, transient, can_evict);
        self.metrics.disk_used.set(usage.ratio());
        self.metrics.disk_watermark.set(watermark as i64);
        let told = told(watermark, usage, limits);
        match (self.disk.watermark(), watermark) {
            (before, now) if before == now => {}
            (_, Watermark::Free) => tracing::info!("{told}"),
            _ => tracing::warn!("{told}"),
        }
        self.disk.set(watermark, told);
        self.check_inodes().await;
        Ok(())
    }

    /// Only packs count on a simulated disk.
    fn is_simulated(&self) -> bool {
        self.storage.env.exec.is_inline()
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
        let fix = "sudo mount -a # or move the directory back; restart the node once it is there".to_owned();
        self.metrics.problems.report(DATA_DIR_LOST, "", Problem { description: description.clone(), fix });
        self.disk.set(Watermark::ReadOnly, description.clone());
        anyhow::bail!(description)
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
            format!(
                "{full}: to make room for new logs, the oldest days are evicted {}",
                until(disk.retention_percent)
            )
        }
        Watermark::Refuse
            if percent < u64::from(disk.refuse_percent) || usage.spool >= disk.spool_size_max.0 =>
        {
            format!(
                "{} MB of packs are waiting for upload to the chunk store: {PUSHES_REJECTED} until they are \
             uploaded",
                usage.spool / 1_000_000
            )
        }
        Watermark::Refuse => format!("{full}: {PUSHES_REJECTED} {}", until(disk.refuse_percent)),
        Watermark::ReadOnly => {
            format!("{full}: {PUSHES_REJECTED} and compaction is paused {}", until(disk.read_only_percent))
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
    Ok(contents(index)?.into_iter().filter(|day| day.has_logs).map(|day| (day.day.0, day.lines)).collect())
}

/// Selects the oldest day for eviction if the disk is too full or the packs exceed `size_max`. It never selects today
/// or a later day, whose entries were only just acknowledged. Pushes are rejected instead.
pub(crate) fn day_to_give_up(days: &[(Day, u64)], is_full: bool, size_max: u64, today: Day) -> Option<Day> {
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
