//! Volume and statistics queries: the streams, chunks, lines and bytes that match a selector, in total or by
//! label, without reading log text.
//!
//! The index and the heads record each block's time range, line count and size. A block that is entirely
//! inside the range counts exactly. A block that crosses a boundary counts in proportion to its time inside
//! the range, so the error is less than one block at each boundary. Exact counts would fetch columns for
//! every query that Grafana's editor sends during typing. Bytes exclude line terminators and structured
//! metadata. During a flush, a chunk may briefly be counted twice.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_base::runtime::budget;
use grapevine_storage::head::BlockExtent;
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::{Labels, StreamId};

use crate::request::memory::pairs_bytes;
use crate::response::error::QueryError;
use crate::response::result::Pairs;
use crate::subquery::selectors::{Bounds, LabelRequest};
use crate::subquery::{Taken, pairs_weight, runs};
use crate::view::labels::SITE_LABEL;
use crate::view::site_label::SiteLabel;

/// The maximum number of groups in one query before the largest are selected. It limits memory use.
const GROUPS_MAX: usize = 200_000;
/// The maximum number of distinct streams in totals, at about 30 bytes each.
const COUNTED_MAX: usize = 4_000_000;
/// The memory of one entry in a tree of stream IDs or of volumes.
const ENTRY_BYTES: usize = 40;
/// The memory of a group besides its labels and volumes, with the first node of its tree.
const GROUP_BYTES: usize = 300;

/// An accumulator for chunk statistics.
pub trait Tally: Clone + Send + Sync + 'static {
    /// The wire format of part of the counts.
    type Item: Encode + Decode<()> + Send + 'static;

    /// Builds the request for another node.
    fn sought(&self, selector: String, range: Bounds) -> LabelRequest;

    /// Splits the counts into items for sending.
    fn items(self) -> impl Iterator<Item = Self::Item> + Send;

    /// Adds another node's counts, which cover different streams.
    ///
    /// # Errors
    /// The tally would exceed its size limit.
    fn take(&mut self, item: Self::Item) -> Result<Taken, QueryError>;

    /// Adds a tally that covers different streams.
    ///
    /// # Errors
    /// As [`Self::take`].
    fn merge(&mut self, other: Self) -> Result<(), QueryError>;

    /// Counts one chunk of a stream. Its blocks overlap the range.
    ///
    /// # Errors
    /// The tally would exceed its size limit.
    fn chunk(&mut self, stream: StreamId, labels: &Labels, blocks: &[BlockExtent]) -> Result<(), QueryError>;

    /// Whether no count that a site has sent is attributed to another place.
    fn is_from(&self, _site: &str) -> bool {
        true
    }
}

/// The part of a block within an inclusive range that contains its first or last line. Any other range may be a pause
/// between two lines, so it counts as empty.
pub(super) fn clipped(block: &BlockExtent, (first, last): Bounds) -> Option<BlockExtent> {
    let (entries, line_bytes) = inside(block, TimeRange { first, last });
    [block.first, block.last].iter().any(|end| (first..=last).contains(end)).then(|| BlockExtent {
        first: first.max(block.first),
        last: last.min(block.last),
        entries,
        text_bytes: line_bytes + entries,
    })
}

/// The lines and line bytes of a block that fall within an inclusive range.
fn inside(block: &BlockExtent, range: TimeRange) -> (u64, u64) {
    let (from, to) = (block.first.max(range.first), block.last.min(range.last));
    if from > to {
        return (0, 0);
    }
    let line_bytes = block.text_bytes.saturating_sub(block.entries);
    let span = |from: i64, to: i64| (i128::from(to) - i128::from(from) + 1) as u128;
    let (part, whole) = (span(from, to), span(block.first, block.last));
    // Round up, so that a block that overlaps the range never counts as empty.
    let share = |count: u64| (u128::from(count) * part).div_ceil(whole) as u64;
    (share(block.entries), share(line_bytes))
}

