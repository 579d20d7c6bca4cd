//! The stored data of the streams that a query has selected.

use std::sync::Arc;

use grapevine_storage::index::{ChunkRecord, PackId, PackRecord};
use grapevine_storage::pack::{BlockText, SealedBlock};

/// A chunk and its pack.
#[derive(Clone, Debug)]
pub struct PackedChunk {
    /// The chunk.
    pub chunk: ChunkRecord,
    /// The ID of the pack.
    pub pack: PackId,
    /// The index record of the pack.
    pub record: Arc<PackRecord>,
}

/// The selected data of one stream on one day.
#[derive(Debug, Default)]
pub(crate) struct StreamParts {
    /// Sealed blocks of its head, in order of arrival.
    pub(crate) sealed: Vec<SealedBlock>,
    /// The uncompressed blocks of its head, each sorted by time and without duplicates.
    pub(crate) open: Vec<BlockText>,
    /// Its chunks in packs, sorted by first timestamp.
    pub(crate) packed: Vec<PackedChunk>,
}

impl StreamParts {
    pub(crate) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.is_empty() && self.packed.is_empty()
    }

    /// Whether it has no head, and no line can be in two chunks.
    pub(crate) fn has_only_disjoint_chunks(&self) -> bool {
        self.sealed.is_empty()
            && self.open.is_empty()
            && self.packed.is_sorted_by(|one, next| one.chunk.last_ts < next.chunk.first_ts)
    }
}
