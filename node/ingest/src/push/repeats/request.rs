//! Describes the lines of a request by their hashes, and applies the timestamps that the history gives them.

use std::collections::HashMap;
use std::ops::Range;

use bincode::{Decode, Encode};

use super::{MILLISECOND, content, mix, slot};
use crate::push::batch::PushBatch;
use crate::push::batch::origin::{Identity, Origin};

/// The number of lines in a message, and under one lock of the history. A larger request is matched in parts.
const LINES_MAX: usize = 16_384;
/// An OTLP exporter can fill two batches of this size within one tick of its clock.
const SMALL_EXPORT_MAX: usize = 10;

/// One line of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Line {
    /// A hash of the stream, the timestamp, the text and the metadata, as sent.
    pub(super) id: u64,
    /// A hash of the stream, the text and the metadata, as stored. It is 0 if the line was dropped or rejected.
    pub(super) stored: u64,
    /// A hash of the stream and `own_time`.
    pub(super) slot: u64,
    /// The timestamp before equal lines were moved apart.
    pub(super) own_time: i64,
    /// The distance of the stored timestamp from `own_time`.
    pub(super) offset: i64,
    /// Whether no other line of the request has the same ID.
    pub(super) is_unique: bool,
    pub(super) is_retry: bool,
}

impl Line {
    pub(super) fn time(&self) -> i64 {
        self.own_time.wrapping_add(self.offset)
    }

    pub(super) fn set_time(&mut self, time: i64) {
        self.offset = time.wrapping_sub(self.own_time);
    }

    pub(super) fn is_coarse(&self) -> bool {
        self.own_time % MILLISECOND == 0
    }

    /// The store merges the lines for which this hash is equal.
    pub(super) fn place(&self) -> u64 {
        mix(self.stored, self.time() as u64)
    }

    /// The place of the line if it does not move.
    pub(super) fn own_place(&self) -> u64 {
        mix(self.stored, self.own_time as u64)
    }
}

/// What a history may change in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum Pass {
    /// Any timestamp.
    #[default]
    First,
    /// Only the timestamps of retries and of lines that collide, because others know of lines that this history lacks.
    Check,
    /// Nothing. The timestamps replace those of an earlier pass.
    Final,
}

/// A request as the history sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Request {
    pub pass: Pass,
    /// A random number, which differs in a retry.
    pub(super) attempt: u64,
    /// An earlier request with the same name has the same events.
    pub(super) name: Option<u64>,
    /// A hash of all lines, if the sender has chosen the name. Under another name, they are other events.
    pub(super) keyed_content: Option<u64>,
    /// Whether a stream has several timestamps. A sender does not produce such a request again, since time moves on.
    pub(super) advances: bool,
    /// Whether the hashes of what was sent may cover secrets that the pipeline has masked.
    pub(super) is_private: bool,
    pub(super) lines: Vec<Line>,
}

/// For each line of a request, its offset and whether it is a retry.
pub type Decisions = Vec<(i64, bool)>;

impl Request {
    pub fn decisions(&self) -> Decisions {
        self.lines.iter().map(|line| (line.offset, line.is_retry)).collect()
    }

    /// Adopts the decisions of a history, and returns whether a timestamp has changed.
    pub fn adopt(&mut self, decisions: Decisions) -> bool {
        let mut has_changed = false;
        for (line, decision) in self.lines.iter_mut().zip(decisions) {
            has_changed |= line.offset != decision.0;
            (line.offset, line.is_retry) = decision;
        }
        has_changed
    }
}

/// Follows the lines of a request from the decoder to the store. It is empty if the request needs no history.
#[derive(Debug, Default)]
pub struct SentLines {
    /// Its lines are indexed by ordinal.
    whole: Request,
    /// The ordinals of the lines that the history gets, in the sender's order.
    order: Vec<u32>,
    arrivals: Range<i64>,
}

impl SentLines {
    /// Hashes a decoded batch, and decides under which identity it claims its nanoseconds.
    pub fn new(
        batch: &PushBatch,
        origin: &mut Origin,
        has_pipeline: bool,
        random: impl FnOnce() -> u64,
    ) -> Self {
        let has_coarse_times = || batch.entries.iter().any(|entry| entry.timestamp % MILLISECOND == 0);
        let body = match (origin.identity, origin.key) {
            (Identity::Request(body), key) if key.is_some() || has_pipeline || has_coarse_times() => {
                Some(body)
            }
            (Identity::Unique(_), Some(_)) => None,
            (Identity::Entries, Some(_)) if !origin.arrivals.is_empty() => None,
            _ => return SentLines::default(),
        };

        let mut sent = SentLines { arrivals: origin.arrivals.clone(), ..SentLines::default() };
        sent.hash(batch);
        sent.order = batch.ordinals().collect();
        sent.order.sort_by_key(|ordinal| origin.positions.get(*ordinal as usize));

        let whole = &mut sent.whole;
        whole.attempt = random();
        whole.is_private = has_pipeline;
        if body.is_some() {
            mark_unique(&mut whole.lines);
        }

        let streams =
            batch.streams.iter().fold(body.unwrap_or(0), |hash, stream| mix(stream.id().0 as u64, hash));
        let is_large_export = origin.resends_unchanged && whole.lines.len() > SMALL_EXPORT_MAX;
        let is_distinctive = whole.advances || is_large_export;
        let has_run = whole.lines.len() > 1 && whole.lines.iter().any(|line| line.is_unique);
        if let Some(key) = origin.key {
            whole.name = Some(mix(key, streams));
            whole.keyed_content = Some(streams);
            if origin.identity != Identity::Entries {
                origin.identity = Identity::Request(mix(key, streams));
            }
        } else if is_distinctive {
            whole.name = sent.arrivals.is_empty().then_some(streams);
        } else if !has_run && has_coarse_times() {
            origin.identity = Identity::Unique(whole.attempt);
        }
        sent
    }

