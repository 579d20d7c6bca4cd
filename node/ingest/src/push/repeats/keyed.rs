//! Gives retried lines the timestamps of their first attempt, if those cannot be computed again. It does no I/O.

use std::collections::HashMap;

use super::{mix, slot};
use crate::push::batch::PushBatch;

/// The number of lines in each of two generations, which take 2 MB each. With fewer, a late retry is stored again.
pub(super) const GENERATION_MAX: usize = 100_000;

/// A hash of a line's key, stream and position, and the timestamp of that line.
pub type LineTime = (u64, i64);

/// The position of each entry whose first timestamp is remembered, and a hash that it has in every attempt.
#[derive(Debug, Default)]
pub struct LineKeys(Vec<(usize, u64)>);

impl LineKeys {
    /// The keys of all lines of a request with an idempotency key.
    pub(super) fn of_request(batch: &PushBatch, key: u64) -> Self {
        let mut keys = LineKeys(Vec::with_capacity(batch.entries.len()));

        for stream in &batch.streams {
            for at in batch.line_starts(stream) {
                keys.add(batch, at, mix(key, slot(stream.id(), batch.entries[at].ordinal.into())));
            }
        }
        keys
    }

    /// Adds the pieces of the line at a position.
    pub(super) fn add(&mut self, batch: &PushBatch, at: usize, line: u64) {
        self.0.extend(batch.pieces(at).zip(0..).map(|(at, number)| (at, mix(line, number))));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn memory(&self) -> usize {
        size_of_val(&self.0[..])
    }

    /// The lines with their current timestamps, in the order in which [`Self::set_times`] expects them.
    pub fn times(&self, batch: &PushBatch) -> Vec<LineTime> {
        self.0.iter().map(|(at, line)| (*line, batch.entries[*at].timestamp)).collect()
    }

    /// Replaces the timestamps of the lines.
    pub fn set_times(&self, batch: &mut PushBatch, lines: &[LineTime]) {
        for ((at, _), (_, time)) in self.0.iter().zip(lines) {
            batch.entries[*at].timestamp = *time;
        }
    }
}

/// The first timestamp of each recent line. Nothing iterates over the maps.
#[derive(Debug, Default)]
pub(super) struct FirstTimes([HashMap<u64, i64>; 2]);

impl FirstTimes {
    pub(super) fn get(&self, line: u64) -> Option<i64> {
        self.0.iter().find_map(|times| times.get(&line)).copied()
    }

    pub(super) fn insert(&mut self, (line, time): LineTime) {
        if self.0[0].len() >= GENERATION_MAX {
            self.0.reverse();
            self.0[0].clear();
        }
        self.0[0].insert(line, time);
    }
}
