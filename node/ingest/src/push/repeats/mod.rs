//! Keeps equal events apart, and retried lines together. The store merges entries with the same stream, timestamp, line
//! and metadata, so both are a matter of timestamps, and no line is ever dropped here.
//!
//! 1. Within a request, a repeated entry moves to the next nanosecond. Requests that share a coarse timestamp claim their
//!    nanoseconds from one [`Ledger`]. After this step, every line has a place of its own.
//! 2. The tenant's [`history`] moves each retried line to the place of its first attempt. It also moves lines back to the
//!    timestamp that was sent, if that changes no order, so that the store merges their retries even without a history.

mod forgotten;
pub mod history;
pub mod history_file;
pub mod ledger;
mod matching;
pub mod request;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::ledger::{Claim, Ledger};
use super::batch::origin::{Fitting, Identity, Origin};
use super::batch::{PushBatch, PushEntry};

const MILLISECOND: i64 = 1_000_000;

fn mix(one: u64, other: u64) -> u64 {
    xxh3_64_with_seed(&one.to_le_bytes(), other)
}

fn content(batch: &PushBatch, entry: &PushEntry) -> u64 {
    let texts = batch.metadata[entry.metadata()].iter().flat_map(|(name, value)| [*name, *value]);
    texts.chain([entry.line]).fold(0, |hash, text| xxh3_64_with_seed(batch.text(text), hash))
}

fn slot(stream: StreamId, timestamp: i64) -> u64 {
    xxh3_64_with_seed(&stream.0.to_le_bytes(), timestamp as u64)
}

/// The claims of a batch.
#[derive(Debug, Default)]
pub struct Claims {
    pub list: Vec<(StreamId, Claim)>,
    /// The position of each entry that moves with a claim, and that of the claim.
    entries: Vec<(u32, u32)>,
}

impl Claims {
    /// Separates the equal entries within a batch, and returns the claims that separate them from those of other batches.
    pub fn separate(batch: &mut PushBatch, origin: &Origin) -> Self {
        let mut claims = Claims::default();
        let (Identity::Request(claimant) | Identity::Unique(claimant)) = origin.identity else {
            claims.separate_changed(batch, origin);
            return claims;
        };
        // A batch can list one stream several times.
        let mut streams: BTreeMap<StreamId, Vec<(i64, usize)>> = BTreeMap::new();
        for stream in &batch.streams {
            streams
                .entry(stream.id())
                .or_default()
                .extend(stream.entries.clone().map(|at| (batch.entries[at].timestamp, at)));
        }
        // Messages and the pieces of split lines also keep their order in clients that sort by time.
        let moves_each = origin.fitting == Fitting::MetadataAndLines;
        let coarse = if moves_each { 1000 } else { MILLISECOND };
        for (stream, mut entries) in streams {
            entries.sort_unstable();
            let (mut last, mut is_claimed) = (i64::MIN, false);
            for run in entries.chunk_by(|one, other| one.0 == other.0) {
                let timestamp = run[0].0;
                // A run that directly follows the previous one moves with it.
                if timestamp > last.saturating_add(1) {
                    is_claimed = timestamp % coarse == 0;
                    let is_repetitive = origin.identity == Identity::Unique(claimant);
                    claims.list.extend(is_claimed.then(|| {
                        (
                            stream,
                            Claim {
                                slot: slot(stream, timestamp),
                                claimant,
                                timestamp,
                                width: 0,
                                is_repetitive,
                            },
                        )
                    }));
                }
                last = spread(batch, run, timestamp.max(last.saturating_add(1)), moves_each);
                let number = claims.list.len().saturating_sub(1) as u32;
                if let Some((_, claim)) = claims.list.last_mut().filter(|_| is_claimed) {
                    claim.width = (last - claim.timestamp + 1) as u32;
                    claim.is_repetitive |= claim.width > 1;
                    claims.entries.extend(run.iter().map(|(_, at)| (*at as u32, number)));
                }
            }
        }
        claims
    }

    /// Separates the entries that differed as sent, and that the pipeline may have made equal.
    fn separate_changed(&mut self, batch: &mut PushBatch, origin: &Origin) {
        let mut within_batch = Ledger::default();
        for stream in batch.streams.iter().filter(|_| !origin.sent.is_empty()) {
            for at in stream.entries.clone() {
                let entry @ PushEntry { timestamp, .. } = batch.entries[at];
                let Some(&claimant) = origin.sent.get(&entry.ordinal) else { continue };
                let slot = slot(stream.id(), timestamp) ^ content(batch, &entry);
                let claim = Claim { slot, claimant, timestamp, width: 1, is_repetitive: false };
                if timestamp % MILLISECOND == 0 {
                    self.entries.push((at as u32, self.list.len() as u32));
                    self.list.push((stream.id(), claim));
                } else {
                    batch.entries[at].timestamp = timestamp.saturating_add(within_batch.claim(&claim).into());
                }
            }
        }
    }

    /// Moves the entries by the offsets that were granted, one for each claim.
    pub fn apply(&self, batch: &mut PushBatch, offsets: &[u32]) {
        for (at, claim) in &self.entries {
            let entry = &mut batch.entries[*at as usize];
            entry.timestamp = entry.timestamp.saturating_add(offsets[*claim as usize].into());
        }
    }
}

/// Gives entries ascending timestamps from `time` on, so that no two equal ones share one. Returns the last.
fn spread(batch: &mut PushBatch, run: &[(i64, usize)], mut time: i64, moves_each: bool) -> i64 {
    let mut seen: BTreeSet<u64> = BTreeSet::new();
    for (_, at) in run {
        if run.len() > 1 {
            let hash = if moves_each { 0 } else { content(batch, &batch.entries[*at]) };
            if !seen.insert(hash) {
                seen.retain(|other| *other == hash);
                time = time.saturating_add(1);
            }
        }
        batch.entries[*at].timestamp = time;
    }
    time
}
