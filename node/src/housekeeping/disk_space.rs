//! Disk watermarks at work: one worker measures and sets the gate that pushes ask, another gives up the oldest day
//! while too much is in use. Days go one at a time, each followed by a new look.

use std::sync::Arc;

use grapevine_storage::index::{Day, Index, IndexError};

use super::expire::Expiry;
use super::storage::Storage;
use crate::config::latest::Latest;
use crate::config::server::Disk;
use crate::disk::{DiskGate, Usage, Watermark, watermark};
use crate::exec::Lane;
use crate::metrics::Metrics;
use crate::workers::worker::Worker;

/// Keeps the disk from filling up.
#[derive(Debug)]
pub(super) struct DiskSpace {
    pub(super) storage: Arc<Storage>,
    pub(super) limits: Latest<Disk>,
    /// What pushes ask whether the disk has room.
    pub(super) disk: Arc<DiskGate>,
    /// Drops the days that are given up.
    pub(super) expiry: Arc<Expiry>,
    pub(super) metrics: Arc<Metrics>,
    /// Gives up days.
    pub(super) relief: Arc<Worker>,
}

impl DiskSpace {
    /// One look at the disk.
    pub(super) async fn watch_disk(&self) -> anyhow::Result<()> {
        let (dir, spool) = (self.storage.env.data_dir.clone(), self.metrics.spool_bytes.get().max(0) as u64);
        let exec = self.storage.env.exec.clone();
        let usage = self.storage.env.exec.run(Lane::Disk, move || Usage::of(&exec, &dir, spool)).await?;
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
        Ok(())
    }

    /// Gives up the oldest day, if the last look at the disk found it too full.
    pub(super) async fn relieve(&self) -> anyhow::Result<()> {
        let (watermark, limits) = (self.disk.watermark(), &self.limits);
        // Where packs lie behind a network, giving them up frees nothing here.
        let is_local = self.storage.store.is_directory();
        let is_full = limits.retention_percent > 0 && watermark >= Watermark::Retention;
        if !is_local || !is_full && limits.size_max.0 == 0 {
            return Ok(());
        }
        let index = self.storage.index.clone();
        let days = self.storage.env.exec.run(Lane::Disk, move || sizes(&index)).await?;
        let today = Day::of(self.storage.env.clock.now());
        if let Some(day) = day_to_give_up(&days, is_full, limits.size_max.0, today) {
            tracing::warn!(%day, ?watermark, "the disk is too full: the oldest day is given up before its time");
            self.expiry.drop_day(day, |_| true).await?;
            self.relief.progress(1, 1);
            // The next day goes only if the disk is still too full without this one.
            self.watch_disk().await?;
        }
        Ok(())
    }
}

/// What being above a watermark means, and how it ends, for the log and for those whose pushes are refused.
fn told(watermark: Watermark, usage: Usage, disk: &Disk) -> String {
    let percent = (usage.ratio() * 100.0) as u64;
    let until = |limit: u8| format!("until it is less than {limit}% full");
    let full = format!("the disk is {percent}% full");
    match watermark {
        Watermark::Free => format!("{full}: nothing is given up or refused"),
        Watermark::Retention => {
            format!("{full}: the oldest days are given up {}", until(disk.retention_percent))
        }
        Watermark::Refuse if percent < u64::from(disk.refuse_percent) => format!(
            "{} MB of packs wait on the disk for the chunk store: pushes are refused until it takes them",
            usage.spool / 1_000_000
        ),
        Watermark::Refuse => format!("{full}: pushes are refused {}", until(disk.refuse_percent)),
        Watermark::ReadOnly => {
            format!("{full}: pushes are refused and nothing is merged {}", until(disk.read_only_percent))
        }
    }
}

/// Bytes of the packs of each day, oldest first.
///
/// # Errors
/// An index that cannot be read.
pub fn sizes(index: &Index) -> Result<Vec<(Day, u64)>, IndexError> {
    let mut sizes = Vec::new();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        sizes.push((day, open.overview()?.pack_bytes));
    }
    Ok(sizes)
}

/// The day to give up: the oldest, if the disk is fuller than it may be or the sum of all packs larger. Never today or later, whose
/// entries were only just acknowledged; pushes are refused instead.
pub fn day_to_give_up(days: &[(Day, u64)], is_full: bool, size_max: u64, today: Day) -> Option<Day> {
    let total: u64 = days.iter().map(|(_, bytes)| bytes).sum();
    let too_much = is_full || size_max > 0 && total > size_max;
    let oldest = days.iter().map(|(day, _)| *day).min().filter(|day| *day < today);
    oldest.filter(|_| too_much)
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::Day;

    use super::{day_to_give_up, told};
    use crate::config::server::Disk;
    use crate::disk::{Usage, Watermark};

    #[test]
    fn a_full_disk_is_told_with_what_follows_and_how_it_ends() {
        let disk = Disk { retention_percent: 80, ..Disk::default() };
        let at = |watermark, used, spool| told(watermark, Usage { used, total: 100, spool }, &disk);
        let refused = "the disk is 93% full: pushes are refused until it is less than 92% full";
        assert_eq!(at(Watermark::Refuse, 93, 0), refused);
        assert!(at(Watermark::Refuse, 10, 17_000_000_000).starts_with("17000 MB of packs wait"));
        assert!(at(Watermark::ReadOnly, 98, 0).ends_with("until it is less than 97% full"));
        assert!(
            at(Watermark::Retention, 81, 0)
                .contains("the oldest days are given up until it is less than 80%")
        );
    }

    #[test]
    fn the_oldest_day_goes_when_the_disk_or_the_limit_asks_and_today_never() {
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
