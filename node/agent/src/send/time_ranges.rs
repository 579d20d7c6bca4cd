//! Decides whether two batches may be in flight together.
//!
//! A server keeps the lines of a stream that have equal timestamps in the order of their arrival. Batches that may share a
//! timestamp in a stream must therefore be sent one after the other.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

/// The oldest and the newest timestamp of each stream in a batch, by the hash of its selector. By default, they are unknown.
#[derive(Debug, Default)]
pub(super) struct TimeRanges(Option<BTreeMap<u64, (i64, i64)>>);

impl TimeRanges {
    /// Collects the selector, the oldest and the newest timestamp of streams. A selector may occur more than once.
    pub(super) fn new<'a>(streams: impl Iterator<Item = (&'a str, i64, i64)>) -> TimeRanges {
        let mut ranges: BTreeMap<u64, (i64, i64)> = BTreeMap::new();
        for (selector, oldest, newest) in streams {
            let range = ranges.entry(xxh3_64(selector.as_bytes())).or_insert((oldest, newest));
            *range = (range.0.min(oldest), range.1.max(newest));
        }

        TimeRanges(Some(ranges))
    }

    pub(super) fn may_overlap(&self, other: &TimeRanges) -> bool {
        let (Some(own), Some(other)) = (&self.0, &other.0) else { return true };

        own.iter().any(|(stream, (oldest, newest))| {
            other.get(stream).is_some_and(|(from, to)| from <= newest && oldest <= to)
        })
    }
}
