//! Counts the lines that the store merges with recent ones. It decides nothing, and does no I/O.

use super::{content, mix};
use crate::push::batch::PushBatch;

/// The table takes 1 MB, and holds about 100,000 lines. With fewer buckets, late retries are not counted.
const BUCKETS: usize = 1 << 15;

/// A hash of each line of a batch.
#[derive(Debug, Default)]
pub struct Fingerprints(Vec<u64>);

impl Fingerprints {
    /// Hashes all but the timestamps, which can still change.
    pub fn of(batch: &PushBatch) -> Self {
        let mut hashes = Vec::with_capacity(batch.entries.len());
        for stream in &batch.streams {
            let entries = batch.entries[stream.entries.clone()].iter();
            hashes.extend(entries.map(|entry| content(batch, entry) ^ stream.id().0 as u64));
        }
        Fingerprints(hashes)
    }

    /// Adds the timestamps with which the same batch is stored.
    pub fn with_times(mut self, batch: &PushBatch) -> Self {
        let entries = batch.streams.iter().flat_map(|stream| &batch.entries[stream.entries.clone()]);
        for (hash, entry) in self.0.iter_mut().zip(entries) {
            *hash = mix(*hash, entry.timestamp as u64);
        }
        self
    }

    pub fn memory(&self) -> usize {
        size_of_val(&self.0[..])
    }
}

/// The fingerprints of recently stored lines. Each bucket has the latest four.
#[derive(Debug)]
pub struct RecentLines(Vec<[u64; 4]>);

impl Default for RecentLines {
    fn default() -> Self {
        RecentLines(vec![[0; 4]; BUCKETS])
    }
}

impl RecentLines {
    /// Records stored lines, and returns how many of them were known.
    pub fn add(&mut self, lines: &Fingerprints) -> u64 {
        let mut known = 0;
        for &hash in &lines.0 {
            let bucket = &mut self.0[hash as usize % BUCKETS];
            if bucket.contains(&hash) {
                known += 1;
            } else {
                *bucket = [hash, bucket[0], bucket[1], bucket[2]];
            }
        }
        known
    }
}
