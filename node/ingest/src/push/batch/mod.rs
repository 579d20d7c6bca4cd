//! A decoded push, whose streams and entries borrow their text from the request body.
//!
//! An entry is three numbers and two ranges. Its text is in the decompressed body or, if a decoder had to generate it (JSON
//! escapes, OpenTelemetry attributes, normalized names), in a second buffer that logically follows the body. Decoding therefore
//! allocates per request rather than per entry, and the ingester copies each line once, into its head.

mod builder;
pub mod origin;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_base::config::limits::Limits;
use grapevine_storage::entry::EntryRef;
use grapevine_storage::head::BlockExtent;
use grapevine_storage::index::Day;
use grapevine_storage::stream::{Labels, StreamId};

pub use self::builder::BatchBuilder;
use self::origin::Origin;
use super::body::content;
use super::checks::time_units::NANOSECONDS_FROM;
use super::error::{ErrorCode, PushError};
use super::labeling::metadata;
use super::labeling::stream_cache::NamedStream;

/// The body as the client sent it, and the settings needed to decode it again.
#[derive(Clone, Debug)]
pub(super) struct ClientBody {
    pub(super) packed: Bytes,
    pub(super) sources: Vec<String>,
}

/// Maximum number of streams in a push, including empty ones. A body of empty streams must not use much more memory
/// than its size suggests.
pub const STREAMS_MAX: usize = 128 * 1024;

/// Maximum number of entries in a push. An entry takes as little as 2 bytes in protobuf, but 32 bytes in a batch.
pub const ENTRIES_MAX: usize = 4 << 20;

/// Maximum number of structured metadata pairs in a push. Each takes 16 bytes in a batch.
pub(crate) const METADATA_MAX: usize = 4 << 20;

/// Maximum size of the labels, lines and metadata in a push. Text counts each time it is stored, because OTLP sends a
/// resource's attributes only once for all its records.
pub const TEXT_BYTES_MAX: usize = content::UNPACKED_BYTES_MAX;

/// Maximum size of the text in a batch that is not part of the body.
pub(crate) const ADDED_BYTES_MAX: usize = 4 * content::UNPACKED_BYTES_MAX;

// Every span fits 32 bits.
const _: () = assert!(content::UNPACKED_BYTES_MAX + ADDED_BYTES_MAX < u32::MAX as usize);

/// A byte range in a batch's text. 32 bits suffice, because bodies are limited to far less than 4 GiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: u32,
    len: u32,
}

impl Span {
    pub(super) fn new(start: usize, end: usize) -> Self {
        assert!(start <= end && end <= u32::MAX as usize, "a batch's text is bounded below 4 GiB");
        Span { start: start as u32, len: (end - start) as u32 }
    }

    pub(super) fn range(self) -> Range<usize> {
        let start = self.start as usize;
        start..start + self.len()
    }

    /// The length in bytes.
    pub fn len(self) -> usize {
        self.len as usize
    }

    /// Whether it is empty.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    pub(super) fn first(self, len: usize) -> Self {
        Span { len: self.len.min(len as u32), ..self }
    }
}

/// One stream of a push and the range of its entries. A push may contain the same stream more than once.
#[derive(Clone, Debug)]
pub struct PushStream {
    pub(super) named: Arc<NamedStream>,
    pub(super) entries: Range<usize>,
}

impl PushStream {
    /// The labels, `service_name` included.
    pub fn labels(&self) -> &Labels {
        &self.named.labels
    }

    /// The stream ID.
    pub fn id(&self) -> StreamId {
        self.named.id
    }

