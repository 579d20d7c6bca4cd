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

use super::gaps::{Gap, Scope};
use super::response::warnings::Warnings;
use crate::shard_assignment::ShardAssigner;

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
    pub item: UnconfirmedItem,
    /// A node that has the item.
    pub holder: NodeId,
}

/// The replicas for which unconfirmed items are collected.
#[derive(Debug)]
pub enum Readers<'a> {
    All(&'a ShardAssigner),
    One(NodeId, TokenRangeSet),
}

/// Tracks the data that has not reached all its replicas yet. The defaults are those of a single node.
#[async_trait::async_trait]
pub trait ReadRepair: Send + Sync + fmt::Debug {
    /// Collects the unconfirmed pushes of these tenants that have entries in the range, before the subqueries are sent. The
    /// warnings are about nodes that did not respond, and about items beyond [`UNCONFIRMED_MAX`]. `None` means that there is
    /// nothing to collect.
    async fn collect_unconfirmed(
        &self,
        _tenants: &[Arc<str>],
        _: TimeRange,
        _: Readers<'_>,
        _deadline: Instant,
    ) -> Option<(Vec<Unconfirmed>, Warnings)> {
        None
    }

    /// Makes sure that the replica of a shard has its part of these items, and has completed pack sync for a time range with
    /// all live nodes. Returns warnings about data that may be missing.
    async fn catch_up_within(
        &self,
        _shard: &TokenRangeSet,
        _: TimeRange,
        _: &[Unconfirmed],
        _deadline: Instant,
    ) -> Vec<String> {
        Vec::new()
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

    /// The lines in a scope that the cluster or one of its nodes may lack.
    fn gaps(&self, _: &Scope<'_>) -> Vec<Gap> {
        Vec::new()
    }

    /// The time from which an absent node can have lines that no other node has, if that is known.
    fn absent_since(&self, _: &NodeId) -> Option<i64> {
        None
    }

    /// Whether this node has released packs of a shard since a moment, so that a read since then may have missed them.
    fn has_released(&self, _: &TokenRangeSet, _: Instant) -> bool {
        false
    }

    /// Why this node would respond slowly, if it has too much to fetch first. Another replica is then queried.
    fn behind(&self, _: &[Unconfirmed]) -> Option<String> {
        None
    }
}

/// The read repair of a single node, which does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoReadRepair;

impl ReadRepair for NoReadRepair {}
