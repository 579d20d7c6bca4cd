//! A tenant's limits on single entries and on labels, as the numbers with which fitting and validation compare them.

use grapevine_base::config::limits::Limits;
use grapevine_base::config::limits::soft::SoftLimit;

use super::rejection::Fault;
use crate::push::batch::PushEntry;
use crate::push::labeling::service_name::{LOKI_OWN, SERVICE_NAME};
use crate::push::labeling::stream_cache::NamedStream;

/// A limit that does not apply has the highest value of its type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) newest: i64,
    pub(super) line_bytes: usize,
    pub(super) metadata_pairs: usize,
    pub(super) metadata_bytes: usize,
    pub(super) labels: usize,
    pub(super) name_bytes: usize,
    pub(super) value_bytes: usize,
}

impl Bounds {
    /// All limits, whether they reject or not.
    pub(super) fn all(limits: &Limits, now: i64) -> Self {
        Bounds::of(limits, now, |_| true, true)
    }

    /// The limits that reject the entries of a protocol which is always fitted to those in `fitted`.
    pub(super) fn rejecting(limits: &Limits, now: i64, fitted: &[SoftLimit]) -> Self {
        let rejects = |limit: SoftLimit| {
            let truncates = limit == SoftLimit::LineSize && limits.max_line_size_truncate;
            !(limits.soft.contains(&limit) || fitted.contains(&limit) || truncates)
        };

        Bounds::of(limits, now, rejects, !fitted.contains(&SoftLimit::MetadataCount))
    }

    fn of(limits: &Limits, now: i64, applies: impl Fn(SoftLimit) -> bool, may_forbid_metadata: bool) -> Self {
        let bound = |limit: SoftLimit, value: usize| if applies(limit) { value } else { usize::MAX };
        let unless_zero = |limit, value: usize| bound(limit, if value == 0 { usize::MAX } else { value });

        Bounds {
            newest: match applies(SoftLimit::FutureTime) {
                true => now.saturating_add(limits.creation_grace_period.nanos()),
                false => i64::MAX,
            },
            line_bytes: unless_zero(SoftLimit::LineSize, limits.max_line_size.bytes()),
            metadata_pairs: match may_forbid_metadata && !limits.allow_structured_metadata {
                true => 0,
                false => unless_zero(SoftLimit::MetadataCount, limits.max_structured_metadata_entries_count),
            },
            metadata_bytes: unless_zero(SoftLimit::MetadataSize, limits.max_structured_metadata_size.bytes()),
            labels: bound(SoftLimit::LabelCount, limits.max_label_names_per_series),
            name_bytes: bound(SoftLimit::LabelNameLength, limits.max_label_name_length),
            value_bytes: bound(SoftLimit::LabelValueLength, limits.max_label_value_length),
        }
    }

    /// The first limit that an entry exceeds, in Loki's order. `size` is that of its metadata.
    #[inline]
    pub(super) fn entry_fault(&self, entry: &PushEntry, size: usize) -> Option<Fault> {
        let count = entry.metadata_len as usize;

        if entry.timestamp > self.newest {
            Some(Fault::TooNew { timestamp: entry.timestamp })
        } else if entry.line.len() > self.line_bytes {
            Some(Fault::LineTooLong { len: entry.line.len(), limit: self.line_bytes as u64 })
        } else if count == 0 {
            None
        } else if self.metadata_pairs == 0 {
            Some(Fault::MetadataDisallowed)
        } else if size > self.metadata_bytes {
            Some(Fault::MetadataTooLarge { size, limit: self.metadata_bytes as u64 })
        } else if count > self.metadata_pairs {
            Some(Fault::MetadataTooMany { count, limit: self.metadata_pairs })
        } else {
            None
        }
    }

    /// The first limit that the labels of a stream exceed, or its duplicate label, in Loki's order.
    pub(super) fn label_fault(&self, stream: &NamedStream) -> Option<Fault> {
        let labels = &stream.labels;
        let fault = |(name, value): (&str, &str)| {
            if name.len() > self.name_bytes {
                return Some(Fault::NameTooLong(name.into()));
            }
            if value.len() > self.value_bytes {
                return Some(Fault::ValueTooLong(value.into()));
            }
            stream
                .duplicate
                .as_ref()
                .filter(|duplicate| &*duplicate.name == name)
                .cloned()
                .map(Fault::DuplicateName)
        };

        let count = || labels.len() - usize::from(labels.get(SERVICE_NAME).is_some());
        let fault = match labels.len() > self.labels && count() > self.labels {
            true => Some(Fault::TooManyLabels { count: count(), limit: self.labels }),
            false => labels.iter().find_map(fault),
        };
        fault.filter(|_| !is_lokis_own(stream))
    }
}

/// Whether it is one of Loki's internal streams, to which no rule on labels applies.
pub(super) fn is_lokis_own(stream: &NamedStream) -> bool {
    LOKI_OWN.iter().any(|name| stream.labels.get(name).is_some())
}
