//! The head of one stream and day: acknowledged entries that are not yet in a pack.
//!
//! Entries are appended to an open block. Full blocks are compressed and collected into chunks. A flush takes the
//! chunks, and releases them once they are in a pack. Queries can read every entry at each step, because a block stays
//! visible until the index has it. The chunk under construction has its own lock, so neither pushes nor queries wait
//! for compression.

mod deferred;
mod extent;
mod leaving;
mod origin;
mod state;

use std::sync::{Arc, Mutex, MutexGuard};

use self::deferred::{DeferredFragment, unpack};
pub use self::deferred::{EncodedPush, PushFragment};
pub use self::extent::{BlockExtent, HeadSize};
use self::origin::Origin;
pub use self::origin::{Coverage, Source};
use self::state::State;
use crate::entry::EntryRef;
use crate::pack::limits::BLOCK_TEXT_BYTES;
use crate::pack::text::LOW_VOLUME_TEXT_BYTES;
use crate::pack::{Append, BlockText, ChunkBuilder, SealedBlock, SealedChunk, Sealer};
use crate::push_id::PushId;
use crate::spare::Spare;
use crate::stream::{Labels, StreamId};
use crate::wal::{Mark, SegmentRef};

/// The number of rounds in which deferred fragments are decoded without the head's lock. Each round handles only what
/// arrived during the previous one. The remainder is decoded with the lock held.
const UNLOCKED_ROUNDS: usize = 3;

#[derive(Debug, Default)]
struct FullBlock {
    text: BlockText,
    origin: Origin,
}

/// The text buffers of sealed or released blocks, kept for reuse. They total about 8 MiB, which no limit on heads counts.
static SPARE: Spare = Spare::new(32, 2 * BLOCK_TEXT_BYTES);

impl Drop for FullBlock {
    fn drop(&mut self) {
        let text = self.text.take_text();
        if text.capacity() >= BLOCK_TEXT_BYTES {
            SPARE.give(text);
        }
    }
}

#[derive(Clone, Debug)]
struct KeptChunk {
    chunk: SealedChunk,
    origin: Origin,
}

/// The head of one stream on one day.
#[derive(Debug)]
pub struct Head {
    /// The tenant that owns the stream.
    pub tenant: Arc<str>,
    /// The stream's labels.
    pub labels: Labels,
    /// The stream's ID.
    pub id: StreamId,
    state: Mutex<State>,
    /// The chunk being built. This lock is held while a block is compressed, and is always acquired before `state`.
    building: Mutex<ChunkBuilder>,
    /// Ensures that only one thread decodes deferred fragments. It is always acquired before `state`.
    unpacking: Mutex<()>,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The entry is in the open block.
    Taken,
    /// The entry was appended, and a full block is now waiting to be sealed.
    TakenAndFull,
    /// The entry is too large for any block.
    TooLarge,
}

/// A point-in-time view of a head, for a query.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Sealed blocks, in order of arrival.
    pub sealed: Vec<SealedBlock>,
    /// Uncompressed blocks, in order of arrival. Each one is sorted by time.
    pub open: Vec<BlockText>,
}

/// The chunks that a flush has taken. The flush must either release or restore them.
#[derive(Debug)]
pub struct Flushing {
    /// The chunks, in order of arrival; they may overlap in time.
    pub chunks: Vec<SealedChunk>,
    /// The WAL coverage once the chunks are in a pack.
    pub coverage: Coverage,
    /// The pushes that have no entries left in the head once the chunks are flushed.
    pub covers: Vec<PushId>,
}

impl Head {
    /// An empty head.
    pub fn new(tenant: Arc<str>, labels: Labels, id: StreamId) -> Self {
        let (state, building, unpacking) = (Mutex::default(), Mutex::default(), Mutex::default());
        Head { tenant, labels, id, state, building, unpacking }
    }

