//! Changes entries and streams to fit the tenant's limits, and keeps all of their text.
//!
//! It runs after the pipeline and the redaction, which must see whole lines. What a limit rejects is left to validation. The
//! pieces of a line share its ordinal and timestamp, and lines from the future share the arrival time, until
//! [`repeats`](crate::push::repeats) moves them apart.

mod labels;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_pipeline::loss::{Loss, altered};
use grapevine_pipeline::syslog::frame::boundary;
use grapevine_pipeline::syslog::record::{IMPOSSIBLE_TIMESTAMP, ORIGINAL_TIMESTAMP};
use xxhash_rust::xxh3::xxh3_64;

pub use self::labels::{chosen_streams_max, fit_streams};
use super::bounds::Bounds;
use super::time_units;
use crate::push::batch::origin::Origin;
use crate::push::batch::{ENTRIES_MAX, METADATA_MAX, PushBatch, PushEntry, PushStream, Span, TEXT_BYTES_MAX};
use crate::push::body::size_limit;
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::labels::quoted;
use crate::push::labeling::stream_cache::NamedStream;
use crate::push::request::Context;

/// The timestamp of a line that has none. It is replaced by the arrival time, like any other that is in the future.
pub(crate) const NO_TIMESTAMP: i64 = i64::MAX;

/// The metadata that all pieces of a line share. It also keeps the store from merging equal pieces of different lines.
const SPLIT_ID: &str = "split_id";
/// The size of its name and its value.
const SPLIT_ID_BYTES: usize = SPLIT_ID.len() + 16;

/// What an entry and a pair of metadata take in the WAL besides their text.
const ENTRY_OVERHEAD_BYTES: usize = 24;
const PAIR_OVERHEAD_BYTES: usize = 8;

const SPLIT: Loss =
    altered("line_too_long", "a line is longer than limits.max_line_size; splitting it into several lines");
const TRUNCATED: Loss =
    altered("line_truncated", "truncated a line that is longer than limits.max_line_size");
const METADATA: Loss = altered(
    "metadata_rejected",
    "the limits do not allow the structured metadata of a line; appending it to the line",
);
const LABELS: Loss =
    altered("labels_moved", "a stream has too many or too long labels; keeping those as structured metadata");

/// Turns surplus and long labels into metadata, replaces times in the future, appends excess metadata to its line, and splits
/// long lines. The labels for which `is_pinned` is true remain labels.
///
/// # Errors
/// The result exceeds the size limits of a push.
pub fn fit_entries(
    batch: &mut PushBatch,
    origin: &mut Origin,
    context: &Context<'_>,
    is_pinned: &dyn Fn(&str) -> bool,
) -> Result<(), PushError> {
    let bounds = Bounds::all(context.limits, context.now);
    let nanoseconds_from = batch.nanoseconds_from(context.limits);
    let fits = |entry: &PushEntry| {
        entry.timestamp >= nanoseconds_from && bounds.entry_fault(entry, batch.metadata_size(entry)).is_none()
    };
    if batch.entries.iter().all(fits)
        && batch.streams.iter().all(|stream| bounds.label_fault(&stream.named).is_none())
    {
        return Ok(());
    }

    let entries = std::mem::take(&mut batch.entries);
    let streams = std::mem::take(&mut batch.streams);
    batch.entries.reserve(entries.len());
    batch.replayable = None;

    let rejecting = Bounds::rejecting(context.limits, context.now, origin.always_fitted);
    let mut pass = Pass { batch, origin, context, bounds, rejecting, nanoseconds_from, bytes: 0, pairs: 0 };
    streams
        .iter()
        .try_for_each(|stream| pass.stream(&stream.named, &entries[stream.entries.clone()], is_pinned))
}

/// Builds the new streams and entries of a batch.
struct Pass<'a> {
    batch: &'a mut PushBatch,
    origin: &'a mut Origin,
    context: &'a Context<'a>,
    bounds: Bounds,
    rejecting: Bounds,
    nanoseconds_from: i64,
    /// The size of the result so far, and its number of metadata pairs.
    bytes: usize,
    pairs: usize,
}

