//! One LMDB environment: verifying and mapping it on demand, growing it, and closing it while others may still
//! hold on to it.
//!
//! Commits are durable (LMDB's default: data pages synced, then the meta page). `MDB_WRITEMAP` is not used: a
//! stray store through the map could then damage the file, and simulated power losses could not see the writes.
//!
//! The file is verified before it is mapped, and again before a transaction if anything else has written to it. Once damage
//! is found, every call fails with [`IndexError::Corrupt`], and [`Index`](super::Index) replaces the day.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use heed::{EnvOpenOptions, RoTxn, WithoutTls};

use super::catalog::tombstone_file;
use super::checksum::{self, Checksum};
use super::file_system::refuse_network_file_system;
use super::memos::Memos;
use super::overview::DayOverview;
use super::overview_file::{SavedOverview, Stamp};
use super::pool::{Mapped, Pool};
use super::table::{META, TABLES, Tables, WriteTxn};
use super::verify::{self, Checks};
use super::{IndexError, lock_file, stored};
use crate::durable;

/// LMDB's data file in a day's directory.
pub(super) const DATA_FILE: &str = "data.mdb";
/// The folder in a day's directory in which a new data file is written. It is removed once the file's name is durable.
const REWRITE_FOLDER: &str = "rewrite";
/// The maximum number of concurrent reads in one environment. Each uses a 64-byte slot in the lock file.
const MAX_READERS: u32 = 1024;
/// A full map is doubled, up to this size. No day's index comes close: 100,000 streams take about 100 MB.
const MAX_MAP_BYTES: usize = 64 << 30;
/// A file up to this size is verified every time it is mapped, which takes about a millisecond.
const ALWAYS_VERIFIED_BYTES: u64 = 1 << 20;
/// A larger file that is unchanged is mapped again without verification for this many ticks of the pool. Otherwise a query
/// over more days than the pool holds would read each file several times.
const TRUSTED_TICKS: u64 = 360;

/// An environment that can be closed while in use. Further calls then return [`IndexError::Closed`].
pub(super) struct Env {
    path: PathBuf,
    data_path: PathBuf,
    map_bytes: usize,
    pool: Arc<Pool>,
    me: Weak<Env>,
    /// Held shared by every transaction, and exclusively to map, grow or unmap the file: LMDB allows none of them while
    /// a transaction runs. `None` while the file is not mapped.
    gate: RwLock<Option<Open>>,
    /// Held from the start of a write transaction until `state` and the copy of the tombstones describe its result.
    writer: Mutex<()>,
    state: Mutex<State>,
    revision: AtomicU64,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    /// What is damaged, and how.
    damage: Option<(&'static str, String)>,
    /// The result of the last verification or commit.
    checksum: Checksum,
    /// The file as this process last verified or wrote it. `None` forces a verification.
    stamp: Option<Stamp>,
    /// The tick of the last verification.
    verified_at: Option<u64>,
    is_writing: bool,
    /// Set by a failed commit, which may leave its trees in the older meta page, until a commit succeeds.
    commit_failed: bool,
    /// Set while the copy of the tombstones is out of date.
    copy_is_stale: bool,
    /// The state that the file `overview` describes.
    saved_overview: Option<(Stamp, Checksum)>,
    /// The memos of the current revision.
    memos: Memos,
    has_unsaved_memos: bool,
    last_use: (u64, u64),
}

struct Open {
    env: heed::Env<WithoutTls>,
    tables: Tables,
}

impl Env {
    /// Opens or creates an environment that belongs to no index.
    #[cfg(test)]
    pub(super) fn open(path: &Path, map_bytes: usize) -> Result<Arc<Self>, IndexError> {
        if !path.join(DATA_FILE).exists() {
            Env::create(path, map_bytes)?;
        }
        Env::open_in(Arc::default(), path, map_bytes)
    }

    /// Creates a directory with an empty environment.
    pub(super) fn create(path: &Path, map_bytes: usize) -> Result<(), IndexError> {
        std::fs::create_dir_all(path).map_err(|error| IndexError::io("create", path, error))?;
        Open::at(path, map_bytes, false).map(drop)
    }

