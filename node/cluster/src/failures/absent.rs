//! Keeps the nodes that have not booted yet in the ring.
//!
//! Gossip state does not survive a power cut, so the first nodes to boot would copy the data of the late ones. They
//! add those nodes to their views as dead instead, from a file. Pack sync needs equal rings, so an absent node keeps its
//! place only while every live node gives it the same one. That also corrects a node whose file is outdated.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::time::sleep;
use xxhash_rust::xxh3::Xxh3;

use crate::rpc::methods::RING_MEMBERS;
use crate::rpc::typed::{Rpc, live_others, stopping};
use crate::{Cluster, lock};

const MEMBERS: Rpc<(), BTreeSet<u64>> = Rpc::new(RING_MEMBERS);
/// How long gossip has to report the running nodes. Pack sync waits longer for them.
const GOSSIP_WAIT: Duration = Duration::from_secs(6);
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The view of gossip, and the former members that it lacks. This state machine does no I/O.
#[derive(Debug, Default)]
pub(crate) struct AbsentNodes {
    gossip: Arc<View>,
    nodes: Vec<Peer>,
    are_in_view: bool,
}

impl AbsentNodes {
    pub(crate) fn new(nodes: Vec<Peer>) -> Self {
        AbsentNodes { nodes, ..AbsentNodes::default() }
    }

    pub(crate) fn on_gossip(&mut self, view: Arc<View>) {
        self.nodes.retain(|node| view.peer(&node.id).is_none());
        self.gossip = view;
    }

    pub(crate) fn dismiss(&mut self, name: &NodeId) {
        self.nodes.retain(|node| node.id != *name);
    }

    /// Keeps the nodes that are also among the [`Self::digests`] of a live node.
    fn on_digests(&mut self, theirs: &BTreeSet<u64>) {
        self.nodes.retain(|node| theirs.contains(&digest(node)));
    }

    /// The active nodes, whether present or absent.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Peer> {
        self.gossip.peers().values().chain(&self.nodes).filter(|peer| peer.profile.state == State::Active)
    }

    fn digests(&self) -> BTreeSet<u64> {
        self.members().map(digest).collect()
    }

    /// The view for all other components.
    pub(crate) fn view(&self) -> Arc<View> {
        if self.nodes.is_empty() || !self.are_in_view {
            return self.gossip.clone();
        }

        let present = || self.gossip.peers().values().chain(self.gossip.clones());
        // Every call to port 0 fails, so the node that has the address now cannot respond for the absent one.
        let absent = self.nodes.iter().map(|node| match present().any(|peer| peer.address == node.address) {
            true => Peer { address: SocketAddr::new(node.address.ip(), 0), ..node.clone() },
            false => node.clone(),
        });

        Arc::new(View::with_clones(present().cloned().chain(absent).collect()))
    }
}

/// Identifies a node's place in the ring.
fn digest(node: &Peer) -> u64 {
    let mut hash = Xxh3::new();

    hash.update(format!("{} {} {} ", node.id, node.profile.zone, node.profile.weight).as_bytes());
    node.profile.tokens.iter().for_each(|token| hash.update(&token.0.to_le_bytes()));
    hash.digest()
}

/// Runs until all absent nodes have returned or have lost their places.
pub(crate) async fn keep_in_ring(cluster: Weak<Cluster>) {
    sleep(GOSSIP_WAIT).await;

    while let Some(cluster) = cluster.upgrade().filter(|cluster| !lock(&cluster.absent).nodes.is_empty()) {
        compare(&cluster).await;
        drop(cluster);
        sleep(COMPARE_INTERVAL).await;
    }
}

async fn compare(cluster: &Cluster) {
    let view = cluster.view();
    let responses =
        MEMBERS.call_each(cluster.peers(), live_others(&view, cluster.me()), &(), CALL_TIMEOUT).await;
    let expected = cluster.unheard();

    cluster.update_view(|absent| {
        absent.are_in_view = true;
        absent.nodes.retain(|node| expected.contains(&node.id));

        for theirs in responses.into_iter().filter_map(|(_, response)| response.ok()) {
            absent.on_digests(&theirs);
        }
    });
    if let Err(error) = cluster.save_ring().await {
        tracing::info!(%error, "failed to save the ring; retrying at its next change");
    }
}

/// Handles the method `RING_MEMBERS`.
pub(crate) struct MembersHandler(pub(crate) Weak<Cluster>);

impl Handler for MembersHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        MEMBERS.serve(request, reply, move |()| async move {
            self.0.upgrade().map(|cluster| lock(&cluster.absent).digests()).ok_or_else(stopping)
        })
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::Profile;
    use grapevine_gossip::ring::Token;

    use super::*;

    fn peer(name: &str, number: u16) -> Peer {
        Peer {
            id: name.parse().unwrap(),
            incarnation: 0,
            address: SocketAddr::from(([127, 0, 0, 1], number)),
            profile: Profile {
                state: State::Active,
                tokens: vec![Token(number.into())],
                ..Profile::default()
            },
            live: false,
        }
    }

    fn ports(absent: AbsentNodes) -> Vec<u16> {
        AbsentNodes { are_in_view: true, ..absent }
            .view()
            .peers()
            .values()
            .map(|peer| peer.address.port())
            .collect()
    }

    #[test]
    fn a_node_loses_its_place_if_a_live_node_gives_it_none_or_another() {
        let mut own = AbsentNodes::new(vec![peer("a", 1), peer("b", 2), peer("c", 3)]);

        own.on_digests(&AbsentNodes::new(vec![peer("a", 1), peer("b", 4)]).digests());

        assert_eq!(ports(own), [1]);
    }

    #[test]
    fn gossip_overrides_the_name_and_the_address_of_an_absent_node() {
        let mut own = AbsentNodes::new(vec![peer("a", 9), peer("b", 2)]);

        own.on_gossip(Arc::new(View::new([peer("a", 2)])));

        assert_eq!(ports(own), [2, 0]);
    }
}
