//! Scans blocks for a query: returns the lines that may match, or counts the matches in a time range.
//!
//! Each thread has one [`Scanner`], which reuses its buffers for every block.

pub mod block_runs;
pub(crate) mod cancellation;
pub mod executor;
pub(crate) mod known_streams;
pub mod lru;
pub mod merge;
pub(crate) mod overlap;
pub mod packs;
pub mod read_cache;
mod readable_parts;
mod remote;
mod replica_fallback;
pub mod scan_task;
pub(crate) mod spared;
pub(crate) mod stored_blocks;
pub mod stream_parts;
mod verdicts;
pub(crate) mod words;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

pub use grapevine_storage::entry::EntryRef as StoredLine;
use grapevine_storage::index::TimeRange;
use grapevine_storage::pack::block::BlockHeader;
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::{BlockReader, BlockText, FormatError, Metadata, SealedBlock, TextBuffer};
use grapevine_storage::scan::{LineFilter, LineNumbers, line_offsets, window_lines};

use self::words::{Hits, WordFilter};
use super::response::result::Stats;

/// A time range and a scan direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first timestamp, inclusive.
    pub first: i64,
    /// The last timestamp, inclusive.
    pub last: i64,
    /// Whether the oldest line comes first.
    pub forward: bool,
}

impl Span {
    /// The time range without the direction.
    pub fn range(&self) -> TimeRange {
        TimeRange { first: self.first, last: self.last }
    }

    /// Whether an inclusive time range overlaps this span.
    pub fn overlaps(&self, first: i64, last: i64) -> bool {
        first <= self.last && self.first <= last
    }

    /// Whether the span contains a timestamp.
    pub fn contains(&self, timestamp: i64) -> bool {
        (self.first..=self.last).contains(&timestamp)
    }
}

/// Buffers for reading blocks.
#[derive(Debug, Default)]
pub struct Scanner {
    reader: BlockReader,
    text: TextBuffer,
    timestamps: Vec<i64>,
    ends: Vec<u32>,
    lines: Vec<u32>,
    offsets: Vec<usize>,
    counts: Vec<u64>,
    /// If set, the lines of sealed blocks are visited only at these sorted timestamps.
    only_at: Option<Vec<i64>>,
    /// If set, the lines of sealed blocks are visited only if they can pass it.
    pub(crate) words: Option<Arc<WordFilter>>,
    folded: Vec<u8>,
    /// The lines in the statistics that the index or summaries have counted.
    pub(crate) unread_lines: u64,
    /// The scan statistics so far.
    pub stats: Stats,
}

/// A block's text and its lazily decoded columns.
struct Parts<'a, 'c> {
    text: &'a [u8],
    ends: Option<&'a [u32]>,
    only_at: Option<&'a [i64]>,
    /// The words of a search, and their places in the text.
    words: Option<(&'a WordFilter, &'a Hits)>,
    /// Decoded at the first match, because most blocks that a selective query reads have no match.
    columns: &'a OnceCell<Columns<'c>>,
}

/// Timestamps and metadata of a block.
struct Columns<'a> {
    timestamps: Cow<'a, [i64]>,
    metadata: Cow<'a, Metadata>,
}

impl Scanner {
    /// Creates a scanner with empty buffers.
    pub fn new() -> Self {
        Scanner::default()
    }

    /// The lines so far whose text or columns were read.
    pub(crate) fn lines_read(&self) -> u64 {
        self.stats.lines.saturating_sub(self.unread_lines)
    }

    /// Skips the lines of sealed blocks whose timestamps are not among these sorted ones, or with `None` skips no more.
    pub(crate) fn restrict_to(&mut self, timestamps: Option<Vec<i64>>) {
        self.only_at = timestamps;
    }

