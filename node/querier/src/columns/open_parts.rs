//! Divides an open block into parts that the next query finds again, so that their columns and summaries can be cached.
//!
//! An open block grows at its end. Its parts are aligned runs of rows whose lengths are powers of two, and the cache knows a
//! part by its contents. A late line therefore costs only time.

use std::ops::Range;
use std::sync::Arc;

use grapevine_storage::pack::{Append, BlockText};

use crate::scan::Span;
use crate::scan::scan_task::{ScanTask, Source};

/// Fewer rows than this are parsed by each query. A lower value means more parts, each with its own overhead.
const ROWS_MIN: injected::Limit<usize> = injected::Limit { real: 16, simulated: 2 };
/// A line is parsed again whenever its part doubles. A higher value means fewer parts, and more such work.
pub(super) const ROWS_MAX: usize = 256;

/// Some rows of an open block.
pub(super) struct OpenPart {
    pub(super) task: ScanTask,
    /// Whether it stays the same as the block grows.
    pub(super) is_stable: bool,
}

/// The parts that overlap a span, if the task reads only one open block. All spans have the same parts.
pub(super) fn of(work: &ScanTask, span: Span) -> Option<Vec<OpenPart>> {
    let [(Source::Open(block), _)] = &work.parts[..] else { return None };
    if work.needs_each_line() {
        return None;
    }

    let times: &[i64] = block.timestamps();
    let mut ranges: Vec<Range<usize>> = ranges(times.len(), ROWS_MIN.get());
    ranges.retain(|rows| span.overlaps(times[rows.start], times[rows.end - 1]));

    let mut blocks: Vec<BlockText> = vec![BlockText::new(); ranges.len()];
    let (mut row, mut part): (usize, usize) = (0, 0);
    let mut is_whole: bool = true;
    block.for_each(|entry| {
        if ranges.get(part).is_some_and(|rows| rows.contains(&row)) {
            is_whole &= blocks[part].append(&entry) == Append::Taken;
            part += usize::from(row + 1 == ranges[part].end);
        }
        row += 1;
    });

    let part = |(rows, block): (Range<usize>, BlockText)| OpenPart {
        is_stable: rows.len() >= ROWS_MIN.get(),
        task: work.part((Source::Open(Arc::new(block)), 0..1), (times[rows.start], times[rows.end - 1])),
    };
    is_whole.then(|| ranges.into_iter().zip(blocks).map(part).collect())
}

fn ranges(rows: usize, rows_min: usize) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    let mut start: usize = 0;

    while start < rows {
        let left: usize = rows - start;
        let length: usize = if left < rows_min { left } else { ROWS_MAX.min(1 << left.ilog2()) };

        ranges.push(start..start + length);
        start += length;
    }
    ranges
}

/// A hash of the entries and their order.
pub(super) fn hash(block: &BlockText) -> u128 {
    const MULTIPLIER: u128 = 0x2360_ED05_1FC6_5DA4_4385_DF64_9FCC_F645;
    let mut hash: u128 = 0;

    block.for_each(|entry| hash = hash.wrapping_mul(MULTIPLIER).wrapping_add(entry.hash().0));
    hash
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::{ROWS_MAX, ranges};

    proptest! {
        #[test]
        fn the_parts_cover_the_rows_and_most_stay_when_the_block_grows(rows in 0..3000_usize, added in 0..100_usize) {
            let parts = ranges(rows, 16);
            let later = ranges(rows + added, 16);

            assert!(parts.iter().cloned().flatten().eq(0..rows));
            assert!(parts.iter().filter(|part| part.len() < 16).count() <= 1);
            assert!(parts.iter().filter(|part| !later.contains(part)).map(|part| part.len()).sum::<usize>() < ROWS_MAX);
        }
    }
}
