//! The column cache of a node: where the columns of a pack are stored, and how much disk space is left for them.
//!
//! Queries add columns while there is room. The compactor deletes old ones and measures the room again; see
//! `compactor/column_eviction`.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use grapevine_base::runtime::exec::lock;
use grapevine_storage::columns::{ColumnKey, ColumnStore, StoredColumn};
use grapevine_storage::index::{Day, Index, PackId};

use super::records::{ERROR_SUMMARY, Records, SUMMARY, TABLE};
use super::report::RowReason;
use crate::scan::lru::Cache;
use crate::scan::packs::Packs;
use crate::scan::scan_task::ScanTask;
use crate::scan::stream_parts::PackedChunk;

/// A chunk with less data is parsed about as fast as its columns and cached results are looked up.
const CHUNK_BYTES_MIN: injected::Limit<u64> =
    injected::Limit { real: if cfg!(test) { 0 } else { 2 << 10 }, simulated: 0 };

/// If the chunks of a pack average this size, its small ones add little work, and a query that parsed them would first have to
/// prepare the log formats.
const AVERAGE_CHUNK_BYTES_MIN: u64 = 32 << 10;

/// In a pack with this much text, small chunks get columns too, or every query would parse the low-volume streams.
const PREBUILT_PACK_BYTES_MIN: u64 = 64 << 10;

/// The limits of a low-volume chunk. Larger ones would save little in a table, and take long to parse where that does not
/// suffice.
const LOW_VOLUME_LINES_MAX: injected::Limit<u64> = injected::Limit { real: 512, simulated: 8 };
const LOW_VOLUME_BYTES_MAX: u64 = 64 << 10;
/// A pack with fewer chunks has no table, which would only add a file.
const TABLE_CHUNKS_MIN: injected::Limit<u32> = injected::Limit { real: 16, simulated: 2 };

/// The memory for the columns of unflushed blocks.
const UNFLUSHED_BYTES_MAX: usize = 32 << 20;
/// The memory of a cached record besides its bytes.
pub(super) const RECORD_OVERHEAD: usize = 160;
/// The number of packs that queries can request between two rounds of the background work.
const REQUESTED_MAX: usize = 1024;

/// Whether it pays to cache anything that is derived from a chunk.
pub(crate) fn is_worth_caching(chunk: &PackedChunk) -> bool {
    (CHUNK_BYTES_MIN.get()..).contains(&(chunk.chunk.text_bytes + chunk.chunk.columns.length))
        || chunk.record.text_bytes >= AVERAGE_CHUNK_BYTES_MIN * u64::from(chunk.record.chunks)
}

/// The same for its bundles and its summaries, which share their files with those of the other chunks.
pub(super) fn is_worth_prebuilding(chunk: &PackedChunk) -> bool {
    is_worth_caching(chunk) || chunk.record.text_bytes >= PREBUILT_PACK_BYTES_MIN
}

/// Whether a chunk belongs in the [table](super::tables) of its pack.
pub(super) fn is_low_volume(packed: &PackedChunk) -> bool {
    let PackedChunk { chunk, record, .. } = packed;

    matches!(chunk.blocks[..], [only] if u64::from(only.entries) <= LOW_VOLUME_LINES_MAX.get())
        && chunk.text_bytes + chunk.columns.length <= LOW_VOLUME_BYTES_MAX
        && record.chunks >= TABLE_CHUNKS_MIN.get()
        && is_worth_prebuilding(packed)
}

/// Whether a chunk gets bundles and summaries of levels of its own.
pub(super) fn has_bundles(chunk: &PackedChunk) -> bool {
    is_worth_prebuilding(chunk) && !is_low_volume(chunk)
}

/// Whether a file has the summaries or the table of a pack. Each chart of a long time range needs them.
pub fn is_summary(file: &StoredColumn) -> bool {
    [*SUMMARY, *ERROR_SUMMARY, *TABLE].into_iter().any(|key| file.has_key(key))
}

pub(super) fn memory_bytes(records: &[(ColumnKey, Bytes)]) -> usize {
    RECORD_OVERHEAD + records.iter().map(|(_, record)| RECORD_OVERHEAD / 2 + record.len()).sum::<usize>()
}

/// The columns of all days.
#[derive(Debug)]
pub struct ColumnCache {
    index: Arc<Index>,
    /// The bytes that may still be written.
    room: AtomicU64,
    /// Held while a file is extended.
    writing: Mutex<()>,
    /// The records of blocks that have not been flushed, by the hash of the block and the key of the column or the bundle.
    unflushed: Mutex<Cache<(u128, u128), Arc<Records>>>,
    pub(super) unflushed_bytes_max: usize,
    /// The packs in which queries had to extract fields.
    requested: Mutex<BTreeSet<PackId>>,
}

