//! Keeps equal events apart, and retried lines together. The store merges entries with the same stream, timestamp, line
//! and metadata, so both are a matter of timestamps, and no line is ever dropped here.
//!
//! A line that may be a retry keeps its timestamp. Any other line claims a nanosecond of its own from the stream's [`ledger`].
//! A request with an idempotency key always claims, and [`keyed`] gives its retries the same timestamps again.
//! A split line counts as one line, whose pieces get consecutive nanoseconds.

pub mod arrivals;
pub mod key_file;
pub mod keyed;
pub mod ledger;
pub mod merged;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::ledger::Claim;
use super::batch::origin::{Identity, Origin};
use super::batch::{PushBatch, PushEntry, PushStream};

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1_000_000_000;
/// An OTLP exporter can fill two batches of this size within one tick of its clock.
const SMALL_EXPORT_MAX: usize = 10;
/// The nanoseconds at the start of a millisecond that are left to lines which do not claim as a group.
const SINGLE_LINE_NANOS: u32 = 500;

fn mix(one: u64, other: u64) -> u64 {
    xxh3_64_with_seed(&one.to_le_bytes(), other)
}

pub(super) fn content(batch: &PushBatch, entry: &PushEntry) -> u64 {
    let texts = batch.metadata[entry.metadata()].iter().flat_map(|(name, value)| [*name, *value]);
    texts.chain([entry.line]).fold(0, |hash, text| xxh3_64_with_seed(batch.text(text), hash))
}

fn slot(stream: StreamId, timestamp: i64) -> u64 {
    xxh3_64_with_seed(&stream.0.to_le_bytes(), timestamp as u64)
}

/// The timestamp and the position of each line of a stream that has that timestamp.
type Run = [(i64, usize)];

/// Whether a retry of a batch would store some of its lines again.
pub fn has_unproven_lines(batch: &PushBatch, origin: &Origin) -> bool {
    if origin.key.is_some() || !matches!(origin.identity, Identity::Request(_)) {
        return false;
    }

    let is_multiple = |unit: i64| batch.entries.iter().any(|entry| entry.timestamp % unit == 0);
    (is_multiple(SECOND) && !has_precise_record(batch, origin))
        || (is_multiple(MILLISECOND) && Evidence::of(batch, origin).is_flood)
}

/// Whether an OTLP request has a record whose own timestamp is finer than a millisecond. An equal request is then a retry.
fn has_precise_record(batch: &PushBatch, origin: &Origin) -> bool {
    let is_precise = |entry: &PushEntry| {
        let timestamp = time_as_sent(origin, entry);

        timestamp % MILLISECOND != 0
            && !origin.arrivals.contains(&timestamp)
            && !origin.sent.contains_key(&entry.ordinal)
    };

    origin.resends_unchanged && batch.entries.iter().any(is_precise)
}

/// What a request as a whole says about its lines.
struct Evidence<'a> {
    origin: &'a Origin,
    /// Whether all lines were sent with the same text. Such lines can recur within one millisecond.
    has_one_text: bool,
    /// Whether an equal request would be no sign of a retry.
    is_flood: bool,
    has_precise_record: bool,
}

impl<'a> Evidence<'a> {
    fn of(batch: &PushBatch, origin: &'a Origin) -> Self {
        let lines =
            || batch.entries.chunk_by(|one, next| one.ordinal == next.ordinal).map(|pieces| &pieces[0]);
        let has_one_text = are_equal(lines().map(|entry| as_sent(batch, origin, entry)));
        let has_one_time = are_equal(lines().map(|entry| time_as_sent(origin, entry)));

        let is_large_export = origin.resends_unchanged && lines().nth(SMALL_EXPORT_MAX).is_some();
        Evidence {
            origin,
            has_one_text,
            is_flood: has_one_text && has_one_time && !is_large_export,
            has_precise_record: has_precise_record(batch, origin),
        }
    }

    fn rule(&self, batch: &PushBatch, run: &Run) -> Rule {
        let origin = self.origin;
        let timestamp = run[0].0;
        let group = |claimant: u64, skip: u32| Rule::Group { claimant, skip, is_repetitive: true };

        match (origin.key, origin.identity) {
            (Some(key), _) => Rule::Group { claimant: key, skip: 0, is_repetitive: timestamp % SECOND == 0 },
            (None, Identity::Unique(id)) if timestamp % 1000 == 0 => group(id, 0),
            (None, Identity::Request(body)) if timestamp % SECOND == 0 => {
                group(if self.has_precise_record { body } else { origin.attempt }, 0)
            }
            (None, Identity::Request(body)) if timestamp % MILLISECOND == 0 => {
                let claimant = if self.is_flood { origin.attempt } else { body };
                let mut texts = BTreeSet::new();
                let has_repeats = run.len() > 1
                    && !run.iter().all(|(_, at)| texts.insert(as_sent(batch, origin, &batch.entries[*at])));

                if has_repeats {
                    group(claimant, SINGLE_LINE_NANOS)
                } else {
                    Rule::Singly { claimant: self.has_one_text.then_some(claimant) }
                }
            }
            _ => Rule::NoClaim,
        }
    }
}

