//! The reasons for rejecting a stream or an entry, with Loki's names and error texts.
//!
//! A rejection is stored as numbers and formatted only for the response, because a push may have millions of entries that are
//! rejected for the same reason. As in Loki, identical errors are counted instead of repeated.

mod late;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub use self::late::{Ignored, LateFault};
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::labels::LabelString;
use crate::push::labeling::stream_cache::{Duplicate, NamedStream};

/// Maximum number of validation errors that a response lists, besides the first for each further reason. The others
/// are only counted.
pub(crate) const COMPLAINTS_MAX: usize = 10;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Why something was discarded: the `reason` label of Loki's `loki_discarded_samples_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// The tenant's rate is exceeded.
    RateLimited,
    /// The stream's rate is exceeded.
    PerStreamRateLimit,
    /// The tenant has too many streams.
    StreamLimit,
    /// The line is too long.
    LineTooLong,
    /// The entry is too far behind the newest of its stream.
    TooFarBehind,
    /// The entry is too old.
    GreaterThanMaxSampleAge,
    /// The entry is in the future.
    TooFarInFuture,
    /// The labels cannot be parsed.
    InvalidLabels,
    /// The stream has no labels.
    MissingLabels,
    /// The stream has too many labels.
    MaxLabelNamesPerSeries,
    /// A label's name is too long.
    LabelNameTooLong,
    /// A label's value is too long.
    LabelValueTooLong,
    /// A label name occurs twice.
    DuplicateLabelNames,
    /// The body is too large.
    RequestBodyTooLarge,
    /// Structured metadata is turned off.
    DisallowedStructuredMetadata,
    /// The structured metadata has too many bytes.
    StructuredMetadataTooLarge,
    /// The structured metadata has too many pairs.
    StructuredMetadataTooMany,
    /// The tenant is blocked.
    BlockedIngestion,
    /// The tenant's policy is blocked.
    BlockedIngestionPolicy,
    /// A label that the tenant must set is missing.
    MissingEnforcedLabels,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Reason; 20] = [
        Reason::RateLimited,
        Reason::PerStreamRateLimit,
        Reason::StreamLimit,
        Reason::LineTooLong,
        Reason::TooFarBehind,
        Reason::GreaterThanMaxSampleAge,
        Reason::TooFarInFuture,
        Reason::InvalidLabels,
        Reason::MissingLabels,
        Reason::MaxLabelNamesPerSeries,
        Reason::LabelNameTooLong,
        Reason::LabelValueTooLong,
        Reason::DuplicateLabelNames,
        Reason::RequestBodyTooLarge,
        Reason::DisallowedStructuredMetadata,
        Reason::StructuredMetadataTooLarge,
        Reason::StructuredMetadataTooMany,
        Reason::BlockedIngestion,
        Reason::BlockedIngestionPolicy,
        Reason::MissingEnforcedLabels,
    ];

    /// Loki's name for the reason.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::RateLimited => "rate_limited",
            Reason::PerStreamRateLimit => "per_stream_rate_limit",
            Reason::StreamLimit => "stream_limit",
            Reason::LineTooLong => "line_too_long",
            Reason::TooFarBehind => "too_far_behind",
            Reason::GreaterThanMaxSampleAge => "greater_than_max_sample_age",
            Reason::TooFarInFuture => "too_far_in_future",
            Reason::InvalidLabels => "invalid_labels",
            Reason::MissingLabels => "missing_labels",
            Reason::MaxLabelNamesPerSeries => "max_label_names_per_series",
            Reason::LabelNameTooLong => "label_name_too_long",
            Reason::LabelValueTooLong => "label_value_too_long",
            Reason::DuplicateLabelNames => "duplicate_label_names",
            Reason::RequestBodyTooLarge => "request_body_too_large",
            Reason::DisallowedStructuredMetadata => "disallowed_structured_metadata",
            Reason::StructuredMetadataTooLarge => "structured_metadata_too_large",
            Reason::StructuredMetadataTooMany => "structured_metadata_too_many",
            Reason::BlockedIngestion => "blocked_ingestion",
            Reason::BlockedIngestionPolicy => "blocked_ingestion_policy",
            Reason::MissingEnforcedLabels => "missing_enforced_labels",
        }
    }
}

