//! The records of a table, which is a file with stripes.
//!
//! ```text
//! number 0     directory := for each chunk of the pack, u32: its block << 8 | its index as a member; 0 if it has none
//! from 1 on    header    := bincode of `Header`
//!              members   := for each row, u8: the index of its member
//!              and the columns of a bundle, with the timestamps and the summary
//! ```

use std::sync::LazyLock;

use bincode::{Decode, Encode};
use bytes::Bytes;
use grapevine_storage::columns::{ColumnKey, ColumnStore, StripeReader};
use grapevine_storage::index::PackId;

use crate::columns::records::{TABLE, key_of};

pub(super) static DIRECTORY: LazyLock<ColumnKey> = LazyLock::new(|| key_of("directory of a table"));
pub(super) static HEADER: LazyLock<ColumnKey> = LazyLock::new(|| key_of("header of a merged block"));
pub(super) static MEMBERS: LazyLock<ColumnKey> = LazyLock::new(|| key_of("members of a merged block"));

pub(super) const MEMBERS_MAX: usize = 1 << u8::BITS;
/// The blocks that are stored and read together. More need fewer reads, but make the turns of a query longer.
pub(super) const STRIPE_BLOCKS: u32 = 16;

/// A change needs a new version of the columns.
#[derive(Debug, Encode, Decode)]
pub(super) struct Header {
    pub(super) rows: usize,
    pub(super) time_range: (i64, i64),
    /// The number of each member in the pack.
    pub(super) chunks: Vec<u32>,
}

/// Where the chunks of a pack are in its table.
pub(super) struct Directory(Bytes);

impl Directory {
    /// Also returns the reader of the table. It is `None` until the whole table is written.
    pub(super) fn open(store: &ColumnStore, pack: PackId) -> Option<(Self, StripeReader)> {
        let mut reader = StripeReader::open(store, pack, *TABLE)?;

        Some((Directory(reader.chunk(0)?.get(0, *DIRECTORY)?), reader))
    }

    pub(super) fn entry(block: u32, member: u8) -> [u8; 4] {
        (block << u8::BITS | u32::from(member)).to_le_bytes()
    }

    /// The block of a chunk, and its index as a member.
    pub(super) fn find(&self, chunk: u32) -> Option<(u32, u8)> {
        let entry = u32::from_le_bytes(*self.0.as_chunks().0.get(chunk as usize)?);

        (entry > 0).then_some((entry >> u8::BITS, entry as u8))
    }
}