    /// Verifies and opens the environment in a directory.
    pub(super) fn open_in(pool: Arc<Pool>, path: &Path, map_bytes: usize) -> Result<Arc<Self>, IndexError> {
        let env = Env::unmapped(pool, path, map_bytes);
        env.reload()?;
        Ok(env)
    }

    /// Like [`Self::open_in`], if the day has a current overview on the disk. The first transaction then verifies the file.
    pub(super) fn open_lazily(
        pool: Arc<Pool>,
        path: &Path,
        map_bytes: usize,
    ) -> Option<(Arc<Self>, DayOverview)> {
        let SavedOverview { stamp, checksum, overview, memos } = SavedOverview::load(&path.join(DATA_FILE))?;
        let env = Env::unmapped(pool, path, map_bytes);

        *env.state() = State {
            checksum,
            stamp: Some(stamp),
            saved_overview: Some((stamp, checksum)),
            memos,
            ..State::default()
        };
        Some((env, overview))
    }

    fn unmapped(pool: Arc<Pool>, path: &Path, map_bytes: usize) -> Arc<Self> {
        Arc::new_cyclic(|me| Env {
            path: path.to_owned(),
            data_path: path.join(DATA_FILE),
            map_bytes,
            revision: AtomicU64::new(pool.next_number()),
            pool,
            me: me.clone(),
            gate: RwLock::default(),
            writer: Mutex::default(),
            state: Mutex::default(),
        })
    }

