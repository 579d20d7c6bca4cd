//! Places in the order in which pushes have arrived at a node, across its restarts.

use bincode::{Decode, Encode};
use grapevine_storage::wal::WalId;
use serde::{Deserialize, Serialize};

/// A place in a node's order of arrival: directly after a record of its WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies one run of the node.
    pub run: u64,
    /// The record's number in that run. Zero is before the first one.
    pub sequence: u64,
}

pub(super) fn run_of(wal: WalId) -> u64 {
    wal.0 as u64
}

/// The runs of a node, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Runs(pub(super) Vec<u64>);

impl Runs {
    /// A value by which cursors are ordered. It is `None`, which is the lowest, for an unknown run.
    pub(super) fn rank(&self, cursor: Cursor) -> Option<(usize, u64)> {
        Some((self.0.iter().position(|run| *run == cursor.run)?, cursor.sequence))
    }
}
