//! The file that holds many columns of a pack, so that rare field names do not multiply the files.
//!
//! It consists of *stripes*, which cover some chunks each. Within a stripe, the records of one column are adjacent, so a scan
//! reads a column with one request and skips the others.
//!
//! ```text
//! file   := slot for each chunk | stripe*
//! slot   := u64: the offset of the stripe's header << 24 | its length; 0 if there is none
//! stripe := header | record*
//! header := number of chunks | (chunk | number of blocks)* | a bundle with the index of each column | CRC-32C u32
//! index  := offset of the first record after the header | (blocks without the column | length of the record)*
//! record := payload | CRC-32C u32, seeded with the pack, the keys of the file and the column, the chunk and the block
//! ```
//!
//! The other numbers are varints.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};

use super::bundle::{bundled, encode_bundle, short_key};
use super::file::{ColumnFile, ColumnKey, ColumnStore, LENGTH_BITS, SLOT_BYTES};
use crate::index::PackId;
use crate::pack::cursor::{Cursor, put_varint, with_crc, without_crc};

/// A stripe ends at this size or this number of blocks. Larger stripes need fewer reads, but more memory and longer headers.
const STRIPE_BYTES: usize = 2 << 20;
const STRIPE_BLOCKS: usize = 512;
/// Above the size of any header and any column of a stripe. It limits what damage can allocate.
const READ_BYTES_MAX: u64 = (1 << LENGTH_BITS) - 1;
/// The start of the key of such a file.
const KEY_PREFIX: u128 = 0x5712_19e5;
/// The same if its numbers are not those of the pack's chunks.
const TABLE_KEY_PREFIX: u128 = 0x5712_7ab1;
const KEY_PREFIX_SHIFT: u32 = 96;

/// The records of one block, by the keys of their columns.
pub type BlockColumns = Vec<(ColumnKey, Bytes)>;

/// Makes the key of a file with stripes from a hash of what determines its content.
pub fn striped_key(hash: u128) -> ColumnKey {
    prefixed_key(KEY_PREFIX, hash)
}

/// The same for a *table*: a file whose records describe several chunks each, and have numbers of their own.
pub fn table_key(hash: u128) -> ColumnKey {
    prefixed_key(TABLE_KEY_PREFIX, hash)
}

fn prefixed_key(prefix: u128, hash: u128) -> ColumnKey {
    ColumnKey(prefix << KEY_PREFIX_SHIFT | hash >> (u128::BITS - KEY_PREFIX_SHIFT))
}

pub(crate) fn is_striped(key: ColumnKey) -> bool {
    key.0 >> KEY_PREFIX_SHIFT == KEY_PREFIX
}

pub(crate) fn is_table(key: ColumnKey) -> bool {
    key.0 >> KEY_PREFIX_SHIFT == TABLE_KEY_PREFIX
}

fn record_seed(file: &ColumnFile, column: u64, chunk: u32, block: usize) -> u32 {
    crc32c::crc32c_append(file.seed(chunk, block), &column.to_le_bytes())
}

fn slot_offset(chunk: u32) -> u64 {
    u64::from(chunk) * SLOT_BYTES as u64
}

/// Appends stripes to a file. Only one may write to a file at a time.
#[derive(Debug)]
pub struct StripeWriter {
    store: ColumnStore,
    pack: PackId,
    key: ColumnKey,
    pack_chunks: u32,
    /// The chunks of the next stripe, each with its blocks.
    pending: Vec<(u32, Vec<BlockColumns>)>,
    pending_blocks: usize,
    pending_bytes: usize,
}

impl StripeWriter {
    /// Starts on a pack with this number of chunks. `key` must come from [`striped_key`] or [`table_key`].
    pub fn new(store: ColumnStore, pack: PackId, key: ColumnKey, pack_chunks: u32) -> Self {
        assert!(is_striped(key) || is_table(key));

        StripeWriter {
            store,
            pack,
            key,
            pack_chunks,
            pending: Vec::new(),
            pending_blocks: 0,
            pending_bytes: 0,
        }
    }