    fn building(&self) -> MutexGuard<'_, ChunkBuilder> {
        self.building.lock().expect("a panic while compressing ends the process")
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic while the lock is held aborts the process, so a partial update is never observed.
        self.state.lock().expect("no one panics with a head's lock held")
    }

    /// Starts to append the entries of one push. Returns `None` if the head is retired; the caller must then look up
    /// the stream again. The head stays locked until the last entry is appended, so no flush can run in between.
    pub fn appending<'a>(&'a self, source: Source<'a>) -> Option<Appending<'a>> {
        let state = self.unpacked();
        (!state.retired).then_some(Appending { state, source, through: None })
    }

    /// Adds a push fragment without decoding it. Returns false if the head is retired.
    pub fn park(&self, fragment: PushFragment, source: Source<'_>) -> bool {
        let mut state = self.state();
        if !state.retired {
            state.name(source.push);
            state.deferred.push_back(Arc::new(DeferredFragment::new(fragment, source)));
        }
        !state.retired
    }

    /// Whether the head has deferred fragments.
    pub fn has_parked(&self) -> bool {
        !self.state().deferred.is_empty()
    }

    /// Decodes all deferred fragments into blocks, so that they can be sealed.
    pub fn unpack(&self) {
        drop(self.unpacked());
    }

    /// Decodes all deferred fragments and returns the locked state.
    fn unpacked(&self) -> MutexGuard<'_, State> {
        let state = self.state();
        if !state.has_packed() {
            return state;
        }
        drop(state);
        let _turn = self.unpacking.lock().expect("a panic while unpacking ends the process");
        for _ in 0..UNLOCKED_ROUNDS {
            let state = self.state();
            let (turn, deferred) = (state.parked_turn, state.deferred.clone());
            drop(state);
            let blocks = unpack(&deferred);
            let mut state = self.state();
            if state.parked_turn == turn {
                state.unpark(deferred.len(), blocks);
            }
            if !state.has_packed() {
                return state;
            }
        }
        let mut state = self.state();
        let (deferred, blocks) = (state.deferred.len(), unpack(&state.deferred));
        state.unpark(deferred, blocks);
        let leaving = unpack(&std::mem::take(&mut state.leaving.deferred));
        state.leaving.blocks.extend(leaving);
        state
    }

    /// Closes the open block early, so that it can be sealed.
    pub fn close_open(&self) {
        self.unpacked().close_open();
    }

    /// Compresses the full blocks, oldest first, without blocking pushes or queries. Waits if another thread is
    /// compressing. Nothing is compressed during a release: if the release is rolled back, newer entries must not
    /// overtake the restored ones, or a flush would cover more of the WAL than it contains. Returns the number of text
    /// bytes compressed.
    pub fn seal_waiting(&self, sealer: &mut Sealer) -> u64 {
        let mut building = self.building();
        let mut bytes = 0;
        loop {
            let Some(block) = self.state().next_to_seal() else { return bytes };
            bytes += block.text.text_bytes() as u64;
            if !building.has_room_for(block.text.text_bytes()) {
                self.state().complete(std::mem::take(&mut *building));
            }
            let sealed = sealer.seal(self.id, &block.text, &mut building);
            let mut state = self.state();
            state.full.pop_front();
            if state.building_blocks.is_empty() {
                state.building_blocks.reserve_exact(1);
            }
            state.building_blocks.extend(sealed);
            state.building_origin.merge(block.origin.clone());
            if !building.has_room_for(1) {
                state.complete(std::mem::take(&mut *building));
            }
        }
    }

    /// Closes the chunk being built, unless it is empty, so that a flush can take it.
    pub fn complete_chunk(&self) {
        let mut building = self.building();
        self.state().complete(std::mem::take(&mut *building));
    }

    /// Closes the open block, compresses all blocks and closes the chunk, so that a flush can take everything. Returns
    /// the number of text bytes compressed.
    pub fn seal_all(&self, sealer: &mut Sealer) -> u64 {
        let mut state = self.state();
        let bytes = state.open.text.text_bytes();
        // Sealing a few lines takes microseconds, which is cheaper than keeping them visible at each step.
        if bytes <= LOW_VOLUME_TEXT_BYTES && state.is_open_next() {
            let (mut open, mut chunk) = (std::mem::take(&mut state.open), ChunkBuilder::new());
            sealer.seal(self.id, &open.text, &mut chunk);
            state.keep(chunk, std::mem::take(&mut open.origin));
            return bytes as u64;
        }
        drop(state);
        self.close_open();
        let bytes = self.seal_waiting(sealer);
        self.complete_chunk();
        bytes
    }

    /// Takes all closed chunks for a flush. Returns `None` if there are none, or a flush or release is in progress.
    pub fn begin_flush(&self) -> Option<Flushing> {
        let mut state = self.state();
        if state.chunks.is_empty() || !state.flushing.is_empty() || !state.leaving.is_empty() {
            return None;
        }
        state.flushing = std::mem::take(&mut state.chunks);
        let mut coverage = Coverage::default();
        state.flushing.iter().for_each(|kept| coverage.merge(kept.origin.coverage()));
        let chunks = state.flushing.iter().map(|kept| kept.chunk.clone()).collect();
        // One push may span the boundary. It is then the last push that is flushed and the first that remains.
        let deferred = state.deferred.front().and_then(|deferred| deferred.push());
        let next = state.origins().filter_map(Origin::first_push).chain(deferred).next();
        let stays = |push: &PushId| next == Some(*push);
        let mut covers: Vec<PushId> =
            state.flushing.iter().flat_map(|kept| kept.origin.pushes()).filter(|p| !stays(p)).collect();
        covers.dedup();
        Some(Flushing { chunks, coverage, covers })
    }

    /// Ends a flush. If `packed` is true, the chunks are in an indexed pack and are released. Otherwise they are kept
    /// for the next attempt.
    pub fn end_flush(&self, packed: bool) {
        let mut state = self.state();
        let mut flushing = std::mem::take(&mut state.flushing);
        state.named = None;
        if !packed {
            flushing.append(&mut state.chunks);
            state.chunks = flushing;
        }
    }

    /// The pushes that have entries in the head, in order of arrival, excluding those known to be in packs.
    pub fn pushes(&self) -> Vec<PushId> {
        let state = self.state();
        let mut pushes: Vec<PushId> = state.pushes().filter(|push| !state.covered.contains(*push)).collect();
        pushes.dedup();
        pushes
    }

    /// Whether [`Head::pushes`] includes a push. The first call builds a set that later calls reuse, because a replica
    /// that was down receives thousands of pushes and looks up each one.
    pub fn holds(&self, push: PushId) -> bool {
        let mut state = self.state();
        if state.named.is_none() {
            state.named = Some(state.pushes().collect());
        }
        let is_named = state.named.as_ref().is_some_and(|named| named.contains(push));
        is_named && !state.covered.contains(push)
    }

    /// Retires the head if it is empty, and returns whether it is retired. Later entries go to a new head.
    pub fn retire_if_empty(&self) -> bool {
        let mut state = self.state();
        state.retired |= state.is_empty();
        state.retired
    }

    /// The size and age of the head's contents.
    pub fn size(&self) -> HeadSize {
        let state = self.state();
        let chunk_bytes = |kept: &KeptChunk| -> u64 { kept.chunk.blocks.iter().map(stored_bytes).sum() };
        let complete_bytes: u64 = state.chunks.iter().map(chunk_bytes).sum();
        let building: u64 = state.building_blocks.iter().map(stored_bytes).sum();
        let content_bytes = |text: &BlockText| text.text_bytes() + text.metadata().memory_bytes();
        let waiting: usize = state.full.iter().map(|block| content_bytes(&block.text)).sum();
        let parked_bytes: u64 = state.deferred.iter().map(|deferred| deferred.fragment.bytes).sum();
        // Deferred fragments are in order of arrival, so the first is the oldest.
        let deferred = state.deferred.front();
        let open_bytes = (content_bytes(&state.open.text) + waiting) as u64 + parked_bytes;
        let is_open = building + open_bytes > 0;
        HeadSize {
            open_bytes,
            full_bytes: waiting as u64,
            parked_bytes,
            sealed_bytes: complete_bytes + building,
            complete_bytes,
            chunks: state.chunks.len() as u64 + u64::from(is_open),
            since: state.origins().filter_map(Origin::since).chain(deferred.map(|p| p.since())).min(),
            oldest_segment: state
                .origins()
                .flat_map(Origin::segments)
                .map(SegmentRef::number)
                .chain(deferred.map(|p| p.segment()))
                .min(),
        }
    }

    /// Returns all blocks that may contain entries in the inclusive range `[start, end]`.
    pub fn snapshot(&self, start: i64, end: i64) -> Snapshot {
        let overlaps = |first: i64, last: i64| first <= end && start <= last;
        let mut state = self.state();
        if state
            .packed()
            .any(|deferred| overlaps(deferred.fragment.extent.first, deferred.fragment.extent.last))
        {
            drop(state);
            state = self.unpacked();
        }
        let blocks = state.kept().flat_map(|kept| &kept.chunk.blocks).chain(&state.building_blocks);
        let sealed = blocks.filter(|b| overlaps(b.header().first, b.header().last)).cloned().collect();
        let full: Vec<Arc<FullBlock>> = state.leaving.blocks.iter().chain(&state.full).cloned().collect();
        let is_wanted =
            |text: &&BlockText| text.time_range().is_some_and(|(first, last)| overlaps(first, last));
        let last = Some(&state.open.text).filter(is_wanted).map(BlockText::to_settled);
        // Unlock first, so that pushes do not wait while the full blocks are copied.
        drop(state);
        let full = full.iter().map(|block| &block.text).filter(is_wanted);
        Snapshot { sealed, open: full.map(BlockText::to_settled).chain(last).collect() }
    }

    /// The size and time range of each block, grouped by chunk. Entries that are not yet in a complete chunk form the
    /// last group. Nothing is copied or decompressed.
    pub fn extents(&self) -> Vec<Vec<BlockExtent>> {
        let state = self.state();
        let of_chunk = |kept: &KeptChunk| kept.chunk.blocks.iter().map(BlockExtent::of_sealed).collect();
        let mut extents: Vec<Vec<BlockExtent>> = state.kept().map(of_chunk).collect();
        let sealed = state.building_blocks.iter().map(BlockExtent::of_sealed);
        let texts = state.texts().filter_map(BlockExtent::of_text);
        let deferred = state.packed().map(|deferred| deferred.fragment.extent);
        let rest: Vec<BlockExtent> = sealed.chain(texts).chain(deferred).collect();
        if !rest.is_empty() {
            extents.push(rest);
        }
        extents
    }

    /// The earliest and latest timestamp in the head.
    pub fn time_range(&self) -> Option<(i64, i64)> {
        let state = self.state();
        let blocks = state.kept().flat_map(|kept| &kept.chunk.blocks).chain(&state.building_blocks);
        let sealed = blocks.map(|block| (block.header().first, block.header().last));
        let deferred =
            state.packed().map(|deferred| (deferred.fragment.extent.first, deferred.fragment.extent.last));
        sealed
            .chain(state.texts().filter_map(BlockText::time_range))
            .chain(deferred)
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }
}