    /// Runs a function on one snapshot. The function must not start another transaction on the same environment,
    /// because that deadlocks if a writer is waiting for the gate.
    pub(super) fn read<R>(
        &self,
        read: impl FnOnce(&Tables, &RoTxn<'_>) -> Result<R, IndexError>,
    ) -> Result<R, IndexError> {
        loop {
            let gate = self.enter()?;
            let Some(open) = gate.as_ref() else { continue };
            let begun = open.env.read_txn();
            if is_stuck(&begun) {
                self.on_stuck();
                continue;
            }
            let txn = begun?;
            return read(&open.tables, &txn).map_err(|error| self.note_damage(error));
        }
    }

    /// Runs a function in one write transaction, which is rolled back on error. If the map is full, it is enlarged and
    /// the function runs again.
    pub(super) fn write<R>(
        &self,
        mut write: impl FnMut(&Tables, &mut WriteTxn<'_>) -> Result<R, IndexError>,
    ) -> Result<R, IndexError> {
        loop {
            let gate = self.enter()?;
            let Some(open) = gate.as_ref() else { continue };
            match self.transact(open, &mut write) {
                Err(IndexError::Lmdb(heed::Error::Mdb(heed::MdbError::Panic))) => self.on_stuck(),
                Err(IndexError::MapFull { .. }) => {
                    let full_at = open.env.info().map_size;
                    drop(gate);
                    self.grow(full_at)?;
                }
                done => return done.map_err(|error| self.note_damage(error)),
            }
        }
    }

    /// A number that changes with every commit.
    pub(super) fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    fn next_revision(&self, state: &mut State) {
        state.memos = Memos::default();
        self.revision.store(self.pool.next_number(), Ordering::SeqCst);
    }

    pub(super) fn memo(&self, key: (u8, u64)) -> Option<Arc<[u8]>> {
        let state = self.state();
        state.ensure_usable().ok()?;
        state.memos.get(key)
    }

    pub(super) fn put_memo(&self, revision: u64, key: (u8, u64), value: Arc<[u8]>) {
        let mut state = self.state();
        if revision == self.revision() {
            state.memos.put(key, value);
            state.has_unsaved_memos = true;
        }
    }

    /// Saves the memos that were added after the day was unmapped.
    pub(super) fn save_memos(&self) {
        if self.state().has_unsaved_memos
            && let Ok(gate) = self.gate.try_write()
            && gate.is_none()
            && let Err(error) = self.save_overview(None)
        {
            tracing::debug!(path = %self.path.display(), %error, "failed to save the memos of a day");
        }
    }

    /// Fails if the environment is closed or known to be damaged.
    pub(super) fn ensure_usable(&self) -> Result<(), IndexError> {
        self.state().ensure_usable()
    }

    /// Verifies the file if anything else has written to it. Does not map a file that is unchanged.
    pub(super) fn verify_if_changed(&self) -> Result<(), IndexError> {
        if self.is_unchanged()? { Ok(()) } else { self.reload() }
    }

    /// Reads the file from the disk again and verifies it. Returns its size.
    pub(super) fn verify(&self) -> Result<u64, IndexError> {
        let mut gate = self.exclusive();
        self.ensure_usable()?;
        *gate = None;
        self.state().stamp = None;
        // The page cache would hide damage on the disk. If it cannot be dropped, the cached pages are verified.
        if let Ok(file) = std::fs::File::open(&self.data_path) {
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        }
        *gate = Some(self.load().map_err(|error| self.note_damage(error))?);
        Ok(self.state().stamp.map_or(0, |stamp| stamp.bytes))
    }

    /// Replaces the file with one that has only the current entries. Transactions wait meanwhile.
    pub(super) fn rewrite(&self) -> Result<(), IndexError> {
        let mut gate = self.exclusive();
        self.ensure_usable()?;
        // The copy gets a valid checksum, so its source must be verified.
        *gate = None;
        self.state().stamp = None;
        let open: Open = self.load().map_err(|error| self.note_damage(error))?;

        let folder: PathBuf = self.path.join(REWRITE_FOLDER);
        if let Err(error) = self.copy_entries(&open, &folder) {
            let _ = std::fs::remove_dir_all(&folder); // The next load tries again.
            return Err(error);
        }
        drop(open);

        // The transactions of the new file are numbered from the start.
        {
            let mut state = self.state();
            (state.checksum, state.stamp, state.saved_overview) = (Checksum::default(), None, None);
            self.next_revision(&mut state);
        }
        SavedOverview::remove(&self.data_path)
            .and_then(|()| std::fs::rename(folder.join(DATA_FILE), &self.data_path))
            .map_err(|error| IndexError::io("replace", &self.data_path, error))?;

        *gate = Some(self.load().map_err(|error| self.note_damage(error))?);
        Ok(())
    }

    /// LMDB's own compacting copy would keep deleted keys that separate the pages of a tree.
    fn copy_entries(&self, open: &Open, folder: &Path) -> Result<(), IndexError> {
        std::fs::create_dir(folder).map_err(|error| IndexError::io("create", folder, error))?;
        Env::create(folder, self.map_bytes)?;
        let copy: Arc<Env> = Env::open_in(Arc::default(), folder, self.map_bytes)?;
        let source = open.env.read_txn()?;

        copy.write(|tables, txn| {
            for (position, (from, to)) in open.tables.all().into_iter().zip(tables.all()).enumerate() {
                for entry in from.iter(&source)? {
                    let (key, value) = entry?;
                    if position != META || key != checksum::KEY {
                        to.put(txn, key, value)?;
                    }
                }
            }
            Ok(())
        })
    }

    /// A commit to a new file would be lost in a power failure that brings the old one back.
    fn finish_rewrite(&self) -> Result<(), IndexError> {
        let folder: PathBuf = self.path.join(REWRITE_FOLDER);

        if folder.is_dir() {
            durable::sync_dir(&self.path).map_err(|error| IndexError::io("sync", &self.path, error))?;
            let _ = std::fs::remove_dir_all(&folder); // The next load tries again.
        }
        Ok(())
    }

    /// Writes the copy of the tombstones if an earlier attempt failed.
    pub(super) fn retry_copy(&self) {
        if self.state().copy_is_stale
            && let Ok(gate) = self.enter()
            && let Some(open) = gate.as_ref()
        {
            let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
            self.copy_tombstones(open);
        }
    }

    /// Closes the environment after running transactions finish. Later transactions are rejected.
    pub(super) fn close(&self) {
        let mut gate = self.exclusive();
        self.state().is_closed = true;
        *gate = None;
    }

    /// Marks the environment as damaged if the error indicates corruption. Returns the error.
    pub(super) fn note_damage(&self, error: IndexError) -> IndexError {
        if let IndexError::Corrupt { what, reason } = &error {
            self.state().damage.get_or_insert_with(|| (*what, reason.clone()));
        }
        error
    }

    /// Returns the gate, held shared, once the file is verified and mapped.
    fn enter(&self) -> Result<RwLockReadGuard<'_, Option<Open>>, IndexError> {
        loop {
            let gate = self.gate.read().unwrap_or_else(PoisonError::into_inner);
            if self.is_unchanged()? && gate.is_some() {
                self.touch();
                return Ok(gate);
            }
            drop(gate);
            self.reload()?;
        }
    }

    fn is_unchanged(&self) -> Result<bool, IndexError> {
        let state = self.state();
        state.ensure_usable()?;
        Ok(state.is_writing || state.stamp.is_some() && state.stamp == Stamp::of(&self.data_path))
    }

    fn reload(&self) -> Result<(), IndexError> {
        let mut gate = self.exclusive();
        if self.is_unchanged()? && gate.is_some() {
            return Ok(()); // Another thread already reloaded it.
        }
        *gate = None;
        *gate = Some(self.load().map_err(|error| self.note_damage(error))?);
        Ok(())
    }

    /// Verifies and maps the file. The caller holds the gate exclusively.
    fn load(&self) -> Result<Open, IndexError> {
        self.finish_rewrite()?;

        let (stamp, now) = (Stamp::of(&self.data_path), self.pool.ticks());
        let (is_trusted, known, commit_failed) = {
            let state = self.state();
            let is_recent = state.verified_at.is_some_and(|at| now < at + TRUSTED_TICKS);
            let is_large = stamp.is_some_and(|stamp| stamp.bytes > ALWAYS_VERIFIED_BYTES);
            let is_trusted = is_recent && is_large && stamp == state.stamp && !state.commit_failed;
            (is_trusted, state.checksum, state.commit_failed)
        };
        if is_trusted {
            return self.map();
        }
        let checks = Checks {
            checksum: !self.pool.skips_checksums.load(Ordering::Relaxed),
            older_meta_page: !commit_failed,
            known,
        };
        let verified = verify::verify(&self.data_path, checks)?;
        let mut open = self.map()?;
        if !verified.has_checksum {
            let txn = open.env.read_txn()?;
            stored::check(&open.tables, &txn)?;
        }
        if verified.checksum != known {
            self.next_revision(&mut self.state());
        }
        {
            let mut state = self.state();
            (state.checksum, state.stamp, state.verified_at) = (verified.checksum, stamp, Some(now));
        }
        // A new file gets its checksum with its first entry.
        if !verified.has_checksum && verified.checksum.sum != 0 || commit_failed {
            let store = |_: &Tables, txn: &mut WriteTxn<'_>| {
                txn.store_checksum();
                Ok(())
            };
            // The day must stay readable on a full disk. The next commit stores the checksum.
            if let Err(error) = self.transact(&open, store) {
                tracing::debug!(path = %self.path.display(), %error, "failed to store the index checksum");
                drop(open);
                open = self.map()?;
            }
        }
        self.copy_tombstones(&open);
        Ok(open)
    }

