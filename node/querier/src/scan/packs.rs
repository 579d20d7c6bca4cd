//! Reads packs for queries from the spool, a local directory or an object store.
//!
//! The scanning thread reads local files directly. Remote data is fetched beforehand, in as few requests as
//! possible, so that no scanning thread waits for the network. Bloom filters and open files are kept in
//! bounded caches.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::ingester::damage::Damage;
use grapevine_ingest::ingester::damage::replicas::Replicas;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError};
use grapevine_storage::index::{Day, PackId, PackRecord};
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::reader::FixedFile;
use grapevine_storage::pack::{ChunkEntry, PackError, PackReader, ReadAt, SealedBlock};
use grapevine_storage::skip_index::BloomFilter;

use super::lru::Cache;
use super::read_cache::ReadCache;
use super::replica_fallback::Fallback;
use super::stream_parts::PackedChunk;
use super::verdicts::Verdicts;

/// The size of the Bloom filter cache, which covers about 400 MB of packs. A miss costs a read of about 15 KB.
const FILTER_CACHE_BYTES: usize = 32 << 20;
/// The maximum number of open packs. Each holds a file descriptor until [`Packs::close_all`].
const FILES_MAX: usize = 48;

/// Reads packs from the spool or the chunk store.
#[derive(Debug)]
pub struct Packs {
    store: ChunkStore,
    spool: Spool,
    files: Mutex<Cache<PackId, Arc<PackFile>>>,
    filters: Mutex<Cache<(PackId, u32), Option<BloomFilter>>>,
    damage: Arc<Damage>,
    /// `None` on a single node.
    fallback: Option<Fallback>,
    read_cache: Option<Arc<ReadCache>>,
    pub(crate) verdicts: Verdicts,
}

/// The source from which a chunk is read.
#[derive(Clone, Debug)]
pub enum ChunkSource {
    /// A file on a local or network file system.
    File(Arc<PackFile>),
    /// Ranges of an object that were fetched in advance. Only those ranges can be read.
    Fetched(Arc<Fetched>),
}

/// An open pack file. On NFS the handle becomes stale when another node replaces the object, and the file is
/// then reopened.
#[derive(Debug)]
pub struct PackFile {
    path: PathBuf,
    open: Mutex<Arc<FixedFile>>,
}

impl PackFile {
    fn open(path: PathBuf) -> io::Result<Self> {
        let open = Mutex::new(Arc::new(FixedFile::new(File::open(&path)?)?));
        Ok(PackFile { path, open })
    }

    fn read<T>(&self, read: impl Fn(&FixedFile) -> io::Result<T>) -> io::Result<T> {
        let open = lock(&self.open).clone();
        match read(&open) {
            Err(error) if error.raw_os_error() == Some(libc::ESTALE) => {
                let anew = Arc::new(FixedFile::new(File::open(&self.path)?)?);
                *lock(&self.open) = anew.clone();
                read(&anew)
            }
            answer => answer,
        }
    }
}

impl ReadAt for PackFile {
    fn length(&self) -> io::Result<u64> {
        self.read(FixedFile::length)
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.read(|file| ReadAt::read_at(file, offset, length))
    }
}

/// Fetched ranges of an object.
#[derive(Debug)]
pub struct Fetched {
    bytes: u64,
    parts: Vec<(u64, Bytes)>,
}

impl ReadAt for ChunkSource {
    fn length(&self) -> io::Result<u64> {
        match self {
            ChunkSource::File(file) => file.length(),
            ChunkSource::Fetched(fetched) => Ok(fetched.bytes),
        }
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let fetched = match self {
            ChunkSource::File(file) => return file.read_at(offset, length),
            ChunkSource::Fetched(fetched) => fetched,
        };
        let within = |(start, part): &(u64, Bytes)| {
            let from = usize::try_from(offset.checked_sub(*start)?).ok()?;
            (from.checked_add(length)? <= part.len()).then(|| part.slice(from..from + length))
        };
        fetched.parts.iter().find_map(within).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// The part of a chunk to fetch.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// The range of blocks.
    pub blocks: Range<usize>,
    /// Whether to fetch the text as well as the timestamps.
    pub text: bool,
}

impl Packs {
    /// Creates a reader for a chunk store and a spool.
    pub fn new(store: ChunkStore, spool: Spool) -> Self {
        let (files, filters) = (Cache::new(FILES_MAX), Cache::new(FILTER_CACHE_BYTES));
        Packs {
            store,
            spool,
            files: Mutex::new(files),
            filters: Mutex::new(filters),
            damage: Arc::default(),
            fallback: None,
            verdicts: Verdicts::default(),
            read_cache: None,
        }
    }

