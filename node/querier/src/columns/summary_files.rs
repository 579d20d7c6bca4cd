//! Keeps the files of summaries that one worker reads. The streams of a day alternate between its packs, so several files are
//! in use at once.

use std::sync::Arc;

use grapevine_base::runtime::budget;
use grapevine_logql::reservation::Reservation;
use grapevine_storage::columns::{ColumnFile, ColumnKey, load_whole};
use grapevine_storage::index::PackId;

use super::cache::{ColumnCache, RECORD_OVERHEAD};
use crate::scan::lru::Cache;
use crate::scan::stream_parts::PackedChunk;

/// The memory for files at first, and for a query of many streams.
const SMALL_BYTES: usize = 2 << 20;
const LARGE_BYTES: usize = 16 << 20;
/// A file is read whole if so many fit in that memory. A larger one stays open, and is read in parts.
const FILES_MIN: usize = 4;
/// After so many reads of parts, the query counts as one of many streams.
const PARTS_MAX: usize = 256;

/// A file, and whether it was read whole.
type OpenFile = (Arc<ColumnFile>, bool);

#[derive(Debug)]
pub(super) struct SummaryFiles {
    files: Cache<(PackId, u128), Option<OpenFile>>,
    bytes: usize,
    large_bytes: usize,
    parts: usize,
    /// It covers the files of a query of many streams.
    memory: Reservation,
}

impl SummaryFiles {
    /// `spare_bytes` is what the worker may use to be faster.
    pub(super) fn new(spare_bytes: usize) -> Self {
        SummaryFiles {
            files: Cache::new(SMALL_BYTES),
            bytes: SMALL_BYTES,
            large_bytes: spare_bytes.min(LARGE_BYTES),
            parts: 0,
            memory: Reservation::default(),
        }
    }

    /// The file with a key for the pack of a chunk, if it exists.
    pub(super) fn of(
        &mut self,
        cache: &ColumnCache,
        chunk: &PackedChunk,
        key: ColumnKey,
    ) -> Option<Arc<ColumnFile>> {
        if self.parts == PARTS_MAX
            && self.large_bytes > self.bytes
            && let Ok(memory) = budget::reserve(self.large_bytes)
        {
            (self.files, self.bytes, self.memory) = (Cache::new(self.large_bytes), self.large_bytes, memory);
        }

        let (file, is_whole) =
            self.files.get(&(chunk.pack, key.0)).unwrap_or_else(|| self.open(cache, chunk, key))?;
        self.parts += usize::from(!is_whole);
        Some(file)
    }

    fn open(&mut self, cache: &ColumnCache, chunk: &PackedChunk, key: ColumnKey) -> Option<OpenFile> {
        let bytes_max: usize = self.bytes / FILES_MIN;
        let mut file: Option<ColumnFile> =
            cache.store_of(chunk).and_then(|store| store.open(chunk.pack, key));
        let loaded: Option<usize> = file.as_mut().and_then(|file| load_whole(file, bytes_max as u64));

        // The weight of an open file limits their number.
        let bytes: usize = RECORD_OVERHEAD + file.as_ref().map_or(0, |_| loaded.unwrap_or(bytes_max));
        let file = file.map(|file| (Arc::new(file), loaded.is_some()));
        self.files.put((chunk.pack, key.0), file.clone(), bytes);
        file
    }
}