    /// Adds all blocks of a chunk, and returns by how much the file has grown. Scans are fastest if the chunks are in order.
    ///
    /// # Errors
    /// An I/O error, or the pack has no such chunk.
    pub fn add(&mut self, chunk: u32, blocks: Vec<BlockColumns>) -> io::Result<u64> {
        if chunk >= self.pack_chunks {
            return Err(io::ErrorKind::InvalidInput.into());
        }

        self.pending_blocks += blocks.len();
        self.pending_bytes += blocks.iter().flatten().map(|(_, record)| record.len()).sum::<usize>();
        self.pending.push((chunk, blocks));

        if self.pending_bytes >= STRIPE_BYTES || self.pending_blocks >= STRIPE_BLOCKS {
            self.flush()
        } else {
            Ok(0)
        }
    }

    /// Writes the chunks that are still in memory, and returns by how much the file has grown.
    ///
    /// # Errors
    /// An I/O error, for example because the day has been deleted.
    pub fn flush(&mut self) -> io::Result<u64> {
        let chunks = std::mem::take(&mut self.pending);
        self.pending_blocks = 0;
        self.pending_bytes = 0;
        if chunks.is_empty() {
            return Ok(0);
        }

        let column_file = self.store.create(self.pack, self.key)?;
        let (header, records) = encode_stripe(&column_file, &chunks);
        if header.len() as u64 > READ_BYTES_MAX {
            return Err(io::ErrorKind::InvalidInput.into());
        }

        let file = column_file.file()?;
        let length = file.metadata()?.len();
        let start = length.max(slot_offset(self.pack_chunks));
        file.write_all_at(&header, start)?;
        file.write_all_at(&records, start + header.len() as u64)?;

        let slot = (start << LENGTH_BITS | header.len() as u64).to_le_bytes();
        for adjacent in chunks.chunk_by(|one, next| one.0 + 1 == next.0) {
            file.write_all_at(&slot.repeat(adjacent.len()), slot_offset(adjacent[0].0))?;
        }
        Ok(start + (header.len() + records.len()) as u64 - length)
    }
}

/// Returns the header and the records.
fn encode_stripe(file: &ColumnFile, chunks: &[(u32, Vec<BlockColumns>)]) -> (Vec<u8>, Vec<u8>) {
    let mut header = Vec::new();
    let mut by_column: BTreeMap<u64, Vec<(usize, u32, &Bytes)>> = BTreeMap::new();
    let mut position = 0;

    put_varint(&mut header, chunks.len() as u64);
    for (chunk, blocks) in chunks {
        put_varint(&mut header, (*chunk).into());
        put_varint(&mut header, blocks.len() as u64);

        for (block, columns) in blocks.iter().enumerate() {
            for (key, record) in columns {
                let column = short_key(*key);
                let records = by_column.entry(column).or_default();
                if records.last().is_none_or(|(last, ..)| *last != position) {
                    records.push((position, record_seed(file, column, *chunk, block), record));
                }
            }
            position += 1;
        }
    }

    let mut body = Vec::new();
    let mut indexes = Vec::new();
    for (column, records) in by_column {
        let mut index = Vec::new();
        let mut next = 0;
        put_varint(&mut index, body.len() as u64);

        for (position, seed, record) in records {
            let record = with_crc(record.to_vec(), seed);
            put_varint(&mut index, (position - next) as u64);
            put_varint(&mut index, record.len() as u64);
            body.extend(record);
            next = position + 1;
        }
        indexes.push((ColumnKey(column.into()), Bytes::from(index)));
    }

    header.extend(encode_bundle(&indexes));
    (with_crc(header, file.seed(0, 0)), body)
}

#[derive(Debug)]
struct StripedFile {
    file: ColumnFile,
    store: ColumnStore,
    pack: PackId,
    key: ColumnKey,
}

#[derive(Debug)]
struct Stripe {
    file: Arc<StripedFile>,
    /// Each chunk with the positions of its blocks in the stripe.
    chunks: Vec<(u32, Range<usize>)>,
    /// The offset of the first record.
    start: u64,
    /// Sorted by key.
    columns: Vec<StripeColumn>,
}

