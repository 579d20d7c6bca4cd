//! The origin of a head's entries: their push IDs and their positions in the WAL.

use std::time::Duration;

use smallvec::SmallVec;

use crate::push_id::{PushId, PushSet};
use crate::wal::{Mark, SegmentRef, WalId};

/// The source of appended entries.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The WAL that contains the record.
    pub wal: WalId,
    /// The record's segment.
    pub segment: &'a SegmentRef,
    /// The current time on the caller's monotonic clock.
    pub now: Duration,
    /// The cluster-wide ID of the push, if push IDs are in use.
    pub push: Option<PushId>,
}

/// One mark for each WAL that entries came from. There is more than one only after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(SmallVec<(WalId, Mark), 1>);

impl Coverage {
    /// Advances the mark of a WAL. A mark never moves back.
    pub fn extend(&mut self, wal: WalId, mark: Mark) {
        match self.0.iter_mut().find(|(id, _)| *id == wal) {
            Some((_, held)) => *held = mark.max(*held),
            None => self.0.push((wal, mark)),
        }
    }

    /// Adds another coverage to this one.
    pub fn merge(&mut self, other: &Coverage) {
        other.0.iter().for_each(|(wal, mark)| self.extend(*wal, *mark));
    }

    /// Each WAL and the mark up to which it is covered.
    pub fn iter(&self) -> impl Iterator<Item = (WalId, Mark)> + '_ {
        self.0.iter().copied()
    }
}

/// The origin of one or more blocks: what flushing them covers, and what can be discarded afterwards.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    coverage: Coverage,
    segments: SmallVec<SegmentRef, 1>,
    /// When the oldest entry arrived, on the caller's monotonic clock.
    since: Option<Duration>,
    /// The pushes that the entries came from, in order of arrival. The first and last may also have entries in other
    /// blocks. Empty if push IDs are not in use.
    pushes: Vec<PushId>,
}

impl Origin {
    /// Records that the entries up to `mark` came from `source`.
    pub(super) fn note(&mut self, source: &Source<'_>, mark: Mark) {
        self.coverage.extend(source.wal, mark);
        if self.segments.last().is_none_or(|last| last.number() != source.segment.number()) {
            self.segments.push(source.segment.clone());
        }
        self.since.get_or_insert(source.now);
        if let Some(push) = source.push
            && self.pushes.last() != Some(&push)
        {
            self.pushes.push(push);
        }
    }

    /// Whether other nodes' packs contain all of the entries. Always false if push IDs are not in use.
    pub(super) fn is_covered(&self, covered: &PushSet) -> bool {
        !self.pushes.is_empty() && self.pushes.iter().all(|push| covered.contains(*push))
    }

    pub(super) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    pub(super) fn segments(&self) -> &[SegmentRef] {
        &self.segments
    }

    pub(super) fn since(&self) -> Option<Duration> {
        self.since
    }

    pub(super) fn pushes(&self) -> impl Iterator<Item = PushId> + '_ {
        self.pushes.iter().copied()
    }

    pub(super) fn first_push(&self) -> Option<PushId> {
        self.pushes.first().copied()
    }

    /// Adds the origin of later entries.
    pub(super) fn merge(&mut self, other: Origin) {
        if self.since.is_none() {
            *self = other;
            return;
        }
        self.coverage.merge(&other.coverage);
        for segment in other.segments {
            if !self.segments.iter().any(|held| held.number() == segment.number()) {
                self.segments.push(segment);
            }
        }
        self.since = match (self.since, other.since) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        let known = self.pushes.last().copied();
        self.pushes.extend(other.pushes.into_iter().skip_while(|push| known == Some(*push)));
    }
}
