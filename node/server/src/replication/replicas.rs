//! The state that all replication components share: the current placement, and which pushes each replica is
//! known to hold.

use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_storage::push_id::PushId;

use super::anti_entropy::confirmed::{Confirmed, run_of};
use super::anti_entropy::outbox::Outbox;
use super::current_placement::Placements;
use super::placement::Placement;
use super::read_repair::handoff::Handoffs;

/// The shared state about replicas.
#[derive(Debug)]
pub(crate) struct ReplicaState {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) placements: Arc<Placements>,
    /// The placement for which `confirmed` and `caught_up` are valid.
    noted: Mutex<Option<Arc<Placement>>>,
    pub(crate) confirmed: Mutex<Confirmed>,
    /// Which pushes this node has. Under its own name: those of which it has all its fragments. Under another
    /// node's name: those of which it has all that that node has.
    pub(crate) caught_up: Mutex<Confirmed>,
    pub(crate) handoffs: Handoffs,
    pub(crate) outbox: Mutex<Outbox>,
}

impl ReplicaState {
    /// Starts without confirmations.
    pub(crate) fn new(cluster: Arc<Cluster>, placements: Arc<Placements>) -> Self {
        ReplicaState {
            cluster,
            placements,
            noted: Mutex::default(),
            confirmed: Mutex::default(),
            caught_up: Mutex::default(),
            handoffs: Handoffs::default(),
            outbox: Mutex::default(),
        }
    }

    /// The current stream placement.
    pub(crate) fn placement(&self) -> Arc<Placement> {
        let placement = self.placements.now();
        let mut noted = lock(&self.noted);
        // This is called for every push, so each view is processed only once.
        if !noted.as_ref().is_some_and(|noted| Arc::ptr_eq(noted, &placement)) {
            for confirmed in [&self.confirmed, &self.caught_up] {
                lock(confirmed).on_view(placement.ring().hash(), placement.view());
            }
            *noted = Some(placement.clone());
        }
        placement
    }

    /// Records that a node has stored all its fragments, under this ring, of a push that this node
    /// coordinated, and queues that for the other nodes to which the push was sent.
    pub(crate) fn on_held<'a>(
        &self,
        ring: RingHash,
        member: &NodeId,
        push: PushId,
        sent_to: impl Iterator<Item = &'a NodeId>,
    ) {
        lock(&self.confirmed).add(ring, member, [run_of(push)]);
        let mut outbox = lock(&self.outbox);
        for recipient in sent_to.filter(|node| *node != member && *node != self.cluster.me()) {
            outbox.add(ring, recipient, member, push);
        }
    }
}