#[derive(Debug)]
struct StripeColumn {
    key: u64,
    index: Bytes,
    /// `None` until the column is used.
    open: Mutex<Option<OpenColumn>>,
}

#[derive(Debug, Default)]
struct OpenColumn {
    /// The position of each block that has a record, and where that is after the header.
    places: Vec<(usize, Range<u64>)>,
    /// The records that were read last, and their offset.
    loaded: (u64, Bytes),
}

impl OpenColumn {
    fn decode(index: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new("index of a column", index);
        let mut offset = cursor.varint().ok().filter(|offset| *offset <= u32::MAX.into())?;
        let mut places = Vec::with_capacity(index.len() / 2);
        let mut next = 0;

        while cursor.remaining() > 0 {
            let position = next + cursor.varint_u32().ok()? as usize;
            let length = u64::from(cursor.varint_u32().ok()?);
            places.push((position, offset..offset + length));
            offset += length;
            next = position + 1;
        }
        Some(OpenColumn { places, loaded: (0, Bytes::new()) })
    }

    /// The records of the blocks at these positions.
    fn places_of(&self, positions: &Range<usize>) -> &[(usize, Range<u64>)] {
        let index = |position: usize| self.places.partition_point(|(own, _)| *own < position);

        &self.places[index(positions.start)..index(positions.end)]
    }
}

impl Stripe {
    fn read(file: &Arc<StripedFile>, chunk: u32) -> Option<Self> {
        let slot = file.file.read_at(slot_offset(chunk)..slot_offset(chunk) + SLOT_BYTES as u64)?;
        let slot = u64::from_le_bytes(slot[..].try_into().ok()?);
        let place = slot >> LENGTH_BITS..(slot >> LENGTH_BITS) + slot % (1 << LENGTH_BITS);
        let header = without_crc("stripe", &file.file.read_at(place.clone())?, file.file.seed(0, 0)).ok()?;

        let mut cursor = Cursor::new("stripe", &header);
        let mut chunks = Vec::new();
        let mut position = 0;
        for _ in 0..cursor.count(2).ok()? {
            let chunk = cursor.varint_u32().ok()?;
            let blocks = cursor.varint_u32().ok()? as usize;
            chunks.push((chunk, position..position + blocks));
            position += blocks;
        }

        let indexes = header.slice(cursor.position()..);
        let columns =
            bundled(&indexes).map(|(key, index)| StripeColumn { key, index, open: Mutex::default() });
        Some(Stripe { file: file.clone(), chunks, start: place.end, columns: columns.collect() })
    }

    fn positions(&self, chunk: u32) -> Option<Range<usize>> {
        self.chunks.iter().find(|(own, _)| *own == chunk).map(|(_, positions)| positions.clone())
    }
}

/// Finds the chunks of one file. All threads of a scan should share it, so that nothing is read twice.
#[derive(Debug)]
pub struct StripeReader {
    file: Arc<StripedFile>,
    /// The last stripe, and the one before it, in which other threads may still be.
    recent: [Option<Arc<Stripe>>; 2],
    stripes_read: u64,
    chunks_found: u64,
}

impl StripeReader {
    /// Returns `None` if the file cannot be opened, usually because it does not exist.
    pub fn open(store: &ColumnStore, pack: PackId, key: ColumnKey) -> Option<Self> {
        let file = store.open(pack, key)?;
        // The kernel would read the neighbors of each column too. Without this advice, reads are only slower.
        fadvise(file.file().ok()?, 0, None, Advice::Random).ok();

        let file = Arc::new(StripedFile { file, store: store.clone(), pack, key });
        Some(StripeReader { file, recent: [None, None], stripes_read: 0, chunks_found: 0 })
    }

    /// Returns `None` if the chunk is missing, or its header is damaged.
    pub fn chunk(&mut self, chunk: u32) -> Option<StripedChunk> {
        let found = |stripe: &Arc<Stripe>| {
            Some(StripedChunk {
                positions: stripe.positions(chunk)?,
                stripe: stripe.clone(),
                chunk,
                reads_ahead: false,
            })
        };
        if let Some(found) = self.recent.iter().flatten().find_map(found) {
            self.chunks_found += 1;
            return Some(found);
        }

        let stripe = Arc::new(Stripe::read(&self.file, chunk)?);
        self.recent = [Some(stripe.clone()), self.recent[0].take()];
        self.stripes_read += 1;
        found(&stripe)
    }