/// A validation error of a stream or an entry, with the values that its message shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The entry is too old. Both times are in nanoseconds, but the message shows seconds.
    TooOld {
        /// The entry's time.
        timestamp: i64,
        /// The oldest time allowed.
        oldest: i64,
    },
    /// Newer than allowed.
    TooNew {
        /// The entry's time.
        timestamp: i64,
    },
    /// Longer than allowed.
    LineTooLong {
        /// Bytes of the line.
        len: usize,
        /// Bytes allowed.
        limit: u64,
    },
    /// Structured metadata where none is allowed.
    MetadataDisallowed,
    /// Too many bytes of structured metadata.
    MetadataTooLarge {
        /// The total size of names and values.
        size: usize,
        /// Bytes allowed.
        limit: u64,
    },
    /// Too many pairs of structured metadata.
    MetadataTooMany {
        /// The number of pairs.
        count: usize,
        /// Pairs allowed.
        limit: usize,
    },
    /// No labels at all.
    NoLabels,
    /// Too many labels.
    TooManyLabels {
        /// The number of labels, excluding `service_name`.
        count: usize,
        /// Labels allowed.
        limit: usize,
    },
    /// A name that is too long.
    NameTooLong(Box<str>),
    /// A value that is too long.
    ValueTooLong(Box<str>),
    /// A label name that occurs twice.
    DuplicateName(Duplicate),
    /// The stream lacks labels that the tenant must set.
    LabelsMissing {
        /// The missing names, separated by commas.
        names: String,
        /// The tenant.
        tenant: Box<str>,
    },
}

impl Fault {
    /// The `reason` label under which the error is counted.
    pub fn reason(&self) -> Reason {
        match self {
            Fault::TooOld { .. } => Reason::GreaterThanMaxSampleAge,
            Fault::TooNew { .. } => Reason::TooFarInFuture,
            Fault::LineTooLong { .. } => Reason::LineTooLong,
            Fault::MetadataDisallowed => Reason::DisallowedStructuredMetadata,
            Fault::MetadataTooLarge { .. } => Reason::StructuredMetadataTooLarge,
            Fault::MetadataTooMany { .. } => Reason::StructuredMetadataTooMany,
            Fault::NoLabels => Reason::MissingLabels,
            Fault::TooManyLabels { .. } => Reason::MaxLabelNamesPerSeries,
            Fault::NameTooLong(_) => Reason::LabelNameTooLong,
            Fault::ValueTooLong(_) => Reason::LabelValueTooLong,
            Fault::DuplicateName(_) => Reason::DuplicateLabelNames,
            Fault::LabelsMissing { .. } => Reason::MissingEnforcedLabels,
        }
    }

    /// Truncates times to the precision of the message, so that faults with the same message are equal.
    fn rounded(self) -> Self {
        let second = |time: i64| time.div_euclid(NANOS_PER_SECOND).saturating_mul(NANOS_PER_SECOND);
        match self {
            Fault::TooOld { timestamp, oldest } => {
                Fault::TooOld { timestamp: second(timestamp), oldest: second(oldest) }
            }
            Fault::TooNew { timestamp } => Fault::TooNew { timestamp: second(timestamp) },
            other => other,
        }
    }
}

/// A fault and its stream. It displays as Loki's message.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Complaint {
    stream: Arc<NamedStream>,
    fault: Fault,
}

impl fmt::Display for Complaint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = LabelString(self.stream.labels.iter());
        match &self.fault {
            Fault::TooOld { timestamp, oldest } => write!(
                f,
                "entry for stream '{labels}' has timestamp too old: {}, oldest acceptable timestamp is: {}",
                rfc3339(*timestamp),
                rfc3339(*oldest)
            ),
            Fault::TooNew { timestamp } => {
                write!(f, "entry for stream '{labels}' has timestamp too new: {}", rfc3339(*timestamp))
            }
            Fault::LineTooLong { len, limit } => write!(
                f,
                "max entry size '{limit}' bytes exceeded for stream '{labels}' while adding an entry with length '{len}' bytes"
            ),
            Fault::MetadataDisallowed => write!(
                f,
                "stream '{labels}' includes structured metadata, but this feature is disallowed. Please see \
                 `limits_config.allow_structured_metadata` or contact your Loki administrator to enable it"
            ),
            Fault::MetadataTooLarge { size, limit } => write!(
                f,
                "stream '{labels}' has structured metadata too large: '{size}' bytes, limit: '{limit}' \
                 bytes. Please see `limits_config.max_structured_metadata_size` or contact your Loki administrator to increase it"
            ),
            Fault::MetadataTooMany { count, limit } => write!(
                f,
                "stream '{labels}' has too many structured metadata labels: '{count}', limit: '{limit}'. \
                 Please see `limits_config.max_structured_metadata_entries_count` or contact your Loki \
                 administrator to increase it"
            ),
            Fault::NoLabels => f.write_str("error at least one label pair is required per stream"),
            Fault::TooManyLabels { count, limit } => {
                write!(f, "entry for stream '{labels}' has {count} label names; limit {limit}")
            }
            Fault::NameTooLong(name) => write!(f, "stream '{labels}' has label name too long: '{name}'"),
            Fault::ValueTooLong(value) => write!(f, "stream '{labels}' has label value too long: '{value}'"),
            Fault::DuplicateName(Duplicate { name, labels }) => {
                write!(f, "stream '{labels}' has duplicate label name: '{name}'")
            }
            Fault::LabelsMissing { names, tenant } => {
                write!(f, "missing required labels {names} for user {tenant} for stream {labels}")
            }
        }
    }
}

