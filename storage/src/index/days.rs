//! All days of the index. A day is verified on first use, moved aside if it is corrupt, and deleted by retention.
//!
//! The index keeps a small handle for each day that was used. `pool` limits how many of them have open files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use super::calendar::Day;
use super::catalog::{late_tombstones, tombstone_file};
use super::day::{DayIndex, NewPack};
use super::env::Env;
use super::pool::Pool;
use super::search::Search;
use super::{IndexError, file_system};
use crate::durable;

/// The number of corrupt copies of a day that are kept for inspection. Further ones are deleted.
const MAX_SET_ASIDE: u32 = 3;
/// The directory suffix of a day that is being deleted.
const DROPPED_SUFFIX: &str = ".dropped";
/// The directory suffix of a day that is being created.
const NEW_SUFFIX: &str = ".new";
/// The directory suffix of a day that is fully written and about to replace another.
const REPLACEMENT_SUFFIX: &str = ".replacement";

/// Options for the index.
#[derive(Clone, Copy, Debug)]
pub struct IndexOptions {
    /// The address space that a new day reserves. It doubles as needed. It uses neither memory nor disk, but a
    /// simulation with hundreds of days in one process needs a small value.
    pub map_bytes: usize,
}

impl Default for IndexOptions {
    fn default() -> Self {
        IndexOptions { map_bytes: 64 << 20 }
    }
}

/// A corrupt day that was moved aside. Its replacement is marked as incomplete and must be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    /// The day.
    pub day: Day,
    /// The new path of the corrupt copy, or `None` if it was deleted because there were already too many.
    pub moved_to: Option<PathBuf>,
    /// A description of the corruption.
    pub reason: String,
}

/// What a rebuild wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// The number of packs.
    pub packs: u64,
    /// The number of chunks.
    pub chunks: u64,
}

/// The result of [`Index::verify`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// The size of the file, if it is intact.
    pub bytes: u64,
    /// Whether the day was damaged. It has been set aside and must be rebuilt.
    pub is_damaged: bool,
}

/// The index of a node. Dropping it closes all days, even those to which handles remain.
#[derive(Debug)]
pub struct Index {
    root: PathBuf,
    /// The device of the directory around `root` when the index was opened.
    device: Option<u64>,
    options: IndexOptions,
    open: Mutex<BTreeMap<Day, Arc<DayIndex>>>,
    set_aside: Mutex<Vec<SetAside>>,
    damaged: AtomicU64,
    /// Each day with the folder of its former index, while another attempt to read the tombstones there can help.
    without_tombstones: Mutex<BTreeMap<Day, Option<PathBuf>>>,
    pool: Arc<Pool>,
    is_unsure: AtomicBool,
    /// Whether the directory has been synced since the start and since the last rename.
    are_names_durable: AtomicBool,
    search: Search,
}

impl Index {
    /// Opens the index in a directory, creating it if necessary. Finishes deletions that a crash interrupted, and
    /// removes partially created days. No day is opened.
    pub fn open(root: &Path, options: IndexOptions) -> Result<Self, IndexError> {
        durable::create_dir_all(root).map_err(|error| IndexError::io("create", root, error))?;
        let index = Index {
            root: root.to_owned(),
            device: device_around(root).ok(),
            options,
            open: Mutex::default(),
            set_aside: Mutex::default(),
            damaged: AtomicU64::default(),
            without_tombstones: Mutex::default(),
            pool: Arc::default(),
            is_unsure: AtomicBool::default(),
            are_names_durable: AtomicBool::default(),
            search: Search::open(root),
        };
        index.judge(file_system::network_fuse(root))?;
        for name in index.names()? {
            if [DROPPED_SUFFIX, NEW_SUFFIX].iter().any(|suffix| name.ends_with(suffix)) {
                index.remove_leftover(&root.join(name));
            } else if let Some(day) = name.strip_suffix(REPLACEMENT_SUFFIX).and_then(|day| day.parse().ok()) {
                index.finish_replacement(day)?;
            }
        }
        Ok(index)
    }

    /// Keeps the lock files of days in `/dev/shm` if possible, so that reading a day writes nothing to the disk.
    #[must_use]
    pub fn with_locks_in_memory(self, enabled: bool) -> Self {
        self.pool.locks_in_memory.store(enabled, Ordering::Relaxed);
        self
    }