    /// About the most memory that it holds if it [reads ahead](StripedChunk::read_ahead).
    pub fn read_ahead_bytes(&self) -> usize {
        let length =
            self.file.file.file().and_then(File::metadata).map_or(u64::MAX, |metadata| metadata.len());

        length.min((self.recent.len() * STRIPE_BYTES) as u64) as usize
    }

    /// Whether most chunks so far were in a stripe that had just been read.
    pub fn is_sequential(&self) -> bool {
        self.chunks_found >= self.stripes_read
    }
}

/// The columns of one chunk. They are read when they are needed.
#[derive(Clone, Debug)]
pub struct StripedChunk {
    stripe: Arc<Stripe>,
    chunk: u32,
    positions: Range<usize>,
    reads_ahead: bool,
}

impl StripedChunk {
    /// Makes each read fetch its column for the whole stripe.
    #[must_use]
    pub fn read_ahead(self) -> Self {
        StripedChunk { reads_ahead: true, ..self }
    }

    /// Whether a block has a column. This reads nothing.
    pub fn has(&self, block: usize, key: ColumnKey) -> bool {
        self.with_place(block, short_key(key), |_, _| Some(())).is_some()
    }

    /// The record of a column in a block, unless it is missing or damaged. A damaged file is deleted, so that it is built again.
    pub fn get(&self, block: usize, key: ColumnKey) -> Option<Bytes> {
        let column = short_key(key);
        let StripedFile { file, store, pack, key } = &*self.stripe.file;

        self.with_place(block, column, |open, place| {
            let seed = record_seed(file, column, self.chunk, block);
            let record =
                self.load(open, place).and_then(|record| without_crc("derived column", &record, seed).ok());
            if record.is_none() {
                // Another reader may have deleted it already.
                store.remove(*pack, *key).ok();
            }
            record
        })
    }

    /// All records of each block, unless one is damaged.
    pub(crate) fn blocks(&self) -> Option<Vec<BlockColumns>> {
        let keys = || self.stripe.columns.iter().map(|column| ColumnKey(column.key.into()));
        let of_block = |block: usize| {
            keys().filter(|key| self.has(block, *key)).map(|key| Some((key, self.get(block, key)?))).collect()
        };

        (0..self.positions.len()).map(of_block).collect()
    }

    fn with_place<T>(
        &self,
        block: usize,
        column: u64,
        visit: impl FnOnce(&mut OpenColumn, Range<u64>) -> Option<T>,
    ) -> Option<T> {
        let position = self.positions.clone().nth(block)?;
        let columns = &self.stripe.columns;
        let column = &columns[columns.binary_search_by_key(&column, |own| own.key).ok()?];

        let mut open = column.open.lock().expect("nothing panics while a column is locked");
        let open = open.get_or_insert_with(|| OpenColumn::decode(&column.index).unwrap_or_default());
        let (_, place) = open.places_of(&(position..position + 1)).first()?.clone();
        visit(open, place)
    }

    fn load(&self, open: &mut OpenColumn, place: Range<u64>) -> Option<Bytes> {
        if place.start < open.loaded.0 || place.end > open.loaded.0 + open.loaded.1.len() as u64 {
            let wanted = if self.reads_ahead { &open.places } else { open.places_of(&self.positions) };
            let start = wanted.first()?.1.start;
            let end = Some(wanted.last()?.1.end).filter(|end| end - start <= READ_BYTES_MAX)?;

            open.loaded =
                (start, self.stripe.file.file.read_at(self.stripe.start + start..self.stripe.start + end)?);
        }

        let (start, loaded) = &open.loaded;
        Some(loaded.slice((place.start - start) as usize..(place.end - start) as usize))
    }
}

#[cfg(test)]
mod tests;
