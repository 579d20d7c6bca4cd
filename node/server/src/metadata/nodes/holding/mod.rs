//! What a node holds of each day. This state machine does no I/O.

mod derived;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_storage::index::{Day, TokenRanges};

pub(crate) use self::derived::{FILE, Saved, SyncedRing};
use super::WaitingCopies;
use super::members::Members;

/// How many evicted days a node remembers after they are gone. The return of an older one causes no warning.
pub(crate) const GONE_DAYS_MAX: usize = 400;

/// The days and token ranges that a node has in full, and why it lacks the rest. Its record and [`FILE`] are derived from it.
///
/// | Event | Change of a day |
/// | --- | --- |
/// | No room for a copy | `Synced` becomes `Waiting`. |
/// | Evicted | It becomes `Evicted`, and has an eviction. |
/// | A retry begins | `Evicted` becomes `Waiting` if all of the day fits. |
/// | A retry leaves nothing out, or the ranges go | `Waiting` becomes `Synced`. |
/// | Disk lost | The former record marks it as lost. |
/// | Synced | Its loss and its eviction end if a replica had every line. It is gone if no node has any. |
/// | Restored, acknowledged | It is no longer lost or gone. An eviction stays, so that queries avoid the node. |
///
/// After each event, every `Evicted` day has an eviction, ranges wait exactly if a day does, and no own range is a former one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Holding {
    /// The ranges that it had when all nodes were last present. Their packs are new logs, which it fetches even if that evicts
    /// a day. All other packs are copies, which wait for room.
    own: TokenRanges,
    /// The ranges that were its own, and of which it still has every pack that a new replica lacks.
    former: TokenRanges,
    /// The ranges that it lacks of the `Waiting` days.
    waiting: TokenRanges,
    /// The days of which its own disk has logs.
    stored: BTreeSet<i32>,
    /// The days that differ from the default.
    days: BTreeMap<i32, DayState>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct DayState {
    packs: Packs,
    /// It outlasts `Evicted`, because the replicas from which the day is fetched again may lack lines too.
    eviction: Option<Eviction>,
    /// Whether it was on a lost disk.
    is_lost: bool,
    /// Whether all nodes had evicted it. An old disk or late lines can bring back a part.
    is_gone: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Packs {
    #[default]
    Synced,
    /// With the room that the smallest copy needs.
    Waiting(u64, Retry),
    /// With the size of the day.
    Evicted(u64),
}

/// How far the running sync has got with a waiting day, without leaving out a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Retry {
    None,
    Begun,
    Fetched,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Eviction {
    is_acknowledged: bool,
    /// Whether it happened since the start. Other nodes may not have published yet that they have the day.
    is_recent: bool,
}

impl Holding {
    pub(crate) fn new(own: &TokenRangeSet) -> Self {
        Holding { own: own.arcs(), ..Holding::default() }
    }

    pub(crate) fn own(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&self.own)
    }

    pub(crate) fn former(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&self.former)
    }

    pub(crate) fn waiting(&self) -> WaitingCopies {
        WaitingCopies {
            days: self.days_where(|state| matches!(state.packs, Packs::Waiting(..))),
            ranges: self.waiting.clone(),
        }
    }

    pub(crate) fn has_evicted(&self) -> bool {
        self.days.values().any(|state| matches!(state.packs, Packs::Evicted(_)))
    }

    pub(crate) fn is_evicted(&self, day: Day) -> bool {
        matches!(self.packs(day), Packs::Evicted(_))
    }

    pub(crate) fn lacks(&self, day: Day) -> bool {
        self.packs(day) != Packs::Synced
    }

    /// The ranges whose packs of a day are always fetched.
    pub(crate) fn complete(&self, day: Day) -> TokenRangeSet {
        match self.packs(day) {
            Packs::Waiting(..) => self.own().without(&TokenRangeSet::of_arcs(&self.waiting)),
            _ => self.own(),
        }
    }

    pub(crate) fn on_listed(&mut self, stored: BTreeSet<i32>) {
        self.stored = stored;
    }

    /// Forgets the former ranges outside these.
    pub(crate) fn limit_former(&mut self, ranges: &TokenRangeSet) {
        self.former = self.former().and(ranges).arcs();
    }

    /// Follows the ring after a complete sync of the `kept` ranges. They are the node's own if all nodes are present.
    pub(crate) fn follow(&mut self, kept: &TokenRangeSet, is_lasting: bool) {
        let waiting = TokenRangeSet::of_arcs(&self.waiting);
        if !self.has_evicted() {
            self.former.extend(self.own().without(&waiting).arcs());
        }

        self.former = self.former().without(kept).arcs();
        self.own = if is_lasting { kept.arcs() } else { self.own().and(kept).arcs() };
        self.waiting = waiting.and(kept).arcs();
        self.normalize();
    }

    /// Records that the node has no room for a pack of this size, outside the complete ranges of its day.
    pub(crate) fn defer(&mut self, day: Day, bytes: u64, kept: &TokenRangeSet) {
        let needed = match self.packs(day) {
            Packs::Evicted(_) => return,
            Packs::Waiting(needed, Retry::None) => needed.min(bytes),
            _ => bytes,
        };

        self.waiting.extend(kept.without(&self.complete(day)).arcs());
        self.days.entry(day.0).or_default().packs = Packs::Waiting(needed, Retry::None);
        self.normalize();
    }

    pub(crate) fn on_admitted(&mut self, day: Day) {
        if let Some(DayState { packs: Packs::Waiting(_, retry @ Retry::Begun), .. }) =
            self.days.get_mut(&day.0)
        {
            *retry = Retry::Fetched;
        }
    }

    /// Records that another node has left packs of a day out of its list.
    pub(crate) fn on_withheld(&mut self, day: Day) {
        if let Some(DayState { packs: Packs::Waiting(_, retry), .. }) = self.days.get_mut(&day.0) {
            *retry = Retry::None;
        }
    }

    pub(crate) fn on_evicted(&mut self, day: Day, bytes: u64) {
        let state = self.days.entry(day.0).or_default();
        let before = if let Packs::Evicted(before) = state.packs { before } else { 0 };
        state.packs = Packs::Evicted(before.saturating_add(bytes));
        state.eviction.get_or_insert_default().is_recent = true;

        self.former.clear();
        self.normalize();
    }

    /// Returns the days that a sync must try again. An evicted day is among them only if all of it fits, which is never so
    /// right after its eviction. The oldest waiting day always is, because it may have expired.
    pub(crate) fn begin_retry(&mut self, room: u64, kept: &TokenRangeSet) -> Vec<Day> {
        let mut left = room;
        for state in self.days.values_mut().rev() {
            let Packs::Evicted(bytes) = state.packs else { continue };
            if bytes >= left {
                break;
            }
            left -= bytes;
            state.packs = Packs::Waiting(0, Retry::None);
            self.waiting.extend(kept.arcs());
        }
        self.normalize();

        let mut retried = Vec::new();
        for (day, state) in &mut self.days {
            let Packs::Waiting(needed, retry) = &mut state.packs else { continue };
            if *needed <= room || retried.is_empty() {
                // A change of the ring can interrupt a retry after it has fetched everything.
                *retry = Retry::Begun.max(*retry);
                retried.push(Day(*day));
            } else {
                *retry = Retry::None;
            }
        }
        retried
    }

    /// Ends the wait of the retried days. If no copy of one has arrived, it must be clear that no absent node has them, and that
    /// no eviction goes unrecorded. `is_explained` is given the day, and whether this node has evicted it too.
    pub(crate) fn finish_retry(&mut self, is_explained: impl Fn(i32, bool) -> bool) {
        for (day, state) in &mut self.days {
            let Packs::Waiting(needed, retry) = state.packs else { continue };
            let is_done = retry == Retry::Fetched
                || retry == Retry::Begun && is_explained(*day, state.eviction.is_some());
            state.packs = if is_done { Packs::Synced } else { Packs::Waiting(needed, Retry::None) };
        }
        self.normalize();
    }

    /// Ends the losses and evictions that a complete pack sync has repaired. A loss must be among the `published` ones before
    /// the remaining copies can be counted.
    pub(crate) fn on_synced(&mut self, members: &Members, published: &BTreeSet<i32>) {
        let knows_all = members.unconfirmed.is_empty();
        for (&day, state) in &mut self.days {
            // Other nodes may have taken over ranges of the lost disk.
            if published.contains(&day) && !members.is_syncing() && members.has_copy_of(day) {
                state.is_lost = false;
            }

            let Some(eviction) = state.eviction else { continue };
            let is_fetched = state.packs == Packs::Synced && self.stored.contains(&day);
            // The eviction shows that a lost disk had the last copy.
            let is_lost = members.records.values().any(|other| other.lost_days.contains(&day));

            if knows_all && !members.is_stored(day) && !is_lost && !eviction.is_recent {
                *state = DayState { is_gone: true, is_lost: state.is_lost, ..DayState::default() };
            } else if is_fetched && (eviction.is_acknowledged && knows_all || members.has_copy_of(day)) {
                state.eviction = None;
            }
        }
        self.normalize();
    }

    /// Records a restore that has brought back the `repaired` days of this node, and the `whole` ones of the cluster.
    pub(crate) fn on_restored(&mut self, is_repaired: impl Fn(i32) -> bool, is_whole: impl Fn(i32) -> bool) {
        for (day, state) in &mut self.days {
            state.is_lost &= !is_repaired(*day);
            state.is_gone &= !is_whole(*day);
        }
        self.normalize();
    }

    pub(crate) fn on_acknowledged(&mut self, members: &Members) {
        for (day, state) in &mut self.days {
            state.is_lost = false;
            state.is_gone &= !members.is_stored(*day);
            if let Some(eviction) = &mut state.eviction {
                eviction.is_acknowledged |= !members.is_replicated(*day);
            }
        }
        self.normalize();
    }

    fn packs(&self, day: Day) -> Packs {
        self.days.get(&day.0).map_or(Packs::Synced, |state| state.packs)
    }

    fn days_where(&self, is_wanted: fn(&DayState) -> bool) -> BTreeSet<i32> {
        self.days.iter().filter(|(_, state)| is_wanted(state)).map(|(day, _)| *day).collect()
    }

    /// Removes what says nothing, and checks the invariants.
    fn normalize(&mut self) {
        let mut is_waiting = false;
        for state in self.days.values_mut() {
            match state.packs {
                Packs::Waiting(..) if self.waiting.is_empty() => state.packs = Packs::Synced,
                Packs::Waiting(..) => is_waiting = true,
                Packs::Evicted(_) => {
                    assert!(state.eviction.is_some(), "the other nodes are told of every evicted day")
                }
                Packs::Synced => {}
            }
        }
        self.waiting = if is_waiting { TokenRangeSet::of_arcs(&self.waiting).arcs() } else { Vec::new() };

        for state in self.days.values_mut().rev().filter(|state| state.is_gone).skip(GONE_DAYS_MAX) {
            state.is_gone = false;
        }
        self.days.retain(|_, state| *state != DayState::default());

        assert_eq!(self.waiting().is_empty(), self.waiting.is_empty(), "ranges wait exactly if a day does");
        assert!(
            self.former.is_empty() || self.former().and(&self.own()).is_empty(),
            "no own range is a former one"
        );
    }
}
