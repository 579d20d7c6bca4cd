//! Derives a node's record and state file from its [`Holding`], and reads them back after a start.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_base::state_file::StateFile;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_storage::index::TokenRanges;
use serde::{Deserialize, Serialize};

use super::{DayState, Eviction, Holding, Packs, Retry};
use crate::metadata::nodes::NodeRecord;
use crate::metadata::nodes::members::Members;

pub(crate) const FILE: StateFile<Saved> = StateFile::json("cluster/share.json", 4 << 20);

/// The part that is true only of this disk. The record has the part that must outlive it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Saved {
    own: TokenRanges,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    former: TokenRanges,
    waiting: BTreeMap<i32, u64>,
    waiting_ranges: TokenRanges,
    evicted: BTreeMap<i32, u64>,
}

/// The ring for which a node has completed pack sync.
pub(crate) struct SyncedRing<'a> {
    pub(crate) kept: &'a TokenRangeSet,
    /// The forgotten nodes that it does not have.
    pub(crate) absent: BTreeSet<String>,
    /// Whether the sync included all its nodes.
    pub(crate) has_asked_all: bool,
    pub(crate) is_any_leaving: bool,
}

impl Holding {
    pub(crate) fn load(Saved { own, former, waiting, waiting_ranges, evicted }: Saved) -> Self {
        let mut holding = Holding { own, former, waiting: waiting_ranges, ..Holding::default() };
        holding.former = holding.former().without(&holding.own()).arcs();

        for (day, needed) in waiting {
            holding.days.entry(day).or_default().packs = Packs::Waiting(needed, Retry::None);
        }
        for (day, bytes) in evicted {
            let eviction = Some(Eviction::default());
            holding
                .days
                .insert(day, DayState { packs: Packs::Evicted(bytes), eviction, ..DayState::default() });
        }

        holding.normalize();
        holding
    }

    pub(crate) fn saved(&self) -> Saved {
        let Holding { own, former, waiting, days, .. } = self.clone();
        let mut saved = Saved { own, former, waiting_ranges: waiting, ..Saved::default() };

        for (day, state) in days {
            match state.packs {
                Packs::Synced => continue,
                Packs::Waiting(needed, _) => saved.waiting.insert(day, needed),
                Packs::Evicted(bytes) => saved.evicted.insert(day, bytes),
            };
        }
        saved
    }

    /// Continues from the record of an earlier run, which another node sends if the disk was lost or reverted.
    pub(crate) fn resume(&mut self, record: &NodeRecord) {
        self.stored.clone_from(&record.stored_days);
        for day in record.evicted_days.iter().chain(&record.lost_days).chain(&record.gone_days) {
            self.days.entry(*day).or_default();
        }

        for (day, state) in &mut self.days {
            state.is_lost = record.lost_days.contains(day);
            state.is_gone = record.gone_days.contains(day);
            if record.evicted_days.contains(day) {
                state.eviction.get_or_insert_default().is_acknowledged =
                    record.acknowledged_days.contains(day);
            }
        }
        self.normalize();
    }

    pub(crate) fn describe(&self, record: &mut NodeRecord) {
        record.stored_days.clone_from(&self.stored);
        record.waiting = self.waiting();
        record.evicted_days = self.days_where(|state| state.eviction.is_some());
        record.acknowledged_days =
            self.days_where(|state| state.eviction.is_some_and(|eviction| eviction.is_acknowledged));
        record.gone_days = self.days_where(|state| state.is_gone);
        record.lost_days = self.days_where(|state| state.is_lost);
    }

    /// Adds which token ranges the node stores, for whom, and in how many copies.
    pub(crate) fn describe_ranges(&self, record: &mut NodeRecord, members: &Members, ring: SyncedRing<'_>) {
        record.set_ranges(ring.kept);
        if !injected::is("ignores-former-replicas") {
            record.former_ranges = self.former().and(&members.waiting_ranges()).arcs();
        }

        // A leaving node keeps its copies until the others have room for them.
        if record.lost_days.is_empty() && !(record.copies.is_some() && ring.is_any_leaving) {
            record.copies = Some(members.copies_within(ring.kept));
            record.shortfall = members.shortfall();
        }

        record.stands_in_for =
            if ring.has_asked_all { ring.absent } else { &ring.absent & &record.stands_in_for };
        record.temporary_ranges = match record.stands_in_for.is_empty() || self.own.is_empty() {
            true => Vec::new(),
            false => ring.kept.without(&self.own()).arcs(),
        };
    }
}

impl NodeRecord {
    /// Records that the stored days are lost. Other nodes apply this too, until the node has published it.
    pub(crate) fn on_empty_disk(&mut self) {
        if self.lost_days.is_empty() {
            self.lost_ranges.clear();
            self.absent_at_loss.clone_from(&self.stands_in_for);
        }
        if !self.stored_days.is_empty() {
            self.lost_ranges = TokenRangeSet::of_arcs(
                &[&self.lost_ranges, self.ranges_or_all(), &self.former_ranges].concat(),
            )
            .arcs();
            self.has_lost_again = !self.lost_days.is_empty();
            self.lost_days.append(&mut self.stored_days);
        }
        self.former_ranges.clear();
    }

    /// Records that the node has synchronized these token ranges.
    pub(crate) fn set_ranges(&mut self, ranges: &TokenRangeSet) {
        self.ranges = match self.ranges.take() {
            former if !self.evicted_days.is_empty() => {
                former.map(|former| TokenRangeSet::of_arcs(&[former, ranges.arcs()].concat()).arcs())
            }
            _ => Some(ranges.arcs()),
        };
    }
}
