//! Sealing: an open block becomes a gzip member and a column; a run of blocks becomes a chunk with a filter.

use bytes::Bytes;
use libdeflater::{CompressionLvl, Compressor};

use super::block::{BLOCK_HEADER_BYTES, BlockHeader};
use super::column;
use super::gzip::TRAILER_BYTES;
use super::limits::{CHUNK_BLOCKS, CHUNK_TEXT_BYTES, FILTER_TEXT_BYTES_MIN};
use super::sealed::{BlockReader, SealedBlock, TextBuffer};
use super::text::BlockText;
use super::{line_ends, short, timestamps};
use crate::entry::{Digest, EntryHash};
use crate::skip_index::bloom;
use crate::skip_index::grams::GramSet;
use crate::stream::StreamId;

/// libdeflate's compression level, 0 to 12.
///
/// On a gigabyte of logs, level 1 takes 3.1 CPU seconds and produces 199 MB, level 5 takes 5.9 s for 176 MB, level 6
/// takes 7.1 s for 171 MB, and level 8 takes 20 s for 164 MB. Decompression costs the same at every level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level(i32);

impl Level {
    /// Returns `None` if the level is out of range.
    pub fn new(level: u8) -> Option<Self> {
        (level <= 12).then_some(Level(i32::from(level)))
    }
}

/// Level 6.
impl Default for Level {
    fn default() -> Self {
        Level(6)
    }
}

/// Text up to this size is compressed at level 1, which takes two thirds of the time and only 2 % more space.
const SMALL_TEXT_BYTES: usize = 1536;

/// Seals blocks. Use one per thread, because it holds libdeflate's tables.
pub struct Sealer {
    compressor: Compressor,
    /// The compressor for text of at most [`SMALL_TEXT_BYTES`].
    quick: Compressor,
    member: Vec<u8>,
    parts: [Vec<u8>; 3],
    deflated: Vec<u8>,
    hashes: Vec<EntryHash>,
    /// The number of exact duplicates that were dropped and not yet reported.
    duplicates: u64,
}

impl std::fmt::Debug for Sealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sealer").finish_non_exhaustive()
    }
}

impl Sealer {
    /// A sealer that compresses at the given level.
    pub fn new(level: Level) -> Self {
        let compressor = |level| {
            Compressor::new(
                CompressionLvl::new(level).expect("`Level` holds only levels that libdeflate has"),
            )
        };
        Sealer {
            compressor: compressor(level.0),
            quick: compressor(level.0.min(1)),
            member: Vec::new(),
            parts: Default::default(),
            deflated: Vec::new(),
            hashes: Vec::new(),
            duplicates: 0,
        }
    }

    /// Returns the number of exact duplicates dropped since the last call.
    pub fn take_duplicates(&mut self) -> u64 {
        std::mem::take(&mut self.duplicates)
    }

    /// Seals an open block of a stream and adds it to a chunk, sorting entries that came out of order and dropping
    /// exact duplicates. Returns the sealed block; `None` if the open block is empty.
    pub fn seal(
        &mut self,
        stream: StreamId,
        block: &BlockText,
        chunk: &mut ChunkBuilder,
    ) -> Option<SealedBlock> {
        let mut hashes = std::mem::take(&mut self.hashes);
        block.hashes(&mut hashes);
        let settled = block.settled(&hashes);
        let (text, kept) = match &settled {
            Some((text, kept)) => (text, &kept[..]),
            None => (block, &hashes[..]),
        };
        self.duplicates += (block.entries() - text.entries()) as u64;
        let sealed = self.compress(stream, text, block.out_of_order);
        if let Some(sealed) = &sealed {
            chunk.push(sealed.clone(), kept, &text.text);
        }
        self.hashes = hashes;
        sealed
    }

    /// Adds an already sealed block to a chunk. `text` is its decompressed content.
    pub(crate) fn add_sealed(&mut self, sealed: SealedBlock, text: &BlockText, chunk: &mut ChunkBuilder) {
        text.hashes(&mut self.hashes);
        chunk.push(sealed, &self.hashes, &text.text);
    }

