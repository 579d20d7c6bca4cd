//! The metadata value index: a hash table from each value of structured metadata, whatever its name, to the chunks of a
//! pack that have it.
//!
//! ```text
//! file    := segment* | head | bytes of the head u32
//! segment := bucket* | where each starts in the file u64, and where the last ends
//! bucket  := its keys in ascending order, each less the one before varint | CRC-32C u32
//! key     := slot × chunks of the segment + number of the chunk in the segment
//! head    := "GVM" | version 1 u8 | the indexed chunks, as in `runs.rs` | segments varint
//!            | each: start of its table varint, buckets varint, first chunk varint, chunks varint | CRC-32C u32
//! ```
//!
//! A value's hash is the top 40 bits of its XXH3-64. It is scaled to buckets × 65,536 positions, which gives the bucket
//! and the slot in it. A bucket's CRC is seeded with its number + 1, and the head's with 0.
//!
//! The table also has the tokens of `parts.rs` if its last segment has no chunks.

mod parts;
mod read;
#[cfg(test)]
mod tests;
mod write;

use xxhash_rust::xxh3::xxh3_64;

pub use self::read::MetadataValues;
pub use self::write::MetadataValuesWriter;
use super::{Condition, RemainingChunks, SidecarKind, Sidecars, SkipIndex};
use crate::index::{IndexError, PackId};

const PART: &str = "metadata value index";
const MAGIC: &[u8; 4] = b"GVM\x01";
const HASH_BITS: u32 = 40;
const SLOT_BITS: u32 = 16;

/// A part of the index that covers consecutive chunks.
#[derive(Clone, Copy, Debug)]
struct Segment {
    /// The offset of the table of buckets.
    table: u64,
    buckets: u32,
    first_chunk: u32,
    chunks: u32,
}

impl Segment {
    /// The bucket and the slot of a hash.
    fn place(&self, hash: u64) -> (u32, u64) {
        let position = (u128::from(hash) * u128::from(self.buckets)) >> (HASH_BITS - SLOT_BITS);
        ((position >> SLOT_BITS) as u32, position as u64 % (1 << SLOT_BITS))
    }
}

fn hash(value: &str) -> u64 {
    hash_bytes(value.as_bytes())
}

fn hash_bytes(token: &[u8]) -> u64 {
    xxh3_64(token) >> (u64::BITS - HASH_BITS)
}

/// The metadata value indexes of a day's packs.
pub(super) struct MetadataValueSidecars<'a>(pub(super) &'a Sidecars);

impl SkipIndex for MetadataValueSidecars<'_> {
    fn prune(
        &self,
        pack: PackId,
        condition: Condition<'_>,
        remaining: &mut RemainingChunks,
    ) -> Result<(), IndexError> {
        if let Condition::MetadataText(any_of) = condition {
            self.0.read(SidecarKind::Values, pack, |file| {
                MetadataValues::open(file)?.prune_text(any_of, remaining)
            });
        }
        if let Condition::MetadataValue(value) = condition {
            self.0
                .read(SidecarKind::Values, pack, |file| MetadataValues::open(file)?.prune(value, remaining));
        }
        Ok(())
    }
}
