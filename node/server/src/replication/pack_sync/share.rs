//! Which data a node fetches even if that evicts a day, and which copies wait for room. This state machine does no I/O.
//!
//! A node's *own* ranges are those that it had when all nodes were last present. Their packs are new logs that it has missed.
//! The packs of all other ranges are copies, and so are those of evicted days.

use std::collections::BTreeMap;

use grapevine_base::state_file::StateFile;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_storage::index::{Day, TokenRanges};
use serde::{Deserialize, Serialize};

use crate::metadata::nodes::WaitingCopies;

pub(crate) const FILE: StateFile<Share> = StateFile::json("cluster/share.json", 4 << 20);

/// What a node lacks, and which ranges are its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Share {
    own: TokenRanges,
    /// The ranges that were its own, and of which it still has every pack that a new replica lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    former: TokenRanges,
    /// The days with copies that wait, each with the room that the smallest needs.
    waiting: BTreeMap<i32, u64>,
    /// The ranges of those copies.
    waiting_ranges: TokenRanges,
    /// The evicted days, each with its size.
    evicted: BTreeMap<i32, u64>,
    /// The waiting days that the running sync tries again, and of which it has not left out a pack. The value is whether it
    /// has fetched one.
    #[serde(skip)]
    retried: BTreeMap<i32, bool>,
}

impl Share {
    pub(crate) fn new(own: &TokenRangeSet) -> Self {
        Share { own: own.arcs(), ..Share::default() }
    }

