//! Checksums of sets of lines, which do not depend on how the lines are stored.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::window::{Key, Position};

/// The number of cached summaries, which take about 150 bytes each. If a day needs more, its blocks are read repeatedly.
pub(crate) const SUMMARIES_CACHED_MAX: usize = 64 << 10;

/// A checksum of a set of lines. It is half of the digest that the index has for each chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Digest {
    pub lines: u64,
    /// The XOR of the hashes in their keys.
    pub xor: u64,
}

/// What a window contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Summary {
    /// All lines.
    pub stored: Digest,
    /// The lines that pass the filters of the rules.
    pub matching: Digest,
    /// No matching line is before this key.
    pub first: Key,
    /// No matching line is after this key.
    pub last: Key,
}

/// Summaries by the start of their window. Empty windows are left out.
pub type Summaries = BTreeMap<Position, Summary>;

impl Digest {
    pub fn of(key: Key) -> Digest {
        Digest { lines: 1, xor: key.entry_hash() }
    }

    /// Adds a set that has no line in common with this one.
    pub fn merge(&mut self, other: Digest) {
        self.lines = self.lines.saturating_add(other.lines);
        self.xor ^= other.xor;
    }
}

impl Default for Summary {
    fn default() -> Self {
        Summary { stored: Digest::default(), matching: Digest::default(), first: Key::MAX, last: Key::MIN }
    }
}

impl Summary {
    /// The summary of one line.
    pub(crate) fn of(key: Key, is_matching: bool) -> Summary {
        let stored = Digest::of(key);
        match is_matching {
            true => Summary { stored, matching: stored, first: key, last: key },
            false => Summary { stored, ..Summary::default() },
        }
    }

    pub(crate) fn merge(&mut self, other: Summary) {
        self.stored.merge(other.stored);
        self.matching.merge(other.matching);
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
    }
}