impl Pass<'_> {
    fn stream(
        &mut self,
        sent: &Arc<NamedStream>,
        entries: &[PushEntry],
        is_pinned: &dyn Fn(&str) -> bool,
    ) -> Result<(), PushError> {
        let is_rejected = self.rejecting.label_fault(sent).is_some();
        let (mut named, mut moved) = (sent.clone(), Vec::new());
        if !is_rejected && self.bounds.label_fault(sent).is_some() {
            let (fitted, metadata) = labels::divide(sent, self.context, &self.bounds, is_pinned);
            named = fitted.into();
            moved = metadata.iter().map(|(name, value)| self.pair(name, value)).collect::<Result<_, _>>()?;
        }

        let start = self.batch.entries.len();
        for mut entry in entries.iter().copied() {
            if entry.timestamp < self.nanoseconds_from {
                entry.timestamp = time_units::meant(entry.timestamp);
            }

            let size = self.batch.metadata_size(&entry);
            let fits = moved.is_empty() && self.bounds.entry_fault(&entry, size).is_none();
            if fits || is_rejected || self.rejecting.entry_fault(&entry, size).is_some() {
                self.add(entry)?;
            } else {
                self.entry(entry, &named, &moved)?;
            }
        }
        self.batch.streams.push(PushStream { named, entries: start..self.batch.entries.len() });
        Ok(())
    }

    /// Fits an entry of a stream whose labels `moved` become metadata.
    fn entry(
        &mut self,
        mut entry: PushEntry,
        stream: &Arc<NamedStream>,
        moved: &[(Span, Span)],
    ) -> Result<(), PushError> {
        self.batch.normalise_pairs(&mut entry)?;
        if !moved.is_empty() {
            self.add_pairs(&mut entry, moved)?;
            self.origin.count_in(stream, LABELS);
        }
        if entry.timestamp > self.bounds.newest {
            self.replace_time(&mut entry)?;
            self.origin.count_in(stream, IMPOSSIBLE_TIMESTAMP);
        }

        let Bounds { line_bytes, metadata_pairs, metadata_bytes, .. } = self.bounds;
        let mut has_appended = self.append_metadata(&mut entry, metadata_pairs, metadata_bytes)?;
        let is_long = entry.line.len() > line_bytes;
        let is_split = is_long && !self.context.limits.max_line_size_truncate;
        if is_split && metadata_pairs > 0 && metadata_bytes >= SPLIT_ID_BYTES {
            has_appended |=
                self.append_metadata(&mut entry, metadata_pairs - 1, metadata_bytes - SPLIT_ID_BYTES)?;
            let id = self.pair(SPLIT_ID, &format!("{:016x}", xxh3_64(self.batch.text(entry.line))))?;
            self.add_pairs(&mut entry, &[id])?;
        }
        if has_appended {
            self.origin.count_in(stream, METADATA);
        }
        if is_long {
            self.origin.count_in(stream, if is_split { SPLIT } else { TRUNCATED });
        }

        while is_split && entry.line.len() > line_bytes {
            let piece = entry.line.first(boundary(self.batch.text(entry.line), line_bytes));
            self.add(PushEntry { line: piece, ..entry })?;
            entry.line = Span::new(piece.range().end, entry.line.range().end);
        }
        self.add(entry)
    }

    fn replace_time(&mut self, entry: &mut PushEntry) -> Result<(), PushError> {
        let sent = std::mem::replace(&mut entry.timestamp, self.context.now);
        self.origin.future_times.insert(entry.ordinal, sent);
        if sent == NO_TIMESTAMP {
            return Ok(());
        }

        let original = jiff::Timestamp::from_nanosecond(sent.into()).unwrap_or_default();
        let pair = self.pair(ORIGINAL_TIMESTAMP, &original.to_string())?;
        self.add_pairs(entry, &[pair])
    }

    fn pair(&mut self, name: &str, value: &str) -> Result<(Span, Span), PushError> {
        Ok((self.batch.add_text(name.as_bytes())?, self.batch.add_text(value.as_bytes())?))
    }

    /// Adds pairs to normalized metadata. A name that has another value there gets a number as its suffix.
    fn add_pairs(&mut self, entry: &mut PushEntry, pairs: &[(Span, Span)]) -> Result<(), PushError> {
        let batch = &mut *self.batch;
        let own = batch.metadata[entry.metadata()].iter();
        let mut all: BTreeMap<String, (Span, Span)> =
            own.map(|pair| (batch.str(pair.0).into(), *pair)).collect();

        let mut number = 1;
        for &(name, value) in pairs {
            let mut unique = batch.str(name).to_owned();
            while all.get(&unique).is_some_and(|known| batch.text(known.1) != batch.text(value)) {
                number += 1;
                unique = format!("{}_{number}", batch.str(name).trim_end_matches('_'));
            }
            let name = if unique == batch.str(name) { name } else { batch.add_text(unique.as_bytes())? };
            all.insert(unique, (name, value));
        }

        (entry.metadata_start, entry.metadata_len) = (batch.metadata.len() as u32, all.len() as u32);
        batch.metadata.extend(all.into_values());
        Ok(())
    }

    /// Moves the largest pairs into the line until the others fit. Returns whether any were moved.
    fn append_metadata(
        &mut self,
        entry: &mut PushEntry,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<bool, PushError> {
        let batch = &mut *self.batch;
        if entry.metadata_len as usize <= count_max && batch.metadata_size(entry) <= bytes_max {
            return Ok(false);
        }

        let size = |(name, value): &(Span, Span)| name.len() + value.len();
        let pairs = &mut batch.metadata[entry.metadata()];
        if count_max > 0 {
            pairs.sort_by_key(size);
        }
        let sums = pairs.iter().take(count_max).scan(0, |sum, pair| {
            *sum += size(pair);
            Some(*sum)
        });
        let kept = sums.take_while(|sum| *sum <= bytes_max).count();

        let mut line = batch.text(entry.line).to_vec();
        for (name, value) in &batch.metadata[entry.metadata()][kept..] {
            line.extend(format!(" {}={}", batch.str(*name), quoted(batch.str(*value))).bytes());
        }
        (entry.line, entry.metadata_len) = (batch.add_text(&line)?, kept as u32);
        Ok(true)
    }

    /// Adds an entry to the result. Labels are repeated for each line, and metadata for each piece, so a small push can grow
    /// beyond what the node has memory for, or what a replica decodes.
    fn add(&mut self, entry: PushEntry) -> Result<(), PushError> {
        let pairs = entry.metadata_len as usize;
        let overhead = ENTRY_OVERHEAD_BYTES + pairs * PAIR_OVERHEAD_BYTES;
        self.bytes += entry.line.len() + self.batch.metadata_size(&entry) + overhead;
        self.pairs += pairs;
        self.batch.entries.push(entry);

        let bytes_max = TEXT_BYTES_MAX.min(2 * size_limit::bytes(TEXT_BYTES_MAX));
        if self.bytes <= bytes_max && self.pairs <= METADATA_MAX && self.batch.entries.len() <= ENTRIES_MAX {
            return Ok(());
        }
        Err(PushError::new(
            ErrorCode::TooLarge,
            "request is too large after its long lines were split and its surplus labels were added to each line; \
             send smaller batches",
        ))
    }
}
