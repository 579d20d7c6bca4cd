//! Gives arrival times to the lines whose own time was in the future. A retry arrives later, so it needs the first ones.

use std::collections::BTreeMap;

use grapevine_pipeline::clock::Stamps;
use grapevine_storage::stream::StreamId;

use super::keyed::LineKeys;
use super::{Evidence, Rule, Run, as_sent, mix, set_time, slot};
use crate::push::batch::PushBatch;
use crate::push::batch::origin::{Identity, Origin};
use crate::push::checks::fit::NO_TIMESTAMP;

/// Gives these lines consecutive timestamps in the order of their own. Returns the keys of all lines of the batch whose
/// timestamps a retry must look up.
pub fn assign(batch: &mut PushBatch, origin: &Origin, stamps: &Stamps, now: i64) -> LineKeys {
    let mut keys = origin.key.map(|key| LineKeys::of_request(batch, key)).unwrap_or_default();
    if origin.future_times.is_empty() {
        return keys;
    }

    let mut streams: BTreeMap<StreamId, Vec<(i64, usize)>> = BTreeMap::new();
    for stream in &batch.streams {
        let sent = |at: usize| Some((*origin.future_times.get(&batch.entries[at].ordinal)?, at));
        streams.entry(stream.id()).or_default().extend(batch.line_starts(stream).filter_map(sent));
    }

    let evidence = Evidence::of(batch, origin);
    let count = streams.values().flatten().map(|(_, at)| batch.pieces(*at).len()).sum();
    let mut next = stamps.take(now, count);
    for (stream, mut lines) in streams {
        lines.sort_unstable();
        for run in lines.chunk_by(|one, other| one.0 == other.0) {
            if let Some(scope) = retry_scope(batch, run, &evidence) {
                add_keys(&mut keys, batch, origin, run, mix(scope, slot(stream, run[0].0)));
            }
        }
        for (_, at) in lines {
            next = set_time(batch, at, next).saturating_add(1);
        }
    }
    keys
}

/// What an equal line of another request must share to be a retry, as if the lines had kept their timestamps. `None` if no
/// line is, or if the key of the request decides.
fn retry_scope(batch: &PushBatch, run: &Run, evidence: &Evidence<'_>) -> Option<u64> {
    let origin = evidence.origin;
    if origin.key.is_some() || run[0].0 == NO_TIMESTAMP || injected::is("forgets-arrival-times") {
        return None;
    }
    if origin.identity == Identity::Entries {
        return Some(0);
    }

    match evidence.rule(batch, run) {
        Rule::Group { claimant, .. } | Rule::Singly { claimant: Some(claimant) } => {
            (claimant != origin.attempt).then_some(claimant)
        }
        Rule::Singly { claimant: None } | Rule::NoClaim => Some(0),
    }
}

fn add_keys(keys: &mut LineKeys, batch: &PushBatch, origin: &Origin, run: &Run, seed: u64) {
    let mut counts: BTreeMap<u64, u64> = BTreeMap::new();

    for (_, at) in run {
        let line = as_sent(batch, origin, &batch.entries[*at]);
        let count = counts.entry(line).or_default();
        *count += 1;
        keys.add(batch, *at, mix(mix(line, *count), seed));
    }
}
