//! Reads a metadata value index to find the chunks that cannot have a value.

use bytes::Bytes;

use super::write::SEGMENT_ENTRIES_MAX;
use super::{MAGIC, PART, Segment, hash, parts};
use crate::pack::cursor::{Cursor, without_crc};
use crate::pack::reader::read;
use crate::pack::{FormatError, PackError, ReadAt};
use crate::skip_index::RemainingChunks;
use crate::skip_index::runs::ChunkRuns;

/// Larger than any head that the limit on runs allows.
const HEAD_BYTES_MAX: u64 = 2 << 20;
/// Larger than a bucket that holds all entries of a segment.
const BUCKET_BYTES_MAX: u64 = 4 * SEGMENT_ENTRIES_MAX as u64;

/// A reader of a pack's metadata value index.
#[derive(Debug)]
pub struct MetadataValues<R> {
    source: R,
    indexed: ChunkRuns,
    /// The empty segment that marks a table with tokens for parts of values.
    parts_marker: Option<Segment>,
    pub(super) segments: Vec<Segment>,
}

impl<R: ReadAt> MetadataValues<R> {
    /// Reads the list of segments.
    ///
    /// # Errors
    /// The list cannot be read, or is damaged.
    pub fn open(source: R) -> Result<Self, PackError> {
        let length = source.length().map_err(|source| PackError::Read { offset: 0, length: 0, source })?;
        let end = length.saturating_sub(4);
        let head_bytes = u64::from(Cursor::new(PART, &read(&source, end..length)?).u32()?);
        if head_bytes > end.min(HEAD_BYTES_MAX) {
            return Err(FormatError::new(PART, 0, "invalid header length").into());
        }
        let (indexed, mut segments) =
            parse_head(&without_crc(PART, &read(&source, end - head_bytes..end)?, 0)?)?;
        let parts_marker = segments.pop_if(|last| last.chunks == 0);
        Ok(MetadataValues { source, indexed, parts_marker, segments })
    }

    /// Reads the whole file and verifies every checksum. A damaged offset fails the checksum of its bucket.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn verify(&self) -> Result<(), PackError> {
        self.segments.iter().chain(&self.parts_marker).try_for_each(|segment| {
            (0..segment.buckets).try_for_each(|bucket| self.bucket(segment, bucket).map(drop))
        })
    }

    /// Prunes the chunks in which no metadata has this value, with two reads for each segment. After an error, nothing
    /// has been pruned.
    pub(super) fn prune(&self, value: &str, remaining: &mut RemainingChunks) -> Result<(), PackError> {
        self.prune_tokens(&[hash(value)], remaining)
    }

    /// Prunes the chunks in which no value contains any of these literals, ignoring case.
    pub(super) fn prune_text(
        &self,
        any_of: &[String],
        remaining: &mut RemainingChunks,
    ) -> Result<(), PackError> {
        let mut excluded = remaining.clone();
        for literal in any_of {
            let mut found = excluded.clone();
            for tokens in parts::required(literal) {
                if (self.parts_marker.is_some() || self.segments.is_empty()) && found.count() > 0 {
                    self.prune_tokens(&tokens, &mut found)?;
                }
            }
            excluded.subtract(&found);
        }
        remaining.subtract(&excluded);
        Ok(())
    }

    /// Prunes the chunks that have none of these hashes.
    fn prune_tokens(&self, hashes: &[u64], remaining: &mut RemainingChunks) -> Result<(), PackError> {
        let mut pruned = remaining.clone();
        self.indexed.remove_from(&mut pruned);
        for (segment, &hash) in
            self.segments.iter().flat_map(|segment| std::iter::repeat(segment).zip(hashes))
        {
            let (bucket, slot) = segment.place(hash);
            let (bytes, first) = (self.bucket(segment, bucket)?, slot * u64::from(segment.chunks));
            let keys = first..first + u64::from(segment.chunks);
            let (mut cursor, mut key) = (Cursor::new(PART, &bytes), 0_u64);
            while cursor.remaining() > 0 && key < keys.end {
                key = key.saturating_add(cursor.varint()?);
                if keys.contains(&key) {
                    let number = segment.first_chunk.saturating_add((key - first) as u32);
                    pruned.restore(&(number..=number), remaining);
                }
            }
        }
        *remaining = pruned;
        Ok(())
    }

    fn bucket(&self, segment: &Segment, bucket: u32) -> Result<Bytes, PackError> {
        let at = segment.table.saturating_add(8 * u64::from(bucket));
        let offsets = read(&self.source, at..at.saturating_add(16))?;
        let mut cursor = Cursor::new(PART, &offsets);
        let (start, end) = (cursor.u64()?, cursor.u64()?);
        if end.saturating_sub(start) > BUCKET_BYTES_MAX {
            return Err(cursor.error("invalid bucket offset").into());
        }
        Ok(without_crc(PART, &read(&self.source, start..end)?, bucket + 1)?)
    }
}

fn parse_head(head: &[u8]) -> Result<(ChunkRuns, Vec<Segment>), FormatError> {
    let mut cursor = Cursor::new(PART, head);
    if cursor.take(MAGIC.len())? != MAGIC {
        return Err(cursor.error("unknown file type or version"));
    }
    let (indexed, mut segments) = (ChunkRuns::decode(&mut cursor)?, Vec::new());
    for _ in 0..cursor.count(4)? {
        let (table, buckets) = (cursor.varint()?, cursor.varint_u32()?);
        segments.push(Segment {
            table,
            buckets,
            first_chunk: cursor.varint_u32()?,
            chunks: cursor.varint_u32()?,
        });
    }
    cursor.finish()?;
    Ok((indexed, segments))
}
