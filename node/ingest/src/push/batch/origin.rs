//! What a decoder knows about the sender of a batch. It decides which rules of the shared ingest path apply.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use grapevine_base::config::limits::soft::SoftLimit;
use grapevine_pipeline::loss::Loss;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Span;
use crate::push::labeling::stream_cache::NamedStream;

/// How a retry is told from equal events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// An entry that equals one of another request is its retry, as in Loki.
    #[default]
    Entries,
    /// The timestamps and the key decide which lines can be retries. The number is a hash of the request.
    Request(u64),
    /// An equal request has other events. The number is random.
    Unique(u64),
}

/// The labels that Grapevine takes from fields on its own, in the order in which it gives them up.
pub(crate) const CHOSEN_LABELS: [&str; 4] = ["host", "app", "channel", "service_name"];

/// The default describes Loki's push API.
#[derive(Debug, Default)]
pub struct Origin {
    /// The name of the protocol in metrics, unless it is Loki's.
    pub protocol: Option<&'static str>,
    pub identity: Identity,
    /// A random number, which differs in a retry.
    pub attempt: u64,
    /// Whether the request has lines that only a key could tell from their retry.
    pub has_unproven_lines: bool,
    /// The limits to which the entries are fitted even if they are not soft, because the sender has not chosen what
    /// exceeds them, or would not notice a rejection.
    pub(crate) always_fitted: &'static [SoftLimit],
    /// Whether the entries are messages that a listener has received. It reports their losses, because it knows the senders.
    pub has_messages: bool,
    /// Those of [`CHOSEN_LABELS`] that the sender has not asked for.
    pub chosen_labels: Vec<&'static str>,
    /// Whether the sender repeats only the rejected entries, and not the whole request.
    pub retries_entries: bool,
    /// Whether the records had fields, which are now metadata.
    pub has_fields: bool,
    /// The number of entries that were altered, by cause.
    pub losses: BTreeMap<Loss, u64>,
    /// For some of these causes, the stream of the first entry.
    pub altered_streams: BTreeMap<Loss, Arc<NamedStream>>,
    /// For the entries whose time was in the future, by ordinal, that time.
    pub(crate) future_times: BTreeMap<u32, i64>,
    /// The timestamps of the entries that have their arrival time, which a retry would change.
    pub(crate) arrivals: Range<i64>,
    /// Whether the protocol has precise timestamps, and prescribes that a retry has the same body.
    pub(crate) resends_unchanged: bool,
    /// A hash of the idempotency key and the body.
    pub(crate) key: Option<u64>,
    /// The JSON document of each entry by ordinal, or an empty span for a line of text.
    pub(crate) documents: Vec<Span>,
    /// For the metadata names that normalization has changed, the path that the sender wrote.
    pub(crate) paths: BTreeMap<String, String>,
    /// For the entries that the pipeline or redaction has changed, by ordinal, the hash of what was sent.
    pub(crate) sent: BTreeMap<u32, u64>,
}

impl Origin {
    /// The origin of syslog and GELF messages.
    pub fn of_messages(id: u64, has_fields: bool) -> Self {
        Origin {
            identity: Identity::Unique(id),
            always_fitted: &[
                SoftLimit::FutureTime,
                SoftLimit::LineSize,
                SoftLimit::MetadataCount,
                SoftLimit::MetadataSize,
            ],
            has_messages: true,
            chosen_labels: CHOSEN_LABELS.into(),
            has_fields,
            ..Origin::default()
        }
    }

    /// Sets the idempotency key. The body counts too, so a sender that reuses a key for another request loses neither.
    pub fn set_key(&mut self, key: Option<&str>, body: &[u8]) {
        // Documents with IDs prove a retry, but it needs their first arrival times.
        let implied = (self.identity == Identity::Entries && !self.arrivals.is_empty()).then_some("_id");

        self.key = key
            .filter(|key| !key.is_empty())
            .or(implied)
            .map(|key| xxh3_64_with_seed(body, xxh3_64(key.as_bytes())));
    }

    /// Whether the entries that were stored would be stored again when the sender retries the others.
    pub fn duplicates_on_retry(&self) -> bool {
        let is_unique = self.key.is_none() && matches!(self.identity, Identity::Unique(_));

        !self.retries_entries && (is_unique || self.has_unproven_lines || !self.arrivals.is_empty())
    }

    pub(crate) fn count(&mut self, loss: Loss, entries: usize) {
        *self.losses.entry(loss).or_default() += entries as u64;
    }

    /// Counts one altered entry of a stream.
    pub(crate) fn count_in(&mut self, stream: &Arc<NamedStream>, loss: Loss) {
        self.count(loss, 1);
        self.altered_streams.entry(loss).or_insert_with(|| stream.clone());
    }
}
