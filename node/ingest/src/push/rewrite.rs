//! Builds new batches, one for each tenant, from the changed entries of a batch.
//!
//! The new batches share no bytes with the request, and their entries keep their ordinals. Together they have the size
//! limits of one push.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::config::limits::Limits;
use grapevine_storage::entry::EntryRef;
use grapevine_storage::stream::StreamId;

use super::batch::{METADATA_MAX, PushBatch, PushEntry, PushStream, STREAMS_MAX, TEXT_BYTES_MAX};
use super::body::size_limit;
use super::checks::time_units;
use super::error::{ErrorCode, PushError};
use super::labeling::stream_cache::NamedStream;

/// Calls `each` with the ordinal and the content of every entry of a stream. Timestamps are converted to nanoseconds
/// where validation would convert them.
pub(crate) fn read_entries(
    batch: &PushBatch,
    stream: &PushStream,
    limits: &Limits,
    mut each: impl FnMut(u32, EntryRef<'_>) -> Result<(), PushError>,
) -> Result<(), PushError> {
    let nanoseconds_from = batch.nanoseconds_from(limits);
    let mut metadata = Vec::new();
    for at in stream.entries.clone() {
        let PushEntry { timestamp, ordinal, .. } = batch.entries[at];
        let timestamp = if timestamp >= nanoseconds_from { timestamp } else { time_units::meant(timestamp) };
        metadata.clear();
        metadata.extend(batch.metadata_of(at));
        each(ordinal, EntryRef { timestamp, line: batch.line_of(at), metadata: &metadata })?;
    }
    Ok(())
}

/// A stream that was added to a [`Rewriter`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamSlot {
    index: usize,
}

#[derive(Debug)]
struct OpenStream {
    /// The index of its tenant's batch.
    batch: usize,
    named: Arc<NamedStream>,
    entries: Vec<PushEntry>,
}

/// Collects entries in any order of tenants and streams.
#[derive(Debug, Default)]
pub(crate) struct Rewriter {
    batches: Vec<(String, PushBatch)>,
    streams: Vec<OpenStream>,
    /// Indexes of `streams`. A stream that is invalid because of a duplicate label is kept apart from a valid one.
    known: BTreeMap<(StreamId, bool), usize>,
    text_bytes: usize,
    pairs: usize,
}

impl Rewriter {
    /// Adds a stream, unless it was added before.
    ///
    /// # Errors
    /// The result exceeds a limit of a push.
    pub(crate) fn stream(&mut self, tenant: &str, named: NamedStream) -> Result<StreamSlot, PushError> {
        let key = (named.id, named.duplicate.is_some());
        if let Some(index) = self.known.get(&key) {
            return Ok(StreamSlot { index: *index });
        }
        let index = self.streams.len();
        check(index + 1, STREAMS_MAX, "streams")?;
        self.count_text(named.labels.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        let batch = self.batches.iter().position(|(known, _)| known == tenant).unwrap_or_else(|| {
            self.batches
                .push((tenant.to_owned(), PushBatch { times_are_exact: true, ..PushBatch::default() }));
            self.batches.len() - 1
        });
        self.streams.push(OpenStream { batch, named: Arc::new(named), entries: Vec::new() });
        self.known.insert(key, index);
        Ok(StreamSlot { index })
    }

    /// Adds an entry, whose timestamp is in nanoseconds.
    ///
    /// # Errors
    /// The result exceeds a limit of a push.
    pub(crate) fn entry(
        &mut self,
        slot: StreamSlot,
        ordinal: u32,
        timestamp: i64,
        line: &[u8],
        metadata: &[(String, String)],
    ) -> Result<(), PushError> {
        self.pairs += metadata.len();
        check(self.pairs, size_limit::items(METADATA_MAX), "pairs of structured metadata")?;
        self.count_text(
            line.len() + metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>(),
        )?;
        let stream = &mut self.streams[slot.index];
        let (_, batch) = &mut self.batches[stream.batch];
        let (metadata_start, metadata_len) = (batch.metadata.len() as u32, metadata.len() as u32);
        for (name, value) in metadata {
            let pair = (batch.add_text(name.as_bytes())?, batch.add_text(value.as_bytes())?);
            batch.metadata.push(pair);
        }
        let line = batch.add_text(line)?;
        stream.entries.push(PushEntry { timestamp, line, metadata_start, metadata_len, ordinal });
        Ok(())
    }

    fn count_text(&mut self, bytes: usize) -> Result<(), PushError> {
        self.text_bytes += bytes;
        check(self.text_bytes, size_limit::bytes(TEXT_BYTES_MAX), "bytes of text")
    }

    /// Each tenant and its batch.
    pub(crate) fn finish(mut self) -> Vec<(String, PushBatch)> {
        for OpenStream { batch, named, entries } in self.streams {
            let (_, batch) = &mut self.batches[batch];
            let start = batch.entries.len();
            batch.entries.extend(entries);
            batch.streams.push(PushStream { named, entries: start..batch.entries.len() });
        }
        self.batches
    }
}

fn check(count: usize, limit: usize, what: &str) -> Result<(), PushError> {
    if count <= limit {
        return Ok(());
    }
    let text =
        format!("request contains more than {limit} {what} after the ingest pipeline; send smaller batches");
    Err(PushError::new(ErrorCode::TooLarge, text))
}