impl ColumnCache {
    /// Creates a cache that stores nothing until it [gets room](Self::set_room).
    pub(crate) fn new(index: Arc<Index>, memory_bytes: usize) -> Self {
        ColumnCache {
            index,
            room: AtomicU64::new(0),
            writing: Mutex::default(),
            unflushed: Mutex::new(Cache::new(memory_bytes.min(UNFLUSHED_BYTES_MAX))),
            unflushed_bytes_max: memory_bytes.min(UNFLUSHED_BYTES_MAX),
            requested: Mutex::default(),
        }
    }

    /// Sets the number of bytes that may be added.
    pub fn set_room(&self, bytes: u64) {
        self.room.store(bytes, Ordering::Relaxed);
    }

    /// One record or the bundle of an unflushed block.
    pub(super) fn of_unflushed(&self, block: u128, key: ColumnKey) -> Option<Arc<Records>> {
        lock(&self.unflushed).get(&(block, key.0))
    }

    pub(super) fn put_unflushed(
        &self,
        block: u128,
        key: ColumnKey,
        records: &[(ColumnKey, Bytes)],
    ) -> Arc<Records> {
        // The buffer of a record can be larger than the record.
        let copies: Arc<Records> =
            Arc::new(records.iter().map(|(key, record)| (*key, Bytes::copy_from_slice(record))).collect());

        lock(&self.unflushed).put((block, key.0), copies.clone(), memory_bytes(records));
        copies
    }

    /// Has the common columns of a task's pack built in the background, unless that needs a download, which costs money.
    pub(super) fn request(&self, packs: &Packs, task: &ScanTask) {
        if let Some(chunk) = task.chunk().filter(|chunk| !is_low_volume(chunk)) {
            self.request_pack_of(packs, chunk);
        }
    }

    /// The same for a chunk that lacks its summaries, or its place in the table.
    pub(super) fn request_pack_of(&self, packs: &Packs, chunk: &PackedChunk) {
        let is_wanted =
            is_worth_prebuilding(chunk) && self.has_room() && !packs.is_remote_from(chunk.chunk.first_ts);
        let mut requested = lock(&self.requested);

        if is_wanted && requested.len() < REQUESTED_MAX {
            requested.insert(chunk.pack);
        }
    }

    /// Removes and returns the packs in which queries had to extract fields.
    pub fn take_requested(&self) -> BTreeSet<PackId> {
        std::mem::take(&mut lock(&self.requested))
    }

    /// Checks whether new columns of a task would be stored.
    pub(super) fn accepts(&self, task: &ScanTask) -> Result<(), RowReason> {
        match task.chunk() {
            Some(chunk) if !is_worth_caching(chunk) => Err(RowReason::SmallChunk),
            Some(_) if !self.has_room() => Err(RowReason::NoSpace),
            _ => Ok(()),
        }
    }

    /// Whether new bundles and summaries of a task would be stored.
    pub(super) fn accepts_prebuilt(&self, task: &ScanTask) -> bool {
        task.chunk().is_none_or(|chunk| is_worth_prebuilding(chunk) && self.has_room())
    }

    fn has_room(&self) -> bool {
        self.room.load(Ordering::Relaxed) > 0
    }

    /// The column files of a chunk's day, unless the day has been deleted.
    pub(super) fn store_of(&self, chunk: &PackedChunk) -> Option<ColumnStore> {
        Some(self.index.day(Day::of(chunk.chunk.first_ts)).ok()??.columns().clone())
    }

    /// Stores the record of one column for a block of a chunk. After a failure, nothing is stored
    /// until the compactor has measured the room again.
    pub(super) fn write(
        &self,
        store: &ColumnStore,
        (chunk, block): (&PackedChunk, usize),
        key: ColumnKey,
        record: &Bytes,
    ) {
        let _writing = lock(&self.writing);
        let file = store.create(chunk.pack, key);
        let written = file.and_then(|file| {
            file.write(chunk.record.chunks, chunk.chunk.number, block, std::slice::from_ref(record))
        });
        self.count_written(chunk.pack, written);
    }

    /// Extends the file of a pack's bundles or its table, with the same handling of failures.
    pub(super) fn write_bundles(&self, pack: PackId, write: impl FnOnce() -> io::Result<u64>) {
        let _writing = lock(&self.writing);

        self.count_written(pack, write());
    }

    fn count_written(&self, pack: PackId, written: io::Result<u64>) {
        let used = written.unwrap_or_else(|error| {
            tracing::info!(%pack, %error, "failed to cache a column; queries parse the lines instead");
            u64::MAX
        });
        self.set_room(self.room.load(Ordering::Relaxed).saturating_sub(used));
    }
}