    /// Reports unreadable packs to a node's registry, and reads them from `replicas` until they are repaired.
    pub fn with_damage(self, damage: Arc<Damage>, replicas: Option<Arc<dyn Replicas>>, exec: Exec) -> Self {
        let fallback = replicas.map(|replicas| Fallback::new(damage.clone(), replicas, exec));
        Packs { damage, fallback, ..self }
    }

    /// Caches remote data on the local disk.
    pub fn with_read_cache(self, cache: ReadCache) -> Self {
        Packs { read_cache: Some(Arc::new(cache)), ..self }
    }

    /// The read cache, if there is one.
    pub fn read_cache(&self) -> Option<Arc<ReadCache>> {
        self.read_cache.clone()
    }

    /// Closes the file of a pack that was deleted, which frees its disk space.
    pub fn close(&self, pack: PackId) {
        lock(&self.files).remove(&pack);
    }

    /// Closes all files that no query is reading. A deleted file keeps its disk space for as long as it is open, and any
    /// worker or node may have deleted one. It blocks.
    pub fn close_all(&self) {
        let files = lock(&self.files).take();

        // Freeing a large file takes time, so the lock is released first.
        drop(files);
    }

    /// Like [`Self::is_remote`], for packs from this timestamp on.
    pub(crate) fn is_remote_from(&self, first: i64) -> bool {
        !self.store.has_local_files() || self.has_fallback() || self.store.may_be_in_tier(Day::of(first))
    }

    /// Whether the chunk store is a bucket or a network share.
    pub(crate) fn has_remote_store(&self) -> bool {
        !self.store.has_local_files()
    }

    /// Whether some packs are currently read from other nodes.
    pub(crate) fn has_fallback(&self) -> bool {
        self.fallback.as_ref().is_some_and(Fallback::is_active)
    }

    /// Whether [`Self::fetch`] must be called before the chunk is read.
    pub(crate) fn needs_fetch(&self, chunk: &PackedChunk) -> bool {
        self.fallback_for(chunk).is_some() || (self.is_remote() && self.local(chunk).is_none())
    }

    fn fallback_for(&self, chunk: &PackedChunk) -> Option<&Fallback> {
        self.fallback.as_ref().filter(|fallback| fallback.covers(&chunk.record.object_key))
    }

    /// The registry that unreadable packs are reported to.
    pub(crate) fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Reports that a query could not read a chunk. The pack's file is closed, because it may be replaced.
    pub(crate) fn on_failure(&self, chunk: &PackedChunk) {
        self.damage.on_query_failure(&chunk.record.object_key);
        lock(&self.files).remove(&chunk.pack);
        self.read_cache.iter().for_each(|cache| cache.discard(chunk));
        self.fallback.iter().for_each(|fallback| fallback.add(&chunk.record.object_key));
    }

    /// Limits the filter cache to `bytes`, if that is less than its usual size.
    pub fn with_filter_cache(self, bytes: usize) -> Self {
        Packs { filters: Mutex::new(Cache::new(bytes.min(FILTER_CACHE_BYTES))), ..self }
    }

    /// Opens the chunk's pack if it is available as a file. It checks both the spool and a directory chunk store,
    /// regardless of the index, because the pack may have moved.
    pub fn local(&self, chunk: &PackedChunk) -> Option<Arc<PackFile>> {
        if let Some(file) = lock(&self.files).get(&chunk.pack) {
            return Some(file);
        }
        let stored = self.store.local_file(&chunk.record.object_key);
        let paths = [Some(self.spool.path(&chunk.record.object_key)), stored];
        let file = Arc::new(paths.into_iter().flatten().find_map(|path| PackFile::open(path).ok())?);
        if self.damage.is_healthy(&chunk.record.object_key) {
            lock(&self.files).put(chunk.pack, file.clone(), 1);
        }
        Some(file)
    }

    /// Whether packs are read over the network, so that [`Self::fetch`] must be called before a chunk is read.
    pub fn is_remote(&self) -> bool {
        !self.store.has_local_files() || self.has_fallback() || !self.store.tiers().is_empty()
    }

    /// Fetches parts of chunks of one pack concurrently, in as few requests as possible.
    ///
    /// # Errors
    /// The chunk store's error, as text.
    #[compile_once]
    pub async fn fetch(&self, wanted: &[(&PackedChunk, Wanted)]) -> Result<Vec<ChunkSource>, String> {
        self.fetch_chunks(wanted).await.map_err(|error| with_source(&error))
    }

