//! Maps Loki's streams to the streams on the node.

use grapevine_logql::quote::quote;
use grapevine_storage::stream::Labels;
use xxhash_rust::xxh3::xxh3_128;

/// Labels that Loki adds for its own purposes. Without them, the shards of a stream are one stream again.
const INTERNAL_LABELS: [&str; 5] =
    ["__name__", "__stream_shard__", "__time_shard__", "__backfill__", "__backfill_shard__"];
/// Labels of the streams that Loki derives from other streams.
const DERIVED_LABELS: [&str; 2] = ["__aggregated_metric__", "__pattern__"];

/// A stream as it is pushed.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) labels: Labels,
    /// The labels in the syntax of the push API.
    pub(super) text: String,
    pub(super) id: u128,
}

impl Stream {
    /// Returns `None` for a derived stream, which is not imported.
    pub(super) fn of(stored: &Labels) -> Option<Stream> {
        if DERIVED_LABELS.iter().any(|name| stored.get(name).is_some()) {
            return None;
        }
        let labels =
            Labels::of_borrowed(stored.iter().filter(|(name, _)| !INTERNAL_LABELS.contains(name)).collect());
        let pairs: Vec<String> =
            labels.iter().map(|(name, value)| format!("{}={}", quote(name), quote(value))).collect();
        let text = format!("{{{}}}", pairs.join(","));
        Some(Stream { labels, id: xxh3_128(text.as_bytes()), text })
    }
}
