//! Reads the pushes that a live tail has missed from the WAL, a few at a time.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use grapevine_storage::wal::{self, Record, SegmentRef};

use super::cursor::{Cursor, Runs, run_of};
use crate::ingester::log::Kept;
use crate::push::batch::PushBatch;
use crate::push::labeling::stream_cache::StreamCache;

/// A step ends once it has decoded or read so many bytes.
const DECODED_BYTES_MAX: usize = 256 << 10;
const READ_BYTES_MAX: u64 = 8 << 20;

/// The records between two cursors. It keeps their segments until it has read them.
#[derive(Debug)]
pub struct Backlog {
    dir: PathBuf,
    segments: VecDeque<SegmentRef>,
    /// The offset of the next record in the first segment.
    offset: u64,
    runs: Runs,
    repairs: VecDeque<RangeInclusive<u64>>,
    /// The last record that was read.
    cursor: Cursor,
    end: Cursor,
    has_gap: bool,
}

impl Backlog {
    pub(super) fn new(
        dir: PathBuf,
        segments: VecDeque<SegmentRef>,
        runs: Runs,
        repairs: VecDeque<RangeInclusive<u64>>,
        (cursor, end): (Cursor, Cursor),
    ) -> Self {
        Backlog { dir, segments, offset: 0, runs, repairs, cursor, end, has_gap: false }
    }

    /// Whether everything has been read.
    pub fn is_done(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether a record was missing or unreadable. It is final once the backlog is done.
    pub fn has_gap(&self) -> bool {
        self.has_gap || (self.is_done() && self.end.sequence > 0 && self.cursor != self.end)
    }

    /// Returns the next pushes of a tenant, which may be none. It blocks.
    pub fn read(&mut self, tenant: &str) -> Vec<(Cursor, PushBatch)> {
        let Some(number) = self.segments.front().map(SegmentRef::number) else { return Vec::new() };
        let (dir, start, cache) = (self.dir.clone(), self.offset, StreamCache::default());
        let (mut pushes, mut decoded) = (Vec::new(), 0);

        let is_read = wal::scan_segment(&dir, number, start..u64::MAX, &mut |record, end| {
            self.offset = end;
            match self.next_push(&record, tenant, &cache) {
                Ok(Some(push)) => {
                    decoded += push.memory();
                    pushes.push((self.cursor, push));
                }
                Ok(None) => {}
                Err(_) => self.has_gap = true,
            }
            self.cursor != self.end && decoded < DECODED_BYTES_MAX && end - start < READ_BYTES_MAX
        });

        self.has_gap |= is_read.is_err();
        if self.cursor == self.end {
            self.segments.clear();
        } else if is_read.unwrap_or(true) {
            self.segments.pop_front();
            self.offset = 0;
        }
        pushes
    }

    /// Moves past a record, and returns its push if the tail gets that.
    fn next_push(
        &mut self,
        record: &Record<'_>,
        tenant: &str,
        cache: &StreamCache,
    ) -> Result<Option<PushBatch>, String> {
        let cursor = Cursor { run: run_of(record.wal_id), sequence: record.sequence.0 };
        let rank = self.runs.rank(cursor);
        if rank <= self.runs.rank(self.cursor) || rank > self.runs.rank(self.end) {
            return Ok(None);
        }

        let previous: u64 = if cursor.run == self.cursor.run { self.cursor.sequence } else { 0 };
        self.has_gap |= cursor.sequence.checked_sub(previous) != Some(1);
        self.cursor = cursor;

        let is_repair: bool =
            cursor.run == self.end.run && self.repairs.iter().any(|range| range.contains(&cursor.sequence));
        let kept = Kept::decode(record)?;
        (kept.tenant == tenant && !is_repair).then(|| kept.batch(cache)).transpose()
    }
}