/// Totals of a selector.
#[derive(Clone, Debug)]
pub struct Totals {
    range: TimeRange,
    streams: BTreeSet<StreamId>,
    /// The number of streams that other nodes counted. None of them is in `streams`.
    elsewhere: u64,
    /// Chunks that overlap the range.
    pub chunks: u64,
    /// Lines in the range.
    pub entries: u64,
    /// The size of those lines in bytes.
    pub bytes: u64,
}

impl Totals {
    /// Creates empty totals for a range.
    pub fn new(range: TimeRange) -> Self {
        Totals { range, streams: BTreeSet::new(), elsewhere: 0, chunks: 0, entries: 0, bytes: 0 }
    }

    /// The number of streams.
    pub fn streams(&self) -> u64 {
        (self.streams.len() as u64).saturating_add(self.elsewhere)
    }
}

impl Tally for Totals {
    /// Streams, chunks, entries, bytes.
    type Item = [u64; 4];

    fn sought(&self, selector: String, range: Bounds) -> LabelRequest {
        LabelRequest::Totals { selector, range }
    }

    fn items(self) -> impl Iterator<Item = [u64; 4]> + Send {
        [[self.streams(), self.chunks, self.entries, self.bytes]].into_iter()
    }

    fn take(&mut self, [streams, chunks, entries, bytes]: [u64; 4]) -> Result<Taken, QueryError> {
        self.elsewhere = self.elsewhere.saturating_add(streams);
        self.chunks = self.chunks.saturating_add(chunks);
        self.entries = self.entries.saturating_add(entries);
        self.bytes = self.bytes.saturating_add(bytes);
        Ok(Taken::More)
    }

    fn merge(&mut self, other: Self) -> Result<(), QueryError> {
        other.items().try_for_each(|item| self.take(item).map(drop))
    }

    fn chunk(&mut self, stream: StreamId, _: &Labels, blocks: &[BlockExtent]) -> Result<(), QueryError> {
        if self.streams.len() >= COUNTED_MAX && !self.streams.contains(&stream) {
            let why = format!(
                "a volume query cannot count more than {COUNTED_MAX} streams; add matchers, or shorten the \
                 time range"
            );
            return Err(QueryError::Bad(why));
        }
        if self.streams.insert(stream) {
            budget::hold(ENTRY_BYTES)?;
        }
        self.chunks += 1;
        for block in blocks {
            let (entries, bytes) = inside(block, self.range);
            self.entries += entries;
            self.bytes += bytes;
        }
        Ok(())
    }
}

/// What volumes are grouped by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// The labels to group by. The default is the labels in the selector, or all labels if it has none.
    pub labels: Option<BTreeSet<String>>,
    /// Whether to group by label name instead of by label values.
    pub by_name: bool,
}

/// Volumes by group and time interval.
#[derive(Clone, Debug)]
pub struct Volumes {
    grouping: Grouping,
    /// The intervals, ascending and disjoint.
    parts: Vec<TimeRange>,
    groups: BTreeMap<Pairs, BTreeMap<usize, u64>>,
}

/// A group's labels, and its bytes in each interval that has any.
pub type Volume = (Pairs, BTreeMap<usize, u64>);

impl Volumes {
    /// Creates empty volumes. The intervals must be ascending and disjoint.
    pub fn new(grouping: Grouping, parts: Vec<TimeRange>) -> Self {
        Volumes { grouping, parts, groups: BTreeMap::new() }
    }

    fn counts(&self, name: &str) -> bool {
        self.grouping.labels.as_ref().is_none_or(|labels| labels.contains(name))
    }

    /// The groups that a stream belongs to. A group by name has a label with an empty value, as in Loki.
    fn groups_of(&self, labels: &Labels) -> Vec<Pairs> {
        let counted = labels.iter().filter(|(name, _)| self.counts(name));
        match self.grouping.by_name {
            true => counted.map(|(name, _)| vec![(name.to_owned(), String::new())]).collect(),
            false => vec![counted.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()],
        }
    }

