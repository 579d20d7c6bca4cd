//! What a decoder knows about the sender of a batch. It decides which rules of the shared ingest path apply.

use std::collections::BTreeMap;

use grapevine_agent::loss::Loss;

use super::Span;

/// How a retry is told from equal events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// Entries that are equal as sent are one event, as in Loki.
    #[default]
    Entries,
    /// A request with the same hash is a retry.
    Request(u64),
    /// No other request has the same events. The number is random.
    Unique(u64),
}

/// What is changed to fit the limits, instead of being rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fitting {
    #[default]
    Nothing,
    Metadata,
    /// For senders that ignore rejections.
    MetadataAndLines,
}

/// The labels that Grapevine takes from fields on its own, in the order in which it gives them up.
pub const CHOSEN_LABELS: [&str; 4] = ["host", "app", "channel", "service_name"];

/// The default describes Loki's push API.
#[derive(Debug, Default)]
pub struct Origin {
    pub identity: Identity,
    pub fitting: Fitting,
    /// Those of [`CHOSEN_LABELS`] that the sender has not asked for.
    pub chosen_labels: Vec<&'static str>,
    /// Whether the sender repeats only the rejected entries, and not the whole request.
    pub retries_entries: bool,
    /// Whether the records had fields, which are now metadata.
    pub has_fields: bool,
    /// The number of entries that were altered, by cause.
    pub losses: BTreeMap<Loss, u64>,
    /// Whether some entries have their arrival time, which a retry would change.
    pub(crate) has_arrival_times: bool,
    /// Whether the protocol permits timestamps that have only seconds.
    pub(crate) may_have_seconds: bool,
    /// The JSON document of each entry by ordinal, or an empty span for a line of text.
    pub(crate) documents: Vec<Span>,
    /// For the metadata names that normalization has changed, the path that the sender wrote.
    pub(crate) paths: BTreeMap<String, String>,
    /// For the entries that the pipeline has changed, by ordinal, the hash of what was sent.
    pub(crate) sent: BTreeMap<u32, u64>,
}

impl Origin {
    /// The origin of syslog and GELF messages.
    pub fn of_messages(id: u64, has_fields: bool) -> Self {
        Origin {
            identity: Identity::Unique(id),
            fitting: Fitting::MetadataAndLines,
            chosen_labels: CHOSEN_LABELS.into(),
            has_fields,
            ..Origin::default()
        }
    }

    /// Whether the entries that were stored would be stored again when the sender retries the others.
    pub fn duplicates_on_retry(&self) -> bool {
        !self.retries_entries && (self.has_arrival_times || matches!(self.identity, Identity::Unique(_)))
    }

    pub(crate) fn count(&mut self, loss: Loss, entries: usize) {
        *self.losses.entry(loss).or_default() += entries as u64;
    }
}
