//! Decides which batch of a destination is sent next.
//!
//! A batch is waiting, then in flight, and then either finished or held. A held batch goes in flight again when one of its
//! holds is due. It is pending in all of these states.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::holds::{Holds, Scope};
use super::outbox::Manifest;
use super::sealed::SealedBatch;
use super::time_ranges::TimeRanges;
use crate::host::lag::{Backlog, age};
use crate::limits::BATCHES_WAITING_MAX;

/// Maximum number of held batches, each of which takes about 1 KiB of memory.
const HELD_MAX: usize = 20_000;
/// How long a batch may fail without any progress before it is reported as a problem.
const FAILING_AFTER: Duration = Duration::from_secs(20);

/// What is known about a batch without loading it.
#[derive(Debug, Default)]
struct Pending {
    /// The oldest timestamp.
    oldest: i64,
    lines: usize,
    bytes: usize,
    /// `None` for a batch from before the start.
    queued: Option<Instant>,
    /// Since when its requests fail, and the latest reason.
    failure: Option<(Instant, String)>,
    /// Set only while the batch is waiting.
    ranges: TimeRanges,
}

/// The batches of one send queue, by number.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) waiting: VecDeque<Arc<SealedBatch>>,
    pub(super) held: BTreeMap<u64, Arc<SealedBatch>>,
    pub(super) holds: Holds,
    pending: BTreeMap<u64, Pending>,
    /// The batches that are in flight for the first time. After that, their holds keep the lines in order.
    first_attempts: BTreeMap<u64, TimeRanges>,
    /// The pending batches that are not detached.
    pub(super) attached: BTreeMap<u64, Arc<SealedBatch>>,
    /// Whether the last batch that went in flight was a held one. The two kinds take turns.
    was_held: bool,
}

impl Queue {
    pub(super) fn push(
        &mut self,
        sealed: Arc<SealedBatch>,
        manifest: &Manifest,
        ranges: TimeRanges,
        is_detached: bool,
        queued: Option<Instant>,
    ) {
        assert!(self.waiting.back().is_none_or(|last| last.number < sealed.number), "batches wait in order");
        self.pending.insert(sealed.number, Pending { queued, ranges, ..Pending::default() });
        self.update(sealed.number, manifest);
        if !is_detached {
            self.attached.insert(sealed.number, sealed.clone());
        }

        self.waiting.push_back(sealed);
    }

    /// Records which lines a batch has now.
    pub(super) fn update(&mut self, number: u64, manifest: &Manifest) {
        let pending = self.pending.entry(number).or_default();
        pending.oldest = manifest.oldest;
        pending.lines = manifest.entries;
        pending.bytes = manifest.bytes;
    }

    /// Records why the latest request of a batch has failed, or that it has not.
    pub(super) fn set_failure(&mut self, number: u64, reason: Option<&str>, now: Instant) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        let since = pending.failure.as_ref().map_or(now, |(since, _)| *since);

        pending.failure = reason.map(|reason| (since, reason.to_owned()));
    }

    /// The reason for which some batch keeps failing.
    pub(super) fn lasting_failure(&self, now: Instant) -> Option<&str> {
        let mut failures = self.pending.values().filter_map(|pending| pending.failure.as_ref());

        failures.find(|(since, _)| now >= *since + FAILING_AFTER).map(|(_, reason)| reason.as_str())
    }

    /// Batches from before the start are as old as their lines, by the server's `time`. Only a shrinking queue counts as
    /// progress, because other batches pass a held one.
    pub(super) fn backlog(&self, now: Instant, time: i64) -> Backlog {
        let bytes: u64 = self.pending.values().map(|pending| pending.bytes as u64).sum();
        let waited = |first: &Pending| first.queued.map_or(age(first.oldest, time), |queued| now - queued);
        let age = self.pending.values().next().map(waited).unwrap_or_default();

        Backlog { bytes, age, position: -(bytes as f64), remaining: bytes as f64 }
    }

    /// Takes the batch to send next.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Arc<SealedBatch>> {
        let can_start = self.can_start_waiting();
        let has_turn = !self.was_held || !can_start;
        let attempt = self.next_attempt(now).filter(|(due, _)| has_turn && *due <= now);

        self.was_held = attempt.is_some();
        match attempt {
            Some((_, number)) => self.held.remove(&number),
            None if can_start => self.start_waiting(),
            None => None,
        }
    }

    /// Whether the first waiting batch can be sent without overtaking lines that have the same stream and timestamp.
    fn can_start_waiting(&self) -> bool {
        self.waiting.front().is_some_and(|next| {
            let ranges = &self.pending[&next.number].ranges;
            !self.first_attempts.values().any(|earlier| earlier.may_overlap(ranges))
        })
    }

    fn start_waiting(&mut self) -> Option<Arc<SealedBatch>> {
        let sealed = self.waiting.pop_front()?;
        let pending = self.pending.get_mut(&sealed.number).expect("a waiting batch is pending");

        self.first_attempts.insert(sealed.number, std::mem::take(&mut pending.ranges));
        Some(sealed)
    }

    /// When the next held batch is due, and its number.
    pub(super) fn next_attempt(&self, now: Instant) -> Option<(Instant, u64)> {
        self.holds.attempts(now).filter(|(_, number)| self.held.contains_key(number)).min()
    }

    /// Takes the pending batch before this one, if it is held.
    pub(super) fn take_held_before(&mut self, number: u64) -> Option<Arc<SealedBatch>> {
        let (previous, _) = self.pending.range(..number).next_back()?;

        self.held.remove(previous)
    }

    /// Takes back a batch that was in flight. It is finished unless it waits for some holds.
    pub(super) fn handle_returned(
        &mut self,
        sealed: Arc<SealedBatch>,
        scopes: &BTreeSet<Scope>,
        is_detached: bool,
    ) {
        let number = sealed.number;
        assert!(self.pending.contains_key(&number) && !self.held.contains_key(&number), "it was in flight");

        self.first_attempts.remove(&number);
        self.holds.set(number, scopes);
        if is_detached {
            self.attached.remove(&number);
        }
        if scopes.is_empty() {
            self.pending.remove(&number);
        } else {
            self.held.insert(number, sealed);
        }
    }

    /// Whether the held batches take as much memory as they may.
    pub(super) fn is_crowded(&self) -> bool {
        let mut in_memory = self.attached.keys().filter(|number| self.held.contains_key(number));

        self.held.len() >= HELD_MAX || in_memory.nth(BATCHES_WAITING_MAX).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn lines(&self) -> usize {
        self.pending.values().map(|pending| pending.lines).sum()
    }

    pub(super) fn oldest(&self) -> Option<i64> {
        self.pending.values().map(|pending| pending.oldest).min()
    }
}