    fn map(&self) -> Result<Open, IndexError> {
        self.touch();
        self.pool.admit(self.me.clone());
        Open::at(&self.path, self.map_bytes, self.pool.locks_in_memory.load(Ordering::Relaxed))
    }

    fn transact<R>(
        &self,
        open: &Open,
        write: impl FnOnce(&Tables, &mut WriteTxn<'_>) -> Result<R, IndexError>,
    ) -> Result<R, IndexError> {
        let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let mut txn = WriteTxn::new(open.env.write_txn()?, self.state().checksum.sum);
        self.state().is_writing = true;
        let written = write(&open.tables, &mut txn);
        let reaches_commit = written.is_ok();
        let committed = written.and_then(|done| Ok((done, txn.commit(&open.tables)?)));
        let mut state = self.state();
        (state.is_writing, state.stamp) = (false, Stamp::of(&self.data_path));
        state.commit_failed |= reaches_commit && committed.is_err();
        let (done, commit) = committed?;
        if let Some(commit) = commit {
            (state.checksum, state.commit_failed) = (commit.checksum, false);
            self.next_revision(&mut state);
            drop(state);
            if commit.changes_tombstones {
                self.copy_tombstones(open);
            }
        }
        Ok(done)
    }

    /// A failure does not fail the transaction, which is durable already; [`Self::retry_copy`] tries again.
    fn copy_tombstones(&self, open: &Open) {
        let txn = open.env.read_txn().map_err(IndexError::from);
        let saved = txn.and_then(|txn| tombstone_file::save(&self.path, &open.tables.meta, &txn));
        let was_stale = std::mem::replace(&mut self.state().copy_is_stale, saved.is_err());
        if let Some(error) = saved.err().filter(|_| !was_stale) {
            let path = self.path.display();
            tracing::warn!(%path, %error, "failed to write the second copy of the index's tombstones; retrying");
        }
    }

    /// Saves nothing while a start would have something to repair. The caller holds the gate exclusively.
    fn save_overview(&self, open: Option<&Open>) -> Result<(), IndexError> {
        let unsaved = {
            let mut state = self.state();
            let current = state.stamp.map(|stamp| (stamp, state.checksum));
            let is_new = std::mem::take(&mut state.has_unsaved_memos) || current != state.saved_overview;
            current.filter(|_| is_new && !state.commit_failed && !state.copy_is_stale)
        };
        let Some((stamp, checksum)) = unsaved else { return Ok(()) };
        if !self.is_unchanged()? {
            return Ok(());
        }

        let overview = match open {
            Some(open) => {
                let txn = open.env.read_txn()?;
                DayOverview::read(&open.tables, &txn)?
            }
            None => match SavedOverview::load(&self.data_path) {
                Some(saved) if saved.checksum == checksum => saved.overview,
                _ => return Ok(()),
            },
        };

        let saved = SavedOverview { stamp, checksum, overview, memos: self.state().memos.clone() };
        saved.save(&self.data_path).map_err(|error| IndexError::io("write to", &self.path, error))?;
        self.state().saved_overview = unsaved;
        Ok(())
    }

    /// After a meta page write fails, for example on a full disk, LMDB rejects all operations until the environment is
    /// reopened. The file still contains the last commit.
    fn on_stuck(&self) {
        tracing::warn!(path = %self.path.display(), "failed to write to the index; reopening it");
        self.state().stamp = None;
    }

    fn grow(&self, full_at: usize) -> Result<(), IndexError> {
        let gate = self.exclusive();
        let Some(open) = gate.as_ref().filter(|open| open.env.info().map_size <= full_at) else {
            return Ok(()); // Another writer already grew the map, or the file was unmapped.
        };
        if full_at >= MAX_MAP_BYTES {
            return Err(IndexError::MapFull { limit: MAX_MAP_BYTES });
        }
        tracing::debug!(path = %self.path.display(), from = full_at, "doubled the size of the index memory map");
        // SAFETY: every transaction holds the gate shared, and this thread holds it exclusively.
        Ok(unsafe { open.env.resize(whole_pages(full_at * 2)) }?)
    }

    fn touch(&self) {
        self.state().last_use = (self.pool.next_number(), self.pool.ticks());
    }

    fn exclusive(&self) -> RwLockWriteGuard<'_, Option<Open>> {
        self.gate.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mapped for Env {
    fn last_use(&self) -> (u64, u64) {
        self.state().last_use
    }

    fn try_unmap(&self) -> bool {
        let Ok(mut gate) = self.gate.try_write() else { return false };

        if let Some(open) = gate.take()
            && let Err(error) = self.save_overview(Some(&open))
        {
            tracing::debug!(path = %self.path.display(), %error, "failed to save the overview of a day");
        }
        true
    }
}

impl State {
    fn ensure_usable(&self) -> Result<(), IndexError> {
        match &self.damage {
            Some((what, reason)) => Err(IndexError::Corrupt { what, reason: reason.clone() }),
            None if self.is_closed => Err(IndexError::Closed),
            None => Ok(()),
        }
    }
}

impl Open {
    fn at(path: &Path, map_bytes: usize, lock_in_memory: bool) -> Result<Self, IndexError> {
        refuse_network_file_system(path)?;
        let place = lock_file::prepare(path, lock_in_memory);
        let place = place.map_err(|error| IndexError::io("prepare", path, error))?;
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.map_size(whole_pages(map_bytes));
        options.max_dbs(TABLES.len() as u32).max_readers(MAX_READERS);
        // SAFETY: the file is on a local file system, its lock file is left to LMDB once it is open, no unsafe flags
        // are set, and nothing but this process writes to the directory.
        let env = unsafe { options.open(place.path()) }?;
        let tables = Tables::open(&env)?;
        Ok(Open { env, tables })
    }
}

/// Rounds the size of a map up to this host's pages. A file keeps the page size of the host that created it, and LMDB
/// enlarges a map that is too small to exactly the size of the file.
fn whole_pages(bytes: usize) -> usize {
    // `rustix::param::page_size` crashes under valgrind, because it reads the vDSO that valgrind has unmapped.
    unsafe extern "C" {
        safe fn getpagesize() -> std::ffi::c_int;
    }

    bytes.next_multiple_of(getpagesize() as usize)
}

/// Whether LMDB refuses to begin a transaction until the environment is reopened.
fn is_stuck<T>(begun: &heed::Result<T>) -> bool {
    matches!(begun, Err(heed::Error::Mdb(heed::MdbError::Panic)))
}

#[cfg(test)]
mod tests {
    use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd, RawFd};
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use tempfile::TempDir;

    use super::{DATA_FILE, Env};
    use crate::index::IndexError;

    const PAGE: usize = 4096;

    fn count(env: &Env) -> u64 {
        env.read(|tables, txn| Ok(tables.streams.len(txn)?)).unwrap()
    }

    #[test]
    fn full_map_grows_and_nothing_is_lost_or_written_twice() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 32 * PAGE).unwrap();
        let mut runs = 0;
        for round in 0..20u32 {
            env.write(|tables, txn| {
                runs += 1;
                for n in 0..100u32 {
                    let key = [round.to_be_bytes(), n.to_be_bytes()].concat();
                    tables.streams.put(txn, &key, &[7; 1000])?;
                }
                Ok(())
            })
            .unwrap();
        }
        assert_eq!(count(&env), 2000);
        assert!(runs > 20, "the map was never full");
    }

