//! Replaces Grapevine's own tokens and keys in a batch, before it is written to the WAL or replicated.
//!
//! A batch without secrets costs one SIMD search of its text and its labels. The result depends only on the text, so
//! a retry yields the same lines, and redacting them again changes nothing.

pub mod forms;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use grapevine_storage::stream::Labels;
use memchr::memmem::Finder;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch::origin::Origin;
use super::batch::{PushBatch, Span};
use super::error::PushError;
use super::labeling::stream_cache::Naming;
use super::repeats;

/// Replaces a secret. It needs no escaping in JSON, a URL or the name of a label.
const PLACEHOLDER: &[u8] = b"REDACTED";

/// Finds and replaces secrets.
#[derive(Default)]
pub struct Redactor {
    /// Finds the cluster's shared key, which the operator chooses and which therefore has no form.
    shared_key: Option<Finder<'static>>,
}

/// Omits the key.
impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redactor").finish_non_exhaustive()
    }
}

impl Redactor {
    /// Creates a redactor that also replaces this exact text, unless it is empty or has a known form.
    pub fn with_shared_key(key: &str) -> Self {
        let is_needed = !key.is_empty() && forms::find(key.as_bytes()).is_empty();

        Redactor { shared_key: is_needed.then(|| Finder::new(key).into_owned()) }
    }

    /// Replaces the secrets in lines, structured metadata and labels, and returns their number. The changed entries are
    /// recorded in `origin`, so that those which differed only in a secret are not merged.
    ///
    /// # Errors
    /// The batch exceeds the limit on added text.
    pub fn redact(&self, batch: &mut PushBatch, origin: &mut Origin, tenant: &str) -> Result<u64, PushError> {
        let is_text_suspect = self.is_suspect(&batch.body) || self.is_suspect(&batch.added);
        let mut count = 0;

        for stream in 0..batch.streams.len() {
            let id = batch.streams[stream].id();
            let in_labels = self.redact_labels(batch, stream, tenant);
            count += in_labels;
            if !is_text_suspect && in_labels == 0 {
                continue;
            }

            for at in batch.streams[stream].entries.clone() {
                let entry = batch.entries[at];
                if in_labels == 0 && !self.is_entry_suspect(batch, at) {
                    continue;
                }

                let as_sent = xxh3_64_with_seed(&id.0.to_le_bytes(), repeats::content(batch, &entry));
                let in_entry = self.redact_entry(batch, at)?;
                if in_labels + in_entry > 0 {
                    origin.sent.entry(entry.ordinal).or_insert(as_sent);
                }
                count += in_entry;
            }
        }

        if count > 0 {
            batch.replayable = None;
        }
        Ok(count)
    }

    /// Whether a text may contain a secret.
    fn is_suspect(&self, text: &[u8]) -> bool {
        forms::has_prefix(text) || self.shared_key.as_ref().is_some_and(|key| key.find(text).is_some())
    }

    fn is_entry_suspect(&self, batch: &PushBatch, at: usize) -> bool {
        let entry = &batch.entries[at];
        let metadata = batch.metadata[entry.metadata()].iter().flat_map(|(name, value)| [*name, *value]);

        metadata.chain([entry.line]).any(|span| self.is_suspect(batch.text(span)))
    }

    fn redact_labels(&self, batch: &mut PushBatch, stream: usize, tenant: &str) -> u64 {
        let named = &batch.streams[stream].named;
        // A stream with a duplicate label is rejected later.
        if named.duplicate.is_some() || !self.are_labels_suspect(&named.labels) {
            return 0;
        }

        let mut count = 0;
        let mut redact = |text: &str| match self.redact_text(text.as_bytes(), &mut count) {
            Some(redacted) => String::from_utf8(redacted).expect("secrets consist of whole characters"),
            None => text.to_owned(),
        };
        let pairs = named.labels.iter().map(|(name, value)| (redact(name).into(), redact(value).into()));
        let renamed = Naming { tenant, service_name_sources: &[] }.stream(pairs.collect());

        batch.streams[stream].named = renamed.into();
        count
    }

    fn are_labels_suspect(&self, labels: &Labels) -> bool {
        labels
            .iter()
            .any(|(name, value)| self.is_suspect(name.as_bytes()) || self.is_suspect(value.as_bytes()))
    }

    fn redact_entry(&self, batch: &mut PushBatch, at: usize) -> Result<u64, PushError> {
        let entry = batch.entries[at];
        let mut count = 0;

        batch.entries[at].line = self.redact_span(batch, entry.line, &mut count)?;
        for pair in entry.metadata() {
            let (name, value) = batch.metadata[pair];
            batch.metadata[pair].0 = self.redact_span(batch, name, &mut count)?;
            batch.metadata[pair].1 = self.redact_span(batch, value, &mut count)?;
        }
        Ok(count)
    }

    fn redact_span(&self, batch: &mut PushBatch, span: Span, count: &mut u64) -> Result<Span, PushError> {
        self.redact_text(batch.text(span), count).map_or(Ok(span), |redacted| batch.add_text(&redacted))
    }

    /// Returns the new text if there are secrets, and adds their number to `count`.
    fn redact_text(&self, text: &[u8], count: &mut u64) -> Option<Vec<u8>> {
        let secrets = self.find(text);
        if secrets.is_empty() {
            return None;
        }

        let mut redacted = Vec::with_capacity(text.len());
        let mut end = 0;
        for secret in secrets {
            if secret.start >= end {
                redacted.extend_from_slice(&text[end..secret.start]);
                redacted.extend_from_slice(PLACEHOLDER);
                *count += 1;
            }
            end = end.max(secret.end);
        }

        redacted.extend_from_slice(&text[end..]);
        Some(redacted)
    }

    /// The positions of the secrets, sorted by their start. They can overlap.
    fn find(&self, text: &[u8]) -> Vec<Range<usize>> {
        let mut secrets = forms::find(text);

        if let Some(key) = &self.shared_key {
            secrets.extend(key.find_iter(text).map(|at| at..at + key.needle().len()));
            secrets.sort_by_key(|secret| secret.start);
        }
        secrets
    }
}