    /// Like [`Self::fetch`], with the store's error.
    pub(crate) async fn fetch_chunks(
        &self,
        wanted: &[(&PackedChunk, Wanted)],
    ) -> Result<Vec<ChunkSource>, StoreError> {
        let ranges = |(chunk, wanted): &(&PackedChunk, Wanted)| {
            let entry = chunk.chunk.entry();
            let mut ranges = Vec::new();
            ranges.extend(chunk.record.footer().columns().file_range_of(entry.columns));
            if wanted.text {
                let start = entry.block_range(wanted.blocks.start).map(|range| range.start);
                let end = entry.block_range(wanted.blocks.end.saturating_sub(1)).map(|range| range.end);
                ranges.extend(start.zip(end).map(|(start, end)| start..end));
            }
            ranges
        };
        let Some((chunk, _)) = wanted.first() else { return Ok(Vec::new()) };
        let ranges: Vec<Vec<Range<u64>>> = wanted.iter().map(ranges).collect();
        let mut sources = vec![None; wanted.len()];
        if let Some(fallback) = self.fallback_for(chunk) {
            sources = Box::pin(fallback.read(wanted, &ranges)).await;
            let local = self.local(chunk).map(ChunkSource::File);
            sources.iter_mut().filter(|source| source.is_none()).for_each(|source| source.clone_from(&local));
            if sources.iter().all(Option::is_some) {
                return Ok(sources.into_iter().flatten().collect());
            }
        }

        let stored = match (self.fetch_ranges(chunk, ranges.clone()).await, &self.fallback) {
            // The object is missing or too short. Other errors concern the store, which no repair can help.
            (Err(error), _) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => {
                self.on_failure(chunk);
                return Err(error);
            }
            (Err(error), Some(fallback)) if !error.is_archived() => {
                Box::pin(fallback.read_in_outage(wanted, &ranges)).await.ok_or(error)?
            }
            (stored, _) => stored?,
        };
        Ok(sources.into_iter().zip(stored).map(|(source, stored)| source.unwrap_or(stored)).collect())
    }

    /// Whether a chunk's Bloom filter is cached, or the chunk has none.
    pub(crate) fn knows_filter(&self, chunk: &PackedChunk) -> bool {
        chunk.chunk.filter.length == 0 || lock(&self.filters).get(&(chunk.pack, chunk.chunk.number)).is_some()
    }

    /// Fetches the Bloom filters of chunks of one pack, except the cached ones.
    ///
    /// # Errors
    /// The chunk store's error, as text.
    #[compile_once]
    pub(crate) async fn fetch_filters(
        &self,
        chunks: &[&PackedChunk],
    ) -> Result<Vec<Option<ChunkSource>>, String> {
        let range = |chunk: &&PackedChunk| {
            let range = chunk.chunk.entry().filter.filter(|_| !self.knows_filter(chunk));
            range.and_then(|range| chunk.record.footer().filters().file_range_of(range)).into_iter().collect()
        };
        let ranges: Vec<Vec<Range<u64>>> = chunks.iter().map(range).collect();
        let is_remote = |chunk: &&PackedChunk| {
            !self.store.has_local_files() || !self.store.tiers().is_empty() && self.local(chunk).is_none()
        };
        let is_needed =
            chunks.first().is_some_and(is_remote) && ranges.iter().any(|ranges| !ranges.is_empty());
        let Some(chunk) = chunks.first().filter(|_| is_needed) else {
            return Ok(vec![None; chunks.len()]);
        };
        let sources = self.fetch_ranges(chunk, ranges.clone()).await.map_err(|error| with_source(&error))?;
        Ok(sources
            .into_iter()
            .zip(ranges)
            .map(|(source, ranges)| (!ranges.is_empty()).then_some(source))
            .collect())
    }

    /// Fetches ranges of a pack, and returns one source for each list of ranges.
    async fn fetch_ranges(
        &self,
        chunk: &PackedChunk,
        ranges: Vec<Vec<Range<u64>>>,
    ) -> Result<Vec<ChunkSource>, StoreError> {
        let (record, all) = (&*chunk.record, ranges.concat());
        let mut parts = match self.read_cache.as_ref().filter(|_| self.damage.is_healthy(&record.object_key))
        {
            Some(cache) => Box::pin(cache.read(&self.store, chunk, &all)).await?,
            None => self.store.get_ranges(&record.object_key, &all).await?,
        }
        .into_iter();
        let source = |ranges: Vec<Range<u64>>| {
            fetched(record, ranges.iter().map(|range| range.start).zip(&mut parts).collect())
        };
        Ok(ranges.into_iter().map(source).collect())
    }