    fn compress(
        &mut self,
        stream: StreamId,
        block: &BlockText,
        unsorted_source: bool,
    ) -> Option<SealedBlock> {
        let (first, last) = (*block.timestamps.first()?, *block.timestamps.last()?);
        self.parts.iter_mut().for_each(Vec::clear);
        let [stamps, metadata, ends] = &mut self.parts;
        let unit = timestamps::encode(&block.timestamps, stamps);
        if !block.metadata.is_empty() {
            let mut whole = block.metadata.clone();
            whole.pad(block.entries());
            whole.encode(metadata);
        }
        if let Some(line_ends) = &block.line_ends {
            line_ends::encode(&block.text, line_ends, ends);
        }
        let column = column::encode([stamps, metadata, ends], &mut self.compressor, &mut self.deflated);
        let header = BlockHeader {
            inner_newlines: block.line_ends.is_some(),
            unsorted_source,
            unit,
            member_length: 0,
            entries: block.entries() as u32,
            first,
            last,
            stream,
        };
        // Use a single allocation, because a flush holds thousands of tiny blocks.
        let mut member = Bytes::from([self.member(header, &block.text), &column].concat());
        let column = member.split_off(member.len() - column.len());
        Some(SealedBlock::from_parts(member, column).expect("the block was put together just now"))
    }

    fn member(&mut self, mut header: BlockHeader, text: &[u8]) -> &[u8] {
        let compressor = if text.len() <= SMALL_TEXT_BYTES { &mut self.quick } else { &mut self.compressor };
        let bound = compressor.deflate_compress_bound(text.len());
        self.member.resize(self.member.len().max(BLOCK_HEADER_BYTES + bound + TRAILER_BYTES), 0);
        let out = &mut self.member[BLOCK_HEADER_BYTES..][..bound];
        let deflated = short::deflate(text, out).map_or_else(|| compressor.deflate_compress(text, out), Ok);
        let deflated = deflated.expect("the buffer has the size that libdeflate asks for");
        let trailer = BLOCK_HEADER_BYTES + deflated;
        let end = trailer + TRAILER_BYTES;
        header.member_length = end as u32;
        self.member[..BLOCK_HEADER_BYTES].copy_from_slice(&header.to_bytes());
        self.member[trailer..trailer + 4].copy_from_slice(&libdeflater::crc32(text).to_le_bytes());
        self.member[trailer + 4..end].copy_from_slice(&(text.len() as u32).to_le_bytes());
        &self.member[..end]
    }
}

/// Collects the blocks of a chunk, and builds their Bloom filter and digest.
#[derive(Clone, Default)]
pub struct ChunkBuilder {
    blocks: Vec<SealedBlock>,
    /// `None` until there is enough text for a Bloom filter. With many streams, most never reach that size.
    grams: Option<GramSet>,
    /// Whether the n-grams are sampled because the text contains too many unique IDs.
    are_sampled: bool,
    digest: Digest,
    text_bytes: usize,
}

impl std::fmt::Debug for ChunkBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkBuilder").field("blocks", &self.blocks.len()).finish_non_exhaustive()
    }
}

impl ChunkBuilder {
    /// Creates an empty chunk.
    pub fn new() -> Self {
        ChunkBuilder::default()
    }

    /// Whether a block with this much text fits into the chunk. An empty chunk accepts any block.
    pub fn has_room_for(&self, text_bytes: usize) -> bool {
        self.blocks.is_empty()
            || self.blocks.len() < CHUNK_BLOCKS && self.text_bytes + text_bytes <= CHUNK_TEXT_BYTES
    }

    /// The blocks so far, in the order in which they were sealed.
    pub fn blocks(&self) -> &[SealedBlock] {
        &self.blocks
    }