    /// Adds the bytes of each interval to a group, and charges the query for the additional memory.
    fn add(
        &mut self,
        labels: Pairs,
        parts: impl IntoIterator<Item = (usize, u64)>,
    ) -> Result<(), QueryError> {
        if !self.groups.contains_key(&labels) {
            if self.groups.len() >= GROUPS_MAX {
                return Err(QueryError::TooManyStreams);
            }
            budget::hold(GROUP_BYTES + pairs_bytes(&labels))?;
        }
        let group = self.groups.entry(labels).or_default();
        let before = group.len();
        for (part, bytes) in parts {
            let sum = group.entry(part).or_default();
            *sum = sum.saturating_add(bytes);
        }
        Ok(budget::hold((group.len() - before) * ENTRY_BYTES)?)
    }

    /// The largest groups in descending order. Ties are ordered by labels.
    pub fn largest(self, most: usize) -> Vec<Volume> {
        let total = |volume: &Volume| volume.1.values().copied().fold(0, u64::saturating_add);
        let mut all: Vec<Volume> = self.groups.into_iter().filter(|(_, parts)| !parts.is_empty()).collect();
        all.sort_by_key(|volume| std::cmp::Reverse(total(volume)));
        all.truncate(most);
        all
    }
}

impl Tally for Volumes {
    type Item = Vec<(Pairs, Vec<(u32, u64)>)>;

    fn sought(&self, selector: String, range: Bounds) -> LabelRequest {
        let Grouping { labels, by_name } = self.grouping.clone();
        let labels = labels.map(|labels| labels.into_iter().collect());
        let parts = self.parts.iter().map(|part| (part.first, part.last)).collect();
        LabelRequest::Volumes { selector, range, labels, by_name, parts }
    }

    fn items(self) -> impl Iterator<Item = Self::Item> + Send {
        let listed = |(labels, parts): (Pairs, BTreeMap<usize, u64>)| {
            (labels, parts.into_iter().map(|(part, bytes)| (part as u32, bytes)).collect::<Vec<_>>())
        };
        runs(self.groups.into_iter().map(listed), |(labels, parts)| {
            pairs_weight(labels) + size_of_val(&parts[..])
        })
    }

    fn take(&mut self, item: Self::Item) -> Result<Taken, QueryError> {
        for (labels, parts) in item {
            self.add(labels, parts.into_iter().map(|(part, bytes)| (part as usize, bytes)))?;
        }
        let parts = self.parts.len();
        let beyond =
            self.groups.values().any(|group| group.last_key_value().is_some_and(|(at, _)| *at >= parts));
        match beyond {
            true => Ok(Taken::Unfit("a node sent volumes for an interval that was not requested".into())),
            false => Ok(Taken::More),
        }
    }

    fn merge(&mut self, other: Self) -> Result<(), QueryError> {
        if self.groups.is_empty() {
            self.groups = other.groups;
            return Ok(());
        }
        other.groups.into_iter().try_for_each(|(labels, parts)| self.add(labels, parts))
    }

