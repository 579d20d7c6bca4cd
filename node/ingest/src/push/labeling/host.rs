//! Finds and sets the names of the hosts in a push.

use std::collections::BTreeMap;

use grapevine_base::policy::HostIdentity;
use grapevine_storage::stream::{Labels, StreamId};

use super::stream_cache::Naming;
use crate::push::batch::{PushBatch, PushStream};
use crate::push::checks::admit::line_bytes;

/// The labels in which senders commonly put their host's name, in order of preference.
const LABELS: [&str; 7] =
    ["host", "hostname", "host_name", "node_name", "nodename", "k8s_node_name", "instance"];
/// Those of [`LABELS`] that can mean nothing but the sender.
const OWN_LABELS: [&str; 3] = ["host", "hostname", "host_name"];
/// The structured metadata in which OpenTelemetry's `host.name` is stored.
const METADATA: &str = "host_name";

/// Where the lines of a host have its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostField {
    pub label: &'static str,
    pub is_metadata: bool,
}

/// The label that names the host of a stream, and its value.
pub fn host_label(labels: &Labels) -> Option<(&'static str, &str)> {
    LABELS.into_iter().find_map(|label| Some((label, labels.get(label)?)))
}

/// The hosts that have lines in these streams of a batch.
pub fn hosts_of<'a>(
    batch: &'a PushBatch,
    streams: impl Iterator<Item = &'a PushStream>,
) -> BTreeMap<&'a str, HostField> {
    let in_metadata = |entry: usize| {
        let pairs = &batch.metadata[batch.entries[entry].metadata()];
        let (_, value) = pairs.iter().find(|(name, _)| batch.text(*name) == METADATA.as_bytes())?;

        Some(batch.str(*value))
    };

    let mut hosts: BTreeMap<&str, HostField> = BTreeMap::new();
    for stream in streams {
        if let Some((label, name)) = host_label(stream.labels()) {
            hosts.insert(name, HostField { label, is_metadata: false });
            continue;
        }

        for name in stream.entries.clone().filter_map(in_metadata) {
            hosts.entry(name).or_insert(HostField { label: METADATA, is_metadata: true });
        }
    }
    hosts
}

/// Gives all streams the name of their sender. Those of a relay keep a name that they have. Returns whether another name
/// was replaced.
pub fn set_host(batch: &mut PushBatch, sender: &HostIdentity, naming: Naming<'_>) -> bool {
    let is_false = |(label, value): (&str, &str)| OWN_LABELS.contains(&label) && value != sender.name;

    let mut has_replaced = false;
    for at in 0..batch.streams.len() {
        let stream = &batch.streams[at];
        let labels = stream.labels();
        let has_false_name = labels.iter().any(is_false);
        let is_named = match sender.is_relay {
            true => !hosts_of(batch, [stream].into_iter()).is_empty(),
            false => !has_false_name && labels.get("host").is_some(),
        };
        // A stream with a duplicate label is rejected later.
        if is_named || stream.named.duplicate.is_some() {
            continue;
        }

        let pairs = labels.iter().filter(|(label, _)| *label != "host").chain([("host", "")]);
        let pairs = pairs.map(|pair| if is_false(pair) { (pair.0, sender.name.as_str()) } else { pair });
        let renamed = naming.stream(pairs.map(|(label, value)| (label.into(), value.into())).collect());

        batch.streams[at].named = renamed.into();
        batch.replayable = None;
        has_replaced |= has_false_name;
    }
    has_replaced
}

/// The bytes of each stream's lines.
pub fn bytes_by_stream(batch: &PushBatch) -> BTreeMap<StreamId, u64> {
    let mut bytes: BTreeMap<StreamId, u64> = BTreeMap::new();
    for stream in &batch.streams {
        *bytes.entry(stream.id()).or_default() += line_bytes(batch, stream);
    }
    bytes
}