    /// Visits the lines of a sealed block that match the filter, in the order of the span.
    ///
    /// # Errors
    /// The block is damaged.
    pub(crate) fn sealed_lines<B>(
        &mut self,
        block: &SealedBlock,
        filter: &LineFilter,
        span: Span,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, FormatError> {
        if self.is_between_lines(span, block)? {
            return Ok(ControlFlow::Continue(()));
        }

        let header = self.reader.inflate(block.member(), &mut self.text)?;
        self.stats.blocks += 1;
        self.stats.compressed_bytes += block.member().len() as u64;
        self.stats.text_bytes += self.text.len() as u64;
        self.stats.lines += u64::from(header.entries);
        if header.inner_newlines {
            self.reader.line_ends(&header, &block.column()?, &self.text, &mut self.ends)?;
        }
        let ends = header.inner_newlines.then_some(&self.ends[..]);
        let columns = OnceCell::new();
        let (reader, buffer) = (&mut self.reader, &mut self.timestamps);
        let mut unpack = || {
            let column = block.column()?;
            reader.timestamps(&header, &column, buffer)?;
            let metadata = Cow::Owned(reader.metadata(&header, &column)?);
            Ok(Columns { timestamps: Cow::Owned(std::mem::take(buffer)), metadata })
        };
        let hits = self.words.as_ref().map(|words| words.find(&self.text, &mut self.folded));
        let words = self.words.as_deref().zip(hits.as_ref());
        let parts =
            Parts { text: &self.text, ends, words, only_at: self.only_at.as_deref(), columns: &columns };
        let visited = parts.visit(filter, span, &mut unpack, visit);
        if let Some(Columns { timestamps, metadata }) = columns.into_inner() {
            self.stats.metadata_bytes += metadata.memory_bytes() as u64;
            self.timestamps = timestamps.into_owned();
        }
        visited
    }

    /// Whether a span lies between two lines of a block. The block of a low-volume stream can cover a whole day.
    fn is_between_lines(&mut self, span: Span, block: &SealedBlock) -> Result<bool, FormatError> {
        let header: &BlockHeader = block.header();
        if span.first <= header.first || header.last <= span.last {
            return Ok(false);
        }

        self.reader.timestamps(header, &block.column()?, &mut self.timestamps)?;
        Ok(!self.timestamps.iter().any(|timestamp| span.contains(*timestamp)))
    }

    /// Visits the lines of an open block that match the filter. The block must be sorted by time.
    ///
    /// # Errors
    /// Does not fail in practice, because an open block needs no decoding.
    pub(crate) fn open_lines<B>(
        &mut self,
        block: &BlockText,
        filter: &LineFilter,
        span: Span,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, FormatError> {
        let (bytes, lines) = (block.text_bytes() as u64, block.entries() as u64);
        self.stats.blocks += 1;
        self.stats.text_bytes += bytes;
        self.stats.head_bytes += bytes;
        self.stats.lines += lines;
        self.stats.head_lines += lines;
        self.stats.metadata_bytes += block.metadata().memory_bytes() as u64;
        let (text, ends) = (block.text(), block.line_ends());
        let (timestamps, metadata) = (Cow::Borrowed(block.timestamps()), Cow::Borrowed(block.metadata()));
        let columns = OnceCell::from(Columns { timestamps, metadata });
        let parts = Parts { text, ends, only_at: self.only_at.as_deref(), words: None, columns: &columns };
        parts.visit(filter, span, &mut || unreachable!("what lies in memory is unpacked"), visit)
    }

    /// Counts a block's entries without reading it, if its time range is within one interval. Returns whether it is.
    pub(crate) fn count_whole(
        &mut self,
        (first, last): (i64, i64),
        entries: u32,
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) -> bool {
        self.stats.blocks += 1;
        self.stats.lines += u64::from(entries);
        edges.only(first, last).inspect(|interval| add(*interval, u64::from(entries))).is_some()
    }

    /// Counts the entries of a block in each interval, using only its timestamps.
    ///
    /// # Errors
    /// The column is damaged.
    pub(crate) fn count_entries(
        &mut self,
        header: &BlockHeader,
        column: &[u8],
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) -> Result<(), FormatError> {
        if self.count_whole((header.first, header.last), header.entries, edges, add) {
            return Ok(());
        }
        let intervals = edges.within(header.first, header.last);
        self.reader.timestamps(header, &Column::parse(column)?, &mut self.timestamps)?;
        count_between_lines(&self.timestamps, edges, intervals, &mut self.lines, add);
        Ok(())
    }

    /// Counts the entries of an open block in each interval, without reading its text.
    pub(crate) fn count_open(
        &mut self,
        block: &BlockText,
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) {
        self.stats.blocks += 1;
        self.stats.lines += block.entries() as u64;
        self.stats.head_lines += block.entries() as u64;
        self.count_timestamps(block.timestamps(), edges, add);
    }

    /// Counts sorted timestamps in each interval.
    pub(crate) fn count_timestamps(
        &mut self,
        timestamps: &[i64],
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) {
        if let Some((first, last)) = timestamps.first().zip(timestamps.last()) {
            count_between_lines(timestamps, edges, edges.within(*first, *last), &mut self.lines, add);
        }
    }

    /// Counts the lines of a sealed block that match the filter, in each interval.
    ///
    /// # Errors
    /// The block is damaged.
    pub(crate) fn count_matches(
        &mut self,
        block: &SealedBlock,
        filter: &LineFilter,
        edges: &Edges<'_>,
        add: &mut dyn FnMut(usize, u64),
    ) -> Result<(), FormatError> {
        let header = self.reader.inflate(block.member(), &mut self.text)?;
        let column = block.column()?;
        self.reader.timestamps(&header, &column, &mut self.timestamps)?;
        let has_ends = self.reader.line_ends(&header, &column, &self.text, &mut self.ends)?;
        self.stats.blocks += 1;
        self.stats.compressed_bytes += block.member().len() as u64;
        self.stats.text_bytes += self.text.len() as u64;
        self.stats.lines += u64::from(header.entries);
        let intervals = edges.within(header.first, header.last);
        let ends = has_ends.then_some(&self.ends[..]);
        window_lines(&self.timestamps, edges.of(&intervals), &mut self.lines);
        line_offsets(&self.text, ends, &self.lines, &mut self.offsets);
        self.counts.clear();
        self.counts.resize(intervals.len(), 0);
        filter.count_between(&mut self.text, ends, &self.offsets, &mut self.counts);
        for (interval, count) in intervals.zip(&self.counts) {
            add(interval, *count);
        }
        Ok(())
    }
}

/// The edges of a query's windows, as timestamps at which intervals begin: interval `n` is
/// `[edges[n], edges[n + 1])`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edges<'a>(pub &'a [i64]);

impl Edges<'_> {
    /// The intervals that overlap an inclusive time range.
    fn within(&self, first: i64, last: i64) -> Range<usize> {
        let intervals = self.0.len().saturating_sub(1);
        let from = self.0.partition_point(|edge| *edge <= first).saturating_sub(1);
        let to = self.0.partition_point(|edge| *edge <= last).min(intervals);
        from.min(to)..to
    }

    /// The interval that contains a whole time range, if there is one.
    pub(crate) fn only(&self, first: i64, last: i64) -> Option<usize> {
        let interval = self.0.partition_point(|edge| *edge <= first).checked_sub(1)?;
        (last < *self.0.get(interval + 1)?).then_some(interval)
    }

    /// The edges around these intervals.
    fn of(&self, intervals: &Range<usize>) -> &[i64] {
        &self.0[intervals.start..(intervals.end + 1).min(self.0.len())]
    }
}

fn count_between_lines(
    timestamps: &[i64],
    edges: &Edges<'_>,
    intervals: Range<usize>,
    lines: &mut Vec<u32>,
    add: &mut dyn FnMut(usize, u64),
) {
    window_lines(timestamps, edges.of(&intervals), lines);
    for (interval, pair) in intervals.zip(lines.windows(2)) {
        add(interval, u64::from(pair[1] - pair[0]));
    }
}

impl<'c> Parts<'_, 'c> {
    fn visit<B>(
        &self,
        filter: &LineFilter,
        span: Span,
        unpack: &mut dyn FnMut() -> Result<Columns<'c>, FormatError>,
        visit: &mut dyn FnMut(StoredLine<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, FormatError> {
        let (mut numbers, mut pairs) = (LineNumbers::new(), Vec::new());
        let Parts { text, ends, only_at, words, columns } = *self;
        let mut in_metadata: Option<Vec<bool>> = None;
        let mut on_match = |start: usize, line: &[u8]| {
            let columns = match columns.get() {
                Some(columns) => columns,
                None => match unpack() {
                    Ok(unpacked) => columns.get_or_init(|| unpacked),
                    Err(damage) => return ControlFlow::Break(Err(damage)),
                },
            };
            if let Some((words, hits)) = words
                && !hits.is_any_in(start..start + line.len())
            {
                let in_metadata =
                    in_metadata.get_or_insert_with(|| words.find_in_metadata(&columns.metadata));
                if in_metadata.is_empty()
                    || in_metadata.get(numbers.number_at(text, ends, start)) != Some(&true)
                {
                    return ControlFlow::Continue(());
                }
            }
            let number = numbers.number_at(text, ends, start);
            // A block whose text and timestamps disagree is treated as damaged, and the line is skipped.
            let Some(&timestamp) = columns.timestamps.get(number) else { return ControlFlow::Continue(()) };
            if !span.contains(timestamp)
                || only_at.is_some_and(|only| only.binary_search(&timestamp).is_err())
            {
                return ControlFlow::Continue(());
            }
            pairs.clear();
            pairs.extend(columns.metadata.pairs(number));
            visit(StoredLine { timestamp, line, metadata: &pairs }).map_break(Ok)
        };
        // Lines outside the span do not need to be searched.
        let visited = if span.forward {
            filter.for_each_match(text, ends, &mut on_match)
        } else {
            filter.for_each_match_backward(text, ends, &mut on_match)
        };
        match visited {
            ControlFlow::Continue(()) => Ok(ControlFlow::Continue(())),
            ControlFlow::Break(Ok(reason)) => Ok(ControlFlow::Break(reason)),
            ControlFlow::Break(Err(damage)) => Err(damage),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Edges;

    #[test]
    fn within_returns_the_intervals_that_overlap_a_time_range() {
        let edges = Edges(&[0, 10, 20, 30]);
        assert_eq!(edges.within(-5, -1), 0..0);
        assert_eq!(edges.within(-5, 0), 0..1);
        assert_eq!(edges.within(5, 9), 0..1);
        assert_eq!(edges.within(9, 10), 0..2);
        assert_eq!(edges.within(25, 99), 2..3);
        assert_eq!(edges.within(30, 99), 3..3);
        assert_eq!(Edges(&[]).within(0, 1), 0..0);
    }

    #[test]
    fn only_returns_the_interval_that_contains_the_whole_range() {
        let edges = Edges(&[0, 10, 20]);
        assert_eq!(edges.only(0, 9), Some(0));
        assert_eq!(edges.only(0, 10), None);
        assert_eq!(edges.only(10, 19), Some(1));
        assert_eq!(edges.only(15, 20), None);
        assert_eq!(edges.only(-1, 5), None);
        assert_eq!(edges.only(20, 25), None);
    }
}