    pub(crate) fn own(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&self.own)
    }

    pub(crate) fn former(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&self.former)
    }

    /// Forgets the former ranges outside these.
    pub(crate) fn limit_former(&mut self, ranges: &TokenRangeSet) {
        self.former = self.former().and(ranges).arcs();
    }

    pub(crate) fn waiting(&self) -> WaitingCopies {
        WaitingCopies { days: self.waiting.keys().copied().collect(), ranges: self.waiting_ranges.clone() }
    }

    pub(crate) fn evicted_days(&self) -> impl Iterator<Item = i32> {
        self.evicted.keys().copied()
    }

    pub(crate) fn is_evicted(&self, day: Day) -> bool {
        self.evicted.contains_key(&day.0)
    }

    pub(crate) fn lacks(&self, day: Day) -> bool {
        self.is_evicted(day) || self.waiting.contains_key(&day.0)
    }

    /// The ranges whose packs of a day are always fetched.
    pub(super) fn complete(&self, day: Day) -> TokenRangeSet {
        match self.waiting.contains_key(&day.0) {
            true => self.own().without(&TokenRangeSet::of_arcs(&self.waiting_ranges)),
            false => self.own(),
        }
    }

    /// Follows the ring after a complete sync of the `kept` ranges. They are the node's own if all nodes are present.
    pub(super) fn follow(&mut self, kept: &TokenRangeSet, is_lasting: bool) {
        if self.evicted.is_empty() {
            self.former.extend(self.own().without(&self.waiting().ranges()).arcs());
        }
        self.former = self.former().without(kept).arcs();

        self.own = if is_lasting { kept.arcs() } else { self.own().and(kept).arcs() };
        self.waiting_ranges = TokenRangeSet::of_arcs(&self.waiting_ranges).and(kept).arcs();
        self.normalize();
    }

    /// Records that the node lacks a pack of this size, outside the complete ranges of its day.
    pub(crate) fn defer(&mut self, day: Day, bytes: u64, kept: &TokenRangeSet) {
        self.wait(day.0, bytes, &kept.without(&self.complete(day)));
    }

    fn wait(&mut self, day: i32, bytes: u64, ranges: &TokenRangeSet) {
        self.waiting_ranges =
            TokenRangeSet::of_arcs(&[&self.waiting_ranges[..], &ranges.arcs()].concat()).arcs();
        let needed = self.waiting.entry(day).or_insert(bytes);
        *needed = if self.retried.remove(&day).is_some() { bytes } else { bytes.min(*needed) };
        self.normalize();
    }

    pub(super) fn on_admitted(&mut self, day: Day) {
        self.retried.entry(day.0).and_modify(|has_fetched| *has_fetched = true);
    }

    /// Records that another node has left packs of a day out of its list.
    pub(super) fn on_withheld(&mut self, day: Day) {
        self.retried.remove(&day.0);
    }

    pub(crate) fn on_evicted(&mut self, day: Day, bytes: u64) {
        let total = self.evicted.entry(day.0).or_default();
        *total = total.saturating_add(bytes);
        self.waiting.remove(&day.0);
        self.former.clear();
        self.normalize();
    }

    /// Forgets the evicted days that no node has any more.
    pub(crate) fn forget_evicted(&mut self, is_gone: impl Fn(i32) -> bool) {
        self.evicted.retain(|day, _| !is_gone(*day));
    }

    /// Returns the days that a sync must try again. An evicted day is among them only if all of it fits, which is never so
    /// right after its eviction. The oldest waiting day always is, because it may have expired.
    pub(super) fn begin_retry(&mut self, room: u64, kept: &TokenRangeSet) -> Vec<Day> {
        let mut left = room;
        while let Some(newest) = self.evicted.last_entry().filter(|newest| *newest.get() < left) {
            let (day, bytes) = newest.remove_entry();
            left -= bytes;
            self.wait(day, 0, kept);
        }

        let fitting = self.waiting.iter().filter(|(_, needed)| **needed <= room).map(|(day, _)| day);
        // A change of the ring can interrupt a retry after it has fetched everything.
        let has_fetched = |day: &i32| self.retried.get(day) == Some(&true);
        self.retried =
            fitting.chain(self.waiting.keys().next()).map(|day| (*day, has_fetched(day))).collect();
        self.retried.keys().copied().map(Day).collect()
    }

    /// Ends the wait of the retried days. If no copy of one has arrived, it must be clear that no absent node has them, and that
    /// no node has evicted them.
    pub(super) fn finish_retry(&mut self, is_explained: impl Fn(i32) -> bool) {
        for (day, has_fetched) in std::mem::take(&mut self.retried) {
            if has_fetched || is_explained(day) {
                self.waiting.remove(&day);
            }
        }
        self.normalize();
    }

    fn normalize(&mut self) {
        if self.waiting.is_empty() || self.waiting_ranges.is_empty() {
            self.waiting.clear();
            self.waiting_ranges.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Day, Share, TokenRangeSet};

    fn up_to(last: u64) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&[(0, last)])
    }

    #[test]
    fn the_ranges_of_an_absent_node_wait_until_it_returns() {
        let mut share = Share::new(&up_to(9));
        share.defer(Day(1), 100, &up_to(19));
        share.follow(&up_to(19), false);
        assert_eq!((share.own(), share.waiting().ranges), (up_to(9), vec![(10, 19)]));

        share.follow(&up_to(9), true);
        assert_eq!(share, Share::new(&up_to(9)));
    }

    #[test]
    fn a_day_waits_until_a_retry_has_left_nothing_out() {
        let kept = up_to(19);
        let mut share = Share::new(&up_to(9));
        (1..=3).for_each(|day| share.defer(Day(day), 100, &kept));
        share.follow(&kept, true);
        assert_eq!([share.complete(Day(3)), share.complete(Day(4))], [up_to(9), up_to(19)]);
        assert_eq!(share.begin_retry(99, &kept), [Day(1)]);

        assert_eq!(share.begin_retry(100, &kept).len(), 3);
        share.on_admitted(Day(3));
        share.on_admitted(Day(2));
        share.defer(Day(2), 100, &kept);
        share.finish_retry(|_| false);
        assert_eq!(share.waiting().days, [1, 2].into());
    }

    #[test]
    fn an_evicted_day_is_fetched_again_only_if_all_of_it_fits() {
        let mut share = Share::new(&up_to(9));
        share.on_evicted(Day(1), 50);
        share.on_evicted(Day(2), 100);

        assert_eq!(share.begin_retry(99, &up_to(9)), []);
        assert_eq!(share.begin_retry(140, &up_to(9)), [Day(2)]);
        assert!(share.is_evicted(Day(1)) && share.complete(Day(2)).is_empty());
    }

    #[test]
    fn an_interrupted_retry_counts_for_the_next_one() {
        let mut share = Share::new(&up_to(9));
        share.on_evicted(Day(1), 50);
        share.begin_retry(99, &up_to(9));
        share.on_admitted(Day(1));

        share.begin_retry(49, &up_to(9));
        share.finish_retry(|_| false);
        assert!(!share.lacks(Day(1)));
    }
}