    /// Creates an empty environment as a host with pages of this size does.
    fn create_with_pages(dir: &Path, page_bytes: usize) {
        const META_BYTES: usize = 152;
        const PAGE_SIZE_AT: usize = 40;

        // SAFETY: nothing else uses the directory.
        drop(unsafe { heed::EnvOpenOptions::new().open(dir) }.unwrap());
        let path: PathBuf = dir.join(DATA_FILE);
        let native: Vec<u8> = std::fs::read(&path).unwrap();

        let mut foreign: Vec<u8> = Vec::new();
        for meta_page in native.chunks(native.len() / 2) {
            let mut page: Vec<u8> = meta_page[..META_BYTES].to_vec();
            page[PAGE_SIZE_AT..][..4].copy_from_slice(&(page_bytes as u32).to_le_bytes());
            page.resize(page_bytes, 0);
            foreign.extend(page);
        }
        std::fs::write(path, foreign).unwrap();
        Env::create(dir, 1 << 20).unwrap();
    }

    #[test]
    fn file_from_a_host_with_another_page_size_is_verified_and_grows() {
        // A quarter stands for a file with 4 KB pages on a host with 16 KB. LMDB's pages have at most 32 KB.
        for page_bytes in [rustix::param::page_size() / 4, 16 << 10, 32 << 10] {
            let dir: TempDir = tempfile::tempdir().unwrap();
            create_with_pages(dir.path(), page_bytes);

            for round in 0..12u32 {
                // The map is as small as the file, as for a large day after a restart.
                let env: Arc<Env> = Env::open(dir.path(), 1).unwrap();
                let value: Vec<u8> = vec![7; page_bytes * (round as usize + 1)];
                env.write(|tables, txn| Ok(tables.streams.put(txn, &round.to_be_bytes(), &value)?)).unwrap();

                assert_eq!(count(&env), u64::from(round) + 1);
                assert_eq!(env.verify().unwrap() % page_bytes as u64, 0);
                env.close();
            }
        }
    }

