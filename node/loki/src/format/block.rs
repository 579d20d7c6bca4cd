//! Decodes sequences of entries, as they occur in the blocks of chunks and in the write-ahead log.

use std::ops::Range;
use std::rc::Rc;

use anyhow::{Result, ensure};

use super::reader::{Reader, put_string, put_svar, put_uvar};

/// The maximum size of a decompressed block or symbol table. Loki's default block size is 256 KiB.
pub(crate) const BLOCK_BYTES_MAX: usize = 128 << 20;
/// The maximum number of entries or metadata pairs in a block, and of symbols in a table.
const ITEMS_MAX: usize = 4 << 20;
/// The maximum size of an entry's metadata, which can repeat a large symbol. Loki's default limit is 64 KiB.
const METADATA_BYTES_MAX: usize = 16 << 20;

/// The names and values of structured metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Symbols {
    text: String,
    ranges: Vec<Range<usize>>,
}

impl Symbols {
    /// Reads one more symbol and returns its position.
    pub(crate) fn read(&mut self, reader: &mut Reader<'_>) -> Result<usize> {
        ensure!(self.ranges.len() < ITEMS_MAX, "there are more than {ITEMS_MAX} symbols");
        let start = self.text.len();
        self.text.push_str(&String::from_utf8_lossy(reader.string()?));
        self.ranges.push(start..self.text.len());
        Ok(self.ranges.len() - 1)
    }

    /// As in Loki, a position beyond the table is an empty string.
    pub(crate) fn get(&self, position: usize) -> &str {
        self.ranges.get(position).map_or("", |range| &self.text[range.clone()])
    }

    pub(crate) fn memory(&self) -> usize {
        self.text.len() + size_of_val(&*self.ranges)
    }
}

/// What follows each line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetadataFormat {
    Absent,
    /// A count and pairs of strings.
    Strings,
    /// A count and pairs of positions in the symbols.
    Positions,
    /// Like `Positions`, after their length in bytes.
    SizedPositions,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) timestamp: i64,
    line: Range<usize>,
    pairs: Range<usize>,
}

/// Decoded entries, sorted by time.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) entries: Vec<Entry>,
    data: Vec<u8>,
    pairs: Vec<(usize, usize)>,
    symbols: Rc<Symbols>,
}

impl Block {
    /// Decodes all of `data`.
    pub(crate) fn decode(data: Vec<u8>, format: MetadataFormat, symbols: Rc<Symbols>) -> Result<Block> {
        let block = Self::parse(&mut Reader(&data), None, format, symbols)?;
        Ok(Block { data, ..block })
    }

    /// Reads `count` entries.
    pub(crate) fn read(
        reader: &mut Reader<'_>,
        count: usize,
        format: MetadataFormat,
        symbols: Rc<Symbols>,
    ) -> Result<Block> {
        let all = reader.0;
        let block = Self::parse(reader, Some(count), format, symbols)?;
        Ok(Block { data: all[..all.len() - reader.0.len()].to_vec(), ..block })
    }

    fn parse(
        reader: &mut Reader<'_>,
        count: Option<usize>,
        format: MetadataFormat,
        symbols: Rc<Symbols>,
    ) -> Result<Block> {
        let (mut block, length) = (Block { symbols, ..Block::default() }, reader.0.len());
        while count.map_or(!reader.is_empty(), |count| block.entries.len() < count) {
            ensure!(block.entries.len() < ITEMS_MAX, "a block has more than {ITEMS_MAX} entries");
            let (timestamp, line) = (reader.svar()?, reader.string()?);
            let end = length - reader.0.len();
            let pairs = block.read_pairs(reader, format)?;
            block.entries.push(Entry { timestamp, line: end - line.len()..end, pairs });
        }
        block.entries.sort_by_key(|entry| entry.timestamp);
        Ok(block)
    }

    fn read_pairs(&mut self, reader: &mut Reader<'_>, format: MetadataFormat) -> Result<Range<usize>> {
        if format == MetadataFormat::SizedPositions {
            reader.uvar()?;
        }
        let start = self.pairs.len();
        let count = if format == MetadataFormat::Absent { 0 } else { reader.uvar()? };
        ensure!(count <= ITEMS_MAX - start, "a block has more than {ITEMS_MAX} metadata pairs");
        for _ in 0..count {
            let mut position = || match format {
                MetadataFormat::Strings => Rc::make_mut(&mut self.symbols).read(reader),
                _ => reader.uvar(),
            };
            self.pairs.push((position()?, position()?));
        }
        let size =
            |(name, value): &(usize, usize)| self.symbols.get(*name).len() + self.symbols.get(*value).len();
        let bytes: usize = self.pairs[start..].iter().map(size).sum();
        ensure!(bytes <= METADATA_BYTES_MAX, "an entry has {bytes} bytes of metadata");
        Ok(start..self.pairs.len())
    }

    pub(crate) fn line(&self, entry: &Entry) -> &[u8] {
        &self.data[entry.line.clone()]
    }

    pub(crate) fn metadata(&self, entry: &Entry) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.pairs[entry.pairs.clone()].iter();
        pairs.map(|(name, value)| (self.symbols.get(*name), self.symbols.get(*value)))
    }

    /// Appends an entry in the format [`MetadataFormat::Strings`].
    pub(crate) fn write(&self, entry: &Entry, out: &mut Vec<u8>) {
        put_svar(out, entry.timestamp);
        put_string(out, self.line(entry));
        put_uvar(out, entry.pairs.len());
        for (name, value) in self.metadata(entry) {
            put_string(out, name.as_bytes());
            put_string(out, value.as_bytes());
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.data.len() + size_of_val(&*self.entries) + size_of_val(&*self.pairs) + self.symbols.memory()
    }
}