    /// Whether the column of any block of a chunk passes a test, or cannot be read locally.
    pub(crate) fn any_column(&self, chunk: &PackedChunk, test: impl Fn(&Column<'_>) -> bool) -> bool {
        let Some(file) = self.local(chunk) else { return true };
        let Ok((entry, columns)) = columns(chunk, &ChunkSource::File(file)) else { return true };
        (0..entry.blocks.len()).any(|block| {
            let column = entry.column_range(block).and_then(|range| columns.get(range));
            column.and_then(|column| Column::parse(column).ok()).is_none_or(|column| test(&column))
        })
    }

    /// Returns a chunk's Bloom filter, if it has one. `source` is called only on a cache miss.
    ///
    /// # Errors
    /// The filter cannot be read, or is damaged.
    pub(crate) fn filter_from(
        &self,
        chunk: &PackedChunk,
        source: impl FnOnce() -> Option<ChunkSource>,
    ) -> Result<Option<BloomFilter>, PackError> {
        if chunk.chunk.filter.length == 0 {
            return Ok(None);
        }
        let key = (chunk.pack, chunk.chunk.number);
        if let Some(filter) = lock(&self.filters).get(&key) {
            return Ok(filter);
        }
        let Some(source) = source() else { return Ok(None) };
        let reader = PackReader::with_footer(source, chunk.record.footer());
        let filter = reader.filter(&chunk.chunk.entry())?;
        lock(&self.filters).put(key, filter.clone(), chunk.chunk.filter.length as usize);
        Ok(filter)
    }
}

/// Reads blocks of a chunk.
///
/// # Errors
/// The blocks cannot be read, or are damaged.
pub fn blocks(
    chunk: &PackedChunk,
    source: &ChunkSource,
    wanted: Range<usize>,
) -> Result<Vec<SealedBlock>, PackError> {
    PackReader::with_footer(source, chunk.record.footer()).blocks(&chunk.chunk.entry(), wanted)
}

/// Reads the columns of a chunk, with its directory entry, which maps blocks to byte ranges.
///
/// # Errors
/// The columns cannot be read.
pub fn columns(chunk: &PackedChunk, source: &ChunkSource) -> Result<(ChunkEntry, Bytes), PackError> {
    let entry = chunk.chunk.entry();
    let columns = PackReader::with_footer(source, chunk.record.footer()).columns(&entry)?;
    Ok((entry, columns))
}

/// A source that consists of parts of a pack, each with its offset.
pub(crate) fn fetched(record: &PackRecord, parts: Vec<(u64, Bytes)>) -> ChunkSource {
    ChunkSource::Fetched(Arc::new(Fetched { bytes: record.bytes, parts }))
}

pub(crate) fn with_source(error: &StoreError) -> String {
    format!("{error}: {}", error.source)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("a panic with a cache locked ends the process")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::{fs, io};

    use bytes::Bytes;
    use grapevine_storage::pack::ReadAt;

    use super::{ChunkSource, Fetched, PackFile};

    /// An NFS client reports `ESTALE` once another node has renamed a file over the open one.
    #[test]
    fn a_stale_pack_is_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pack");
        fs::write(&path, "abc").unwrap();
        let pack = PackFile::open(path.clone()).unwrap();
        fs::write(dir.path().join("other"), "abcd").unwrap();
        fs::rename(dir.path().join("other"), &path).unwrap();
        assert_eq!(pack.length().unwrap(), 3, "the old file is open still");
        let stale = |length| match length {
            3 => Err(io::Error::from_raw_os_error(libc::ESTALE)),
            length => Ok(length),
        };
        assert_eq!(pack.read(|file| stale(file.length()?)).unwrap(), 4);
        assert_eq!(pack.read_at(1, 3).unwrap(), "bcd");
        fs::remove_file(&path).unwrap();
        let gone = pack.read(|_| Err::<(), _>(io::Error::from_raw_os_error(libc::ESTALE)));
        assert_eq!(gone.unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn only_fetched_ranges_can_be_read() {
        let parts = vec![(10, Bytes::from_static(b"abc")), (20, Bytes::from_static(b"xyz"))];
        let source = ChunkSource::Fetched(Arc::new(Fetched { bytes: 99, parts }));
        assert_eq!(source.read_at(11, 2).unwrap(), "bc");
        assert_eq!(source.read_at(20, 3).unwrap(), "xyz");
        for (offset, length) in [(9, 2), (12, 2), (13, 1), (21, 3), (u64::MAX, 1)] {
            assert!(source.read_at(offset, length).is_err(), "{offset} {length}");
        }
    }
}