/// Appends the entries of one push while holding the head's lock.
#[derive(Debug)]
pub struct Appending<'a> {
    state: MutexGuard<'a, State>,
    source: Source<'a>,
    /// The mark of the last entry in the open block whose origin is not yet recorded.
    through: Option<Mark>,
}

impl Appending<'_> {
    /// Appends an entry. `mark` covers this entry and all earlier ones.
    pub fn append(&mut self, entry: &EntryRef<'_>, mark: Mark) -> Appended {
        let mut closed_one = false;
        loop {
            match self.state.open.text.append(entry) {
                Append::Taken => break,
                Append::TooLarge => return Appended::TooLarge,
                Append::Full => {
                    self.note();
                    let next = self.state.open.text.next_like(SPARE.take());
                    self.state.close_open();
                    self.state.open.text = next;
                    closed_one = true;
                }
            }
        }
        self.through = Some(mark);
        if closed_one { Appended::TakenAndFull } else { Appended::Taken }
    }

    fn note(&mut self) {
        if let Some(mark) = self.through.take() {
            self.state.name(self.source.push);
            self.state.open.origin.note(&self.source, mark);
        }
    }
}

impl Drop for Appending<'_> {
    fn drop(&mut self) {
        self.note();
        self.state.open.text.trim();
    }
}

fn stored_bytes(block: &SealedBlock) -> u64 {
    (block.member().len() + block.column_bytes().len()) as u64
}

#[cfg(test)]
mod tests;