/// The validation errors of one push.
#[derive(Clone, Debug, Default)]
pub struct Complaints {
    kept: Vec<(Complaint, u64)>,
    others: u64,
    /// Why whole streams were rejected after validation.
    of_streams: Vec<String>,
    /// All streams that lost entries, including those that the response does not list.
    streams: BTreeMap<Reason, Vec<Arc<NamedStream>>>,
}

impl Complaints {
    /// Records a fault of a stream.
    pub fn add(&mut self, stream: &Arc<NamedStream>, fault: Fault) {
        let is_new_reason = !self.streams.contains_key(&fault.reason());
        self.note_stream(fault.reason(), stream);

        let fault = fault.rounded();
        let same = |(kept, _): &&mut (Complaint, u64)| kept.fault == fault && kept.stream.id == stream.id;
        if let Some((_, count)) = self.kept.iter_mut().find(same) {
            *count += 1;
        } else if self.kept.len() < COMPLAINTS_MAX || is_new_reason {
            self.kept.push((Complaint { stream: stream.clone(), fault }, 1));
        } else {
            self.others += 1;
        }
    }

    /// Records that a stream lost entries, without adding an error.
    pub(crate) fn note_stream(&mut self, reason: Reason, stream: &Arc<NamedStream>) {
        let streams = self.streams.entry(reason).or_default();
        if streams.last().is_none_or(|last| last.id != stream.id) {
            streams.push(stream.clone());
        }
    }

    /// The streams that lost entries for a reason.
    pub fn streams(&self, reason: Reason) -> impl Iterator<Item = &NamedStream> {
        self.streams.get(&reason).into_iter().flatten().map(Arc::as_ref)
    }

    /// Records why whole streams were rejected.
    pub(crate) fn add_streams(&mut self, reason: String) {
        self.of_streams.push(reason);
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.kept.is_empty() && self.of_streams.is_empty()
    }

    /// The 400 error for these faults. As in Loki, a single one is returned as it is, and several are grouped by
    /// message and counted.
    pub fn error(&self) -> Option<PushError> {
        let of_streams = (!self.of_streams.is_empty()).then(|| self.of_streams.join("; "));
        let text = match &self.kept[..] {
            [] => return of_streams.map(PushError::invalid),
            [(complaint, 1)] => complaint.to_string(),
            several => {
                let counted =
                    several.iter().map(|(complaint, count)| format!("{count} errors like: {complaint}"));
                counted.collect::<Vec<_>>().join("; ")
            }
        };
        let others =
            if self.others > 0 { format!("; and {} other errors", self.others) } else { String::new() };
        let of_streams = of_streams.map(|text| format!("; {text}")).unwrap_or_default();
        Some(PushError::invalid(text + &others + &of_streams))
    }
}

/// The 429 error for a tenant that exceeds its rate limit. Nothing of the push is stored.
pub fn rate_limited(tenant: &str, limit: u64, lines: u64, bytes: u64) -> PushError {
    PushError::new(
        ErrorCode::RateLimited,
        format!(
            "ingestion rate limit exceeded for user {tenant} (limit: {limit} bytes/sec) while attempting to \
             ingest '{lines}' lines totaling '{bytes}' bytes, reduce log volume or contact your Loki \
             administrator to see if the limit can be increased"
        ),
    )
}

