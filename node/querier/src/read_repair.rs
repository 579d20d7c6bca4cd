//! The querier's interface to read repair.
//!
//! A push is acknowledged once some of its replicas have it, and a query may read from another replica. The
//! querying node therefore first collects the *unconfirmed* pushes, which are not known to be on all
//! replicas, and each replica fetches those that it is missing before it reads. A single node uses
//! [`NoReadRepair`].

use std::fmt;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::push_id::PushId;
use tokio::time::Instant;

use super::frontend::shard_assignment::ShardAssigner;
use super::gaps::{Cause, Days, Gap, Scope};
use super::response::warnings::Warnings;

/// The maximum number of unconfirmed pushes in one query, counted once for each holder. It is enough for
/// 10,000 pushes a second with two other holders and confirmation within half a second. Beyond it, the result
/// has a warning.
pub const UNCONFIRMED_MAX: usize = 16_384;
/// The number of pushes that are normally in flight. Above it, it is worth checking which replicas really miss them.
pub const UNCONFIRMED_USUAL: usize = 64;
/// The maximum number of pushes that a replica fetches for a query. About this many are in flight at 10,000 pushes a
/// second. A replica that misses more has been down, and anti-entropy repairs it within seconds.
pub const FETCHED_MAX: usize = 256;

/// Data that a replica may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnconfirmedItem {
    /// A push that is not known to be on all its replicas.
    Push(PushId),
    /// A push with streams for which the reading node is not a replica, so it was not sent them.
    Beyond(PushId),
    /// The packs of a day that have not been announced to all replicas of their streams.
    Packs(Day),
    /// Data that the holder announced in an earlier incarnation and no longer tracks, and entries that it has
    /// flushed since it was asked.
    Before(Moment),
}

/// The point at which a holder reported its unconfirmed data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Moment {
    /// The holder's incarnation at that time, with which the reading replica must have synced.
    pub life: u64,
    /// Increases whenever entries leave its heads, or a push in them gains streams.
    pub turn: u64,
}

/// An item that a replica may be missing, and a node that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    /// The item.
    pub doubt: UnconfirmedItem,
    /// A node that has the item.
    pub holder: NodeId,
}

/// The unconfirmed items that were collected before the subqueries are sent.
#[derive(Clone, Debug, Default)]
pub struct UnconfirmedSet {
    /// At most [`UNCONFIRMED_MAX`] items. Any further ones are dropped, with a warning.
    pub unconfirmed: Vec<Unconfirmed>,
    /// Warnings about data that may be missing because a node was unreachable.
    pub warnings: Vec<String>,
}

/// The replicas for which unconfirmed items are collected.
#[derive(Debug)]
pub enum Readers<'a> {
    All(&'a ShardAssigner),
    One(NodeId, TokenRangeSet),
}

/// Tracks the data that has not reached all its replicas yet.
#[async_trait::async_trait]
pub trait ReadRepair: Send + Sync + fmt::Debug {
    /// Collects the unconfirmed pushes of these tenants that have entries in the range, from the nodes in `spread`.
    /// It is called before the subqueries are sent.
    async fn unconfirmed(
        &self,
        tenants: &[Arc<str>],
        range: TimeRange,
        spread: &ShardAssigner,
        deadline: Instant,
    ) -> UnconfirmedSet;

    /// Like `unconfirmed`, but for one node and its shard. Returns `None` if that is not supported.
    async fn unconfirmed_for(
        &self,
        _: &[Arc<str>],
        _: TimeRange,
        _: (NodeId, TokenRangeSet),
        _: Instant,
    ) -> Option<UnconfirmedSet> {
        None
    }

    /// Like [`Self::unconfirmed`] or [`Self::unconfirmed_for`], with the kinds of the warnings.
    async fn collect_unconfirmed(
        &self,
        tenants: &[Arc<str>],
        range: TimeRange,
        readers: Readers<'_>,
        deadline: Instant,
    ) -> Option<(Vec<Unconfirmed>, Warnings)> {
        let found = match readers {
            Readers::All(spread) => self.unconfirmed(tenants, range, spread, deadline).await,
            Readers::One(node, share) => {
                self.unconfirmed_for(tenants, range, (node, share), deadline).await?
            }
        };

        let mut warnings = Warnings::default();
        found.warnings.into_iter().for_each(|text| warnings.add(text));
        Some((found.unconfirmed, warnings))
    }

