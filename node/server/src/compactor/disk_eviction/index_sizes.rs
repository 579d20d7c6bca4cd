//! Keeps the size of each day's index, sidecars and columns, without listing their files in every round.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use grapevine_base::disk::Usage;
use grapevine_storage::index::Day;
use tokio::time::Instant;

use crate::packs::footprint;
use crate::packs::storage::fingerprint;

/// The sizes are checked after this time, or when the usage has changed by more than one part in [`CHANGE_DIVISOR`].
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const CHANGE_DIVISOR: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct IndexSizes {
    /// The [`stamp`] and the bytes of each day.
    days: BTreeMap<Day, (u64, u64)>,
    /// The time and the disk usage of the last check.
    checked: Option<(Instant, u64)>,
}

impl IndexSizes {
    /// Measures the days that are new or may have changed, and forgets those that are not given. It blocks.
    pub(super) fn update(&mut self, index_dir: &Path, days: impl Iterator<Item = Day>, usage: Usage) {
        let is_due = self.checked.is_none_or(|(at, used)| {
            at.elapsed() >= CHECK_INTERVAL || used.abs_diff(usage.used) > usage.total / CHANGE_DIVISOR
        });
        if is_due {
            self.checked = Some((Instant::now(), usage.used));
        }

        let measure = |day: Day, known: Option<(u64, u64)>| {
            let folder = index_dir.join(day.to_string());
            let stamp = stamp(&folder);

            known
                .filter(|(before, _)| *before == stamp)
                .unwrap_or_else(|| (stamp, footprint::of_tree(&folder).bytes))
        };
        self.days = days
            .map(|day| {
                let known = self.days.get(&day).copied();
                (day, known.filter(|_| !is_due).unwrap_or_else(|| measure(day, known)))
            })
            .collect();
    }

    pub(super) fn bytes(&self, day: Day) -> u64 {
        self.days.get(&day).map_or(0, |(_, bytes)| *bytes)
    }

    pub(super) fn forget(&mut self, day: Day) {
        self.days.remove(&day);
    }
}

/// Changes when a file of a day's index grows, or when a sidecar or a column is written or deleted.
fn stamp(folder: &Path) -> u64 {
    let entries =
        std::fs::read_dir(folder).into_iter().flatten().flatten().flat_map(|entry| entry.metadata());

    let stamps =
        entries.map(|entry| (entry.blocks(), entry.is_dir().then(|| (entry.mtime(), entry.mtime_nsec()))));
    fingerprint(Vec::from_iter(stamps))
}

#[cfg(test)]
mod tests {
    use super::{Day, IndexSizes, Usage};

    #[tokio::test(start_paused = true)]
    async fn a_day_is_measured_again_when_the_usage_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join(Day(1).to_string());
        std::fs::create_dir(&folder).unwrap();

        let mut sizes = IndexSizes::default();
        let mut megabytes = |used| {
            sizes.update(dir.path(), [Day(1)].into_iter(), Usage { used, total: 10_000, spool: 0 });
            sizes.bytes(Day(1)) >> 20
        };
        assert_eq!(megabytes(100), 0);

        std::fs::create_dir(folder.join("columns")).unwrap();
        std::fs::write(folder.join("columns/1"), Vec::from_iter((0..1 << 20).map(|_| rand::random::<u8>())))
            .unwrap();
        assert_eq!([110, 111].map(megabytes), [0, 1]);
    }
}
