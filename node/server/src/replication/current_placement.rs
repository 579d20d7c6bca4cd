//! Holds the current stream placement, and updates it when the membership view changes.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use grapevine_querier::gaps::{Gap, Scope};
use grapevine_querier::shard_assignment::ShardAssigner;
use tokio::sync::watch;
use tokio::time::Instant;

use super::pack_sync::synced_ranges::SyncedRanges;
use super::placement::Placement;
use crate::metadata::nodes::WaitingCopies;
use crate::metadata::nodes::gaps::{Evidence, gaps};
use crate::metadata::nodes::holding::Holding;
use crate::metadata::nodes::members::Members;

/// How long after its start a node waits to see the nodes that it knew before. Then it continues with those
/// that it has seen.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(10);

/// The placement for the latest membership view, recomputed when the view changes.
#[derive(Debug)]
pub struct Placements {
    cluster: Arc<Cluster>,
    /// When this node started.
    pub(crate) since: Instant,
    latest: Mutex<Arc<Placement>>,
    /// The progress of pack sync for it.
    pub(crate) synced: Mutex<SyncedRanges>,
    pub(crate) holding: Mutex<Holding>,
    /// Whether a node that does not know a previous store has fetched packs from there through this one.
    pub(crate) has_served_previous_store: AtomicBool,
    /// The records of the members.
    pub(crate) members: watch::Sender<Arc<Members>>,
}

impl Placements {
    /// Follows the membership view of this cluster.
    pub fn new(cluster: Arc<Cluster>) -> Self {
        let latest = Placement::new(cluster.me().clone(), cluster.replication_factor(), cluster.view());
        Placements {
            synced: Mutex::new(SyncedRanges::new(cluster.stored_ranges_at_start().clone())),
            cluster,
            members: watch::Sender::default(),
            holding: Mutex::default(),
            has_served_previous_store: AtomicBool::new(false),
            since: Instant::now(),
            latest: Mutex::new(Arc::new(latest)),
        }
    }

    /// Whether all previously known nodes have been seen since the start, or the wait for them has ended.
    pub(crate) fn knows_others(&self) -> bool {
        self.since.elapsed() >= PEERS_WAIT_MAX || self.cluster.has_heard_of_all()
    }

    /// Whether this node has received the delete requests that it missed while it was down, or has nobody to ask.
    pub(crate) fn knows_delete_requests(&self) -> bool {
        let is_alone = self.since.elapsed() >= PEERS_WAIT_MAX && self.now().live_peers().next().is_none();
        is_alone || lock(&self.synced).has_metadata
    }

    /// Whether this node is active and has completed pack sync with every live node.
    pub(crate) fn is_up_to_date(&self) -> bool {
        let placement = self.now();
        let synced = lock(&self.synced);
        placement.is_active(placement.me())
            && !self.cluster.is_resuming()
            && placement.live_peers().all(|peer| synced.from(peer))
    }

    /// Whether pack sync is complete for all token ranges that this node keeps.
    pub(crate) fn is_synced(&self, placement: &Placement) -> bool {
        lock(&self.synced).covers(placement.kept())
    }

    /// Whether this many nodes are at least half of the cluster. Nodes that have not been seen since the
    /// start count toward its size; nodes that stopped cleanly do not.
    pub(crate) fn are_half(&self, members: usize) -> bool {
        let view = self.cluster.view();
        let stopped = self.cluster.stopped().held(&view).into_keys().filter(|node| view.peer(node).is_some());
        members * 2 + stopped.count() >= self.cluster.size()
    }

    /// Whether fewer than half of the nodes are live.
    pub(crate) fn is_minority(&self) -> bool {
        let placement = self.now();
        let members = placement.view().peers().values().filter(|peer| peer.profile.state != State::Left);

        !self.are_half(members.filter(|peer| placement.is_live(&peer.id)).count())
    }

    /// Whether each replica set has its own packs. That saves space only on the nodes' own disks.
    pub(crate) fn divides_packs(&self, placement: &Placement) -> bool {
        self.cluster.has_own_store() && placement.has_several_replica_sets()
    }

    /// The copies that this node should have, but has no room for.
    pub(crate) fn waiting(&self) -> WaitingCopies {
        lock(&self.holding).waiting()
    }

    /// Whether nodes from before the start are missing, so that the ring will change again when they boot.
    pub(crate) fn awaits_nodes(&self) -> bool {
        !self.cluster.unheard().is_empty()
    }

    /// Those nodes, once the wait for them at the start has ended.
    pub(crate) fn late_nodes(&self) -> Vec<NodeId> {
        if self.knows_others() { self.cluster.unheard() } else { Vec::new() }
    }

    /// Whether this node is joining, and has yet to learn from the other nodes which members are absent.
    pub(crate) fn awaits_records(&self) -> bool {
        let placement = self.now();
        let members = self.members();
        let is_unknown = |peer: &Peer| !members.records.contains_key(&peer.id);

        !placement.is_active(placement.me()) && placement.live_peers().any(is_unknown)
    }

    /// Whether all replicas of some token range may be down, so that queries warn with `ranges_unavailable`.
    pub(crate) fn has_unavailable_ranges(&self) -> bool {
        let expected = self.cluster.unheard();
        let view = self.cluster.view();
        let replicas =
            ShardAssigner::new(self.cluster.me().clone(), &view, self.cluster.replication_factor());
        let unheard = expected.iter().filter(|name| view.peer(name).is_none()).count();

        unheard + replicas.unreachable().count() > 0 && !replicas.has_replica_of_each_range(unheard)
    }

    /// The lines in a scope that the cluster or one of its nodes may lack.
    pub(crate) fn gaps(&self, scope: &Scope<'_>) -> Vec<Gap> {
        let expected = self.cluster.unheard();
        let placement = self.now();
        let synced = lock(&self.synced).kept.clone();

        let evidence = Evidence {
            me: placement.me(),
            members: &self.members(),
            has_own_store: self.cluster.has_own_store(),
            kept: placement.kept().clone(),
            synced: synced.unwrap_or_else(|| TokenRangeSet::of([])),
            waiting: self.waiting(),
            forgotten: self.cluster.dropped(placement.view(), &expected),
            awaits_records: self.awaits_records(),
        };
        gaps(&evidence, scope)
    }

    pub(crate) fn members(&self) -> Arc<Members> {
        self.members.borrow().clone()
    }

    /// The current placement.
    pub fn now(&self) -> Arc<Placement> {
        let view = self.cluster.view();
        let mut latest = lock(&self.latest);
        if !Arc::ptr_eq(latest.view(), &view) {
            let (me, replicas) = (self.cluster.me().clone(), self.cluster.replication_factor());
            *latest = Arc::new(Placement::new(me, replicas, view));
        }
        latest.clone()
    }
}
