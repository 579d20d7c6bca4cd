//! Describes the stored lines that may be missing. Shard assignment, query warnings, `doctor` and backups all act on gaps.

mod days;
mod wording;

use std::ops::RangeInclusive;
use std::sync::Arc;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, TimeRange};
use serde::{Deserialize, Serialize};

pub use self::days::Days;

/// Why lines may be missing. `warnings.md` in the manual explains each cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    NoIndex,
    UnscannedStore,
    IncompleteIndex,
    MissingPack,
    MoreMissingPacks,
    DamagedWal,
    UnfinishedRestore,
    Unsynced,
    NotAReplica,
    NoRoom,
    Evicted,
    LostDisks,
    ForgottenNodes,
    AbsentNodes,
    UnknownMembers,
    UnrestoredNodes,
    /// The node has published that it is fetching ranges. Queries avoid it, and it warns itself if it must read them.
    NewRanges,
    /// Queries avoid the node, but do not warn.
    AcknowledgedEviction,
}

/// Lines that one node, or the whole cluster, may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub cause: Cause,
    /// The node that lacks the lines. With `None`, the gap applies whichever node reads them.
    pub node: Option<String>,
    /// `None` stands for all tenants.
    pub tenant: Option<String>,
    pub days: Days,
    /// They are not sent with a result, because the shards are assigned by then.
    #[serde(skip, default = "TokenRangeSet::all")]
    pub ranges: TokenRangeSet,
    /// What the cause applies to, such as the names of nodes or the keys of packs.
    pub details: Vec<String>,
}

impl Gap {
    /// A gap in all streams.
    pub fn new(cause: Cause, days: Days) -> Self {
        Gap { cause, node: None, tenant: None, days, ranges: TokenRangeSet::all(), details: Vec::new() }
    }

    /// Limits the gap to some ranges of one node.
    pub fn on(self, node: &NodeId, ranges: TokenRangeSet) -> Self {
        Gap { node: Some(node.to_string()), ranges, ..self }
    }

    pub fn naming(self, details: impl IntoIterator<Item: ToString>) -> Self {
        Gap { details: details.into_iter().map(|detail| detail.to_string()).collect(), ..self }
    }

    pub fn is_on(&self, node: &NodeId) -> bool {
        self.node.as_deref() == Some(node.as_str())
    }

    /// Whether a result that this node has read needs a warning.
    pub fn is_reported_by(&self, reader: &NodeId) -> bool {
        let only_routes = matches!(self.cause, Cause::NewRanges | Cause::AcknowledgedEviction);

        !only_routes && (self.node.is_none() || self.is_on(reader))
    }
}

/// The lines that a query, a backup or `doctor` asks about.
#[derive(Clone, Debug)]
pub struct Scope<'a> {
    /// `None` stands for all tenants.
    pub tenants: Option<&'a [Arc<str>]>,
    pub time: TimeRange,
    pub ranges: TokenRangeSet,
}

impl Scope<'_> {
    /// All streams during a time range.
    pub fn of(time: TimeRange) -> Self {
        Scope { tenants: None, time, ranges: TokenRangeSet::all() }
    }

    pub fn days(&self) -> RangeInclusive<i32> {
        Day::of(self.time.first).0..=Day::of(self.time.last).0
    }

    /// The part of a gap that is in the scope.
    pub fn overlap(&self, gap: Gap) -> Option<Gap> {
        if let Some((tenants, tenant)) = self.tenants.zip(gap.tenant.as_deref())
            && !tenants.iter().any(|wanted| **wanted == *tenant)
        {
            return None;
        }

        let days = gap.days.within(self.time)?;
        let ranges = gap.ranges.and(&self.ranges);
        (!ranges.is_empty()).then_some(Gap { days, ranges, ..gap })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use grapevine_storage::index::Day;
    use proptest::prelude::*;

    use super::{Cause, Days, Gap, Scope, TimeRange, TokenRangeSet};

    proptest! {
        #[test]
        fn a_gap_overlaps_a_scope_exactly_if_a_line_can_be_in_both(
            listed in prop::option::of(prop::collection::btree_set(0..6, 0..4)),
            span in (0..3, 3..6),
            wanted in (0..6, 0..6),
            tenant in prop::option::of("[ab]"),
            token in 0..4_u64,
        ) {
            let all: BTreeSet<i32> = listed.clone().unwrap_or_else(|| (span.0..=span.1).collect());
            let days = listed.map_or(Days::Span(Some(span.0), Some(span.1)), Days::Listed);
            let ranges = TokenRangeSet::of_arcs(&[(token, token)]);
            let gap = Gap { tenant: tenant.clone(), ranges, ..Gap::new(Cause::Evicted, days) };
            let time = TimeRange { first: *Day(wanted.0).timestamps().start(), last: *Day(wanted.1).timestamps().end() };
            let scope = Scope { tenants: Some(&["a".into()]), time, ranges: TokenRangeSet::of_arcs(&[(0, 2)]) };

            let common = Vec::from_iter((wanted.0..=wanted.1).filter(|day| all.contains(day)));
            let found = scope.overlap(gap);

            prop_assert_eq!(found.is_some(), !common.is_empty() && token <= 2 && tenant.as_deref() != Some("b"));
            if let Some(gap) = found {
                let [first, last] = gap.days.bounds().map(|day| day.unwrap().0);
                prop_assert!(common.iter().all(|day| (first..=last).contains(day)));
            }
        }
    }
}