    /// Makes sure that the replica of a shard has its part of these items, and has completed pack sync with
    /// all live nodes. Returns warnings about data that may be missing.
    async fn catch_up(
        &self,
        share: &TokenRangeSet,
        unconfirmed: &[Unconfirmed],
        deadline: Instant,
    ) -> Vec<String>;

    /// Like [`Self::catch_up`], but pack sync need only be complete for a time range.
    async fn catch_up_within(
        &self,
        share: &TokenRangeSet,
        _: TimeRange,
        unconfirmed: &[Unconfirmed],
        deadline: Instant,
    ) -> Vec<String> {
        self.catch_up(share, unconfirmed, deadline).await
    }

    /// Waits for the seconds after a start in which this node can serve nothing, but not beyond the deadline.
    async fn await_start(&self, _deadline: Instant) {}

    /// The nodes that have stopped cleanly, and hold no acknowledged entry that the others lack.
    async fn stopped(&self, _: Instant) -> Vec<NodeId> {
        Vec::new()
    }

    /// Why this node cannot serve a shard, if it cannot. Another replica is then queried.
    fn unreadable(&self, _: &TokenRangeSet) -> Option<String> {
        None
    }

    /// The warning with which this node serves a shard that is [unreadable](Self::unreadable), if it may do that.
    fn unsynced_warning(&self) -> Option<String> {
        None
    }

    /// The lines in a scope that the cluster or one of its nodes may lack. The default collects them from the older methods.
    fn gaps(&self, scope: &Scope<'_>) -> Vec<Gap> {
        let all = TokenRangeSet::all();
        let mut gaps = Vec::new();

        // Shard assignment ranks nodes by their last evicted day.
        for (node, rank) in self.evicted_by(scope.time).iter().zip(0..) {
            let days = Days::Span(None, Some(i32::MAX - rank));
            gaps.push(Gap::new(Cause::AcknowledgedEviction, days).on(node, all.clone()));
        }
        for (node, lacking) in self.waiting_replicas(scope.time) {
            gaps.extend(scope.overlap(Gap::new(Cause::NoRoom, Days::ALL).on(&node, lacking)));
        }
        for (node, stored) in self.syncing_replicas() {
            gaps.push(Gap::new(Cause::NewRanges, Days::ALL).on(&node, all.without(&stored)));
        }

        let texts =
            self.missing_copies(&scope.ranges, scope.time).into_iter().chain(self.missing_days(scope.time));
        gaps.extend(texts.map(|text| Gap::new(Cause::Other, Days::ALL).naming([text])));
        gaps
    }

    /// The nodes that are fetching packs, each with the token ranges that it had before.
    fn syncing_replicas(&self) -> Vec<(NodeId, TokenRangeSet)> {
        Vec::new()
    }

    /// Whether this node has released packs of a shard since a moment, so that a read since then may have missed them.
    fn has_released(&self, _: &TokenRangeSet, _: Instant) -> bool {
        false
    }

    /// The nodes that have evicted days of a time range, starting with the one that lacks the most.
    fn evicted_by(&self, _: TimeRange) -> Vec<NodeId> {
        Vec::new()
    }

    /// The nodes that have no room for days of a time range, each with the token ranges that it lacks.
    fn waiting_replicas(&self, _: TimeRange) -> Vec<(NodeId, TokenRangeSet)> {
        Vec::new()
    }

    /// The warning for a shard of which this node lacks days, because it has no room for them.
    fn missing_copies(&self, _: &TokenRangeSet, _: TimeRange) -> Option<String> {
        None
    }

    /// Warnings about the days of a time range that this node cannot return in full.
    fn missing_days(&self, _: TimeRange) -> Vec<String> {
        Vec::new()
    }

    /// Why this node would respond slowly, if it has too much to fetch first. Another replica is then queried.
    fn behind(&self, _: &[Unconfirmed]) -> Option<String> {
        None
    }
}

/// The read repair of a single node, which does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoReadRepair;

#[async_trait::async_trait]
impl ReadRepair for NoReadRepair {
    async fn unconfirmed(
        &self,
        _: &[Arc<str>],
        _: TimeRange,
        _: &ShardAssigner,
        _: Instant,
    ) -> UnconfirmedSet {
        UnconfirmedSet::default()
    }

    async fn catch_up(&self, _: &TokenRangeSet, _: &[Unconfirmed], _: Instant) -> Vec<String> {
        Vec::new()
    }
}
