//! Measures what each day takes on the disk of the chunk store, in allocated blocks and inodes. The functions block.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use grapevine_base::disk::Usage;
use grapevine_base::runtime::exec::Exec;
use grapevine_storage::index::{Day, DayOverview, Index, IndexError};

/// What a pack takes besides its bytes: a folder, and half a block on average.
const PACK_OVERHEAD: Footprint = Footprint { bytes: 4096 + 2048, inodes: 2 };
/// The folder of a tenant's day.
const DAY_OVERHEAD: Footprint = Footprint { bytes: 4096, inodes: 1 };
/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    pub(crate) bytes: u64,
    inodes: u64,
}

impl Footprint {
    fn plus(self, other: Self) -> Self {
        Footprint { bytes: self.bytes + other.bytes, inodes: self.inodes + other.inodes }
    }

    fn times(self, count: u64) -> Self {
        Footprint { bytes: self.bytes * count, inodes: self.inodes * count }
    }

    /// What is free until pushes are rejected. Flushes need a reserve of inodes as they do of bytes.
    pub(crate) fn free(exec: &Exec, directory: &Path, refuse_percent: u8) -> io::Result<Self> {
        let usage = Usage::of(exec, directory, 0)?;
        let bytes = (usage.total / 100 * u64::from(refuse_percent)).saturating_sub(usage.used);

        // File systems that allocate inodes on demand report none.
        let disk = rustix::fs::statvfs(directory)?;
        let reserve = disk.f_files / 100 * u64::from(100_u8.saturating_sub(refuse_percent));
        Ok(Footprint {
            bytes,
            inodes: if disk.f_files == 0 || exec.is_inline() {
                u64::MAX
            } else {
                disk.f_favail.saturating_sub(reserve)
            },
        })
    }

    /// The bytes of days like these that fit, until either the blocks or the inodes run out.
    pub(crate) fn room_for(self, days: &[(Day, Footprint)]) -> u64 {
        let used = days.iter().map(|(_, day)| *day).fold(Footprint::default(), Footprint::plus);
        let by_inodes =
            used.bytes.checked_div(used.inodes).map_or(u64::MAX, |bytes| bytes.saturating_mul(self.inodes));

        self.bytes.min(by_inodes)
    }
}

/// The footprint of each day. `index_dir` is set if the index is on the same disk as the packs.
pub(crate) fn of_days(index: &Index, index_dir: Option<&Path>) -> Result<Vec<(Day, Footprint)>, IndexError> {
    let mut days = Vec::new();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        let packs = of_packs(&*open.overview()?);

        days.push((day, index_dir.map_or(packs, |dir| packs.plus(of_tree(&dir.join(day.to_string()))))));
    }
    Ok(days)
}

pub(crate) fn of_packs(day: &DayOverview) -> Footprint {
    Footprint { bytes: day.pack_bytes, inodes: 0 }
        .plus(PACK_OVERHEAD.times(day.packs))
        .plus(DAY_OVERHEAD.times(day.tenants.len() as u64))
}

/// Leaves out files that are deleted meanwhile.
pub(crate) fn of_tree(path: &Path) -> Footprint {
    let Ok(file) = path.symlink_metadata() else { return Footprint::default() };
    let own = Footprint { bytes: file.blocks() * SECTOR_BYTES, inodes: 1 };
    if !file.is_dir() {
        return own;
    }

    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| of_tree(&entry.path())).fold(own, Footprint::plus)
}

#[cfg(test)]
mod tests {
    use super::{Day, Footprint, of_days, of_tree};
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn the_inodes_of_a_day_equal_those_in_the_store() {
        let now = 1_795_694_400 * SECOND;
        let bed = Box::pin(Testbed::new(now, &[])).await;
        bed.push(&[(&[("app", "a")], now, "line".to_owned(), Vec::new())]).await;
        bed.flush().await;

        let [(day, counted)] = of_days(&bed.node.index, None).unwrap()[..] else {
            panic!("expected one day")
        };
        assert_eq!(counted.inodes, of_tree(&bed.dir.path().join(format!("packs/fake/{day}"))).inodes);
    }

    #[test]
    fn cached_columns_take_space_and_holes_do_not() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("columns")).unwrap();
        std::fs::write(
            dir.path().join("columns/cached"),
            Vec::from_iter((0..1 << 20).map(|_| rand::random::<u8>())),
        )
        .unwrap();
        std::fs::File::create(dir.path().join("data.mdb")).unwrap().set_len(1 << 20).unwrap();

        let found = of_tree(dir.path());
        assert!(found.inodes == 4 && found.bytes >> 20 == 1, "{found:?}");
    }

    #[test]
    fn the_room_ends_with_the_blocks_or_with_the_inodes() {
        let days = [(Day(1), Footprint { bytes: 1000, inodes: 10 })];

        assert_eq!(
            [7, 70, u64::MAX].map(|inodes| Footprint { bytes: 5000, inodes }.room_for(&days)),
            [700, 5000, 5000]
        );
        assert_eq!(Footprint { bytes: 5000, inodes: 7 }.room_for(&[]), 5000);
    }
}
