//! Names the members that a node has lost, and decides whether they are so many that all its query results need a warning.
//!
//! After `cluster.forget_after`, the unreachable nodes drop out of the ring. They may still run behind a partition, and accept
//! pushes and delete requests there. A node cannot tell that from their failure, so only an operator can rule it out.

use std::collections::BTreeSet;

use grapevine_base::telemetry::error_text::CUT_OFF;
use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::ring::NodeId;

use crate::Cluster;

/// The maximum number of nodes that the warning names.
const NAMED_MAX: usize = 5;

/// Exactly half counts too, so that at most one side of a partition returns results without a warning.
fn is_minority(remaining: usize, dropped: usize) -> bool {
    let is_hidden = dropped == remaining && injected::is("hides-half");

    (dropped >= remaining && !is_hidden) || injected::is("warns-in-majority")
}

/// What queries and backups say about a node that has dropped out of the ring.
pub fn missing_node_warning(node: &NodeId) -> String {
    format!(
        "node `{node}` has been missing for longer than `cluster.forget_after`, and may have entries that no other node has. \
         Start it, or run `grapevine cluster forget {node}` if it is permanently lost"
    )
}

impl Cluster {
    /// The members that are down, and the nodes that have dropped out of the ring.
    pub fn absent(&self) -> BTreeSet<NodeId> {
        let (mut names, view) = (self.forgotten.roster(), self.view());

        let is_absent = |peer: &Peer| !peer.live && peer.profile.state != State::Left;
        names.retain(|name| name != self.me() && view.peer(name).is_none_or(is_absent));
        names
    }

    /// The members that are neither in a view nor still expected. [`Cluster::forgotten`] follows a few seconds later.
    pub fn dropped(&self, view: &View, unheard: &[NodeId]) -> BTreeSet<NodeId> {
        let mut names = self.forgotten.roster();

        names.retain(|name| name != self.me() && view.peer(name).is_none() && !unheard.contains(name));
        names
    }

    /// The warning for a query that uses `view`, if at least half of the nodes have dropped out.
    /// `unheard` must have been read before the view.
    pub fn minority_warning(&self, view: &View, unheard: &[NodeId]) -> Option<String> {
        let dropped = self.dropped(view, unheard);
        if dropped.is_empty() || injected::is("hides-minority") {
            return None;
        }

        let staying = view.peers().values().filter(|peer| peer.profile.state != State::Left);
        let remaining = BTreeSet::from_iter(staying.map(|peer| &peer.id).chain(unheard).chain([self.me()]));
        if !is_minority(remaining.len(), dropped.len()) {
            return None;
        }

        let mut names =
            Vec::from_iter(dropped.iter().take(NAMED_MAX).map(|name| format!("`{name}`"))).join(", ");
        if dropped.len() > NAMED_MAX {
            names.push_str(" and others (see `grapevine doctor`)");
        }
        Some(format!(
            "this node has been {CUT_OFF} {} of the cluster's {} nodes for longer than `cluster.forget_after`; if they are \
             running, results may be missing entries or include deleted ones. Reconnect them, or run \
             `grapevine cluster forget NAME` for each that is permanently lost: {names}",
            dropped.len(),
            dropped.len() + remaining.len()
        ))
    }

    /// Whether a node that has seen no other since its start serves all token ranges, as it would without the restart.
    pub fn has_taken_over(&self) -> bool {
        if !self.unheard().is_empty() || injected::is("survivor-never-takes-over") {
            return false;
        }

        match self.dropped(&self.view(), &[]).len() {
            // All other members have left, or an operator has dismissed them.
            0 => self.had_tokens() && self.had_member_list,
            dropped => dropped < self.replication_factor.max(2) || self.stored_ranges.is_all(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_minority;

    #[test]
    fn at_most_half_of_the_nodes_are_a_minority() {
        for (remaining, dropped) in [(1, 1), (1, 2), (2, 2), (2, 3), (4, 4)] {
            assert!(is_minority(remaining, dropped));
        }
        for (remaining, dropped) in [(1, 0), (2, 1), (3, 2), (5, 4)] {
            assert!(!is_minority(remaining, dropped));
        }
    }
}
