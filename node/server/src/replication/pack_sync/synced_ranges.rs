//! Tracks the progress of pack sync: which token ranges are synced, and from which nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::limits::CALL_TIMEOUT_MAX;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_storage::index::Day;
use tokio::time::Instant;

/// Describes the nodes of the last complete pack sync. Each item begins with the name of a node.
pub(crate) type Members = BTreeSet<String>;

/// How many syncs of queries are remembered.
const QUERY_SYNCS_MAX: usize = 256;
/// No node is forgotten during a shorter pause, because gossip takes longer to detect it.
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// The token ranges for which pack sync is complete, so that this node can serve queries for them.
#[derive(Debug)]
pub(crate) struct SyncedRanges {
    pub(crate) ring: Option<RingHash>,
    pub(crate) kept: Option<TokenRangeSet>,
    /// The live nodes that are synced, each with its current incarnation. A node that was unreachable must be
    /// synced again, because it may have flushed entries that only it had.
    pub(crate) peers: BTreeMap<NodeId, u64>,
    /// The days that queries have synced with the incarnations that are not in `peers` yet.
    days: Vec<(NodeId, u64, RangeInclusive<Day>)>,
    /// Whether the replicated metadata has been exchanged with any node since the start.
    pub(crate) has_metadata: bool,
    /// The members that the ring had; none since the start.
    pub(crate) last_holders: Option<Members>,
    /// The ranges that are recorded on the disk. The node has not released any of their packs.
    pub(crate) stored: TokenRangeSet,
    /// The ranges that the running sync will have completed.
    pub(crate) syncing: TokenRangeSet,
    /// The ranges that the node kept at each recent release of packs, and when it last released packs outside them.
    releases: Vec<(TokenRangeSet, Instant)>,
    /// When the node last looked for a pause.
    checked_at: Instant,
}

impl SyncedRanges {
    pub(crate) fn new(stored: TokenRangeSet) -> Self {
        SyncedRanges {
            ring: None,
            kept: None,
            peers: BTreeMap::new(),
            days: Vec::new(),
            has_metadata: false,
            last_holders: None,
            stored,
            syncing: TokenRangeSet::of([]),
            releases: Vec::new(),
            checked_at: Instant::now(),
        }
    }

    /// Records that packs outside these ranges may be missing, whatever the running sync finds.
    pub(crate) fn limit_to(&mut self, ranges: &TokenRangeSet) {
        self.kept = self.kept.take().map(|kept| kept.and(ranges));
        self.syncing = self.syncing.and(ranges);
    }

    /// Records that packs outside these ranges are being released.
    pub(crate) fn on_release(&mut self, kept: &TokenRangeSet, now: Instant) {
        self.limit_to(kept);
        self.releases.retain(|(ranges, at)| ranges != kept && now.duration_since(*at) < CALL_TIMEOUT_MAX);
        self.releases.push((kept.clone(), now));
    }

    /// Whether packs of these ranges may have been released since a moment.
    pub(crate) fn has_released(&self, share: &TokenRangeSet, since: Instant) -> bool {
        self.releases.iter().any(|(kept, at)| *at >= since && !kept.covers(share))
    }

    /// Whether pack sync is complete for these token ranges.
    pub(crate) fn covers(&self, share: &TokenRangeSet) -> bool {
        share.is_empty() || self.kept.as_ref().is_some_and(|synced| synced.covers(share))
    }

    /// The hash of the ring of the last complete sync, or zero before the first one.
    pub(crate) fn ring_hash(&self) -> u64 {
        self.ring.map_or(0, |ring| ring.0)
    }

    /// Whether pack sync with the node's current incarnation is complete.
    pub(crate) fn from(&self, peer: &Peer) -> bool {
        self.has_incarnation(&peer.id, peer.incarnation)
    }

    /// Whether pack sync with an incarnation is complete for these days.
    pub(super) fn has_days(&self, id: &NodeId, life: u64, wanted: &RangeInclusive<Day>) -> bool {
        let mut partial =
            self.days.iter().filter(|(node, incarnation, _)| node == id && *incarnation == life);
        self.has_incarnation(id, life)
            || partial.any(|(_, _, days)| days.contains(wanted.start()) && days.contains(wanted.end()))
    }

    pub(super) fn on_days_synced(&mut self, peer: &Peer, days: RangeInclusive<Day>) {
        self.days.insert(0, (peer.id.clone(), peer.incarnation, days));
        self.days.truncate(QUERY_SYNCS_MAX);
    }

    /// Forgets the syncs with the incarnations that are no longer live.
    pub(super) fn retain_peers(&mut self, is_live: impl Fn(&NodeId, u64) -> bool) {
        self.peers.retain(|id, incarnation| is_live(id, *incarnation));
        self.days.retain(|(id, incarnation, _)| is_live(id, *incarnation));
    }

    /// Forgets all syncs if this node was paused. It has seen no node go down, but the others may have forgotten it and
    /// dropped its announcements.
    pub(super) fn on_uptime(&mut self, awake_for: Duration) {
        let since_check = std::mem::replace(&mut self.checked_at, Instant::now()).elapsed();

        if since_check.saturating_sub(awake_for) >= PAUSE_MIN && !injected::is("skips-sync-after-pause") {
            self.retain_peers(|_, _| false);
        }
    }

    /// Whether no live node is synced.
    pub(crate) fn has_no_synced_peer(&self) -> bool {
        self.peers.is_empty()
    }

    pub(crate) fn has_incarnation(&self, id: &NodeId, life: u64) -> bool {
        self.peers.get(id) == Some(&life)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Instant, SyncedRanges, TokenRangeSet};

    #[test]
    fn a_release_invalidates_the_reads_and_the_sync_that_it_overlaps() {
        let (all, half, began) =
            (TokenRangeSet::all(), TokenRangeSet::of_arcs(&[(0, u64::MAX / 2)]), Instant::now());
        let mut synced =
            SyncedRanges { kept: Some(all.clone()), syncing: all.clone(), ..SyncedRanges::new(half.clone()) };
        synced.on_release(&half, began + Duration::from_secs(1));
        assert!(synced.covers(&half) && !synced.covers(&all) && synced.syncing == half);
        assert!(synced.has_released(&all, began) && !synced.has_released(&half, began));
        assert!(!synced.has_released(&all, began + Duration::from_secs(2)));
    }
}
