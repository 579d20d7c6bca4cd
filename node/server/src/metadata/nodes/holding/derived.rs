//! Derives a node's record and state file from its [`Holding`], and reads them back after a start.

use std::collections::BTreeMap;

use grapevine_base::state_file::StateFile;
use grapevine_storage::index::TokenRanges;
use serde::{Deserialize, Serialize};

use super::{DayState, Eviction, Holding, Packs, Retry};
use crate::metadata::nodes::NodeRecord;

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
}
