//! The state that all replication components share: the current placement, and which pushes each replica is
//! known to hold.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_storage::push_id::{PushId, PushSet};

use super::anti_entropy::confirmed::{Confirmed, run_of};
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
    news: Mutex<PendingConfirmations>,
}

/// Confirmations for pushes of this origin that have not been broadcast yet.
#[derive(Debug, Default)]
pub(crate) struct PendingConfirmations {
    /// The hash of the ring for which the confirmations are valid.
    pub(crate) ring: u64,
    pub(crate) held: BTreeMap<NodeId, PushSet>,
}

impl PendingConfirmations {
    fn add(&mut self, ring: RingHash, member: &NodeId, push: PushId) {
        if self.ring != ring.0 {
            // Confirmations that were not broadcast are made up for by comparisons.
            *self = PendingConfirmations { ring: ring.0, held: BTreeMap::new() };
        }
        self.held.entry(member.clone()).or_default().insert(push);
    }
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
            news: Mutex::default(),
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
    /// coordinated.
    pub(crate) fn on_held(&self, ring: RingHash, member: &NodeId, push: PushId) {
        lock(&self.confirmed).add(ring, member, [run_of(push)]);
        lock(&self.news).add(ring, member, push);
    }

    /// Takes the confirmations that are to be broadcast.
    pub(crate) fn take_confirmations(&self) -> PendingConfirmations {
        std::mem::take(&mut *lock(&self.news))
    }
}