    /// The stream as parsed from the client's labels.
    pub fn named(&self) -> &NamedStream {
        &self.named
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the stream has no entries. Always false after validation.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// An entry as ranges of the batch's text.
#[derive(Clone, Copy, Debug)]
pub(super) struct PushEntry {
    pub(super) timestamp: i64,
    pub(super) line: Span,
    pub(super) metadata_start: u32,
    pub(super) metadata_len: u32,
    /// The position of the entry among all that its decoder added. It identifies the entry after others were removed.
    /// The pieces of a split line are adjacent, and have the same.
    pub(super) ordinal: u32,
}

impl PushEntry {
    pub(super) fn metadata(&self) -> Range<usize> {
        let start = self.metadata_start as usize;
        start..start + self.metadata_len as usize
    }
}

/// Consecutive entries of one stream in a push that belong to the same day.
#[derive(Clone, Debug)]
pub struct DayRun {
    /// The day.
    pub day: Day,
    entries: Range<usize>,
}

/// A decoded push.
#[derive(Debug, Default)]
pub struct PushBatch {
    pub(super) body: Bytes,
    pub(super) added: Vec<u8>,
    pub(super) streams: Vec<PushStream>,
    pub(super) entries: Vec<PushEntry>,
    pub(super) metadata: Vec<(Span, Span)>,
    /// Whether the timestamps have a known unit, so that none may be reinterpreted as seconds or milliseconds.
    pub(super) times_are_exact: bool,
    /// The client's compressed body, if decoding it again yields this batch. See [`super::wal`].
    pub(super) replayable: Option<ClientBody>,
    pub origin: Box<Origin>,
}

impl PushBatch {
    /// The streams, in the order of the request.
    pub fn streams(&self) -> &[PushStream] {
        &self.streams
    }

    /// The oldest and newest timestamps of a stream's entries within a range, or `None` if there are no such entries.
    pub fn span_within(&self, stream: &PushStream, range: &Range<i64>) -> Option<(i64, i64)> {
        let times = self.entries[stream.entries.clone()].iter().map(|entry| entry.timestamp);
        times.filter(|time| range.contains(time)).fold(None, |span, time| {
            let (from, to) = span.unwrap_or((time, time));
            Some((from.min(time), to.max(time)))
        })
    }

    /// The total number of entries.
    pub fn entry_count(&self) -> usize {
        self.streams.iter().map(PushStream::len).sum()
    }

    /// The number of lines as they were sent, before any was split.
    pub fn line_count(&self) -> usize {
        self.streams.iter().flat_map(|stream| self.line_starts(stream)).count()
    }

    /// The positions of a stream's entries that do not continue a split line.
    pub(super) fn line_starts(&self, stream: &PushStream) -> impl Iterator<Item = usize> {
        let start = stream.entries.start;

        stream
            .entries
            .clone()
            .filter(move |at| *at == start || self.entries[at - 1].ordinal != self.entries[*at].ordinal)
    }

    /// The positions of the pieces of the line that starts at a position. A line that is not split has one.
    #[inline]
    pub(super) fn pieces(&self, at: usize) -> Range<usize> {
        let ordinal = self.entries[at].ordinal;

        at..at + 1 + self.entries[at + 1..].iter().take_while(|entry| entry.ordinal == ordinal).count()
    }

    /// Timestamps below this value are in another unit.
    pub(super) fn nanoseconds_from(&self, limits: &Limits) -> i64 {
        if self.times_are_exact || limits.reject_old_samples { i64::MIN } else { NANOSECONDS_FROM }
    }

    /// The size of the names and values in an entry's metadata.
    #[inline]
    pub(super) fn metadata_size(&self, entry: &PushEntry) -> usize {
        match entry.metadata_len {
            0 => 0,
            _ => self.metadata[entry.metadata()].iter().map(|(name, value)| name.len() + value.len()).sum(),
        }
    }

    /// The ordinals of the entries. An ordinal counts the entries that the decoder added earlier.
    pub(crate) fn ordinals(&self) -> impl Iterator<Item = u32> + '_ {
        self.streams
            .iter()
            .flat_map(|stream| &self.entries[stream.entries.clone()])
            .map(|entry| entry.ordinal)
    }

    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.entry_count() == 0
    }

    /// The memory that the batch holds, in bytes. Limits on in-flight requests should count this.
    pub fn memory(&self) -> usize {
        self.body.len()
            + self.added.capacity()
            + self.entries.capacity() * size_of::<PushEntry>()
            + self.metadata.capacity() * size_of::<(Span, Span)>()
            + self.streams.capacity() * size_of::<PushStream>()
    }

