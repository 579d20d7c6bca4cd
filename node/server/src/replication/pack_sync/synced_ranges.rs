//! Tracks the progress of pack sync: which token ranges are synced, and from which nodes.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::{NodeId, RingHash};

/// The nodes of the last complete pack sync; none before the first one.
pub(crate) type Members = BTreeSet<NodeId>;

/// The token ranges for which pack sync is complete, so that this node can serve queries for them.
#[derive(Debug, Default)]
pub(crate) struct SyncedRanges {
    pub(crate) ring: Option<RingHash>,
    pub(crate) kept: Option<TokenRangeSet>,
    /// The live nodes that are synced, each with its current incarnation. A node that was unreachable must be
    /// synced again, because it may have flushed entries that only it had.
    pub(crate) peers: BTreeMap<NodeId, u64>,
    /// The members that the ring had; none since the start.
    pub(crate) last_holders: Option<Members>,
}

impl SyncedRanges {
    /// Whether pack sync is complete for these token ranges.
    pub(crate) fn covers(&self, share: &TokenRangeSet) -> bool {
        share.is_empty() || self.kept.as_ref().is_some_and(|learnt| learnt.covers(share))
    }

    /// The hash of the ring of the last complete sync, or zero before the first one.
    pub(crate) fn ring_hash(&self) -> u64 {
        self.ring.map_or(0, |ring| ring.0)
    }

    /// Whether pack sync with the node's current incarnation is complete.
    pub(crate) fn from(&self, peer: &Peer) -> bool {
        self.has_incarnation(&peer.id, peer.incarnation)
    }

    /// Whether no live node is synced.
    pub(crate) fn has_no_synced_peer(&self) -> bool {
        self.peers.is_empty()
    }

    pub(crate) fn has_incarnation(&self, id: &NodeId, life: u64) -> bool {
        self.peers.get(id) == Some(&life)
    }
}