    /// Injects a bug for the simulator to find: checksums are not compared.
    #[must_use]
    pub fn with_checksums_skipped(self, skipped: bool) -> Self {
        self.pool.skips_checksums.store(skipped, Ordering::Relaxed);
        self
    }

    /// Fails if a new index would be created on a FUSE network file system. An existing index is used with a warning,
    /// because earlier releases allowed it.
    fn judge(&self, network: Option<&'static str>) -> Result<(), IndexError> {
        let Some(name) = network else { return Ok(()) };
        if self.days()?.is_empty() {
            return Err(IndexError::NetworkFileSystem { path: self.root.clone(), name });
        }
        let root = self.root.display();
        tracing::warn!(%root, "the index is on a network file system (`{name}`), which may corrupt it; move it to a local disk");
        Ok(())
    }

    /// The days that exist, ascending.
    pub fn days(&self) -> Result<Vec<Day>, IndexError> {
        // Holding the lock ensures that no day is between two renames. A day whose directory was deleted manually is
        // still listed, so that it is rebuilt instead of being left out of results.
        let open = self.lock();
        let names = self.names()?;
        let stored = names.iter().filter_map(|name| name.trim_end_matches(REPLACEMENT_SUFFIX).parse().ok());
        let days: BTreeSet<Day> = stored.chain(open.keys().copied()).collect();
        Ok(days.into_iter().collect())
    }

    /// Whether entire days may be missing, because it is not yet known what is stored.
    pub fn is_unsure(&self) -> bool {
        self.is_unsure.load(Ordering::Relaxed)
    }

    /// Sets or clears the flag that entire days may be missing.
    pub fn set_unsure(&self, is_unsure: bool) {
        self.is_unsure.store(is_unsure, Ordering::Relaxed);
    }

    /// Requests a full scan of the chunk store, which may contain packs that no node's index knows. The request
    /// survives a restart.
    ///
    /// # Errors
    /// The request cannot be persisted. It still applies until the next restart.
    pub fn want_search(&self) -> Result<(), IndexError> {
        self.search.want()
    }

    /// Whether a full scan of the chunk store is pending.
    pub fn is_search_due(&self) -> bool {
        self.search.is_due()
    }

    /// The number of scan requests so far. Read it before a scan and pass it to [`Self::finish_search`].
    pub fn searches_wanted(&self) -> u64 {
        self.search.wanted()
    }

    /// Records that a full scan has finished, satisfying the requests made before it started.
    ///
    /// # Errors
    /// The result cannot be persisted. The scan is then repeated after the next restart.
    pub fn finish_search(&self, wanted: u64) -> Result<(), IndexError> {
        self.search.finish(wanted)
    }

    /// Returns a day if it exists. A corrupt day is set aside and replaced with an empty, incomplete one.
    pub fn day(&self, day: Day) -> Result<Option<Arc<DayIndex>>, IndexError> {
        self.verify_if_changed(day)?;
        let mut open = self.lock();
        match open.get(&day) {
            Some(found) => Ok(Some(found.clone())),
            None if !self.path(day).is_dir() && !self.replacement(day).is_dir() => Ok(None),
            None => self.open_day(&mut open, day).map(Some),
        }
    }

    /// Returns a day, creating it if necessary. A corrupt day is set aside and replaced with an empty, incomplete one.
    pub fn day_or_create(&self, day: Day) -> Result<Arc<DayIndex>, IndexError> {
        self.verify_if_changed(day)?;
        let mut open = self.lock();
        match open.get(&day) {
            Some(found) => Ok(found.clone()),
            None => self.open_day(&mut open, day),
        }
    }

