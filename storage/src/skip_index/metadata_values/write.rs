//! Builds a metadata value index chunk by chunk, in bounded memory.

use std::io::{self, Write};

use super::parts::ChunkParts;
use super::{HASH_BITS, MAGIC, SLOT_BITS, Segment, hash};
use crate::pack::column::Column;
use crate::pack::cursor::{put_varint, with_crc};
use crate::pack::directory::ChunkEntry;
use crate::pack::error::FormatError;
use crate::pack::sealed::BlockReader;
use crate::skip_index::runs::ChunkRuns;

/// The maximum number of entries in a segment. An entry is one distinct value of one chunk, and uses eight bytes of
/// memory. A larger value means fewer segments to search.
pub(super) const SEGMENT_ENTRIES_MAX: usize = 2 << 20;
/// A chunk whose blocks have more values is not indexed. Only entries with huge metadata can reach this.
pub(super) const CHUNK_VALUES_MAX: usize = 1 << 20;
/// The average number of entries in a bucket. A lookup returns a chunk without the value once in 65,536 / this many
/// segments. Halving it adds a bit to each entry.
const BUCKET_ENTRIES: usize = 256;
/// The bits of an entry in memory that hold the number of the chunk.
const CHUNK_BITS: u32 = u64::BITS - HASH_BITS;

/// Writes the metadata value index of a pack, using at most 24 MiB of memory for values.
pub struct MetadataValuesWriter<W> {
    output: W,
    written: u64,
    reader: BlockReader,
    /// The hashes of the current chunk's values.
    hashes: Vec<u64>,
    /// The hash and the chunk of each entry that has not been written yet, in the order of the chunks.
    entries: Vec<u64>,
    indexed: ChunkRuns,
    segments: Vec<Segment>,
}

impl<W> std::fmt::Debug for MetadataValuesWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetadataValuesWriter").field("written", &self.written).finish_non_exhaustive()
    }
}

impl<W: Write> MetadataValuesWriter<W> {
    /// Starts an index.
    pub fn new(output: W) -> Self {
        MetadataValuesWriter {
            output,
            written: 0,
            reader: BlockReader::new(),
            hashes: Vec::new(),
            entries: Vec::new(),
            indexed: ChunkRuns::default(),
            segments: Vec::new(),
        }
    }

    /// Adds a chunk from its [columns](ChunkEntry::columns). Call this for chunks in ascending order. A chunk that is
    /// left out or has damaged columns is never pruned.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn chunk(&mut self, number: u32, chunk: &ChunkEntry, columns: &[u8]) -> io::Result<()> {
        let mut hashes = std::mem::take(&mut self.hashes);
        hashes.clear();
        let mut parts = ChunkParts::new();
        let read = (0..chunk.blocks.len()).try_for_each(|block| -> Result<(), FormatError> {
            let column = chunk.column_range(block).and_then(|range| columns.get(range)).unwrap_or_default();
            self.reader.for_each_metadata_value(&Column::parse(column)?, |value| {
                if hashes.len() < CHUNK_VALUES_MAX {
                    hashes.push(hash(value));
                    parts.add(value, &mut hashes);
                }
            })
        });
        if read.is_ok() {
            parts.finish(&mut hashes);
            self.add(number, &mut hashes)?;
        }
        self.hashes = hashes;
        Ok(())
    }

    pub(super) fn add(&mut self, number: u32, hashes: &mut Vec<u64>) -> io::Result<()> {
        let fits = hashes.len() < CHUNK_VALUES_MAX && number < 1 << CHUNK_BITS;
        if !fits || !self.indexed.push(number..=number) {
            return Ok(());
        }
        hashes.sort_unstable();
        hashes.dedup();
        if self.entries.len() + hashes.len() > SEGMENT_ENTRIES_MAX {
            self.write_segment()?;
        }
        // Capacities that are powers of two never exceed the limit.
        let capacity = (self.entries.len() + hashes.len()).next_power_of_two();
        self.entries.reserve_exact(capacity - self.entries.len());
        self.entries.extend(hashes.iter().map(|hash| hash << CHUNK_BITS | u64::from(number)));
        Ok(())
    }

    /// Writes the rest of the index, and flushes and returns the output.
    ///
    /// # Errors
    /// The output cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_segment()?;
        // Release 0.2.0 reads this marker as an ordinary segment.
        if !self.segments.is_empty() {
            let start = self.written;
            self.write(&with_crc(Vec::new(), 1))?;
            self.segments.push(Segment { table: self.written, buckets: 1, first_chunk: 0, chunks: 0 });
            self.write([start, self.written].map(u64::to_le_bytes).as_flattened())?;
        }
        let mut head = MAGIC.to_vec();
        self.indexed.encode(&mut head);
        put_varint(&mut head, self.segments.len() as u64);
        for Segment { table, buckets, first_chunk, chunks } in self.segments {
            for number in [table, buckets.into(), first_chunk.into(), chunks.into()] {
                put_varint(&mut head, number);
            }
        }
        let head = with_crc(head, 0);
        self.output.write_all(&head)?;
        self.output.write_all(&(head.len() as u32).to_le_bytes())?;
        self.output.flush()?;
        Ok(self.output)
    }

    fn write_segment(&mut self) -> io::Result<()> {
        let mut entries = std::mem::take(&mut self.entries);
        let chunk_of = |entry: &u64| (entry % (1 << CHUNK_BITS)) as u32;
        let Some((first_chunk, last_chunk)) = entries.first().map(chunk_of).zip(entries.last().map(chunk_of))
        else {
            return Ok(());
        };
        let (buckets, chunks) = (entries.len().div_ceil(BUCKET_ENTRIES) as u32, last_chunk - first_chunk + 1);
        let segment = Segment { table: 0, buckets, first_chunk, chunks };
        // Each entry becomes its key, counted from the start of the first bucket.
        let bucket_keys = u64::from(chunks) << SLOT_BITS;
        for entry in &mut entries {
            let (bucket, slot) = segment.place(*entry >> CHUNK_BITS);
            let key = slot * u64::from(chunks) + u64::from(chunk_of(entry) - first_chunk);
            *entry = u64::from(bucket) * bucket_keys + key;
        }
        entries.sort_unstable();
        let (mut keys, mut table) = (entries.into_iter().peekable(), Vec::new());
        for bucket in 0..buckets {
            let (start, mut bytes) = (u64::from(bucket) * bucket_keys, Vec::new());
            let mut previous = start;
            while let Some(key) = keys.next_if(|key| *key < start + bucket_keys) {
                put_varint(&mut bytes, key - std::mem::replace(&mut previous, key));
            }
            table.extend(self.written.to_le_bytes());
            self.write(&with_crc(bytes, bucket + 1))?;
        }
        table.extend(self.written.to_le_bytes());
        self.segments.push(Segment { table: self.written, ..segment });
        self.write(&table)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written += bytes.len() as u64;
        self.output.write_all(bytes)
    }
}
