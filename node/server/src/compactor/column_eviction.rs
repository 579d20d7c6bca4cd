//! Keeps the column cache and the read cache within their shares of the disk, and deletes the files of packs
//! that no longer exist.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use grapevine_base::config::Config;
use grapevine_base::config::extension::Extension;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::disk::{Usage, cache_allowance};
use grapevine_base::runtime::exec::Lane;
use grapevine_querier::columns::cache::ColumnCache;
use grapevine_querier::scan::read_cache::{PAGES, ReadCache};
use grapevine_storage::columns::StoredColumn;
use grapevine_storage::index::{DayIndex, IndexError, PackId};

use crate::packs::storage::{Memo, Storage};

/// Eviction leaves this percentage of the allowance free, so that queries can always add new columns.
const FREE_PERCENT: u64 = 20;

/// Evicts columns.
#[derive(Debug)]
pub(crate) struct ColumnEviction {
    storage: Arc<Storage>,
    cache: Arc<ColumnCache>,
    pages: Option<Arc<ReadCache>>,
    pages_percent: AtomicU8,
}

impl ColumnEviction {
    /// Gives the cache its first room, as if it were empty. The first round corrects that.
    pub(crate) fn new(
        storage: Arc<Storage>,
        cache: Arc<ColumnCache>,
        pages: Option<Arc<ReadCache>>,
        config: &Config,
    ) -> Self {
        let (disk, percent) = (&config.disk, Extension::of(config).disk.read_cache_percent);
        let usage = Usage::of(&storage.env.exec, &storage.env.data_dir, 0).unwrap_or_default();
        cache.set_room(cache_allowance(disk, usage, 0, disk.columns_percent) / 100 * FREE_PERCENT);
        pages
            .iter()
            .for_each(|pages| pages.set_room(cache_allowance(disk, usage, 0, percent) / 100 * FREE_PERCENT));
        ColumnEviction { storage, cache, pages, pages_percent: percent.into() }
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.pages_percent.store(Extension::of(config).disk.read_cache_percent, Ordering::Relaxed);
    }

    /// Runs one round.
    pub(crate) async fn evict(self: &Arc<Self>, disk: &Disk) -> anyhow::Result<()> {
        let (this, disk) = (self.clone(), disk.clone());
        self.storage.env.exec.run(Lane::Disk, move || this.evict_now(&disk)).await
    }

    fn evict_now(&self, disk: &Disk) -> anyhow::Result<()> {
        let (index, mut kept) = (&self.storage.index, Vec::new());
        for day in index.days()? {
            let Some(day) = index.day(day)? else { continue };
            match Self::remove_orphans(&day) {
                // The day is being deleted or rebuilt.
                Err(error)
                    if matches!(
                        error.downcast_ref(),
                        Some(IndexError::Closed | IndexError::Corrupt { .. })
                    ) => {}
                files => kept.extend(files?),
            }
        }
        // The columns stay in the order of their days.
        let (mut pages, columns): (Vec<_>, Vec<_>) = kept.into_iter().partition(|file| file.has_key(PAGES));
        pages.sort_by_key(|file| file.modified);
        let pages_room = self.shrink(pages, disk, self.pages_percent.load(Ordering::Relaxed))?;
        let room = self.shrink(columns, disk, disk.columns_percent)?;
        // Both caches may grow into the same free space.
        let free = self.shrink(Vec::new(), disk, 100)?;
        self.pages.iter().for_each(|pages| pages.set_room(pages_room.min(free / 2)));
        self.cache.set_room(room);
        Ok(())
    }

    /// Deletes the first files of a cache that is too large, and returns its room.
    fn shrink(&self, kept: Vec<StoredColumn>, disk: &Disk, percent: u8) -> anyhow::Result<u64> {
        let env = &self.storage.env;
        let mut used: u64 = kept.iter().map(|file| file.bytes).sum();
        let allowance = cache_allowance(disk, Usage::of(&env.exec, &env.data_dir, 0)?, used, percent);
        for file in &kept {
            if used <= allowance - allowance / 100 * FREE_PERCENT {
                break;
            }
            remove(file)?;
            used -= file.bytes;
        }
        Ok(allowance.saturating_sub(used))
    }

    /// Deletes the columns of packs that are not in a day's index, and returns the others.
    fn remove_orphans(day: &DayIndex) -> anyhow::Result<Vec<StoredColumn>> {
        // The files are listed first, so that the pack of each is already in the index when that is read.
        let mut files = day.columns().list();
        files.sort_by_key(|file| file.modified);
        if files.is_empty() {
            return Ok(files);
        }
        let read = || Ok(day.read(|snapshot| snapshot.packs())?.into_iter().map(|(id, _)| id).collect());
        let packs: BTreeSet<PackId> = Memo::PackIds.get_or_compute(day, (), read)?;
        let (kept, orphans): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| file.pack.is_some_and(|pack| packs.contains(&pack)));
        orphans.iter().try_for_each(remove)?;
        Ok(kept)
    }
}

fn remove(file: &StoredColumn) -> anyhow::Result<()> {
    match std::fs::remove_file(&file.path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(anyhow::Error::new(error).context(format!("failed to delete `{}`", file.path.display())))
        }
        _ => Ok(()),
    }
}