fn are_equal<T: PartialEq>(mut items: impl Iterator<Item = T>) -> bool {
    items.next().is_none_or(|first| items.all(|item| item == first))
}

/// The timestamp of an entry before a time in the future was replaced.
fn time_as_sent(origin: &Origin, entry: &PushEntry) -> i64 {
    origin.future_times.get(&entry.ordinal).copied().unwrap_or(entry.timestamp)
}

/// A hash of an entry before the pipeline.
fn as_sent(batch: &PushBatch, origin: &Origin, entry: &PushEntry) -> u64 {
    origin.sent.get(&entry.ordinal).copied().unwrap_or_else(|| content(batch, entry))
}

/// How the entries of a run are kept apart from those of other requests.
enum Rule {
    /// They claim consecutive nanoseconds, which keeps their order.
    Group { claimant: u64, skip: u32, is_repetitive: bool },
    /// An entry claims among its equals, if it has a claimant or the pipeline has changed it.
    Singly { claimant: Option<u64> },
    /// Their timestamp is so precise that an equal entry is the same event.
    NoClaim,
}

/// The claims of a batch.
#[derive(Debug, Default)]
pub struct Claims {
    pub list: Vec<(StreamId, Claim)>,
    /// For each claim, the nanoseconds that are added to its offset.
    skips: Vec<u32>,
    /// The position of each entry that moves with a claim, and that of the claim.
    entries: Vec<(u32, u32)>,
}

impl Claims {
    /// Separates the equal entries within a batch, and returns the claims that separate them from those of other batches.
    pub fn separate(batch: &mut PushBatch, origin: &Origin) -> Self {
        let mut claims = Claims::default();
        let evidence = (origin.identity != Identity::Entries).then(|| Evidence::of(batch, origin));

        // A batch can list one stream several times.
        let streams = std::mem::take(&mut batch.streams);
        let mut sorted: Vec<&PushStream> = streams.iter().collect();
        sorted.sort_unstable_by_key(|stream| (stream.id(), stream.entries.start));

        let mut lines: Vec<(i64, usize)> = Vec::new();
        for parts in sorted.chunk_by(|one, other| one.id() == other.id()) {
            if evidence.is_none() && origin.sent.is_empty() && is_ascending(batch, parts) {
                continue;
            }

            lines.clear();
            for part in parts {
                lines.extend(batch.line_starts(part).map(|at| (batch.entries[at].timestamp, at)));
            }
            if !origin.future_times.is_empty() {
                lines.retain(|(_, at)| !origin.future_times.contains_key(&batch.entries[*at].ordinal));
            }
            lines.sort_unstable();

            match &evidence {
                Some(evidence) => claims.separate_stream(batch, parts[0].id(), &lines, evidence),
                None => claims.separate_equal(batch, parts[0].id(), &lines, origin),
            }
        }
        batch.streams = streams;
        claims
    }

    fn separate_stream(
        &mut self,
        batch: &mut PushBatch,
        stream: StreamId,
        entries: &Run,
        evidence: &Evidence<'_>,
    ) {
        // Messages also keep their order in clients that sort by time.
        let moves_each = evidence.origin.has_messages;
        let mut last = i64::MIN;
        let mut group: Option<usize> = None;

        for run in entries.chunk_by(|one, other| one.0 == other.0) {
            let timestamp = run[0].0;
            // A run that directly follows the previous one moves with it.
            if timestamp > last.saturating_add(1) {
                group = None;
                match evidence.rule(batch, run) {
                    Rule::Group { claimant, skip, is_repetitive } => {
                        let claim = Claim {
                            slot: slot(stream, timestamp),
                            claimant,
                            timestamp,
                            width: 0,
                            is_repetitive,
                        };
                        group = Some(self.add(stream, claim, skip));
                    }
                    Rule::Singly { claimant } => {
                        for (_, at) in run {
                            set_time(batch, *at, timestamp);
                            let sent = || evidence.origin.sent.get(&batch.entries[*at].ordinal).copied();
                            if let Some(own) = claimant.or_else(sent) {
                                self.claim_singly(batch, stream, *at, own, claimant.is_some());
                            }
                        }
                        continue;
                    }
                    Rule::NoClaim => {}
                }
            }

            last = spread(batch, run, timestamp.max(last.saturating_add(1)), moves_each);
            if let Some(number) = group {
                let claim = &mut self.list[number].1;
                claim.width = (last - claim.timestamp + 1) as u32;
                run.iter().for_each(|(_, at)| self.move_with(number, batch, *at));
            }
        }
    }