    /// Rereads a day from disk and verifies it, even if it is open. Its transactions wait until this is done. A corrupt
    /// day is set aside and replaced with an empty, incomplete one.
    ///
    /// # Errors
    /// The day cannot be opened or replaced.
    pub fn verify(&self, day: Day) -> Result<Verification, IndexError> {
        let reports = || {
            let set_aside = self.set_aside.lock().unwrap_or_else(PoisonError::into_inner);
            set_aside.iter().filter(|report| report.day == day).count()
        };
        let before = reports();
        let Some(index) = self.day(day)? else { return Ok(Verification::default()) };
        match index.env.verify() {
            Ok(bytes) => Ok(Verification { bytes, is_damaged: reports() > before }),
            Err(IndexError::Closed) => Ok(Verification::default()),
            Err(IndexError::Corrupt { .. }) => {
                self.verify_if_changed(day).map(|()| Verification { bytes: 0, is_damaged: true })
            }
            Err(error) => Err(error),
        }
    }

    /// Advances the index's clock; to be called every ten seconds. Closes the files of days that have been idle for twelve
    /// calls, saves memos, and retries failed reads and writes of tombstone copies.
    pub fn tick(&self) {
        self.pool.tick();
        let days: Vec<_> = self.lock().values().cloned().collect();
        for day in days {
            day.env.retry_copy();
            day.env.save_memos();
        }

        let unread = self.without_tombstones().clone();
        for (day, former) in unread {
            if let Some(Err(error)) = former.map(|former| self.recover_tombstones(day, &former)) {
                tracing::debug!(%day, %error, "failed to recover the tombstones of a day; retrying");
            }
        }
    }

    fn recover_tombstones(&self, day: Day, former: &Path) -> Result<(), IndexError> {
        // A running rebuild may be about to index a pack that has a tombstone.
        if let Some(index) = self.day(day)?
            && !index.is_incomplete()?
            && let Some(entries) = tombstone_file::load(former)?
        {
            match late_tombstones::recover(&index, entries)? {
                true => self.without_tombstones().remove(&day),
                false => self.without_tombstones().insert(day, None),
            };
        }
        Ok(())
    }

    /// The number of times that a day's files were opened.
    pub fn opens(&self) -> u64 {
        self.pool.opens.load(Ordering::Relaxed)
    }

    /// The number of corrupt days that were set aside.
    #[cfg(test)]
    pub(crate) fn damaged_days(&self) -> u64 {
        self.damaged.load(Ordering::Relaxed)
    }

    /// The days that were replaced since the index was opened and whose copy of the tombstones was unreadable too.
    /// Their rebuild may index packs that had been replaced or deleted.
    pub fn days_without_tombstones(&self) -> BTreeSet<Day> {
        self.without_tombstones().keys().copied().collect()
    }

    /// Returns a logical timestamp for [`Self::completed_since`].
    pub fn moment(&self) -> u64 {
        self.pool.next_number()
    }

    /// The days whose rebuild finished after `moment`. A read that started before then may have missed packs.
    pub fn completed_since(&self, moment: u64) -> Vec<Day> {
        let open = self.lock();
        let completed = open.values().filter(|day| day.completed_at.load(Ordering::SeqCst) > moment);
        completed.map(|day| day.day()).collect()
    }

    /// Replaces a day with an empty, incomplete one that keeps its tombstones. Rebuild it afterwards.
    ///
    /// # Errors
    /// The new day cannot be written. The old one is kept.
    pub fn clear_day(&self, day: Day) -> Result<(), IndexError> {
        // Mapping the day also brings the copy of its tombstones up to date.
        match self.day_or_create(day)?.read(|_| Ok(())) {
            Ok(()) | Err(IndexError::Corrupt { .. } | IndexError::Closed) => {}
            Err(error) => return Err(error),
        }

        let mut open = self.lock();
        close(&mut open, day);
        self.replace(day, None)?;
        self.open_day(&mut open, day).map(drop)
    }

    /// Closes a day and deletes its directory. Returns whether it existed.
    pub fn drop_day(&self, day: Day) -> Result<bool, IndexError> {
        let mut open = self.lock();
        close(&mut open, day);
        self.without_tombstones().remove(&day);
        self.finish_replacement(day)?;
        if !self.path(day).exists() {
            return Ok(false);
        }
        self.discard(day).map(|()| true)
    }

    /// Sets aside a day that was found to be corrupt while in use.
    pub fn set_aside(&self, day: Day, reason: String) -> Result<(), IndexError> {
        self.replace_corrupt(&mut self.lock(), day, reason)
    }

