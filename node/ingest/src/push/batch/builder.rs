//! Builds a batch from a decoder's output, and enforces the size limits of a push.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_storage::stream::StreamId;

use super::{
    ENTRIES_MAX, METADATA_MAX, PushBatch, PushEntry, PushStream, STREAMS_MAX, Span, TEXT_BYTES_MAX, too_many,
};
use crate::push::body::size_limit;
use crate::push::error::PushError;
use crate::push::labeling::stream_cache::NamedStream;

/// Builds a batch from a decoder's output. All three decoders and WAL replay use it.
#[derive(Debug)]
pub struct BatchBuilder {
    batch: PushBatch,
    streams_seen: usize,
    text_bytes: usize,
    /// The index of the open stream's first entry.
    open: usize,
    /// The limit on different streams. Some clients repeat a stream for each line.
    streams_max: usize,
    /// Their IDs. It stays empty until the repetitions too would exceed that limit.
    different: BTreeSet<StreamId>,
    entries_max: usize,
    metadata_max: usize,
    text_bytes_max: usize,
}

impl BatchBuilder {
    /// Creates a builder for a decompressed body. Each text is either a range of the body or added separately.
    pub fn new(body: Bytes) -> Self {
        let batch = PushBatch { body, ..PushBatch::default() };
        BatchBuilder {
            batch,
            streams_seen: 0,
            text_bytes: 0,
            open: 0,
            streams_max: size_limit::streams(STREAMS_MAX),
            different: BTreeSet::new(),
            entries_max: size_limit::items(ENTRIES_MAX),
            metadata_max: size_limit::items(METADATA_MAX),
            text_bytes_max: size_limit::bytes(TEXT_BYTES_MAX),
        }
    }

    /// The body, as a handle that does not borrow the builder.
    pub fn body(&self) -> Bytes {
        self.batch.body.clone()
    }

    /// Adds text that is not in the body.
    ///
    /// # Errors
    /// The added text exceeds [`ADDED_BYTES_MAX`](super::ADDED_BYTES_MAX) bytes.
    pub fn add_text(&mut self, text: &[u8]) -> Result<Span, PushError> {
        self.batch.add_text(text)
    }

    /// The bytes of a span.
    pub fn text(&self, span: Span) -> &[u8] {
        self.batch.text(span)
    }

    /// Returns the same span if it is valid UTF-8, or else a copy in which U+FFFD replaces the invalid bytes.
    ///
    /// # Errors
    /// As [`Self::add_text`].
    pub fn utf8(&mut self, span: Span) -> Result<Span, PushError> {
        match std::str::from_utf8(self.batch.text(span)) {
            Ok(_) => Ok(span),
            Err(_) => {
                let mended = String::from_utf8_lossy(self.batch.text(span)).into_owned();
                self.add_text(mended.as_bytes())
            }
        }
    }

    /// Adds a metadata pair for the next entry. Both spans must be UTF-8 (see [`Self::utf8`]).
    ///
    /// # Errors
    /// More than [`METADATA_MAX`] pairs.
    pub fn metadata(&mut self, name: Span, value: Span) -> Result<(), PushError> {
        if self.batch.metadata.len() == self.metadata_max {
            return Err(too_many("pairs of structured metadata", self.metadata_max));
        }
        self.batch.metadata.push((name, value));
        self.count_text(name.len() + value.len())
    }

    /// The number of metadata pairs so far, to be passed to [`Self::entry`] as the mark.
    pub fn metadata_mark(&self) -> usize {
        self.batch.metadata.len()
    }

    /// Adds an entry to the open stream. Its metadata is the pairs that were added since the mark.
    ///
    /// # Errors
    /// More than [`ENTRIES_MAX`] entries.
    pub fn entry(&mut self, timestamp: i64, line: Span, metadata_mark: usize) -> Result<(), PushError> {
        self.entry_with(timestamp, line, metadata_mark..self.batch.metadata.len())
    }

    /// Adds an entry whose metadata is any range of the added pairs.
    ///
    /// # Errors
    /// As [`Self::entry`].
    pub(crate) fn entry_with(
        &mut self,
        timestamp: i64,
        line: Span,
        metadata: Range<usize>,
    ) -> Result<(), PushError> {
        self.check_entries(1)?;
        let (metadata_start, metadata_len) = (metadata.start as u32, metadata.len() as u32);
        let ordinal = self.batch.entries.len() as u32;
        self.batch.entries.push(PushEntry { timestamp, line, metadata_start, metadata_len, ordinal });
        self.count_text(line.len())
    }

    /// Reserves space for an estimated number of entries.
    pub(crate) fn expect_entries(&mut self, entries: usize) {
        self.batch.entries.reserve(entries.min(self.entries_max));
    }

    /// Checks that `more` additional entries fit.
    ///
    /// # Errors
    /// The total would exceed [`ENTRIES_MAX`].
    pub fn check_entries(&self, more: usize) -> Result<(), PushError> {
        if self.batch.entries.len() + more > self.entries_max {
            return Err(too_many("entries", self.entries_max));
        }
        Ok(())
    }

    /// Closes the open stream, which gets all entries added since the previous one. The labels are passed here because
    /// they may follow the entries on the wire. An empty stream is counted but not kept.
    ///
    /// # Errors
    /// More than [`STREAMS_MAX`] streams.
    pub fn stream(&mut self, named: Arc<NamedStream>) -> Result<(), PushError> {
        if self.streams_seen >= self.streams_max {
            self.check_streams(named.id)?;
        }
        self.streams_seen += 1;
        self.count_text(named.labels.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        let entries = self.open..self.batch.entries.len();
        self.open = entries.end;
        if !entries.is_empty() {
            self.batch.streams.push(PushStream { named, entries });
        }
        Ok(())
    }

    #[cold]
    fn check_streams(&mut self, next: StreamId) -> Result<(), PushError> {
        if self.streams_seen == STREAMS_MAX {
            return Err(too_many("streams", STREAMS_MAX));
        }

        if self.different.is_empty() {
            self.different.extend(self.batch.streams.iter().map(PushStream::id));
        }
        self.different.insert(next);

        if self.different.len() > self.streams_max {
            Err(too_many("streams", self.streams_max))
        } else {
            Ok(())
        }
    }

    fn count_text(&mut self, bytes: usize) -> Result<(), PushError> {
        self.text_bytes += bytes;
        if self.text_bytes > self.text_bytes_max {
            return Err(too_many("bytes of text", self.text_bytes_max));
        }
        Ok(())
    }

    /// Marks the timestamps as having a known unit.
    pub(crate) fn times_are_exact(&mut self) {
        self.batch.times_are_exact = true;
    }

    /// Returns the batch even if it has no streams, for a client that explicitly sent nothing.
    pub(crate) fn finish_any(self) -> PushBatch {
        assert_eq!(self.open, self.batch.entries.len(), "each entry belongs to a stream");
        self.batch
    }

    /// Returns the batch.
    ///
    /// # Errors
    /// The request contained no stream, not even an empty one.
    pub fn finish(self) -> Result<PushBatch, PushError> {
        match self.streams_seen {
            0 => Err(PushError::no_streams()),
            _ => Ok(self.finish_any()),
        }
    }
}