/// The 429 error for a stream that would exceed the stream limit.
pub(crate) fn stream_limit(tenant: &str, stream: &NamedStream) -> PushError {
    let labels = LabelString(stream.labels.iter());
    PushError::new(
        ErrorCode::RateLimited,
        format!(
            "maximum active stream limit exceeded when trying to create stream {labels}, reduce the number \
             of active streams (reduce labels or reduce label values), or contact your Loki administrator \
             to see if the limit can be increased, user: '{tenant}'"
        ),
    )
}

/// The error for a tenant that the operator has blocked.
pub fn blocked(tenant: &str, until: i64, status: u16) -> PushError {
    let until = rfc3339(until);
    let text = format!("ingestion blocked for user {tenant} until '{until}' with status code '{status}'");
    PushError::new(ErrorCode::Blocked(status), text)
}

/// Formats a time as `2026-11-23T12:00:00Z`, without fractional seconds, like Go's `time.RFC3339`.
fn rfc3339(nanos: i64) -> String {
    time(nanos).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// `2026-11-23 12:00:00.5 +0000 UTC`, as Go's `Time.String` does.
fn go_time(nanos: i64) -> String {
    time(nanos).strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string()
}

fn time(nanos: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_nanosecond(i128::from(nanos)).expect("64 bits of nanoseconds reach to 2262")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Complaints, Fault, Reason};
    use crate::push::labeling::stream_cache::{Duplicate, NamedStream, Naming};

    fn stream(app: &str) -> Arc<NamedStream> {
        let naming = Naming { tenant: "t", service_name_sources: &[] };
        Arc::new(naming.stream(vec![("app".into(), app.into())]))
    }

    fn check(faults: &[(&str, Fault)], expected: &str) {
        let mut complaints = Complaints::default();
        for (app, fault) in faults {
            complaints.add(&stream(app), fault.clone());
        }
        assert_eq!(complaints.error().map(|error| error.message).as_deref(), Some(expected));
    }

    #[test]
    fn each_rejection_has_lokis_message() {
        let short = Fault::LineTooLong { len: 3, limit: 2 };
        check(
            &[("a", short)],
            "max entry size '2' bytes exceeded for stream '{app=\"a\"}' while adding an entry with length '3' bytes",
        );
        check(
            &[("a", Fault::TooOld { timestamp: -1, oldest: 1_700_000_000_999_999_999 })],
            "entry for stream '{app=\"a\"}' has timestamp too old: 1969-12-31T23:59:59Z, oldest acceptable \
             timestamp is: 2023-11-14T22:13:20Z",
        );
        check(
            &[("a", Fault::TooNew { timestamp: i64::MAX })],
            "entry for stream '{app=\"a\"}' has timestamp too new: 2262-04-11T23:47:16Z",
        );
        check(&[("a", Fault::NoLabels)], "error at least one label pair is required per stream");
        check(
            &[("a", Fault::LabelsMissing { names: "x,y".into(), tenant: "t".into() })],
            "missing required labels x,y for user t for stream {app=\"a\"}",
        );
        let duplicate = Duplicate { name: "app".into(), labels: r#"{app="a", app="b"}"#.into() };
        check(
            &[("a", Fault::DuplicateName(duplicate))],
            "stream '{app=\"a\", app=\"b\"}' has duplicate label name: 'app'",
        );
    }

    #[test]
    fn identical_rejections_are_counted_together() {
        let old = |timestamp| Fault::TooOld { timestamp, oldest: 0 };
        let text = |n| {
            format!(
                "{n} errors like: entry for stream '{{app=\"a\"}}' has timestamp too old: \
                 1969-12-31T23:59:59Z, oldest acceptable timestamp is: 1970-01-01T00:00:00Z"
            )
        };
        check(&[("a", old(-1)), ("a", old(-2))], &text(2));
        let no_labels = "1 errors like: error at least one label pair is required per stream";
        check(
            &[("a", old(-1)), ("a", Fault::NoLabels), ("a", old(-9))],
            &format!("{}; {no_labels}", text(2)),
        );
    }

    #[test]
    fn the_size_of_the_error_response_is_limited() {
        let mut complaints = Complaints::default();
        for n in 0..1000 {
            complaints.add(&stream("a"), Fault::LineTooLong { len: n, limit: 1 });
        }
        let text = complaints.error().unwrap().message;
        assert!(text.ends_with("; and 990 other errors") && text.len() < 2000, "{text}");
    }

    #[test]
    fn rejection_reasons_have_unique_names() {
        let names: std::collections::BTreeSet<_> = Reason::ALL.iter().map(|reason| reason.as_str()).collect();
        assert_eq!(names.len(), Reason::ALL.len());
    }
}
