//! Tracks the nodes that were in the cluster before this node started and have not been seen since.
//!
//! Gossip state does not survive a restart. If all nodes on one side of a network partition restart, gossip
//! on that side no longer knows the other side. Those nodes may hold the only copy of some entries, so
//! queries must warn about them.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::View;
use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

/// The former members that have not been seen yet.
#[derive(Debug)]
pub(crate) struct Unheard {
    since: Instant,
    /// How long to expect them. All nodes forget a node that is down for longer.
    wait_max: Duration,
    members: Mutex<BTreeSet<NodeId>>,
}

impl Unheard {
    /// Starts with the nodes that were members when this node last ran.
    pub(crate) fn new(members: impl IntoIterator<Item = NodeId>, wait_max: Duration) -> Self {
        let members = Mutex::new(members.into_iter().collect());
        Unheard { since: Instant::now(), wait_max, members }
    }

    /// Removes the nodes that are in the view, whether dead or alive.
    pub(crate) fn on_view(&self, view: &View) {
        lock(&self.members).retain(|member| view.peer(member).is_none());
    }

    /// Stops expecting a node.
    pub(crate) fn dismiss(&self, member: &NodeId) {
        lock(&self.members).remove(member);
    }

    /// The nodes that have not been seen yet.
    pub(crate) fn names(&self) -> Vec<NodeId> {
        let is_over = self.since.elapsed() >= self.wait_max;
        if is_over { Vec::new() } else { lock(&self.members).iter().cloned().collect() }
    }
}
