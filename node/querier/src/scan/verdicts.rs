//! Remembers whether delete requests hide any line of chunks.
//!
//! A verdict cannot become stale: a pack's ID is the hash of its content, and a changed request is compiled with a new ID.

use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_storage::index::PackId;

use super::lru::Cache;
use super::stream_parts::PackedChunk;

/// The number of verdicts, which take about 8 MB.
const VERDICTS_MAX: usize = 1 << 17;

/// The ID of a deletion, a pack, and the number of a chunk in it.
type Key = (u64, PackId, u32);

/// Whether deletions spare chunks.
#[derive(Debug)]
pub(crate) struct Verdicts(Mutex<Cache<Key, bool>>);

impl Default for Verdicts {
    fn default() -> Self {
        Verdicts(Mutex::new(Cache::new(VERDICTS_MAX)))
    }
}

impl Verdicts {
    /// Whether a chunk is known to have no line that the deletion hides.
    pub(crate) fn spares(&self, deletion: &Deletion, chunk: &PackedChunk) -> bool {
        !deletion.overlaps(chunk.chunk.first_ts, chunk.chunk.last_ts)
            || self.get(deletion, chunk) == Some(true)
    }

    pub(super) fn get(&self, deletion: &Deletion, chunk: &PackedChunk) -> Option<bool> {
        lock(&self.0).get(&key(deletion, chunk))
    }

    pub(super) fn put(&self, deletion: &Deletion, chunk: &PackedChunk, is_spared: bool) {
        lock(&self.0).put(key(deletion, chunk), is_spared, 1);
    }
}

fn key(deletion: &Deletion, chunk: &PackedChunk) -> Key {
    (deletion.id(), chunk.pack, chunk.chunk.number)
}
