//! Counts the entries of blocks that overlap in time, without decompressing their text where possible.
//!
//! Blocks overlap when two senders write to one stream, but they rarely contain duplicates. A block that
//! shares no timestamp with another block shares no entry with it either, so only the remaining blocks are
//! merged.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use grapevine_storage::pack::{BlockReader, FormatError};
use grapevine_storage::scan::LineFilter;

use super::merge::{MergeBlock, merge_matching};
use super::{Edges, Scanner, Span};

/// The maximum number of simultaneously overlapping blocks to compare pairwise. For more, merging is faster.
const COMPARED_MAX: usize = 16;

/// Counts the entries in each interval, without duplicates.
///
/// # Errors
/// A block is damaged.
pub(crate) fn count(
    mut blocks: Vec<MergeBlock>,
    scanner: &mut Scanner,
    edges: &Edges<'_>,
    add: &mut dyn FnMut(usize, u64),
) -> Result<(), FormatError> {
    blocks.sort_by_key(MergeBlock::range);
    let (shared, mut merged) = (sharing(&blocks)?, Vec::new());
    for (block, shares) in blocks.into_iter().zip(shared) {
        match &block {
            _ if shares => merged.push(block),
            MergeBlock::Open(block) => scanner.count_open(block, edges, add),
            MergeBlock::Packed(block) | MergeBlock::Sealed(block) => {
                scanner.count_entries(block.header(), block.column_bytes(), edges, add)?;
            }
        }
    }
    let all = LineFilter::new(&[]).expect("nothing is wrong with no predicate");
    let span = Span { first: i64::MIN, last: i64::MAX, forward: true };
    let counted = merge_matching::<()>(merged, span, &all, &mut scanner.stats, &mut |line| {
        edges.only(line.timestamp, line.timestamp).into_iter().for_each(|interval| add(interval, 1));
        ControlFlow::Continue(())
    });
    counted.map(drop)
}

/// For blocks sorted by first timestamp, returns whether each may share a timestamp with another block.
fn sharing(blocks: &[MergeBlock]) -> Result<Vec<bool>, FormatError> {
    let (mut reader, mut shares) = (BlockReader::new(), vec![false; blocks.len()]);
    let mut open: Vec<(usize, Vec<i64>)> = Vec::new();
    for (at, block) in blocks.iter().enumerate() {
        let mut own = Vec::new();
        match block {
            MergeBlock::Open(block) => own.extend(block.timestamps()),
            MergeBlock::Packed(block) | MergeBlock::Sealed(block) => {
                reader.timestamps(block.header(), &block.column()?, &mut own)?;
            }
        }
        open.retain(|(_, theirs)| theirs.last() >= own.first());
        if open.len() >= COMPARED_MAX {
            return Ok(vec![true; blocks.len()]);
        }
        for (other, _) in open.iter().filter(|(_, theirs)| intersect(theirs, &own)) {
            (shares[*other], shares[at]) = (true, true);
        }
        open.push((at, own));
    }
    Ok(shares)
}

/// Whether two ascending lists have a number in common.
fn intersect(mut earlier: &[i64], mut later: &[i64]) -> bool {
    earlier = &earlier[earlier.partition_point(|number| Some(number) < later.first())..];
    while let (Some(one), Some(other)) = (earlier.first(), later.first()) {
        match one.cmp(other) {
            Ordering::Less => earlier = &earlier[1..],
            Ordering::Greater => later = &later[1..],
            Ordering::Equal => return true,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::count;
    use crate::scan::merge::tests::block;
    use crate::scan::{Edges, Scanner};

    /// Returns the counts of two intervals, and the bytes of text that were read for them.
    fn counted(parts: &[(Vec<(i64, String)>, bool)]) -> ([u64; 2], u64) {
        let blocks = parts.iter().map(|(entries, sealed)| block(entries, *sealed)).collect();
        let (mut scanner, mut counts) = (Scanner::new(), [0; 2]);
        count(blocks, &mut scanner, &Edges(&[10, 50, 90]), &mut |at, more| counts[at] += more).unwrap();
        (counts, scanner.stats.text_bytes)
    }

    #[test]
    fn blocks_that_interleave_are_counted_without_their_text() {
        let every_other = |from| ((from..100).step_by(2).map(|at| (at, "a".to_owned())).collect(), true);
        assert_eq!(counted(&[every_other(0), every_other(1)]), ([40, 40], 0));
    }

    proptest! {
        #[test]
        fn each_entry_counts_once(parts in vec((vec((0..100i64, "[ab]"), 1..8), any::<bool>()), 1..24)) {
            let all: BTreeSet<_> = parts.iter().flat_map(|(entries, _)| entries).collect();
            let expected = [10..50, 50..90].map(|times| all.iter().filter(|(at, _)| times.contains(at)).count() as u64);
            assert_eq!(counted(&parts).0, expected);
        }
    }
}
