//! Decides which labels of a stream become structured metadata.

use std::collections::BTreeSet;

use grapevine_base::config::limits::Limits;
use grapevine_logql::host_labels::{HOST_LABELS, MONITORED_HOST_LABELS};
use grapevine_pipeline::syslog::names::TOO_MANY_NAMES;
use grapevine_storage::stream::StreamId;

use crate::push::batch::PushBatch;
use crate::push::batch::origin::Origin;
use crate::push::checks::bounds::Bounds;
use crate::push::error::PushError;
use crate::push::labeling::labels::Pair;
use crate::push::labeling::metadata::normal_name;
use crate::push::labeling::service_name::{SERVICE_NAME, UNKNOWN_SERVICE};
use crate::push::labeling::stream_cache::{NamedStream, Naming};
use crate::push::request::Context;

/// A lower stream limit leaves no room for a reserve.
const STREAM_LIMIT_MIN: usize = 20;
/// Besides those of the host and the service, these labels say where a line comes from.
const SOURCE_LABELS: [&str; 3] = ["filename", "namespace", "unit"];

/// The order in which labels get the places in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// As metadata, it would change who can read the lines, how long they are kept, or whose they are.
    Pinned,
    Source,
    Other,
}

fn rank(name: &str, limits: &Limits, is_pinned: &dyn Fn(&str) -> bool) -> Rank {
    let is_in = |names: &[String]| names.iter().any(|other| other == name);
    let is_identity = name == SERVICE_NAME || name == "site" || MONITORED_HOST_LABELS.contains(&name);
    let is_source = HOST_LABELS.contains(&name) || SOURCE_LABELS.contains(&name);

    if is_identity || is_in(&limits.enforced_labels) || is_in(&limits.required_labels) || is_pinned(name) {
        Rank::Pinned
    } else if is_source || name.starts_with("__") || is_in(&limits.discover_service_name) {
        Rank::Source
    } else {
        Rank::Other
    }
}

/// Returns the stream with the labels that fit, and the metadata that has the others.
///
/// Within a rank, short names come first, because long ones are usually generated, as those of Kubernetes are. Values do not
/// count, so that the streams of one sender keep the same labels. A pinned label always stays, with the start of a long value.
pub(super) fn divide(
    stream: &NamedStream,
    context: &Context<'_>,
    bounds: &Bounds,
    is_pinned: &dyn Fn(&str) -> bool,
) -> (NamedStream, Vec<(String, String)>) {
    let ranked =
        stream.labels.iter().map(|(name, value)| (rank(name, context.limits, is_pinned), name, value));
    let mut ranked: Vec<(Rank, &str, &str)> = ranked.collect();
    ranked.sort_by_key(|(rank, name, _)| (*rank, name.len()));

    let mut labels: Vec<Pair<'_>> = Vec::new();
    let mut metadata = Vec::new();
    let mut room = bounds.labels;
    for (rank, name, value) in ranked {
        let fits = room > 0 && name.len() <= bounds.name_bytes && value.len() <= bounds.value_bytes;
        if !fits && rank != Rank::Pinned {
            metadata.push((normal_name(name).into_owned(), value.to_owned()));
            continue;
        }

        let start = &value[..value.floor_char_boundary(bounds.value_bytes)];
        if start.len() < value.len() {
            metadata.push((normal_name(&format!("original_{name}")).into_owned(), value.to_owned()));
        }
        labels.push((name.into(), start.into()));
        room = room.saturating_sub(usize::from(name != SERVICE_NAME));
    }

    if labels.is_empty() {
        labels.push((SERVICE_NAME.into(), UNKNOWN_SERVICE.into()));
    }
    (Naming { tenant: context.tenant, service_name_sources: &[] }.stream(labels), metadata)
}

/// The number of active streams from which new ones lose a label that Grapevine chose.
pub fn chosen_streams_max(origin: &Origin, limits: &Limits) -> usize {
    match limits.max_global_streams_per_user {
        limit @ STREAM_LIMIT_MIN.. if !origin.chosen_labels.is_empty() => limit / 5 * 4,
        _ => usize::MAX,
    }
}

/// Turns the labels that Grapevine chose into metadata as the tenant nears its stream limit: the first at four fifths
/// of it, and all at nine tenths. The remaining streams are kept for labels that senders chose.
///
/// # Errors
/// The result exceeds the size limits of a push.
pub fn fit_streams(
    batch: &mut PushBatch,
    origin: &mut Origin,
    context: &Context<'_>,
    mut active: BTreeSet<StreamId>,
) -> Result<(), PushError> {
    let most = chosen_streams_max(origin, context.limits);
    for at in 0..batch.streams.len() {
        let (before, entries) = (batch.streams[at].id(), batch.streams[at].entries.clone());
        for (step, label) in origin.chosen_labels.iter().enumerate() {
            let named = batch.streams[at].named.clone();
            if active.contains(&named.id) || active.len() < most.saturating_add(step.min(1) * (most / 8)) {
                break;
            }
            let Some(value) = named.labels.get(label) else { continue };
            entries.clone().try_for_each(|entry| batch.add_metadata(entry, label, value))?;
            let others = named.labels.iter().filter(|(name, _)| name != label);
            batch.streams[at].named = context
                .naming()
                .stream(others.map(|(name, value)| (name.into(), value.into())).collect())
                .into();
        }
        active.insert(batch.streams[at].id());
        if batch.streams[at].id() != before {
            origin.count(TOO_MANY_NAMES, entries.len());
        }
    }
    Ok(())
}