    fn is_from(&self, site: &str) -> bool {
        let label = SiteLabel::Kept.kept_if(self.counts(SITE_LABEL) && !self.grouping.by_name);
        self.groups.keys().all(|group| {
            label.allows(site, group.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        })
    }

    fn chunk(&mut self, _: StreamId, labels: &Labels, blocks: &[BlockExtent]) -> Result<(), QueryError> {
        let mut found: BTreeMap<usize, u64> = BTreeMap::new();
        for block in blocks {
            let from = self.parts.partition_point(|part| part.last < block.first);
            let overlapping = self.parts[from..].iter().take_while(|part| part.first <= block.last);
            for (part, range) in overlapping.enumerate() {
                let (_, bytes) = inside(block, *range);
                if bytes > 0 {
                    *found.entry(from + part).or_default() += bytes;
                }
            }
        }
        for group in self.groups_of(labels) {
            self.add(group, found.iter().map(|(part, bytes)| (*part, *bytes)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use grapevine_storage::head::BlockExtent;
    use grapevine_storage::index::TimeRange;
    use grapevine_storage::stream::{Labels, StreamId};

    use super::{Grouping, Pairs, Tally, Totals, Volumes, inside};

    /// Ten lines of nine bytes, one every ten nanoseconds, starting at `first`.
    fn block(first: i64) -> BlockExtent {
        BlockExtent { first, last: first + 99, entries: 10, text_bytes: 100 }
    }

    fn range(first: i64, last: i64) -> TimeRange {
        TimeRange { first, last }
    }

    #[test]
    fn a_block_counts_in_proportion_to_its_overlap_with_the_range() {
        let check = |first, last, expected| {
            assert_eq!(inside(&block(100), range(first, last)), expected, "{first} {last}");
        };
        check(100, 199, (10, 90));
        check(i64::MIN, i64::MAX, (10, 90));
        check(0, 149, (5, 45));
        check(199, 500, (1, 1));
        check(0, 99, (0, 0));
        check(200, 300, (0, 0));
    }

    #[test]
    fn a_stream_is_counted_once_and_each_of_its_chunks_is_counted() {
        let mut totals = Totals::new(range(0, 1000));
        let labels = Labels::new([("app", "a")]);
        for (stream, first) in [(1, 0), (1, 100), (2, 950)] {
            totals.chunk(StreamId(stream), &labels, &[block(first)]).unwrap();
        }
        assert_eq!((totals.streams(), totals.chunks), (2, 3));
        assert_eq!((totals.entries, totals.bytes), (26, 226));
    }

    fn grouped(labels: Option<&[&str]>, by_name: bool) -> Vec<(String, u64)> {
        let labels = labels.map(|names| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>());
        let mut volumes = Volumes::new(Grouping { labels, by_name }, vec![range(0, 1000)]);
        for (n, pairs) in
            [[("app", "a"), ("pod", "1")], [("app", "a"), ("pod", "2")], [("app", "b"), ("pod", "2")]]
                .into_iter()
                .enumerate()
        {
            let blocks = vec![block(0); n + 1];
            volumes.chunk(StreamId(n as u128), &Labels::new(pairs), &blocks).unwrap();
        }
        let values = |pairs: &Pairs| pairs.iter().map(|(_, value)| value.as_str()).collect::<String>();
        let sum = |parts: BTreeMap<usize, u64>| parts.values().sum::<u64>() / 90;
        volumes.largest(9).into_iter().map(|(labels, parts)| (values(&labels), sum(parts))).collect()
    }

    #[test]
    fn volumes_are_grouped_by_series_or_by_name() {
        let owned = |pairs: &[(&str, u64)]| -> Vec<(String, u64)> {
            pairs.iter().map(|(labels, count)| ((*labels).to_owned(), *count)).collect()
        };
        assert_eq!(grouped(Some(&["app"]), false), owned(&[("a", 3), ("b", 3)]));
        assert_eq!(grouped(Some(&["pod"]), false), owned(&[("2", 5), ("1", 1)]));
        assert_eq!(grouped(None, false).len(), 3);
        assert_eq!(grouped(None, true).iter().map(|(_, count)| *count).collect::<Vec<_>>(), [6, 6]);
    }

    #[test]
    fn the_parts_of_a_range_share_a_block_between_them() {
        let parts = (0..4).map(|n| range(n * 50, n * 50 + 49)).collect();
        let mut volumes = Volumes::new(Grouping { labels: None, by_name: false }, parts);
        volumes.chunk(StreamId(1), &Labels::new([("a", "b")]), &[block(50)]).unwrap();
        let (_, found) = volumes.largest(1).remove(0);
        assert_eq!(found, BTreeMap::from([(1, 45), (2, 45)]));
    }
}
