//! Makes a node that is [stuck](grapevine_base::runtime::health) count as down, although it still gossips.
//!
//! It rejects all calls, which callers notice at once, and says so in gossip, which moves its streams and its rules to other
//! nodes. Its own view stays true, so it can still notify receivers if no other node can.

use std::sync::{Arc, Weak};

use grapevine_base::runtime::health::Health;
use grapevine_gossip::membership::{Peer, View};
use grapevine_gossip::ring::NodeId;

use crate::{Cluster, lock};

/// Gossips each change of this node's health, until the cluster is dropped.
pub(crate) async fn publish(cluster: Weak<Cluster>, health: Arc<Health>) {
    for is_stuck in [true, false].into_iter().cycle() {
        match is_stuck {
            true => _ = health.stuck().await,
            false => health.recovered().await,
        }

        let Some(membership) = cluster.upgrade().map(|cluster| lock(&cluster.running).membership.clone())
        else {
            return;
        };
        if let Some(membership) = membership.filter(|_| !injected::is("keeps-rules-while-stuck")) {
            membership.set_stuck(is_stuck).await;
        }
    }
}

/// The view in which the other nodes that are stuck are down. One that has stopped since is only down.
pub(crate) fn exclude(view: Arc<View>, me: &NodeId) -> Arc<View> {
    if view.peers().values().all(|peer| !peer.profile.is_stuck) {
        return view;
    }

    let mut peers: Vec<Peer> = view.peers().values().chain(view.clones()).cloned().collect();
    for peer in peers.iter_mut().filter(|peer| peer.profile.is_stuck) {
        // This node knows its own health sooner than its gossip does.
        peer.profile.is_stuck = peer.live && peer.id != *me;
        peer.live = peer.id == *me;
    }
    Arc::new(View::with_clones(peers))
}
