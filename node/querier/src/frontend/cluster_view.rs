//! The querier's view of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_cluster::Cluster;
use grapevine_cluster::failures::liveness::Liveness;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::View;
use grapevine_gossip::ring::NodeId;
use tokio::sync::watch;

/// What a query needs to know about the cluster.
pub trait ClusterView: Send + Sync + std::fmt::Debug {
    /// This node's name.
    fn me(&self) -> NodeId;
    /// The current membership view.
    fn view(&self) -> Arc<View>;
    /// Subscribes to changes of the membership view.
    fn changes(&self) -> watch::Receiver<Arc<View>>;
    /// The number of replicas of each token range.
    fn replication_factor(&self) -> usize;
    /// The RPC client for calling other nodes.
    fn peers(&self) -> Peers;
    /// Whether the cluster has other nodes, none of which has been seen yet.
    fn is_cut_off(&self) -> bool;
    /// The warning for a query with this view, if at least half of the cluster has dropped out of the ring.
    fn minority_warning(&self, _view: &View, _unheard: &[NodeId]) -> Option<String> {
        None
    }
    /// The members that have dropped out of the ring without leaving it.
    fn dropped(&self, _view: &View, _unheard: &[NodeId]) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
    /// The nodes that were members before this node started and have not been seen since.
    fn unheard(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Whether a node has promised this one that it is stopped cleanly. The other nodes may not confirm that.
    fn holds_stop_promise(&self, _: &NodeId) -> bool {
        false
    }
    /// The liveness of the other nodes. With `None`, calls wait until their deadline.
    fn liveness(&self) -> Option<Arc<Liveness>> {
        None
    }
}

impl ClusterView for Cluster {
    fn me(&self) -> NodeId {
        Cluster::me(self).clone()
    }

    fn view(&self) -> Arc<View> {
        Cluster::view(self)
    }

    fn changes(&self) -> watch::Receiver<Arc<View>> {
        self.watch()
    }

    fn replication_factor(&self) -> usize {
        Cluster::replication_factor(self)
    }

    fn peers(&self) -> Peers {
        Cluster::peers(self).clone()
    }

    fn is_cut_off(&self) -> bool {
        Cluster::is_cut_off(self) && !self.has_taken_over()
    }

    fn minority_warning(&self, view: &View, unheard: &[NodeId]) -> Option<String> {
        Cluster::minority_warning(self, view, unheard)
    }

    fn dropped(&self, view: &View, unheard: &[NodeId]) -> BTreeSet<NodeId> {
        Cluster::dropped(self, view, unheard)
    }

    fn unheard(&self) -> Vec<NodeId> {
        Cluster::unheard(self)
    }

    fn holds_stop_promise(&self, node: &NodeId) -> bool {
        self.stopped().held(&Cluster::view(self)).contains_key(node)
    }

    fn liveness(&self) -> Option<Arc<Liveness>> {
        Some(Cluster::liveness(self).clone())
    }
}
