//! Validates a push against the tenant's limits, in the same order as Loki.
//!
//! Rejected entries are removed from the batch and reported to the client, and the others are stored. A soft limit rejects
//! nothing. This module does no IO and does not read the clock.

use std::collections::BTreeMap;

use grapevine_base::config::limits::Limits;
use grapevine_logql::field_sources::FieldSources;

use super::bounds::{Bounds, is_lokis_own};
use super::rejection::{self, Complaints, Fault, Reason};
use super::time_units;
use crate::push::batch::{PushBatch, PushEntry, PushStream};
use crate::push::error::PushError;
use crate::push::labeling::generic_fields;
use crate::push::labeling::stream_cache::NamedStream;

/// How much was discarded for one reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Discarded {
    /// The number of entries.
    pub entries: u64,
    /// Bytes of their lines and metadata.
    pub bytes: u64,
}

/// The result of validation.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Entries left in the batch.
    pub lines: u64,
    /// The size of their lines, which is what the tenant's rate limit counts.
    pub line_bytes: u64,
    /// Bytes of their structured metadata.
    pub metadata_bytes: u64,
    /// What was discarded, by reason.
    pub discarded: BTreeMap<Reason, Discarded>,
    /// The errors for discarded entries. The client receives them as a 400 after the rest is stored.
    pub complaints: Complaints,
}

/// Removes the entries that violate the limits from the batch, and normalizes the metadata of the rest.
///
/// # Errors
/// The whole push is rejected, because the tenant is blocked or a limit in [`crate::push::batch`] is exceeded.
pub fn validate(
    batch: &mut PushBatch,
    tenant: &str,
    limits: &Limits,
    now: i64,
) -> Result<Outcome, PushError> {
    let mut pass = Pass {
        limits,
        oldest: now.saturating_sub(limits.reject_old_samples_max_age.nanos()),
        bounds: Bounds::rejecting(limits, now, &[]),
        nanoseconds_from: batch.nanoseconds_from(limits),
        fields: match limits.allow_structured_metadata {
            true => generic_fields::compile(&limits.discover_generic_fields),
            false => Vec::new(),
        },
        outcome: Outcome::default(),
        changed: false,
    };
    let streams = std::mem::take(&mut batch.streams);
    let mut kept_streams = Vec::with_capacity(streams.len());
    let mut kept = 0;
    for mut stream in streams {
        let start = kept;
        match stream_fault(&stream.named, tenant, limits, &pass.bounds) {
            Some(fault) => pass.discard_stream(batch, &stream, fault),
            None => kept = pass.stream(batch, &stream, start)?,
        }
        stream.entries = start..kept;
        if !stream.entries.is_empty() {
            kept_streams.push(stream);
        }
    }
    batch.entries.truncate(kept);
    batch.streams = kept_streams;
    if pass.changed {
        batch.replayable = None;
    }
    match limits.block_ingestion_until_nanos() {
        Some(until) if now < until && !batch.is_empty() => {
            Err(rejection::blocked(tenant, until, limits.block_ingestion_status_code))
        }
        _ => Ok(pass.outcome),
    }
}

/// Validates a stream's labels.
fn stream_fault(stream: &NamedStream, tenant: &str, limits: &Limits, bounds: &Bounds) -> Option<Fault> {
    let labels = &stream.labels;
    if labels.is_empty() {
        return Some(Fault::NoLabels);
    }
    if let Some(fault) = bounds.label_fault(stream) {
        return Some(fault);
    }
    let missing: Vec<&str> =
        limits.enforced_labels.iter().map(String::as_str).filter(|name| labels.get(name).is_none()).collect();
    (!missing.is_empty() && !is_lokis_own(stream))
        .then(|| Fault::LabelsMissing { names: missing.join(","), tenant: tenant.into() })
}

struct Pass<'a> {
    limits: &'a Limits,
    /// The fields to detect in each entry.
    fields: Vec<(&'a str, FieldSources)>,
    oldest: i64,
    bounds: Bounds,
    /// Timestamps below this value are in another unit.
    nanoseconds_from: i64,
    outcome: Outcome,
    /// Whether the batch now differs from the result of decoding the client's body again.
    changed: bool,
}