    /// Deletes the corrupt copies of these days, except those whose tombstones may still be recovered.
    ///
    /// # Errors
    /// A copy cannot be deleted.
    pub fn remove_set_aside(&self, days: RangeInclusive<Day>) -> Result<(), IndexError> {
        let _open = self.lock();

        for name in self.names()? {
            let day: Option<Day> = name.split_once(".corrupt-").and_then(|(day, _)| day.parse().ok());
            let path: PathBuf = self.root.join(name);
            let is_needed: bool = self.without_tombstones().values().flatten().any(|former| *former == path);

            if day.is_some_and(|day| days.contains(&day)) && !is_needed {
                self.remove(&path)?;
            }
        }
        Ok(())
    }

    /// The days set aside since the last call. The caller must rebuild them.
    pub fn take_set_aside(&self) -> Vec<SetAside> {
        std::mem::take(&mut self.set_aside.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Rebuilds a day from its packs. Readers see the packs as they are added. The day is marked as incomplete until
    /// the last pack is added, and stays so if this fails or the process exits. Flush marks are lost, which makes a
    /// later WAL replay longer.
    ///
    /// # Errors
    /// `packs` yields an error, or [`DayIndex::add_pack`] fails.
    pub fn rebuild<E: From<IndexError>>(
        &self,
        day: Day,
        packs: impl IntoIterator<Item = Result<NewPack, E>>,
    ) -> Result<Rebuilt, E> {
        self.clear_day(day)?;
        let index = self.day_or_create(day)?;
        let mut rebuilt = Rebuilt::default();
        for pack in packs {
            let pack = pack?;
            index.add_pack(&pack)?;
            rebuilt.packs += 1;
            rebuilt.chunks += pack.streams.iter().map(|stream| stream.chunks.len() as u64).sum::<u64>();
        }
        index.set_incomplete(false)?;
        Ok(rebuilt)
    }

    /// Replaces a day that is known to be damaged, or that fails verification after something else wrote to its file.
    fn verify_if_changed(&self, day: Day) -> Result<(), IndexError> {
        let Some(index) = self.lock().get(&day).cloned() else { return Ok(()) };
        match index.env.verify_if_changed() {
            Err(error @ IndexError::Corrupt { .. }) => {
                let mut open = self.lock();
                match open.get(&day).is_some_and(|current| Arc::ptr_eq(current, &index)) {
                    true => self.replace_corrupt(&mut open, day, error.to_string()),
                    false => Ok(()), // Another thread already replaced it.
                }
            }
            Err(IndexError::Closed) => Ok(()),
            verified => verified,
        }
    }

    fn replace_corrupt(
        &self,
        open: &mut BTreeMap<Day, Arc<DayIndex>>,
        day: Day,
        reason: String,
    ) -> Result<(), IndexError> {
        // The handle stays until the day is replaced, so that after a failure the next call tries again.
        if let Some(index) = open.get(&day) {
            index.env.note_damage(IndexError::Corrupt { what: "index file", reason: reason.clone() });
            index.close();
        }
        self.replace(day, Some(reason))?;
        open.remove(&day);
        self.open_day(open, day).map(drop)
    }

    fn open_day(
        &self,
        open: &mut BTreeMap<Day, Arc<DayIndex>>,
        day: Day,
    ) -> Result<Arc<DayIndex>, IndexError> {
        let path = self.path(day);
        self.finish_replacement(day)?;
        if !path.is_dir() {
            self.rename(&self.make(day, None)?, &path)?;
        }
        let open_it = || DayIndex::open(day, &path, self.options.map_bytes, self.pool.clone());
        let index = match open_it() {
            Err(error @ IndexError::Corrupt { .. }) => {
                self.replace(day, Some(error.to_string()))?;
                open_it()?
            }
            opened => opened?,
        };
        // Sync even if the directory already existed. A process that was killed after creating it, or whose sync
        // failed, may have left names that are not yet durable.
        if !self.are_names_durable.load(Ordering::SeqCst) {
            self.sync(&self.root)?;
            self.are_names_durable.store(true, Ordering::SeqCst);
        }
        let index = Arc::new(index);
        open.insert(day, index.clone());
        Ok(index)
    }

    /// Creates a day under a temporary name, so that one left unfinished by a full disk or a crash is never used. If it
    /// replaces a day, it gets that day's tombstones and is marked as incomplete.
    fn make(&self, day: Day, tombstones: Option<&tombstone_file::Entries>) -> Result<PathBuf, IndexError> {
        self.ensure_mounted()?;

        let new = self.root.join(format!("{day}{NEW_SUFFIX}"));
        if new.is_dir() {
            self.remove(&new)?; // An earlier attempt did not finish.
        }
        Env::create(&new, self.options.map_bytes)?;
        let index = DayIndex::open(day, &new, self.options.map_bytes, Arc::default())?;
        if let Some(entries) = tombstones {
            index.env.write(|tables, txn| {
                entries.iter().try_for_each(|(key, value)| tables.meta.put(txn, key, value))?;
                Ok(tables.meta.put(txn, super::day::INCOMPLETE_KEY, &[])?)
            })?;
        }
        index.close();
        self.sync(&new)?;
        Ok(new)
    }

    /// Fails while the data directory is unmounted or moved. Its days seem lost then, and new ones would be in the mount point.
    fn ensure_mounted(&self) -> Result<(), IndexError> {
        let Some(expected) = self.device else { return Ok(()) };
        let error = match device_around(&self.root) {
            Ok(device) if device == expected => return Ok(()),
            Ok(_) => io::Error::other("the disk of the data directory was unmounted"),
            Err(error) => error,
        };

        Err(IndexError::io("create a day in", &self.root, error))
    }

    /// Replaces a closed day with an empty, incomplete one that has the same tombstones. The old day is set aside if
    /// `damage` is given. If the disk has no room for the replacement, the old day is kept and reported again, because
    /// an absent day would be missing from results without a warning.
    fn replace(&self, day: Day, damage: Option<String>) -> Result<(), IndexError> {
        self.finish_replacement(day)?;
        let (path, replacement) = (self.path(day), self.replacement(day));
        let tombstones = tombstone_file::load(&path)?;
        let has_tombstones = tombstones.is_some();
        self.rename(&self.make(day, Some(&tombstones.unwrap_or_default()))?, &replacement)?;
        self.sync(&self.root)?;
        let former = match damage {
            Some(reason) => self.move_aside(day, reason)?,
            None => self.discard(day).map(|()| None)?,
        };
        if !has_tombstones {
            // After a second loss, neither copy has all tombstones.
            self.without_tombstones().entry(day).and_modify(|first| *first = None).or_insert(former);
        }
        self.rename(&replacement, &path)
    }

    /// Completes a replacement that was interrupted after the old day was moved, and abandons any other.
    fn finish_replacement(&self, day: Day) -> Result<(), IndexError> {
        let (path, replacement) = (self.path(day), self.replacement(day));
        if !replacement.is_dir() {
            return Ok(());
        }
        if !path.is_dir() {
            return self.rename(&replacement, &path);
        }
        // Rename it first, so that a partly deleted directory is never mistaken for a replacement.
        let abandoned = self.root.join(format!("{day}{NEW_SUFFIX}"));
        if abandoned.is_dir() {
            self.remove(&abandoned)?;
        }
        self.rename(&replacement, &abandoned)?;
        self.remove(&abandoned)
    }

    /// Deletes a day's directory. It is renamed first, so that a crash cannot leave a partly deleted day.
    fn discard(&self, day: Day) -> Result<(), IndexError> {
        let doomed = self.root.join(format!("{day}{DROPPED_SUFFIX}"));
        if doomed.is_dir() {
            self.remove(&doomed)?; // An earlier deletion did not finish.
        }
        self.rename(&self.path(day), &doomed)?;
        self.remove_leftover(&doomed);
        Ok(())
    }

    fn move_aside(&self, day: Day, reason: String) -> Result<Option<PathBuf>, IndexError> {
        let path = self.path(day);
        let places = (1..=MAX_SET_ASIDE).map(|n| self.root.join(format!("{day}.corrupt-{n}")));
        let moved_to = places.into_iter().find(|place| !place.exists()).filter(|_| path.exists());
        match &moved_to {
            Some(place) => self.rename(&path, place)?,
            None if path.exists() => self.discard(day)?,
            None => {}
        }
        self.damaged.fetch_add(1, Ordering::Relaxed);
        tracing::error!(%day, %reason, ?moved_to, "found a corrupt day in the index; moved it aside for a rebuild");
        let mut list = self.set_aside.lock().unwrap_or_else(PoisonError::into_inner);
        list.push(SetAside { day, moved_to: moved_to.clone(), reason });
        Ok(moved_to)
    }

    fn names(&self) -> Result<Vec<String>, IndexError> {
        let failed = |error| IndexError::io("list", &self.root, error);
        let entries = fs::read_dir(&self.root).map_err(failed)?;
        let names = entries.map(|entry| Ok(entry?.file_name().into_string().unwrap_or_default()));
        names.collect::<io::Result<_>>().map_err(failed)
    }

    fn remove(&self, path: &Path) -> Result<(), IndexError> {
        fs::remove_dir_all(path).map_err(|error| IndexError::io("delete", path, error))
    }

    /// A directory that is no longer a day must stop neither the node nor the deletion of the day's packs.
    fn remove_leftover(&self, path: &Path) {
        if let Err(error) = self.remove(path) {
            tracing::warn!(%error, "failed to delete an unused directory of the index; retrying at the next start");
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), IndexError> {
        self.are_names_durable.store(false, Ordering::SeqCst);
        fs::rename(from, to).map_err(|error| IndexError::io("rename", from, error))
    }

    fn replacement(&self, day: Day) -> PathBuf {
        self.root.join(format!("{day}{REPLACEMENT_SUFFIX}"))
    }

    fn without_tombstones(&self) -> MutexGuard<'_, BTreeMap<Day, Option<PathBuf>>> {
        self.without_tombstones.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sync(&self, path: &Path) -> Result<(), IndexError> {
        durable::sync_dir(path).map_err(|error| IndexError::io("sync", path, error))
    }

    fn path(&self, day: Day) -> PathBuf {
        self.root.join(day.to_string())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Day, Arc<DayIndex>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for running transactions. Any remaining handles to days then fail as closed.
impl Drop for Index {
    fn drop(&mut self) {
        self.lock().values().for_each(|day| day.close());
    }
}

fn device_around(root: &Path) -> io::Result<u64> {
    Ok(fs::metadata(root.parent().unwrap_or(root))?.dev())
}

fn close(open: &mut BTreeMap<Day, Arc<DayIndex>>, day: Day) {
    if let Some(index) = open.remove(&day) {
        index.close();
    }
}

#[cfg(test)]
mod tests {
    use super::{Index, IndexError, IndexOptions};
    use crate::index::calendar::Day;

    #[test]
    fn no_index_is_begun_on_a_network_file_system_and_one_that_is_there_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open(dir.path(), IndexOptions::default()).unwrap();
        index.judge(None).unwrap();
        let refused = index.judge(Some("sshfs")).unwrap_err();
        assert!(matches!(refused, IndexError::NetworkFileSystem { name: "sshfs", .. }));
        std::fs::create_dir(dir.path().join(Day(20_780).to_string())).unwrap();
        index.judge(Some("sshfs")).unwrap();
    }

    #[test]
    fn nothing_is_created_while_the_data_directory_is_away_and_no_tombstones_are_lost() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let away = dir.path().join("away");
        let index = Index::open(&data.join("index"), IndexOptions::default()).unwrap();
        index.day_or_create(Day(20_780)).unwrap();

        std::fs::rename(&data, &away).unwrap();
        assert!(index.day_or_create(Day(20_781)).is_err());
        assert!(index.set_aside(Day(20_780), "it is missing".to_owned()).is_err());
        assert!(!data.exists());
        assert!(index.days_without_tombstones().is_empty());

        std::fs::rename(&away, &data).unwrap();
        index.day_or_create(Day(20_781)).unwrap();
    }

    #[test]
    fn a_leftover_that_cannot_be_deleted_does_not_prevent_the_start() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("2026-01-01.dropped"), "not a directory").unwrap();

        assert_eq!(Index::open(dir.path(), IndexOptions::default()).unwrap().days().unwrap(), []);
    }
}