    /// The number of entries and the XOR of their hashes. Duplicates in different blocks are counted until
    /// [`dedup_merge`](super::dedup_merge::dedup_merge) drops them.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The size of the text, including newlines.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    fn push(&mut self, block: SealedBlock, hashes: &[EntryHash], text: &[u8]) {
        assert!(self.blocks.len() < CHUNK_BLOCKS, "a chunk of more than {CHUNK_BLOCKS} blocks");
        hashes.iter().for_each(|hash| self.digest.add(*hash));
        self.text_bytes += text.len();
        if self.text_bytes >= FILTER_TEXT_BYTES_MIN {
            let grams = self.grams.get_or_insert_with(|| grams_of(&self.blocks, GramSet::add));
            match self.are_sampled {
                true => grams.add_sampled(text),
                false => grams.add(text),
            }
            if self.blocks.is_empty() && grams.distinct() > CROWDED_BLOCK_NUMBERS {
                *grams = GramSet::new();
                grams.add_sampled(text);
                self.are_sampled = true;
            }
        }
        if self.blocks.is_empty() {
            self.blocks.reserve_exact(1);
        }
        self.blocks.push(block);
    }

    /// The finished chunk; `None` if it has no blocks. If its blocks overlap in time it must go through
    /// [`dedup_merge`](super::dedup_merge::dedup_merge) before it is written.
    pub fn finish(self) -> Option<SealedChunk> {
        if self.blocks.is_empty() {
            return None;
        }
        let block_bytes = self.blocks.iter().map(|block| block.member().len()).sum();
        let filter = self.grams.map(|grams| match self.are_sampled {
            true => bloom::encode_sampled(&grams, block_bytes),
            false if bloom::is_crowded(&grams, block_bytes) => {
                let sampled = grams_of(&self.blocks, GramSet::add_sampled);
                bloom::encode_sampled(&sampled, block_bytes)
            }
            false => bloom::encode(&grams, block_bytes),
        });
        Some(SealedChunk { blocks: self.blocks, filter, digest: self.digest })
    }
}

/// If a chunk's first block has more distinct n-grams than this, its filter is certain to be saturated. Sampling then
/// starts at once, so that the other blocks are not processed twice.
const CROWDED_BLOCK_NUMBERS: usize = 80_000;

/// Collects the n-grams of sealed blocks. Their text is no longer in memory, so it is decompressed again.
fn grams_of(blocks: &[SealedBlock], add: fn(&mut GramSet, &[u8])) -> GramSet {
    let (mut grams, mut reader, mut text) = (GramSet::new(), BlockReader::new(), TextBuffer::default());
    for block in blocks {
        reader.inflate(block.member(), &mut text).expect("whoever gave the block had its text in memory");
        add(&mut grams, &text);
    }
    grams
}

/// A run of blocks of one stream with their Bloom filter: the unit in which packs store a stream. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedChunk {
    /// One to [six](super::limits::CHUNK_BLOCKS_MAX) blocks. After `dedup_merge`, they are in time order and overlap at
    /// most in a boundary timestamp.
    pub blocks: Vec<SealedBlock>,
    /// The encoded Bloom filter, or `None` if the chunk has too little text.
    pub filter: Option<Bytes>,
    /// The number of entries and the XOR of their hashes.
    pub digest: Digest,
}

impl SealedChunk {
    /// The size of the text, including newlines.
    pub fn text_bytes(&self) -> u64 {
        self.blocks.iter().map(|block| u64::from(block.text_bytes())).sum()
    }

    /// The earliest and the latest timestamp of any block.
    pub fn time_range(&self) -> Option<(i64, i64)> {
        let first = self.blocks.iter().map(|block| block.header().first).min()?;
        Some((first, self.blocks.iter().map(|block| block.header().last).max()?))
    }

    /// Whether each block begins no earlier than the one before it ends.
    pub(crate) fn ascends(&self) -> bool {
        self.blocks.windows(2).all(|pair| pair[0].header().last <= pair[1].header().first)
    }
}