    /// Calls `each` for every entry of a stream. This is not an iterator because the metadata slice is reused between
    /// entries.
    pub fn for_each_entry(&self, stream: &PushStream, each: impl FnMut(EntryRef<'_>)) {
        self.for_each_in(stream.entries.clone(), each);
    }

    /// Calls `visit` for the entry of a stream with this index, which must be below its length.
    pub fn with_entry(&self, stream: &PushStream, index: usize, visit: impl FnMut(EntryRef<'_>)) {
        let at: usize = stream.entries.start + index;
        self.for_each_in(at..at + 1, visit);
    }

    /// Calls `each` for every entry of a run.
    pub(crate) fn for_each_in_run(&self, run: &DayRun, each: impl FnMut(EntryRef<'_>)) {
        self.for_each_in(run.entries.clone(), each);
    }

    /// The runs of all streams, split as by [`PushBatch::day_runs`]. The WAL and the heads number the runs and entries
    /// of a push in this order.
    pub fn runs(&self) -> impl Iterator<Item = (&PushStream, DayRun)> + '_ {
        self.streams.iter().flat_map(|stream| self.day_runs(stream).map(move |run| (stream, run)))
    }

    /// Splits the entries of a stream wherever the UTC day changes.
    pub fn day_runs(&self, stream: &PushStream) -> impl Iterator<Item = DayRun> + '_ {
        let mut start = stream.entries.start;
        let entries = &self.entries[stream.entries.clone()];
        entries.chunk_by(|a, b| Day::of(a.timestamp) == Day::of(b.timestamp)).map(move |run| {
            let entries = start..start + run.len();
            start = entries.end;
            DayRun { day: Day::of(run[0].timestamp), entries }
        })
    }

    /// The total size of the batch's text: the body and the added text.
    pub(crate) fn text_len(&self) -> usize {
        self.body.len() + self.added.len()
    }

    /// The time range, entry count and text size of a run.
    pub fn extent(&self, run: &DayRun) -> BlockExtent {
        let mut extent = BlockExtent { first: i64::MAX, last: i64::MIN, entries: 0, text_bytes: 0 };
        for entry in &self.entries[run.entries.clone()] {
            extent.first = extent.first.min(entry.timestamp);
            extent.last = extent.last.max(entry.timestamp);
            extent.entries += 1;
            extent.text_bytes += entry.line.len() as u64 + 1;
        }
        extent
    }

    fn for_each_in(&self, entries: Range<usize>, mut each: impl FnMut(EntryRef<'_>)) {
        let mut pairs = Vec::new();
        for entry in &self.entries[entries] {
            pairs.clear();
            pairs.extend(self.metadata[entry.metadata()].iter().map(|&(n, v)| (self.str(n), self.str(v))));
            each(EntryRef { timestamp: entry.timestamp, line: self.text(entry.line), metadata: &pairs });
        }
    }

    pub(crate) fn text(&self, span: Span) -> &[u8] {
        text(&self.body, &self.added, span)
    }

    pub(super) fn str(&self, span: Span) -> &str {
        std::str::from_utf8(self.text(span)).expect("the builder takes metadata only as UTF-8")
    }

    pub(super) fn add_text(&mut self, text: &[u8]) -> Result<Span, PushError> {
        if self.added.len() + text.len() > ADDED_BYTES_MAX {
            return Err(too_many("bytes of text", ADDED_BYTES_MAX));
        }
        let start = self.body.len() + self.added.len();
        self.added.extend_from_slice(text);
        Ok(Span::new(start, start + text.len()))
    }

    pub(super) fn line_of(&self, entry: usize) -> &[u8] {
        self.text(self.entries[entry].line)
    }

    pub(super) fn metadata_of(&self, entry: usize) -> impl Iterator<Item = (&str, &str)> {
        self.metadata[self.entries[entry].metadata()].iter().map(|&(n, v)| (self.str(n), self.str(v)))
    }

    /// Adds a pair to an entry's metadata, which must already be normalized and stays normalized.
    ///
    /// # Errors
    /// More than [`METADATA_MAX`] pairs, or more than [`ADDED_BYTES_MAX`] bytes of text.
    pub(super) fn add_metadata(&mut self, entry: usize, name: &str, value: &str) -> Result<(), PushError> {
        let range = self.entries[entry].metadata();
        if self.metadata.len() + range.len() + 1 > METADATA_MAX {
            return Err(too_many("pairs of structured metadata", METADATA_MAX));
        }
        let at = self.metadata_of(entry).take_while(|(known, _)| *known < name).count();
        let pair = (self.add_text(name.as_bytes())?, self.add_text(value.as_bytes())?);
        let start = self.metadata.len();
        self.metadata.extend_from_within(range);
        self.metadata.insert(start + at, pair);
        let len = self.metadata.len() - start;
        (self.entries[entry].metadata_start, self.entries[entry].metadata_len) = (start as u32, len as u32);
        Ok(())
    }

    /// Normalizes an entry's metadata for storage: names are normalized, sorted and unique. Of two pairs with the same
    /// name, the later one wins. The operation is idempotent.
    ///
    /// Returns whether Loki's rule covered all names, in which case any node derives the same names from the client's
    /// body.
    ///
    /// # Errors
    /// More than [`ADDED_BYTES_MAX`] bytes of text.
    pub(super) fn normalise_metadata(&mut self, entry: usize) -> Result<bool, PushError> {
        let mut normal = self.entries[entry];
        let are_lokis = self.normalise_pairs(&mut normal)?;

        self.entries[entry].metadata_len = normal.metadata_len;
        Ok(are_lokis)
    }

    /// Like [`Self::normalise_metadata`], for an entry that is not in the batch yet.
    #[inline]
    pub(super) fn normalise_pairs(&mut self, entry: &mut PushEntry) -> Result<bool, PushError> {
        let range = entry.metadata();
        let mut are_lokis = true;
        for at in range.clone() {
            let (name, value) = self.metadata[at];
            let normal = metadata::normal_name(self.str(name));
            if let std::borrow::Cow::Owned(normal) = normal {
                are_lokis &= metadata::is_lokis(self.str(name));
                self.metadata[at] = (self.add_text(normal.as_bytes())?, value);
            }
        }
        let (body, added) = (&self.body, &self.added);
        let name = |pair: &(Span, Span)| text(body, added, pair.0);
        let pairs = &mut self.metadata[range];
        if !pairs.windows(2).all(|two| name(&two[0]) < name(&two[1])) {
            pairs.reverse();
            pairs.sort_by(|a, b| name(a).cmp(name(b)));
            let kept = keep_first_of_equal(pairs, |a, b| name(a) == name(b));
            entry.metadata_len = kept as u32;
        }
        Ok(are_lokis)
    }
}

fn text<'a>(body: &'a [u8], added: &'a [u8], span: Span) -> &'a [u8] {
    let (start, len) = (span.start as usize, span.len());
    match start.checked_sub(body.len()) {
        None => &body[start..start + len],
        Some(start) => &added[start..start + len],
    }
}

/// `Vec::dedup_by` for a slice. Moves the remaining items to the front and returns their number.
fn keep_first_of_equal<T: Copy>(items: &mut [T], equal: impl Fn(&T, &T) -> bool) -> usize {
    let mut kept = 0;
    for at in 0..items.len() {
        if kept == 0 || !equal(&items[kept - 1], &items[at]) {
            items[kept] = items[at];
            kept += 1;
        }
    }
    kept
}

fn too_many(what: &str, limit: usize) -> PushError {
    PushError::new(
        ErrorCode::TooLarge,
        format!("request contains more than {limit} {what}; send smaller batches"),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::{BatchBuilder, PushBatch};
    use crate::push::labeling::stream_cache::{NamedStream, Naming};

    fn stream() -> Arc<NamedStream> {
        Arc::new(Naming { tenant: "t", service_name_sources: &[] }.stream(vec![("a".into(), "b".into())]))
    }

    fn one_entry(metadata: &[(&str, &str)]) -> PushBatch {
        let mut builder = BatchBuilder::new(Bytes::from_static(b"line"));
        let mark = builder.metadata_mark();
        for (name, value) in metadata {
            let name = builder.add_text(name.as_bytes()).unwrap();
            let value = builder.add_text(value.as_bytes()).unwrap();
            builder.metadata(name, value).unwrap();
        }
        builder.entry(7, super::Span::new(0, 4), mark).unwrap();
        builder.stream(stream()).unwrap();
        builder.finish().unwrap()
    }

    fn check(metadata: &[(&str, &str)], expected: &[(&str, &str)]) {
        let mut batch = one_entry(metadata);
        for _ in 0..2 {
            batch.normalise_metadata(0).unwrap();
            batch.for_each_entry(&batch.streams()[0], |entry| {
                assert_eq!((entry.timestamp, entry.line, entry.metadata), (7, b"line".as_slice(), expected));
            });
        }
    }

    #[test]
    fn metadata_is_stored_normalised_sorted_and_unique() {
        check(&[], &[]);
        check(&[("b", "1"), ("a", "2")], &[("a", "2"), ("b", "1")]);
        check(&[("k.k", "1"), ("k-k", "2"), ("a", "3")], &[("a", "3"), ("k_k", "2")]);
        check(&[("a", "1"), ("a", "2"), ("a", "3")], &[("a", "3")]);
    }

    #[test]
    fn metadata_is_made_utf8() {
        let mut builder = BatchBuilder::new(Bytes::from_static(b"a\xFFb"));
        let span = builder.utf8(super::Span::new(0, 3)).unwrap();
        assert_eq!(builder.text(span), "a\u{FFFD}b".as_bytes());
    }

    #[test]
    fn empty_streams_are_not_kept_but_make_a_push_valid() {
        let mut builder = BatchBuilder::new(Bytes::new());
        builder.stream(stream()).unwrap();
        assert!(builder.finish().unwrap().is_empty());
        assert_eq!(BatchBuilder::new(Bytes::new()).finish().unwrap_err().code.status(), 422);
    }
}
