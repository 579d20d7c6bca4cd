//! Finds the *bundle* of a block: its columns that were built in the background, which share one file for each pack.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::lock;
use grapevine_logql::reservation::Reservation;
use grapevine_storage::columns::{ColumnKey, StripeReader, StripedChunk};
use grapevine_storage::index::PackId;

use super::cache::{ColumnCache, has_bundles};
use super::records::{BUNDLES, Records, find};
use crate::scan::scan_task::ScanTask;

/// The bundle of one block.
#[derive(Clone, Debug)]
pub(super) enum Bundle {
    /// Each column is read when it is needed.
    Stored {
        chunk: StripedChunk,
        block: usize,
    },
    Unflushed(Arc<Records>),
}

impl Bundle {
    pub(super) fn has(&self, key: ColumnKey) -> bool {
        match self {
            Bundle::Stored { chunk, block } => chunk.has(*block, key),
            Bundle::Unflushed(records) => records.iter().any(|(own, _)| *own == key),
        }
    }

    pub(super) fn get(&self, key: ColumnKey) -> Option<Bytes> {
        match self {
            Bundle::Stored { chunk, block } => chunk.get(*block, key),
            Bundle::Unflushed(records) => find(records, key),
        }
    }
}

/// The file of the pack that a query has read last. Its workers share it, because they take adjacent tasks.
#[derive(Debug, Default)]
pub(super) struct Bundles(Mutex<Option<OpenBundles>>);

#[derive(Debug)]
struct OpenBundles {
    pack: PackId,
    reader: Option<StripeReader>,
    /// The memory for reading ahead, from the first time that it was useful. It is empty if the query had none left.
    memory: Option<Reservation>,
}

impl Bundles {
    /// The bundle of each block of a task, if they were built.
    pub(super) fn of(&self, cache: &ColumnCache, task: &ScanTask) -> Option<Vec<Bundle>> {
        let (packed, blocks) = task.chunk_blocks().filter(|(chunk, _)| has_bundles(chunk))?;
        let mut open = lock(&self.0);

        open.take_if(|open| open.pack != packed.pack);
        let OpenBundles { reader, memory, .. } = open.get_or_insert_with(|| OpenBundles {
            pack: packed.pack,
            reader: cache
                .store_of(packed)
                .and_then(|store| StripeReader::open(&store, packed.pack, *BUNDLES)),
            memory: None,
        });
        let reader = reader.as_mut()?;

        let mut chunk = reader.chunk(packed.chunk.number)?;
        let reserve = || budget::reserve(reader.read_ahead_bytes()).unwrap_or_default();
        if reader.is_sequential() && memory.get_or_insert_with(reserve).bytes() > 0 {
            chunk = chunk.read_ahead();
        }
        Some(blocks.map(|block| Bundle::Stored { chunk: chunk.clone(), block }).collect())
    }
}