impl Pass<'_> {
    fn discard_stream(&mut self, batch: &PushBatch, stream: &PushStream, fault: Fault) {
        for entry in &batch.entries[stream.entries.clone()] {
            self.count_discarded(fault.reason(), entry.line.len() + batch.metadata_size(entry));
        }
        self.outcome.complaints.add(&stream.named, fault);
        self.changed = true;
    }

    fn count_discarded(&mut self, reason: Reason, bytes: usize) {
        let discarded = self.outcome.discarded.entry(reason).or_default();
        discarded.entries += 1;
        discarded.bytes += bytes as u64;
    }

    /// Moves the valid entries of a stream to index `kept` onward, and returns the index after the last one.
    fn stream(
        &mut self,
        batch: &mut PushBatch,
        stream: &PushStream,
        start: usize,
    ) -> Result<usize, PushError> {
        let mut kept = start;
        let mut previous = None;
        for at in stream.entries.clone() {
            let mut entry = batch.entries[at];
            if entry.timestamp < self.nanoseconds_from {
                let meant = time_units::meant(entry.timestamp);
                self.changed |= meant != entry.timestamp;
                entry.timestamp = meant;
            }
            if self.limits.max_line_size_truncate {
                self.truncate(batch, &mut entry)?;
            }
            let metadata_bytes = batch.metadata_size(&entry);
            if let Some(fault) = self.entry_fault(&entry, metadata_bytes) {
                self.count_discarded(fault.reason(), entry.line.len() + metadata_bytes);
                self.outcome.complaints.add(&stream.named, fault);
                self.changed = true;
                continue;
            }
            batch.entries[kept] = entry;
            if entry.metadata_len > 0 {
                self.changed |= !batch.normalise_metadata(kept)?;
            }
            self.changed |= generic_fields::discover(&self.fields, batch, &stream.named, kept)?;
            if self.limits.increment_duplicate_timestamp {
                previous = Some(self.increment_duplicate_timestamps(batch, kept, kept > start, previous));
            }
            kept += 1;
            self.outcome.lines += 1;
            self.outcome.line_bytes += entry.line.len() as u64;
            self.outcome.metadata_bytes += metadata_bytes as u64;
        }
        Ok(kept)
    }

    fn truncate(&mut self, batch: &mut PushBatch, entry: &mut PushEntry) -> Result<(), PushError> {
        let limit = self.limits.max_line_size.bytes();
        if limit == 0 || entry.line.len() <= limit {
            return Ok(());
        }
        self.changed = true;
        let identifier = self.limits.max_line_size_truncate_identifier.as_bytes();
        let head = entry.line.first(limit - identifier.len().min(limit));
        entry.line = if identifier.is_empty() {
            head
        } else {
            let line = [batch.text(head), identifier].concat();
            batch.add_text(&line)?
        };
        Ok(())
    }

    fn entry_fault(&self, entry: &PushEntry, metadata_bytes: usize) -> Option<Fault> {
        let (limits, timestamp) = (self.limits, entry.timestamp);
        if limits.reject_old_samples && timestamp < self.oldest {
            return Some(Fault::TooOld { timestamp, oldest: self.oldest });
        }
        self.bounds.entry_fault(entry, metadata_bytes)
    }

    /// Implements Loki's `increment_duplicate_timestamp`. If an entry has a different line than the previous one, but
    /// that entry's current or original timestamp, it is moved to one nanosecond after it. Returns the timestamp to
    /// compare the next entry with.
    fn increment_duplicate_timestamps(
        &mut self,
        batch: &mut PushBatch,
        at: usize,
        has_before: bool,
        previous: Option<i64>,
    ) -> i64 {
        let entry = batch.entries[at];
        let Some(previous) = previous.filter(|_| has_before) else { return entry.timestamp };
        let before = batch.entries[at - 1];
        let same_time = entry.timestamp == previous || entry.timestamp == before.timestamp;
        if !same_time || batch.text(entry.line) == batch.text(before.line) {
            return entry.timestamp;
        }
        batch.entries[at].timestamp = before.timestamp.saturating_add(1);
        self.changed = true;
        previous
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::Limits;
    use grapevine_base::config::units::ByteSize;

    use super::{Outcome, validate};
    use crate::push::batch::PushBatch;
    use crate::push::checks::rejection::Reason;
    use crate::push::error::PushError;
    use crate::push::testing::{NOW, SECOND, batch, entries, left};

    fn run(batch: &mut PushBatch, limits: &Limits) -> Result<Outcome, PushError> {
        validate(batch, "t", limits, NOW)
    }

    fn check(limits: Limits, mut batch: PushBatch, expected: &[(i64, &str)], reasons: &[(Reason, u64)]) {
        let outcome = run(&mut batch, &limits).unwrap();
        let expected: Vec<_> = expected.iter().map(|&(at, line)| (at, line.to_owned())).collect();
        assert_eq!(left(&batch), expected);
        let discarded: Vec<_> =
            outcome.discarded.iter().map(|(&reason, amount)| (reason, amount.entries)).collect();
        assert_eq!(discarded, reasons);
        assert_eq!(outcome.complaints.is_empty(), reasons.is_empty());
        assert_eq!(outcome.lines, expected.len() as u64);
        assert_eq!(outcome.line_bytes, expected.iter().map(|(_, line)| line.len() as u64).sum::<u64>());
    }

    #[test]
    fn good_entries_survive_bad_ones() {
        let week = 7 * 86_400 * SECOND;
        let all =
            [(0, "a"), (-week - SECOND, "old"), (601 * SECOND, "new"), (600 * SECOND, "b"), (1, "long")];
        let limits = Limits { reject_old_samples: true, max_line_size: ByteSize(3), ..Limits::default() };
        check(
            limits,
            entries(&all),
            &[(0, "a"), (600 * SECOND, "b")],
            &[(Reason::LineTooLong, 1), (Reason::GreaterThanMaxSampleAge, 1), (Reason::TooFarInFuture, 1)],
        );
    }

    #[test]
    fn old_entries_are_accepted_unless_configured_otherwise() {
        check(Limits::default(), entries(&[(-NOW, "1970")]), &[(-NOW, "1970")], &[]);
    }

    #[test]
    fn long_lines_can_be_truncated() {
        let cut = Limits { max_line_size: ByteSize(4), max_line_size_truncate: true, ..Limits::default() };
        check(cut.clone(), entries(&[(0, "abcdef"), (1, "abcd")]), &[(0, "abcd"), (1, "abcd")], &[]);
        let marked = Limits { max_line_size_truncate_identifier: "..".into(), ..cut };
        check(marked, entries(&[(0, "abcdef"), (1, "abcd")]), &[(0, "ab.."), (1, "abcd")], &[]);
    }

    #[test]
    fn bad_streams_do_not_hurt_good_ones() {
        let good = format!(r#"{{"stream":{{"a":"b"}},"values":[["{NOW}","x"]]}}"#);
        let limits = Limits {
            max_label_names_per_series: 2,
            max_label_name_length: 4,
            max_label_value_length: 5,
            enforced_labels: vec!["a".into()],
            ..Limits::default()
        };
        for (labels, reason) in [
            (r#"{}"#, Reason::MissingLabels),
            (r#"{"a":"","b":""}"#, Reason::MissingLabels),
            (r#"{"a":"1","b":"2","c":"3"}"#, Reason::MaxLabelNamesPerSeries),
            (r#"{"aaaaa":"1"}"#, Reason::LabelNameTooLong),
            (r#"{"a":"123456"}"#, Reason::LabelValueTooLong),
            (r#"{"b":"1"}"#, Reason::MissingEnforcedLabels),
        ] {
            let bad = format!(r#"{{"stream":{labels},"values":[["{NOW}","y"],["{NOW}","z"]]}}"#);
            check(limits.clone(), batch(&format!("{bad},{good},{bad}")), &[(0, "x")], &[(reason, 4)]);
        }
        let named = r#"{"a":"1","b":"2","service_name":"3"}"#;
        let with_name = format!(r#"{{"stream":{named},"values":[["{NOW}","y"]]}}"#);
        check(Limits { max_label_name_length: 12, ..limits }, batch(&with_name), &[(0, "y")], &[]);
    }

    #[test]
    fn metadata_has_limits() {
        let entry = |metadata: &str| {
            batch(&format!(r#"{{"stream":{{"a":"b"}},"values":[["{NOW}","x",{metadata}]]}}"#))
        };
        let limits = Limits {
            max_structured_metadata_size: ByteSize(6),
            max_structured_metadata_entries_count: 2,
            ..Limits::default()
        };
        check(limits.clone(), entry(r#"{"k":"v","l":"w"}"#), &[(0, "x")], &[]);
        check(limits.clone(), entry(r#"{"k":"123456"}"#), &[], &[(Reason::StructuredMetadataTooLarge, 1)]);
        check(
            limits.clone(),
            entry(r#"{"k":"","l":"","m":""}"#),
            &[],
            &[(Reason::StructuredMetadataTooMany, 1)],
        );
        let off = Limits { allow_structured_metadata: false, ..limits };
        check(off.clone(), entry(r#"{"k":"v"}"#), &[], &[(Reason::DisallowedStructuredMetadata, 1)]);
        check(off, entry("{}"), &[(0, "x")], &[]);
    }

    #[test]
    fn metadata_in_any_script_causes_no_line_to_be_lost() {
        let mut batch =
            batch(&format!(r#"{{"stream":{{"a":"b"}},"values":[["{NOW}","x",{{"Москва":"1"}}]]}}"#));
        assert_eq!(run(&mut batch, &Limits::default()).unwrap().lines, 1);
        assert_eq!(batch.metadata_of(0).collect::<Vec<_>>(), [("Moskva", "1")]);
    }

    #[test]
    fn timestamps_in_other_units_are_converted_to_nanoseconds() {
        let (milliseconds, seconds) = (NOW / 1_000_000, NOW / 1_000_000_000);
        let times = || entries(&[(milliseconds - NOW, "ms"), (seconds - NOW, "s"), (0, "ns")]);
        let whole = seconds * 1_000_000_000 - NOW;
        check(
            Limits::default(),
            times(),
            &[(milliseconds * 1_000_000 - NOW, "ms"), (whole, "s"), (0, "ns")],
            &[],
        );
        let strict = Limits { reject_old_samples: true, ..Limits::default() };
        check(strict, times(), &[(0, "ns")], &[(Reason::GreaterThanMaxSampleAge, 2)]);
    }

    #[test]
    fn duplicate_timestamps_are_incremented_if_configured() {
        let limits = Limits { increment_duplicate_timestamp: true, ..Limits::default() };
        check(
            limits,
            entries(&[(0, "a"), (0, "b"), (0, "c"), (5, "d"), (5, "d"), (5, "e")]),
            &[(0, "a"), (1, "b"), (2, "c"), (5, "d"), (5, "d"), (6, "e")],
            &[],
        );
    }

    #[test]
    fn a_blocked_tenant_gets_the_configured_status() {
        let limits = Limits { block_ingestion_until: "2030-01-01T00:00:00Z".into(), ..Limits::default() };
        let error = run(&mut entries(&[(0, "a")]), &limits).unwrap_err();
        assert_eq!(error.code.status(), 260);
        assert_eq!(
            error.message,
            "ingestion blocked for user t until '2030-01-01T00:00:00Z' with status code '260'"
        );
        let past = Limits { block_ingestion_until: "2020-01-01T00:00:00Z".into(), ..Limits::default() };
        run(&mut entries(&[(0, "a")]), &past).unwrap();
    }
}
