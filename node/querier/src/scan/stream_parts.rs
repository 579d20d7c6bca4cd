//! The stored data of the streams that a query has selected.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_ingest::deletes::matcher::Deletion;
use grapevine_storage::index::{ChunkRecord, PackId, PackRecord};
use grapevine_storage::pack::{BlockText, SealedBlock};
use grapevine_storage::stream::{Labels, StreamId};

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

/// The selected data of one stream.
#[derive(Clone, Debug)]
pub struct StreamParts {
    /// Its labels.
    pub labels: Labels,
    /// Sealed blocks of its heads, in order of arrival.
    pub sealed: Vec<SealedBlock>,
    /// The uncompressed blocks of its heads, each sorted by time and without duplicates.
    pub open: Vec<BlockText>,
    /// Its chunks in packs.
    pub packed: Vec<PackedChunk>,
    /// The delete requests that hide some of its entries.
    pub deletions: Vec<Arc<Deletion>>,
    /// The first and last timestamps of its chunks in damaged packs.
    pub damaged: Vec<(i64, i64)>,
}

impl StreamParts {
    /// Records which of the delete requests apply to this stream.
    pub fn hide(&mut self, deletions: &[Arc<Deletion>]) {
        let own = deletions.iter().filter(|deletion| deletion.selects(&self.labels));
        self.deletions.extend(own.cloned());
    }
}

/// Streams by id.
pub type Selection = BTreeMap<StreamId, StreamParts>;
