//! Gives the retry of a request with an idempotency key the timestamps of its first attempt. It does no I/O.

use std::collections::HashMap;

use super::{mix, slot};
use crate::push::batch::PushBatch;

/// The number of lines in each of two generations, which take 2 MB each. With fewer, a late retry is stored again.
pub(super) const GENERATION_MAX: usize = 100_000;

/// A hash of a line's key, stream and position, and the timestamp of that line.
pub type LineTime = (u64, i64);

/// The lines of a batch, in the order in which [`set_times`] expects them.
pub fn line_times(batch: &PushBatch, key: u64) -> Vec<LineTime> {
    let mut lines = Vec::with_capacity(batch.entries.len());

    for stream in &batch.streams {
        // The pieces of a split line have one ordinal.
        for pieces in
            batch.entries[stream.entries.clone()].chunk_by(|one, other| one.ordinal == other.ordinal)
        {
            let line = mix(key, slot(stream.id(), pieces[0].ordinal.into()));
            lines.extend(pieces.iter().zip(0..).map(|(piece, number)| (mix(line, number), piece.timestamp)));
        }
    }
    lines
}

/// Replaces the timestamps of a batch.
pub fn set_times(batch: &mut PushBatch, lines: &[LineTime]) {
    let positions = batch.streams.iter().flat_map(|stream| stream.entries.clone());

    for (at, (_, time)) in positions.zip(lines) {
        batch.entries[at].timestamp = *time;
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
