//! The inverted index of a pack: for each short n-gram, which chunks hold it.
//!
//! A filter lets one gram in six pass by chance, and a short word or an order number has but one or two. So their n-grams
//! ([`keys`]) are listed without hashing, and what such a needle opens follows from how often it occurs, not from how much is stored.
//!
//! ```text
//! file    := segment* | head | bytes of the head u32
//! segment := bucket × 1,269 | where each starts in the file u64, and where the last ends
//! bucket  := inflated length varint, deflate (nothing if no key of it occurs) | CRC-32C u32
//! inflated:= for each of its 1,024 keys: its rows, from 1, each less the one before u8 | 0 u8
//! head    := "GVI" | version 2 u8 | segments varint | each: start of its table varint, rows u8, row* | CRC-32C u32
//! row     := first chunk varint | further chunks varint | classes of keys that it is listed under u8
//! ```
//!
//! A bucket's CRC begins with its number + 1, the head's with 0. A [`Row`] is one chunk, or neighbours that are small.

pub mod keys;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::ops::{Range, RangeInclusive};

pub use self::read::InvertedIndex;
pub use self::write::InvertedWriter;
use super::directory::Directory;
use super::limits::BLOCK_TEXT_BYTES;

const PART: &str = "inverted index";
const MAGIC: &[u8; 4] = b"GVI\x02";
/// Keys that are compressed together: more save bytes, and each question inflates them all.
const BUCKET_KEYS: u32 = 1024;
const BUCKETS: u32 = keys::KEYS.div_ceil(BUCKET_KEYS);
/// Rows of a segment: each is named in a byte.
const ROWS_MAX: usize = u8::MAX as usize;

/// Neighbouring chunks that the index does not tell apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Their numbers in the pack.
    pub chunks: RangeInclusive<u32>,
    /// Where their blocks lie in it.
    pub members: Range<u64>,
}

/// Cuts a pack into rows, each of a block's worth of text at least but for the last.
pub fn rows(directory: &Directory) -> Vec<Row> {
    let (mut rows, mut text_bytes) = (Vec::<Row>::new(), 0);
    for (number, chunk) in (0..).zip(directory.chunks()) {
        match rows.last_mut().filter(|_| text_bytes < BLOCK_TEXT_BYTES as u64) {
            Some(row) => {
                row.chunks = *row.chunks.start()..=number;
                row.members.end = chunk.file_range().end;
            }
            None => {
                rows.push(Row { chunks: number..=number, members: chunk.file_range() });
                text_bytes = 0;
            }
        }
        text_bytes += chunk.text_bytes();
    }
    rows
}
