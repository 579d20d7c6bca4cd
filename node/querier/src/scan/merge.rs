//! Merges blocks that overlap in time into one ordered sequence without duplicates.
//!
//! Each block is opened as late as possible and released once it is exhausted, so only the blocks that
//! overlap at the current timestamp are in memory.

use std::cmp::Ordering;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::ControlFlow;

use grapevine_storage::entry::{EntryHash, EntryRef};
use grapevine_storage::pack::{BlockReader, BlockText, FormatError, SealedBlock};
use grapevine_storage::scan::LineFilter;

use super::{Span, StoredLine};
use crate::response::result::Stats;

/// A block to be merged.
#[derive(Clone, Debug)]
pub(crate) enum MergeBlock {
    /// From a pack.
    Packed(SealedBlock),
    /// From a head.
    Sealed(SealedBlock),
    /// From a head, not compressed yet, sorted by time.
    Open(BlockText),
}

impl MergeBlock {
    /// The first and last timestamp.
    pub(crate) fn range(&self) -> (i64, i64) {
        match self {
            MergeBlock::Packed(block) | MergeBlock::Sealed(block) => {
                (block.header().first, block.header().last)
            }
            MergeBlock::Open(block) => block.time_range().unwrap_or((i64::MAX, i64::MIN)),
        }
    }
}

/// A position in an opened block.
struct Cursor {
    block: BlockText,
    /// The offset of each line in the text, followed by the end offset.
    starts: Vec<usize>,
    at: usize,
}

struct Item {
    /// The timestamp of the current entry or, for a closed block, the first one in scan order.
    timestamp: i64,
    /// Breaks ties between equal timestamps: going forward, the lower value comes first.
    order: usize,
    forward: bool,
    state: State,
}

enum State {
    Closed(Box<MergeBlock>),
    Open(Cursor),
}

impl Ord for Item {
    /// The heap is a max-heap, so the next item must compare greatest. A closed block precedes an entry with the same
    /// timestamp, so that it is opened before that entry is emitted.
    fn cmp(&self, other: &Self) -> Ordering {
        let closed = |item: &Item| matches!(item.state, State::Closed(_));
        let key = |item: &Item| (item.timestamp, !closed(item));
        let forward = key(self).cmp(&key(other)).then(self.order.cmp(&other.order));
        let backward = || {
            let key = |item: &Item| (std::cmp::Reverse(item.timestamp), !closed(item));
            key(self).cmp(&key(other)).then(other.order.cmp(&self.order))
        };
        if self.forward { forward.reverse() } else { backward().reverse() }
    }
}

