//! The result of a query, before it is serialized as JSON.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_logql::series::{QueryValue, SeriesLabels};

use super::warnings::Warning;

/// Names and values, sorted by name.
pub type Pairs = Vec<(String, String)>;

/// The labels of a line, by origin. Lines that differ only in one list can share the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineLabels {
    /// Stream labels.
    pub stream: SeriesLabels,
    /// Structured metadata.
    pub metadata: SeriesLabels,
    /// Labels that the pipeline extracted.
    pub parsed: SeriesLabels,
    /// The memory of the lists. It is needed for each line, when they are seldom in the CPU caches.
    lists_bytes: usize,
}

impl LineLabels {
    /// Takes the stream labels, the metadata and the parsed labels.
    pub fn new(lists: [SeriesLabels; 3]) -> Self {
        /// The allocations of a list. An empty one is nearly always shared.
        const LIST_BYTES: usize = 128;
        const LABEL_BYTES: usize = 16;

        let bytes_of = |list: &SeriesLabels| {
            list.iter()
                .fold(LIST_BYTES, |bytes, (name, value)| bytes + LABEL_BYTES + name.len() + value.len())
        };
        let lists_bytes: usize = lists.iter().filter(|list| !list.is_empty()).map(bytes_of).sum();

        let [stream, metadata, parsed] = lists;
        LineLabels { stream, metadata, parsed, lists_bytes }
    }

    /// The labels of all lists, from the highest precedence to the lowest.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parsed.iter().chain(self.metadata.iter()).chain(self.stream.iter())
    }

    /// All labels, sorted by name. For equal names, parsed labels override metadata, which overrides stream labels.
    pub fn merged(&self) -> Vec<(&str, &str)> {
        let mut merged = Vec::from_iter(self.iter());

        merged.sort_by_key(|(name, _)| *name);
        merged.dedup_by_key(|(name, _)| *name);
        merged
    }

    /// The approximate memory, if no list is shared.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.lists_bytes
    }
}

/// A line in a query result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Nanoseconds since the Unix epoch.
    pub timestamp: i64,
    /// The text after the pipeline.
    pub line: Vec<u8>,
    /// The labels, shared between lines with equal labels.
    pub labels: Arc<LineLabels>,
}

/// The data of a query result.
#[derive(Clone, Debug)]
pub enum Value {
    /// The lines of a log query, in the requested order.
    Lines(Vec<LogLine>),
    /// The result of a metric query.
    Numbers(QueryValue),
}

/// A query result with its diagnostics.
#[derive(Clone, Debug)]
pub struct QueryResult {
    /// The data, which may be partial.
    pub value: Value,
    /// Warnings about missing data. Empty if the result is complete.
    pub warnings: Vec<Warning>,
    /// Execution statistics.
    pub stats: Stats,
    /// The output of `explain`. Empty unless it was requested.
    pub explain: Vec<String>,
}

impl QueryResult {
    /// The empty result of a metric query.
    pub fn nothing() -> Self {
        let value = Value::Numbers(QueryValue::Matrix(Vec::new()));
        QueryResult { value, warnings: Vec::new(), stats: Stats::default(), explain: Vec::new() }
    }

    /// The result of an instant query without series.
    pub fn empty_vector() -> Self {
        QueryResult { value: Value::Numbers(QueryValue::Vector(Vec::new())), ..Self::nothing() }
    }
}

/// What a query read and skipped. All numbers are exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Stats {
    /// Streams that match the selector and have blocks in the time range.
    pub streams: u64,
    /// Chunk sections of those streams, each of which can be checked against a Bloom filter.
    pub chunks: u64,
    /// Chunk sections that a Bloom filter excluded.
    pub chunks_skipped: u64,
    /// Blocks whose text or timestamps were read.
    pub blocks: u64,
    /// The compressed size of the decompressed blocks.
    pub compressed_bytes: u64,
    /// Bytes of text that were decompressed or read from heads.
    pub text_bytes: u64,
    /// The part of `text_bytes` that came from heads.
    pub head_bytes: u64,
    /// Bytes of structured metadata that were read.
    pub metadata_bytes: u64,
    /// Lines in the blocks that were read.
    pub lines: u64,
    /// The part of `lines` that came from heads.
    pub head_lines: u64,
    /// Lines that passed every stage and, in a metric query, fall within a window.
    pub lines_passed: u64,
    /// Lines that were dropped as duplicates.
    pub duplicates: u64,
    /// Lines or points in the result.
    pub returned: u64,
    /// The execution time.
    pub elapsed: Duration,
}

impl Stats {
    /// Whether statistics from an untrusted source are so small that those of all sites can be added up.
    pub(crate) fn is_plausible(&self) -> bool {
        let counts = [
            self.streams,
            self.chunks,
            self.chunks_skipped,
            self.blocks,
            self.lines,
            self.head_lines,
            self.lines_passed,
            self.duplicates,
            self.returned,
        ];
        let sizes = [self.compressed_bytes, self.text_bytes, self.head_bytes, self.metadata_bytes];
        counts.iter().chain(&sizes).all(|number| *number < 1 << 48)
    }

    /// Adds the statistics of another part of the same query. Elapsed times are not summed.
    pub fn merge(&mut self, other: &Stats) {
        self.streams += other.streams;
        self.chunks += other.chunks;
        self.chunks_skipped += other.chunks_skipped;
        self.blocks += other.blocks;
        self.compressed_bytes += other.compressed_bytes;
        self.text_bytes += other.text_bytes;
        self.head_bytes += other.head_bytes;
        self.metadata_bytes += other.metadata_bytes;
        self.lines += other.lines;
        self.head_lines += other.head_lines;
        self.lines_passed += other.lines_passed;
        self.duplicates += other.duplicates;
        self.returned += other.returned;
        self.elapsed = self.elapsed.max(other.elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::LineLabels;

    #[test]
    fn parsed_labels_override_metadata_which_overrides_stream_labels() {
        let pairs = |pairs: &[(&str, &str)]| pairs.iter().copied().collect();
        let labels = LineLabels::new([
            pairs(&[("a", "1"), ("b", "1")]),
            pairs(&[("b", "2"), ("c", "2")]),
            pairs(&[("c", "3")]),
        ]);
        assert_eq!(labels.merged(), [("a", "1"), ("b", "2"), ("c", "3")]);
    }
}
