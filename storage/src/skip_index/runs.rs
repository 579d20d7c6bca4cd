//! A set of chunk numbers that is stored as runs of consecutive numbers.
//!
//! ```text
//! runs := count varint | each: first chunk varint, further chunks varint
//! ```

use std::ops::RangeInclusive;

use super::RemainingChunks;
use crate::pack::cursor::{Cursor, put_varint};
use crate::pack::error::FormatError;

/// The maximum number of runs in a set. It limits the memory and the size of a file.
const RUNS_MAX: usize = 1 << 16;

/// Chunk numbers in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ChunkRuns(Vec<RangeInclusive<u32>>);

impl ChunkRuns {
    /// The remaining chunks, unless they form too many runs.
    pub(super) fn of(chunks: &RemainingChunks) -> Option<Self> {
        let mut runs = ChunkRuns::default();
        (0..chunks.total())
            .filter(|n| chunks.has(*n))
            .all(|number| runs.push(number..=number))
            .then_some(runs)
    }

    /// Adds chunks that follow all chunks in the set. Returns false, and adds nothing, if the set is full.
    pub(super) fn push(&mut self, chunks: RangeInclusive<u32>) -> bool {
        let has_room = self.0.len() < RUNS_MAX;
        match self.0.last_mut().filter(|run| run.end().checked_add(1) == Some(*chunks.start())) {
            Some(run) => *run = *run.start()..=*chunks.end(),
            None if has_room => self.0.push(chunks),
            None => return false,
        }
        true
    }

    pub(super) fn contains(&self, number: u32) -> bool {
        self.0.get(self.0.partition_point(|run| *run.end() < number)).is_some_and(|run| run.contains(&number))
    }

    /// Prunes the chunks in the set.
    pub(super) fn remove_from(&self, remaining: &mut RemainingChunks) {
        self.0.iter().for_each(|run| remaining.rule_out(run));
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.len() as u64);
        for run in &self.0 {
            put_varint(out, u64::from(*run.start()));
            put_varint(out, u64::from(run.end() - run.start()));
        }
    }

    pub(super) fn decode(cursor: &mut Cursor<'_>) -> Result<Self, FormatError> {
        let mut runs = ChunkRuns::default();
        for _ in 0..cursor.count(2)? {
            let (first, further) = (cursor.varint_u32()?, cursor.varint_u32()?);
            let is_ascending = runs.0.last().is_none_or(|run| *run.end() < first);
            if !is_ascending || !runs.push(first..=first.saturating_add(further)) {
                return Err(cursor.error("invalid run of chunks"));
            }
        }
        Ok(runs)
    }
}

#[cfg(test)]
mod tests {
    use super::{ChunkRuns, Cursor, RUNS_MAX};

    #[test]
    fn a_full_set_extends_its_last_run_and_rejects_new_runs() {
        let (mut runs, end) = (ChunkRuns::default(), 2 * RUNS_MAX as u32);
        assert!((0..end).step_by(2).all(|number| runs.push(number..=number)));
        assert!(runs.push(end - 1..=end) && !runs.push(end + 2..=end + 2));
        let mut bytes = Vec::new();
        runs.encode(&mut bytes);
        let runs = ChunkRuns::decode(&mut Cursor::new("runs", &bytes)).unwrap();
        assert_eq!([0, 1, 2, end, end + 2].map(|n| runs.contains(n)), [true, false, true, true, false]);
    }
}
