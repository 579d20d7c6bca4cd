//! Keeps the column cache and the read cache within their shares of the disk, and deletes the files of packs
//! that no longer exist.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use grapevine_base::config::Config;
use grapevine_base::runtime::exec::Lane;
use grapevine_querier::columns::cache::{ColumnCache, is_summary};
use grapevine_querier::scan::read_cache::{PAGES, ReadCache};
use grapevine_storage::columns::StoredColumn;
use grapevine_storage::index::{DayIndex, IndexError, PackId};

use super::cache_folders::list_if_changed;
use crate::packs::disk_budget::DiskBudget;
use crate::packs::storage::{Memo, Storage};

/// Eviction leaves this percentage of the allowance free, so that queries can always add new columns.
const FREE_PERCENT: u64 = 20;

/// The bytes of a day's files in each cache.
#[derive(Default, bincode::Encode, bincode::Decode)]
struct Sizes {
    columns: u64,
    pages: u64,
}

/// The folder of a day's columns cannot be read, so the round leaves it out.
#[derive(Debug, thiserror::Error)]
#[error("failed to list the columns of a day")]
struct Unlisted(#[source] io::Error);

/// Evicts columns.
#[derive(Debug)]
pub(crate) struct ColumnEviction {
    storage: Arc<Storage>,
    budget: Arc<DiskBudget>,
    cache: Arc<ColumnCache>,
    pages: Option<Arc<ReadCache>>,
    pages_percent: AtomicU8,
}

impl ColumnEviction {
    /// Gives the cache its first room, as if it were empty. The first round corrects that.
    pub(crate) fn new(
        storage: Arc<Storage>,
        budget: Arc<DiskBudget>,
        cache: Arc<ColumnCache>,
        pages: Option<Arc<ReadCache>>,
        config: &Config,
    ) -> Self {
        let pages_percent = config.disk.read_cache_percent;
        let disk = budget.measure();
        let room = |percent: u8| {
            disk.as_ref().map_or(0, |disk| disk.cache_bytes_max(0, percent) / 100 * FREE_PERCENT)
        };

        cache.set_room(room(config.disk.columns_percent));
        pages.iter().for_each(|pages| pages.set_room(room(pages_percent)));
        ColumnEviction { storage, budget, cache, pages, pages_percent: pages_percent.into() }
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.pages_percent.store(config.disk.read_cache_percent, Ordering::Relaxed);
    }

    /// Runs one round.
    pub(crate) async fn evict(self: &Arc<Self>) -> anyhow::Result<()> {
        let this = self.clone();
        self.storage.env.exec.run(Lane::Disk, move || this.evict_now()).await
    }

    fn evict_now(&self) -> anyhow::Result<()> {
        let Storage { env, index, .. } = &*self.storage;
        let mut days = Vec::new();
        for day in index.days()? {
            let Some(day) = index.day(day)? else { continue };
            match list_if_changed(env, Memo::CacheSizes, &day, &[day.columns().folder()], || {
                Self::remove_orphans(&day)
            }) {
                Err(error) if error.is::<Unlisted>() => {}
                // The day is being deleted or rebuilt.
                Err(error)
                    if matches!(
                        error.downcast_ref(),
                        Some(IndexError::Closed | IndexError::Corrupt { .. })
                    ) => {}
                sizes => days.push((day, sizes?)),
            }
        }

        // A day is listed only if files must be deleted. Columns go in the order of their days and before all
        // summaries, and pages by their age.
        let with_pages = days.iter().filter(|(_, sizes)| sizes.pages > 0);
        let pages = std::iter::once_with(|| {
            oldest_first(with_pages.flat_map(|(day, _)| day.columns().list()).collect())
        })
        .flatten()
        .filter(|file| file.has_key(PAGES));
        let used = days.iter().map(|(_, sizes)| sizes.pages).sum();
        let pages_room = self.shrink(used, pages, self.pages_percent.load(Ordering::Relaxed))?;

        let files = || {
            days.iter()
                .filter(|(_, sizes)| sizes.columns > 0)
                .flat_map(|(day, _)| oldest_first(day.columns().list()))
        };
        let columns = files()
            .filter(|file| !file.has_key(PAGES) && !is_summary(file))
            .chain(files().filter(is_summary));
        let used = days.iter().map(|(_, sizes)| sizes.columns).sum();
        let room = self.shrink(used, columns, self.budget.limits.columns_percent)?;

        // Both caches may grow into the same free space.
        let free = self.shrink(0, std::iter::empty(), 100)?;
        self.pages.iter().for_each(|pages| pages.set_room(pages_room.min(free / 2)));
        self.cache.set_room(room);
        Ok(())
    }

    /// Deletes the first files of a cache that is too large, and returns its room.
    fn shrink(
        &self,
        mut used: u64,
        mut files: impl Iterator<Item = StoredColumn>,
        percent: u8,
    ) -> anyhow::Result<u64> {
        let budget = self.budget.measure()?;
        let allowance = budget.cache_bytes_max(used, percent);

        // Where old days make room, only the cache's own share needs a free part.
        let bound = if budget.displaces() { budget.levels.share(percent) } else { allowance };
        let kept = allowance.min(bound - bound / 100 * FREE_PERCENT);

        while used > kept
            && let Some(file) = files.next()
        {
            remove(&file)?;
            used = used.saturating_sub(file.bytes);
        }
        Ok(allowance.saturating_sub(used))
    }

    /// Deletes the columns of packs that are not in a day's index, and measures the others.
    fn remove_orphans(day: &DayIndex) -> anyhow::Result<Sizes> {
        // The files are listed first, so that the pack of each is already in the index when that is read.
        let files = day.columns().try_list().map_err(Unlisted)?;
        let mut sizes = Sizes::default();
        if files.is_empty() {
            return Ok(sizes);
        }

        let read = || Ok(day.read(|snapshot| snapshot.packs())?.into_iter().map(|(id, _)| id).collect());
        let packs: BTreeSet<PackId> = Memo::PackIds.get_or_compute(day, (), read)?;
        for file in files {
            if !file.pack.is_some_and(|pack| packs.contains(&pack)) {
                remove(&file)?;
            } else if file.has_key(PAGES) {
                sizes.pages += file.bytes;
            } else {
                sizes.columns += file.bytes;
            }
        }
        Ok(sizes)
    }
}

fn oldest_first(mut files: Vec<StoredColumn>) -> Vec<StoredColumn> {
    files.sort_by_key(|file| file.modified);
    files
}

fn remove(file: &StoredColumn) -> anyhow::Result<()> {
    match std::fs::remove_file(&file.path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(anyhow::Error::new(error).context(format!("failed to delete `{}`", file.path.display())))
        }
        _ => Ok(()),
    }
}
