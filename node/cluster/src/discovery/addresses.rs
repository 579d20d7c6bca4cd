//! Corrects the membership view for nodes that change their addresses. It does no I/O.
//!
//! Gossip considers a stopped node alive for some seconds, and remembers its address for minutes. If another node gets
//! that address, it would respond for both: one copy of a push would count twice, and a query would miss the stopped
//! node's entries without a warning. The stopped node is therefore marked as *displaced*: it is dead, and has port 0, to
//! which every call fails immediately.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::ring::NodeId;

/// Whether another node has taken over this node's address.
pub(crate) fn is_displaced(peer: &Peer) -> bool {
    peer.address.port() == 0
}

/// Whether `peer` may run at the last known address of `other`.
pub(crate) fn has_address_of(peer: &Peer, other: &Peer) -> bool {
    peer.address == other.address || is_displaced(other) && peer.address.ip() == other.address.ip()
}

#[derive(Debug, Default)]
pub(super) struct ViewCorrector {
    /// For each superseded incarnation that gossip considers alive: its packet count when it was superseded.
    superseded: BTreeMap<SocketAddr, u64>,
}

impl ViewCorrector {
    /// Marks the displaced nodes, and removes the clones that are only nodes that moved. `connection` returns the name of
    /// the node that is connected at an address, and the number of packets received from it.
    pub(super) fn correct(
        &mut self,
        view: Arc<View>,
        me: &NodeId,
        connection: impl Fn(SocketAddr) -> Option<(NodeId, u64)>,
    ) -> Arc<View> {
        // Without a connection, the most likely node keeps the address. A call to it then reveals the truth.
        let mut ranked: Vec<&Peer> = view.peers().values().collect();
        ranked.sort_by_key(|peer| (peer.id == *me, peer.live, peer.profile.state != State::Left));
        let likely: BTreeMap<SocketAddr, &NodeId> =
            ranked.iter().map(|peer| (peer.address, &peer.id)).collect();
        let keeps_address = |peer: &Peer| match connection(peer.address) {
            Some((name, _)) if likely[&peer.address] != me => name == peer.id,
            _ => *likely[&peer.address] == peer.id,
        };
        let (placed, displaced): (Vec<&Peer>, Vec<&Peer>) =
            ranked.into_iter().partition(|peer| keeps_address(peer));
        let clones = self.running_clones(&view, &connection);
        if displaced.is_empty() && clones == view.clones() {
            return view;
        }
        let displace = |peer: &Peer| Peer {
            address: SocketAddr::new(peer.address.ip(), 0),
            live: false,
            ..peer.clone()
        };
        let peers = placed.into_iter().cloned().chain(displaced.into_iter().map(displace));
        Arc::new(View::with_clones(peers.chain(clones).collect()))
    }

    /// The incarnations that have sent packets since they were superseded.
    fn running_clones(
        &mut self,
        view: &View,
        connection: impl Fn(SocketAddr) -> Option<(NodeId, u64)>,
    ) -> Vec<Peer> {
        let before = std::mem::take(&mut self.superseded);
        let mut clones = view.clones().to_vec();
        clones.retain(|clone| {
            connection(clone.address).filter(|(name, _)| *name == clone.id).is_some_and(|(_, packets)| {
                let first = before.get(&clone.address).copied().unwrap_or(packets);
                self.superseded.insert(clone.address, first);
                packets != first
            })
        });
        clones
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::Profile;

    use super::{Arc, NodeId, Peer, View, ViewCorrector, is_displaced};

    fn id(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    fn peer(name: &str, host: u8, live: bool) -> Peer {
        Peer {
            id: id(name),
            incarnation: 1,
            address: ([10, 0, 0, host], 1).into(),
            profile: Profile::default(),
            live,
        }
    }

    /// The displaced nodes, as seen by the node `me` on host 1.
    fn displaced(others: &[Peer], connected: Option<&str>) -> Vec<String> {
        let view = Arc::new(View::new([others, &[peer("me", 1, true)]].concat()));
        let view = ViewCorrector::default().correct(view, &id("me"), |_| connected.map(|name| (id(name), 0)));
        let displaced = view.peers().values().filter(|peer| is_displaced(peer) && !peer.live);
        displaced.map(|peer| peer.id.to_string()).collect()
    }

    #[test]
    fn an_address_belongs_to_one_node() {
        let both = [peer("a", 2, true), peer("b", 2, false)];
        assert_eq!(displaced(&both, None), ["b"]);
        assert_eq!(displaced(&both, Some("b")), ["a"]);
        assert_eq!(displaced(&both, Some("unknown")), ["a", "b"]);
        assert_eq!(displaced(&both[..1], Some("a")), [""; 0]);
        assert_eq!(displaced(&[peer("z", 1, true)], None), ["z"]);
    }

    #[test]
    fn an_earlier_incarnation_is_a_clone_only_if_it_still_sends_packets() {
        let (old, new) = (peer("a", 2, true), Peer { incarnation: 2, ..peer("a", 3, true) });
        let view = Arc::new(View::with_clones(vec![old.clone(), new]));
        let mut corrector = ViewCorrector::default();
        let clones = [("a", 7), ("a", 7), ("a", 8), ("a", 8), ("b", 9)].map(|(name, packets)| {
            let connection = |address| (address == old.address).then(|| (id(name), packets));
            corrector.correct(view.clone(), &id("me"), connection).clones().len()
        });
        assert_eq!(clones, [0, 0, 1, 1, 0]);
    }
}
