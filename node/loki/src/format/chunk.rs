//! Parses a chunk object: a header with the stream's labels, and a body of compressed blocks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use grapevine_storage::stream::Labels;
use serde::Deserialize;

use super::block::{BLOCK_BYTES_MAX, Block, MetadataFormat, Symbols};
use super::codec::{self, decompress};
use super::key::ChunkKey;
use super::reader::Reader;

pub(crate) const MAGIC: u32 = 0x012E_E56A;
/// The maximum size of a decompressed header.
const HEADER_BYTES_MAX: usize = 4 << 20;
/// The maximum number of blocks in a chunk. A chunk of the default size has about 50.
const BLOCKS_MAX: usize = 1 << 20;

#[derive(Debug, Deserialize)]
pub(crate) struct Header {
    fingerprint: u64,
    #[serde(rename = "userID")]
    tenant: String,
    metric: BTreeMap<String, String>,
    /// When a backfilled chunk was written, in seconds; otherwise 0.
    #[serde(rename = "ingestedAt", default)]
    pub(crate) ingested_at: f64,
}

impl Header {
    /// Reads the header at the start of an object.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Header> {
        let length = reader.u32()? as usize;
        let parse = |length: usize| -> Result<_> {
            let mut rest = *reader;
            let json = decompress(codec::SNAPPY, rest.take(length)?, HEADER_BYTES_MAX)?;
            Ok((serde_json::from_str(&String::from_utf8_lossy(&json))?, rest))
        };
        // The length includes its own four bytes, except in chunks of the oldest writers.
        let (header, rest) =
            parse(length.saturating_sub(4)).or_else(|_| parse(length)).context("invalid header")?;
        *reader = rest;
        Ok(header)
    }

    pub(crate) fn labels(&self) -> Labels {
        let pairs = self.metric.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Labels::of_borrowed(pairs.filter(|(name, _)| *name != "__name__").collect())
    }
}

/// Verifies an object against its key, and parses it.
pub(crate) fn parse(mut object: Vec<u8>, tenant: &str, key: ChunkKey) -> Result<(Header, Body)> {
    ensure!(!object.is_empty(), "the file is empty");
    ensure!(crc32c::crc32c(&object) == key.checksum, "its checksum does not match its name");
    let mut reader = Reader(&object);
    let header = Header::read(&mut reader)?;
    ensure!(
        header.tenant == tenant && header.fingerprint == { key.fingerprint },
        "its header does not match its name"
    );
    let length = reader.u32()? as usize;
    ensure!(length == reader.0.len(), "its body has the wrong length");
    object.drain(..object.len() - length);
    Ok((header, Body::parse(object, true)?))
}

#[derive(Debug)]
struct BlockLocation {
    /// Bounds for the times of the entries.
    first: i64,
    last: i64,
    /// The recorded offset, which can be wrong, and the one that follows from the preceding lengths.
    offsets: [usize; 2],
    length: usize,
}

/// The blocks of a chunk. Iterating decodes them one at a time; a damaged block does not affect the others.
#[derive(Debug, Default)]
pub(crate) struct Body {
    data: Vec<u8>,
    version: u8,
    codec: u8,
    pub(crate) symbols: Rc<Symbols>,
    blocks: VecDeque<BlockLocation>,
}

impl Body {
    /// Parses a body. The symbols are compressed in chunk objects, but not in checkpoints.
    pub(crate) fn parse(data: Vec<u8>, has_compressed_symbols: bool) -> Result<Body> {
        let mut head = Reader(&data);
        ensure!(head.u32()? == MAGIC, "it is not a chunk of log lines");
        let version = head.u8()?;
        ensure!((1..=4).contains(&version), "unsupported chunk version {version}");
        let codec = if version == 1 { codec::GZIP } else { head.u8()? };
        let mut first_block = data.len() - head.0.len();
        let (symbols, directory) = if version == 4 {
            let mut footer = Reader::tail(&data, 32)?;
            let mut section = || {
                let (length, offset) = (footer.u64()?, footer.u64()?);
                Reader::at(&data, offset as usize)?.checked(length as usize)
            };
            let table = section()?;
            first_block += table.len() + 4;
            (read_symbols(table, if has_compressed_symbols { codec } else { codec::NONE })?, section()?)
        } else {
            let mut rest = Reader::at(&data, Reader::tail(&data, 8)?.u64()? as usize)?;
            (Symbols::default(), rest.checked(rest.0.len().saturating_sub(12))?)
        };
        let blocks = read_directory(Reader(directory), version, first_block)?;
        Ok(Body { data, version, codec, symbols: Rc::new(symbols), blocks })
    }

    /// Skips the blocks that cannot have entries in a time range.
    pub(crate) fn restrict(&mut self, times: &RangeInclusive<i64>) {
        self.blocks.retain(|block| block.first <= *times.end() && *times.start() <= block.last);
    }

    pub(crate) fn memory(&self) -> usize {
        self.data.len()
    }

    fn decode(&self, block: &BlockLocation) -> Result<Block> {
        let at = |offset: usize| Reader::at(&self.data, offset)?.checked(block.length);
        let stored = at(block.offsets[0]).or_else(|_| at(block.offsets[1]))?;
        let format = if self.version == 4 { MetadataFormat::SizedPositions } else { MetadataFormat::Absent };
        Block::decode(decompress(self.codec, stored, BLOCK_BYTES_MAX)?, format, self.symbols.clone())
    }
}

impl Iterator for Body {
    type Item = Result<Block>;

    fn next(&mut self) -> Option<Self::Item> {
        self.blocks.pop_front().map(|block| self.decode(&block))
    }
}

fn read_symbols(section: &[u8], codec: u8) -> Result<Symbols> {
    let (mut section, mut symbols) = (Reader(section), Symbols::default());
    let count = section.uvar()?;
    if count > 0 {
        let table = decompress(codec, section.0, BLOCK_BYTES_MAX)?;
        let mut table = Reader(&table);
        for _ in 0..count {
            symbols.read(&mut table)?;
        }
    }
    Ok(symbols)
}

fn read_directory(
    mut directory: Reader<'_>,
    version: u8,
    mut expected: usize,
) -> Result<VecDeque<BlockLocation>> {
    let count = directory.uvar()?;
    ensure!(count <= BLOCKS_MAX, "it has more than {BLOCKS_MAX} blocks");
    let (mut blocks, mut previous_last) = (VecDeque::new(), i64::MIN);
    for _ in 0..count {
        let (_entries, first, last, offset) =
            (directory.uvar()?, directory.svar()?, directory.svar()?, directory.uvar()?);
        if version >= 3 {
            let _text_bytes = directory.uvar()?;
        }
        let length = directory.uvar()?;
        // The recorded first time is too late if the block starts with empty lines.
        blocks.push_back(BlockLocation {
            first: first.min(previous_last),
            last,
            offsets: [offset, expected],
            length,
        });
        (previous_last, expected) = (last, expected.saturating_add(length).saturating_add(4));
    }
    Ok(blocks)
}
