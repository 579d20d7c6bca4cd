//! Keeps the files of summaries that one worker reads. Overlapping chunks alternate between packs, so several are in use at once.

use std::sync::Arc;

use grapevine_storage::columns::{ColumnFile, ColumnKey, load_whole};
use grapevine_storage::index::PackId;

use super::cache::{ColumnCache, RECORD_OVERHEAD};
use crate::scan::lru::Cache;
use crate::scan::stream_parts::PackedChunk;

/// The memory for all files.
const BYTES_MAX: usize = 2 << 20;
/// A file of this size is read whole. A larger one stays open, and is read in parts.
const FILE_BYTES_MAX: usize = BYTES_MAX / 4;

#[derive(Debug)]
pub(super) struct SummaryFiles(Cache<(PackId, u128), Option<Arc<ColumnFile>>>);

impl Default for SummaryFiles {
    fn default() -> Self {
        SummaryFiles(Cache::new(BYTES_MAX))
    }
}

impl SummaryFiles {
    /// The file with a key for the pack of a chunk, if it exists.
    pub(super) fn of(
        &mut self,
        cache: &ColumnCache,
        chunk: &PackedChunk,
        key: ColumnKey,
    ) -> Option<Arc<ColumnFile>> {
        self.0.get(&(chunk.pack, key.0)).unwrap_or_else(|| self.open(cache, chunk, key))
    }

    fn open(&mut self, cache: &ColumnCache, chunk: &PackedChunk, key: ColumnKey) -> Option<Arc<ColumnFile>> {
        let mut file: Option<ColumnFile> =
            cache.store_of(chunk).and_then(|store| store.open(chunk.pack, key));

        // The weight of an open file limits their number.
        let bytes: usize =
            file.as_mut().map_or(0, |file| load_whole(file, FILE_BYTES_MAX as u64).unwrap_or(FILE_BYTES_MAX));
        let file: Option<Arc<ColumnFile>> = file.map(Arc::new);

        self.0.put((chunk.pack, key.0), file.clone(), RECORD_OVERHEAD + bytes);
        file
    }
}