    /// Moves only the lines that equal an earlier one. All others keep their timestamps, so a retry may have any part of the
    /// lines.
    fn separate_equal(&mut self, batch: &mut PushBatch, stream: StreamId, lines: &Run, origin: &Origin) {
        // The latest timestamp of each text, and the highest of these.
        let mut latest: BTreeMap<u64, i64> = BTreeMap::new();
        let mut end = i64::MIN;

        for run in lines.chunk_by(|one, other| one.0 == other.0) {
            let timestamp = run[0].0;
            if timestamp > end {
                latest.clear();
            }

            let mut counts: BTreeMap<u64, u64> = BTreeMap::new();
            for (_, at) in run {
                let sent = || origin.sent.get(&batch.entries[*at].ordinal).copied();
                // With a coarse timestamp, the pipeline may also have made the line equal to one of another request.
                if let Some(sent) = (timestamp % MILLISECOND == 0).then(sent).flatten() {
                    let count = counts.entry(sent).or_default();
                    set_time(batch, *at, timestamp);
                    self.claim_singly(batch, stream, *at, sent.wrapping_add(*count), false);
                    *count += 1;
                } else if run.len() > 1 || timestamp <= end || batch.pieces(*at).len() > 1 {
                    let last = latest.entry(content(batch, &batch.entries[*at])).or_insert(i64::MIN);
                    *last = set_time(batch, *at, timestamp.max(last.saturating_add(1)));
                    end = end.max(*last);
                    if *last != timestamp {
                        batch.replayable = None;
                    }
                }
            }
        }
    }

    /// Adds the claim of one line among its equals.
    fn claim_singly(
        &mut self,
        batch: &PushBatch,
        stream: StreamId,
        at: usize,
        claimant: u64,
        is_repetitive: bool,
    ) {
        let entry = &batch.entries[at];
        let claim = Claim {
            claimant,
            slot: slot(stream, entry.timestamp) ^ content(batch, entry),
            timestamp: entry.timestamp,
            width: batch.pieces(at).len() as u32,
            is_repetitive,
        };

        let number = self.add(stream, claim, 0);
        self.move_with(number, batch, at);
    }

    /// Lets the line at a position move with a claim.
    fn move_with(&mut self, claim: usize, batch: &PushBatch, at: usize) {
        self.entries.extend(batch.pieces(at).map(|at| (at as u32, claim as u32)));
    }

    /// Returns the position of the new claim.
    fn add(&mut self, stream: StreamId, claim: Claim, skip: u32) -> usize {
        self.list.push((stream, claim));
        self.skips.push(skip);
        self.list.len() - 1
    }

    /// Moves the entries by the offsets that were granted, one for each claim.
    pub fn apply(&self, batch: &mut PushBatch, offsets: &[u32]) {
        assert_eq!(offsets.len(), self.list.len(), "each claim has an offset");

        for (at, claim) in &self.entries {
            let entry = &mut batch.entries[*at as usize];
            let offset = i64::from(offsets[*claim as usize]) + i64::from(self.skips[*claim as usize]);
            entry.timestamp = entry.timestamp.saturating_add(offset);
        }
    }
}

/// Whether each entry of a stream is later than the one before, as in nearly all pushes.
fn is_ascending(batch: &PushBatch, parts: &[&PushStream]) -> bool {
    let [stream] = parts else { return false };

    batch.entries[stream.entries.clone()].is_sorted_by(|one, next| one.timestamp < next.timestamp)
}

/// Gives the pieces of the line at a position consecutive timestamps from `time` on. Returns the last.
#[inline]
fn set_time(batch: &mut PushBatch, at: usize, time: i64) -> i64 {
    let mut last = time;
    for (at, later) in batch.pieces(at).zip(0..) {
        last = time.saturating_add(later);
        batch.entries[at].timestamp = last;
    }
    last
}

/// Gives lines ascending timestamps from `time` on, so that no two equal ones share one. Returns the last.
fn spread(batch: &mut PushBatch, run: &Run, mut time: i64, moves_each: bool) -> i64 {
    let mut seen: BTreeSet<u64> = BTreeSet::new();
    let mut follows_pieces = false;
    for (_, at) in run {
        if run.len() > 1 {
            let hash = if moves_each { 0 } else { content(batch, &batch.entries[*at]) };
            if !seen.insert(hash) || follows_pieces {
                seen.retain(|other| *other == hash);
                time = time.saturating_add(1);
            }
        }

        let last = set_time(batch, *at, time);
        follows_pieces = last > time;
        time = last;
    }
    time
}