impl PartialOrd for Item {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Item {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Item {}

/// Visits the entries of the span that match the filter in order, without duplicates. `blocks` are in order of
/// arrival.
///
/// # Errors
/// A block is damaged. The entries before it have been visited.
pub(crate) fn merge_matching<B>(
    blocks: Vec<MergeBlock>,
    span: Span,
    filter: &LineFilter,
    stats: &mut Stats,
    visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
) -> Result<ControlFlow<B>, FormatError> {
    let mut reader = BlockReader::new();
    let forward = span.forward;
    let closed = |(order, block): (usize, MergeBlock)| {
        let (first, last) = block.range();
        let timestamp = if forward { first } else { last };
        Item { timestamp, order, forward, state: State::Closed(Box::new(block)) }
    };
    let wanted = |block: &MergeBlock| span.overlaps(block.range().0, block.range().1);
    let mut heap: BinaryHeap<Item> = blocks.into_iter().filter(wanted).enumerate().map(closed).collect();
    let mut seen = EmittedEntries::default();
    while let Some(item) = heap.pop() {
        let Item { order, state, .. } = item;
        let mut cursor = match state {
            State::Closed(block) => match open(*block, &mut reader, (filter, forward), stats)? {
                Some(cursor) => {
                    heap.push(cursor.into_item(order, forward));
                    continue;
                }
                None => continue,
            },
            State::Open(cursor) => cursor,
        };
        // Entries that precede the next entry of every other block are unique, so they skip the heap and hashing.
        let next = heap.peek().map(|next| next.timestamp);
        let is_ahead =
            |timestamp| next.is_none_or(|next| if forward { timestamp < next } else { timestamp > next });
        loop {
            let is_alone = is_ahead(cursor.timestamp()) && cursor.timestamp() != seen.timestamp;
            let seen = (!is_alone).then_some(&mut seen);
            if let ControlFlow::Break(reason) = cursor.emit((span, filter), seen, stats, visit) {
                return Ok(ControlFlow::Break(reason));
            }
            if !cursor.advance(forward) {
                break;
            }
            if !is_ahead(cursor.timestamp()) {
                heap.push(cursor.into_item(order, forward));
                break;
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Opens a block at its first entry. Returns `None` if it has no matching entry.
fn open(
    block: MergeBlock,
    reader: &mut BlockReader,
    (filter, forward): (&LineFilter, bool),
    stats: &mut Stats,
) -> Result<Option<Cursor>, FormatError> {
    let (bytes, lines) = match &block {
        MergeBlock::Packed(block) | MergeBlock::Sealed(block) => {
            (u64::from(block.text_bytes()), u64::from(block.header().entries))
        }
        MergeBlock::Open(block) => (block.text_bytes() as u64, block.entries() as u64),
    };
    if !matches!(block, MergeBlock::Packed(_)) {
        stats.head_bytes += bytes;
        stats.head_lines += lines;
    }
    stats.blocks += 1;
    stats.text_bytes += bytes;
    stats.lines += lines;
    let block = match block {
        MergeBlock::Packed(block) | MergeBlock::Sealed(block) => {
            stats.compressed_bytes += block.member().len() as u64;
            reader.open_if(&block, |text| filter.is_in(text))?
        }
        MergeBlock::Open(block) => Some(block),
    };
    let Some(block) = block else { return Ok(None) };
    let Some(last) = block.entries().checked_sub(1) else { return Ok(None) };
    let starts = block.line_starts();
    Ok(Some(Cursor { block, starts, at: if forward { 0 } else { last } }))
}

/// The entries that were emitted for the current timestamp.
#[derive(Default)]
struct EmittedEntries {
    timestamp: i64,
    hashes: BTreeSet<EntryHash>,
}

impl EmittedEntries {
    /// Whether this is the first entry with this hash.
    fn is_new(&mut self, timestamp: i64, hash: EntryHash) -> bool {
        if self.timestamp != timestamp {
            self.timestamp = timestamp;
            self.hashes.clear();
        }
        self.hashes.insert(hash)
    }
}

impl Cursor {
    fn timestamp(&self) -> i64 {
        self.block.timestamps()[self.at]
    }

    fn into_item(self, order: usize, forward: bool) -> Item {
        Item { timestamp: self.timestamp(), order, forward, state: State::Open(self) }
    }

    /// Moves to the next entry. Returns `false` at the end.
    fn advance(&mut self, forward: bool) -> bool {
        match forward {
            true => {
                self.at += 1;
                self.at < self.block.entries()
            }
            false => self.at.checked_sub(1).inspect(|at| self.at = *at).is_some(),
        }
    }

    fn emit<B>(
        &self,
        (span, filter): (Span, &LineFilter),
        seen: Option<&mut EmittedEntries>,
        stats: &mut Stats,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let timestamp = self.timestamp();
        if !span.contains(timestamp) {
            return ControlFlow::Continue(());
        }
        let line = &self.block.text()[self.starts[self.at]..self.starts[self.at + 1] - 1];
        if !filter.is_match(line) {
            return ControlFlow::Continue(());
        }
        let metadata: Vec<(&str, &str)> = self.block.metadata().pairs(self.at).collect();
        let hash = || EntryRef { timestamp, line, metadata: &metadata }.hash();
        if seen.is_some_and(|seen| !seen.is_new(timestamp, hash())) {
            stats.duplicates += 1;
            return ControlFlow::Continue(());
        }
        visit(StoredLine { timestamp, line, metadata: &metadata })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::ops::ControlFlow;

    use grapevine_storage::entry::EntryRef;
    use grapevine_storage::pack::{Append, BlockText, ChunkBuilder, Level, Sealer};
    use grapevine_storage::scan::{LineFilter, Needle, Predicate};
    use grapevine_storage::stream::StreamId;
    use proptest::prelude::{any, prop, proptest};

    use super::{MergeBlock, merge_matching};
    use crate::response::result::Stats;
    use crate::scan::Span;

    pub(crate) fn block(entries: &[(i64, String)], sealed: bool) -> MergeBlock {
        let mut block = BlockText::new();
        for (timestamp, line) in entries {
            let entry = EntryRef { timestamp: *timestamp, line: line.as_bytes(), metadata: &[] };
            assert_eq!(block.append(&entry), Append::Taken);
        }
        match sealed {
            true => {
                let mut chunk = ChunkBuilder::new();
                MergeBlock::Sealed(
                    Sealer::new(Level::default()).seal(StreamId(1), &block, &mut chunk).unwrap(),
                )
            }
            false => MergeBlock::Open(block.to_settled()),
        }
    }

    /// A filter for these words. Without words, every line passes.
    fn filter(words: &[&str]) -> LineFilter {
        let any_of = |word: &&str| vec![Needle::Literal(word.as_bytes().to_vec())];
        let predicates = words.iter().map(|word| Predicate { negated: false, any_of: any_of(word) });
        LineFilter::new(&predicates.collect::<Vec<_>>()).unwrap()
    }

    fn merged(blocks: Vec<MergeBlock>, span: Span, words: &[&str]) -> Vec<(i64, String)> {
        let mut found = Vec::new();
        let done = merge_matching::<()>(blocks, span, &filter(words), &mut Stats::default(), &mut |line| {
            found.push((line.timestamp, String::from_utf8(line.line.to_vec()).unwrap()));
            ControlFlow::Continue(())
        });
        assert_eq!(done.unwrap(), ControlFlow::Continue(()));
        found
    }

    proptest! {
        #[test]
        fn merged_blocks_are_the_sorted_set_of_their_entries(
            parts in prop::collection::vec((prop::collection::vec((0..12i64, 0..3u8), 1..20), any::<bool>()), 1..5),
            forward in any::<bool>(), first in 0..12i64, length in 0..12i64, word in prop::option::of("[0-3]"),
        ) {
            let span = Span { first, last: first + length, forward };
            let mut expected = Vec::new();
            let mut blocks = Vec::new();
            for (entries, sealed) in parts {
                let entries: Vec<(i64, String)> = entries.into_iter().map(|(t, n)| (t, format!("line {n}"))).collect();
                blocks.push(block(&entries, sealed));
                let passes = |line: &str| word.as_ref().is_none_or(|word| line.contains(word));
                expected.extend(entries.into_iter().filter(|(t, line)| span.contains(*t) && passes(line)));
            }
            expected.sort();
            expected.dedup();
            let mut found = merged(blocks, span, &word.as_deref().into_iter().collect::<Vec<_>>());
            let times: Vec<i64> = found.iter().map(|(t, _)| *t).collect();
            let in_order = |pair: &[i64]| if forward { pair[0] <= pair[1] } else { pair[0] >= pair[1] };
            assert!(times.windows(2).all(in_order), "{times:?}");
            found.sort();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn entries_with_equal_timestamps_keep_arrival_order_and_reverse_it_backward() {
        let at =
            |lines: &[&str]| -> Vec<(i64, String)> { lines.iter().map(|l| (5, (*l).to_owned())).collect() };
        let blocks = || vec![block(&at(&["z", "a"]), true), block(&at(&["m", "z"]), false)];
        let span = |forward| Span { first: 0, last: 9, forward };
        assert_eq!(merged(blocks(), span(true), &[]), at(&["z", "a", "m"]));
        assert_eq!(merged(blocks(), span(false), &[]).len(), 3);
    }

    #[test]
    fn a_visitor_can_stop_the_merge_early() {
        let entries: Vec<(i64, String)> = (0..9).map(|n| (n, n.to_string())).collect();
        let span = Span { first: 0, last: 99, forward: false };
        let mut visits = 0;
        let done = merge_matching(
            vec![block(&entries, true)],
            span,
            &filter(&[]),
            &mut Stats::default(),
            &mut |line| {
                visits += 1;
                if line.timestamp == 7 { ControlFlow::Break("enough") } else { ControlFlow::Continue(()) }
            },
        );
        assert_eq!((done.unwrap(), visits), (ControlFlow::Break("enough"), 2));
    }
}
