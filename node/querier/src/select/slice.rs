//! Joins the heads and the chunks of a range of streams, and adds them to a batch.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use grapevine_storage::head::{Head, Snapshot as HeadBlocks};
use grapevine_storage::index::{BlockRecord, ChunkWalk, IndexError, PackId, PackRecord, Snapshot, StreamRef};
use grapevine_storage::stream::StreamId;

use super::streams::SelectedStreams;
use super::{Search, Selection};
use crate::scan::Span;
use crate::scan::stream_parts::{PackedChunk, StreamParts};

/// The memory of a selected chunk or head block, including that of its scan task.
const PART_BYTES: usize = 400;
pub(super) const LAST_ID: StreamId = StreamId(u128::MAX);

/// Reads the chunks of streams in the order of their IDs.
pub(super) struct Chunks<'t> {
    day: &'t Snapshot<'t>,
    walk: ChunkWalk<'t>,
    packs: BTreeMap<PackId, Option<Arc<PackRecord>>>,
    /// Those of the current stream.
    parts: StreamParts,
}

impl<'t> Chunks<'t> {
    pub(super) fn new(day: &'t Snapshot<'t>, walk: ChunkWalk<'t>) -> Self {
        Chunks { day, walk, packs: BTreeMap::new(), parts: StreamParts::default() }
    }

    fn of(&mut self, id: StreamId) -> Result<&mut StreamParts, IndexError> {
        self.parts.packed.clear();

        for chunk in self.walk.of(id)? {
            let record = match self.packs.entry(chunk.pack) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => place.insert(self.day.pack(chunk.pack)?.map(Arc::new)),
            };
            if let Some(record) = record.clone() {
                self.parts.packed.push(PackedChunk { pack: chunk.pack, chunk, record });
            }
        }
        Ok(&mut self.parts)
    }
}

/// The next streams of a day.
pub(super) struct Slice<'s> {
    pub(super) search: &'s Search,
    pub(super) streams: &'s mut SelectedStreams,
    pub(super) span: Span,
    pub(super) into: &'s mut Selection,
    /// The highest ID that it covers.
    pub(super) last: StreamId,
    /// The heads that are in no task yet, sorted by ID.
    pub(super) heads: VecDeque<(StreamId, HeadBlocks)>,
    pub(super) bytes: usize,
}

impl Slice<'_> {
    /// Copies sorted heads, and ends the slice where they take too much memory.
    pub(super) fn copy_heads(&mut self, heads: &[Arc<Head>]) {
        for head in heads {
            let blocks: HeadBlocks = head.snapshot(self.span.first, self.span.last);
            if blocks.sealed.is_empty() && blocks.open.is_empty() {
                continue;
            }
            if !self.streams.contains(head.id) {
                self.streams.add(self.search, head.id, head.labels.clone());
            }

            let open = blocks.open.iter().map(|block| PART_BYTES + block.text_bytes() + 16 * block.entries());
            self.bytes += PART_BYTES * blocks.sealed.len() + open.sum::<usize>();
            self.heads.push_back((head.id, blocks));
            if self.bytes >= self.search.bytes_max / 2 {
                self.last = head.id;
                break;
            }
        }
    }

    /// Adds a stream whose labels are known, unless the slice has ended before it.
    pub(super) fn add_known(&mut self, id: StreamId, chunks: &mut Chunks<'_>) -> Result<(), IndexError> {
        if id <= self.last {
            self.add_parts(id, chunks.of(id)?);
        }
        Ok(())
    }

    /// The same for any other stream, which has no head.
    pub(super) fn add_new(
        &mut self,
        stream: StreamRef<'_>,
        chunks: &mut Chunks<'_>,
    ) -> Result<(), IndexError> {
        let id: StreamId = stream.id;
        if id > self.last || !self.search.selects_indexed(&stream, &self.streams.allowed) {
            return Ok(());
        }

        let parts: &mut StreamParts = chunks.of(id)?;
        if !parts.is_empty() && !self.streams.offer(self.search, (&stream, parts), self.into) {
            self.streams.add(self.search, id, stream.into_record().labels);
            self.add_parts(id, parts);
        }
        Ok(())
    }

    /// Adds the heads that are left if the day has no readable index.
    pub(super) fn add_remaining_heads(&mut self) {
        while let Some(id) = self.heads.front().map(|head| head.0).filter(|id| *id <= self.last) {
            self.add_parts(id, &mut StreamParts::default());
        }
    }

    fn add_parts(&mut self, id: StreamId, parts: &mut StreamParts) {
        let blocks: usize = parts.packed.iter().map(|own| own.chunk.blocks.len()).sum();
        self.bytes += parts.packed.len() * PART_BYTES + blocks * size_of::<BlockRecord>();
        if self.bytes >= self.search.bytes_max {
            self.last = id;
        }

        if let Some((_, blocks)) = self.heads.pop_front_if(|head| head.0 == id) {
            parts.sealed = blocks.sealed;
            parts.open = blocks.open;
        }
        if !parts.is_empty() {
            self.streams.add_tasks(self.search, (id, parts), self.span, self.into);
        }
    }
}