    fn hash(&mut self, batch: &PushBatch) {
        let count = batch.ordinals().max().map_or(0, |last| last as usize + 1);
        self.whole.lines = vec![Line::default(); count];
        for stream in &batch.streams {
            let mut first_time = None;
            for entry in &batch.entries[stream.entries.clone()] {
                let sent_time = Some(entry.timestamp).filter(|time| !self.arrivals.contains(time));
                self.whole.advances |= sent_time.is_some_and(|time| *first_time.get_or_insert(time) != time);
                self.whole.lines[entry.ordinal as usize] = Line {
                    id: mix(content(batch, entry), slot(stream.id(), sent_time.unwrap_or(0))),
                    own_time: entry.timestamp,
                    ..Line::default()
                };
            }
        }
    }

    /// Records the entries that will be stored, before equal ones are moved apart.
    pub fn record_admitted(&mut self, batch: &PushBatch) {
        for stream in &batch.streams {
            for entry in &batch.entries[stream.entries.clone()] {
                let Some(line) = self.whole.lines.get_mut(entry.ordinal as usize) else { return };
                if self.arrivals.contains(&line.own_time) {
                    // The pipeline may have taken a timestamp from the text.
                    line.id = mix(line.id, entry.timestamp as u64);
                }
                line.stored = mix(content(batch, entry), stream.id().0 as u64) | 1;
                line.slot = slot(stream.id(), entry.timestamp);
                line.own_time = entry.timestamp;
            }
        }
    }

    pub fn memory(&self) -> usize {
        2 * size_of_val(&self.whole.lines[..])
    }

    /// Returns the requests for the history, given the batches after their claims were applied.
    pub fn requests<'b>(&mut self, batches: impl Iterator<Item = &'b PushBatch>) -> Vec<Request> {
        let SentLines { whole, order, arrivals } = self;
        let is_keyed = whole.keyed_content.is_some();
        order.retain(|ordinal| is_keyed || !arrivals.contains(&whole.lines[*ordinal as usize].own_time));
        let needs_history = |line: &Line| line.stored != 0 && (is_keyed || line.is_coarse());
        if !order.iter().any(|ordinal| needs_history(&whole.lines[*ordinal as usize])) {
            return Vec::new();
        }

        for batch in batches {
            for entry in batch.streams.iter().flat_map(|stream| &batch.entries[stream.entries.clone()]) {
                whole.lines[entry.ordinal as usize].set_time(entry.timestamp);
            }
        }

        let part = |(ordinals, number): (&[u32], u64)| Request {
            attempt: mix(whole.attempt, number),
            name: whole.name.map(|name| mix(name, number)),
            keyed_content: whole.keyed_content.map(|content| mix(content, number)),
            lines: ordinals.iter().map(|ordinal| whole.lines[*ordinal as usize]).collect(),
            ..*whole
        };
        order.chunks(LINES_MAX).zip(0..).map(part).collect()
    }

    /// Moves the entries as the history has decided. The pieces of a split line move together.
    pub fn apply<'b>(&self, requests: &[Request], batches: impl Iterator<Item = &'b mut PushBatch>) {
        let mut shifts = vec![0; self.whole.lines.len()];
        for (ordinal, line) in self.order.iter().zip(requests.iter().flat_map(|request| &request.lines)) {
            shifts[*ordinal as usize] = line.offset.wrapping_sub(self.whole.lines[*ordinal as usize].offset);
        }

        for entry in batches.flat_map(|batch| &mut batch.entries) {
            let shift = shifts.get(entry.ordinal as usize).copied().unwrap_or(0);
            entry.timestamp = entry.timestamp.saturating_add(shift);
        }
    }
}

fn mark_unique(lines: &mut [Line]) {
    let mut first_positions = HashMap::with_capacity(lines.len());
    for at in 0..lines.len() {
        let first = *first_positions.entry(lines[at].id).or_insert(at);
        lines[first].is_unique = first == at;
    }
}