    #[test]
    fn rewritten_file_has_all_entries_and_no_trace_of_a_deleted_one() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 32 * PAGE).unwrap();
        let has_secret = || {
            let bytes: Vec<u8> = std::fs::read(dir.path().join(DATA_FILE)).unwrap();
            bytes.windows(6).any(|window| window == b"secret")
        };
        for n in 0..300u32 {
            env.write(|tables, txn| {
                tables.streams.put(txn, &n.to_be_bytes(), &[7; 1000])?;
                Ok(tables.postings.put(txn, b"kept", &n.to_be_bytes())?)
            })
            .unwrap();
        }
        env.write(|tables, txn| Ok(tables.postings.put(txn, b"secret", b"1234")?)).unwrap();
        env.write(|tables, txn| Ok(tables.postings.delete(txn, b"secret")?)).unwrap();
        let sum: u64 = env.state().checksum.sum;
        assert!(has_secret());

        env.rewrite().unwrap();

        assert!(!has_secret());
        assert_eq!((count(&env), env.state().checksum.sum), (300, sum));
        env.write(|tables, txn| Ok(tables.streams.put(txn, b"later", b"1")?)).unwrap();
        env.verify().unwrap();
        env.close();
        assert_eq!(count(&Env::open(dir.path(), 32 * PAGE).unwrap()), 301);
    }

    #[test]
    fn error_undoes_the_whole_transaction() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 1 << 20).unwrap();
        let failed = env.write(|tables, txn| {
            tables.streams.put(txn, b"a", b"1")?;
            Err::<(), _>(IndexError::Closed)
        });
        assert!(failed.is_err());
        assert_eq!(count(&env), 0);
    }

    #[test]
    fn process_killed_before_the_commit_leaves_nothing_of_it() {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let env = Env::open(dir.path(), 1 << 20).unwrap();
        env.write(|tables, txn| Ok(tables.streams.put(txn, b"before", b"1")?)).unwrap();
        env.write(|tables, txn| {
            for n in 0..200u32 {
                tables.streams.put(txn, &n.to_be_bytes(), &[1; 900])?;
            }
            std::fs::copy(dir.path().join("data.mdb"), copy.path().join("data.mdb")).unwrap();
            Ok(())
        })
        .unwrap();
        assert_eq!(count(&env), 201);
        assert_eq!(count(&Env::open(copy.path(), 1 << 20).unwrap()), 1);
    }

    /// Makes only the next meta page write fail. LMDB uses a separate file descriptor for those writes.
    fn break_meta_writes(data: &Path) {
        let is_for_meta = |fd: &RawFd| {
            let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).unwrap_or_default();
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap_or("0");
            let leads_there = std::fs::read_link(format!("/proc/self/fd/{fd}")).is_ok_and(|to| to == data);
            leads_there && u32::from_str_radix(flags.trim(), 8).unwrap() & O_DSYNC != 0
        };
        const O_DSYNC: u32 = 0o10000;
        let names = std::fs::read_dir("/proc/self/fd").unwrap().map(|name| name.unwrap().file_name());
        let mut open = names.filter_map(|name| name.to_str()?.parse().ok());
        let fd = open.find(is_for_meta).unwrap();
        // SAFETY: LMDB owns and closes the descriptor. This only redirects it to a read-only file.
        let mut meta = unsafe { OwnedFd::from_raw_fd(fd) };
        rustix::io::dup2(std::fs::File::open(data).unwrap(), &mut meta).unwrap();
        let _ = meta.into_raw_fd();
    }

    #[test]
    fn failed_write_of_a_meta_page_loses_that_transaction_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 1 << 20).unwrap();
        let put = |key: &[u8]| env.write(|tables, txn| Ok(tables.streams.put(txn, key, b"1")?));
        put(b"before").unwrap();
        break_meta_writes(&dir.path().canonicalize().unwrap().join("data.mdb"));
        put(b"lost").unwrap_err();
        assert_eq!(count(&env), 1, "reads go on");
        put(b"after").unwrap();
        assert_eq!(count(&env), 2);
        env.verify().unwrap();
    }

    #[test]
    fn closed_environment_refuses_and_can_be_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 1 << 20).unwrap();
        assert!(matches!(Env::open(dir.path(), 1 << 20), Err(IndexError::AlreadyOpen)));
        env.close();
        assert!(matches!(env.read(|_, _| Ok(())), Err(IndexError::Closed)));
        assert!(matches!(env.write(|_, _| Ok(())), Err(IndexError::Closed)));
        Env::open(dir.path(), 1 << 20).map(|env| count(&env)).unwrap();
    }
}
