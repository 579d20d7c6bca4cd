//! Keeps this node from working with a member that is more than one release behind.
//!
//! Such a member counts as down, and calls in both directions fail. Gossip with it continues, so it stays in the ring and queries
//! warn about it until it is upgraded or stopped. A node that finds it alive while starting stops instead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use grapevine_gossip::membership::{Peer, State, View};

use crate::rpc::capabilities::{PREVIOUS_RELEASE, is_too_old};
use crate::{Cluster, lock};

/// How long a node counts as starting. Gossip finds the live nodes in a few seconds.
const START_TIME: Duration = Duration::from_secs(15);

/// Why a member is excluded, if it is.
pub(crate) fn exclusion(peer: &Peer) -> Option<String> {
    let (name, version, (major, minor)) = (&peer.id, &peer.profile.build, PREVIOUS_RELEASE);

    is_too_old(version).then(|| {
        format!(
            "node `{name}` runs version {version}, which is more than one release behind; upgrade it to {major}.{minor}, one \
             release at a time"
        )
    })
}

impl Cluster {
    /// Excludes the members that are too old, and returns the view in which they are down.
    pub(crate) fn exclude_old_nodes(&self, view: Arc<View>) -> Arc<View> {
        let others = view.peers().values().filter(|peer| peer.id != *self.me());
        let old = Vec::from_iter(others.filter_map(|peer| Some((peer, exclusion(peer)?))));

        self.peers
            .exclude(old.iter().map(|(peer, why)| (peer.id.clone(), (peer.address, why.clone()))).collect());
        if old.is_empty() {
            return view;
        }

        for (peer, why) in old.iter().filter(|(peer, _)| peer.live && peer.profile.state != State::Left) {
            self.report_old_node(&view, peer, why);
        }

        let names = BTreeSet::from_iter(old.iter().map(|(peer, _)| &peer.id));
        let peers = view.peers().values().chain(view.clones());
        let peers = peers.map(|peer| Peer { live: peer.live && !names.contains(&peer.id), ..peer.clone() });
        Arc::new(View::with_clones(peers.collect()))
    }

    fn report_old_node(&self, view: &View, peer: &Peer, why: &str) {
        let mut running = lock(&self.running);
        if running.old_nodes.insert(peer.id.clone(), peer.incarnation) == Some(peer.incarnation) {
            return;
        }

        let is_in_ring = view.ring().member(self.me()).is_some();
        if is_in_ring && running.since.is_some_and(|since| since.elapsed() >= START_TIME) {
            tracing::error!("{why}; treating it as unreachable until then");
        } else {
            let reason = format!(
                "cannot start version {} in this cluster: {why}. Until then, run the previous version on this node",
                self.settings.profile.build
            );
            self.stop_reason.send_replace(Some(reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use bytes::Bytes;
    use grapevine_base::runtime::env::Env;
    use grapevine_gossip::rpc::{CallError, RefusalCode};
    use tokio::time::{Instant, sleep, timeout};

    use super::{Arc, Cluster, Duration, PREVIOUS_RELEASE, START_TIME, lock};
    use crate::rpc::methods::IDENTIFY;
    use crate::tests::{NodeSetup, placed, sees};

    const CURRENT: &str = env!("CARGO_PKG_VERSION");
    const TOO_OLD: &str = "0.6.0";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn start(setup: &NodeSetup, version: &'static str) -> Arc<Cluster> {
        let env = Env { version, ..Env::system(setup.dir.path().to_owned()) };
        let node = setup.open_in(&env).await.unwrap().unwrap();

        node.start();
        node
    }

    /// The first node of a cluster, which no longer counts as starting, and the token with which others join it.
    async fn founder(setup: &NodeSetup, version: &'static str) -> (Arc<Cluster>, String) {
        let node = start(setup, version).await;
        let token = setup.token(node.address());

        sees(&node, "itself placed", |view| placed(view, 1)).await;
        lock(&node.running).since = Some(Instant::now() - START_TIME);
        (node, token)
    }

    async fn call(from: &Cluster, to: SocketAddr) -> Result<Bytes, CallError> {
        from.peers().call(to, IDENTIFY, Bytes::new(), Instant::now() + TIMEOUT).await
    }

    async fn until_found_alive(node: &Cluster, old: &Cluster) {
        let found = async {
            while !lock(&node.running).old_nodes.contains_key(old.me()) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, found).await.expect("gossip finds the old node alive");
    }

    fn keeps_running(node: &Cluster) -> bool {
        node.stop_reason.borrow().is_none()
    }

    #[tokio::test]
    async fn a_starting_node_stops_if_a_live_member_is_too_old() {
        let old_setup = NodeSetup::founder();
        let (old, token) = founder(&old_setup, TOO_OLD).await;
        let setup = NodeSetup::joining(&token);
        let node = start(&setup, CURRENT).await;

        let reason = timeout(TIMEOUT, node.must_stop()).await.unwrap();
        assert!(reason.contains(&format!("node `{}` runs version 0.6.0", old.me())), "{reason}");
    }

    #[tokio::test]
    async fn a_running_node_excludes_an_old_member_until_it_is_upgraded() {
        let setup = NodeSetup::founder();
        let (node, token) = founder(&setup, CURRENT).await;
        let old_setup = NodeSetup::joining(&token);
        let old = start(&old_setup, TOO_OLD).await;

        until_found_alive(&node, &old).await;
        let view = sees(&node, "both in the ring", |view| view.ring().members().len() == 2).await;
        assert!(!view.peer(old.me()).unwrap().live && keeps_running(&node));

        let outgoing = call(&node, old.address()).await.unwrap_err();
        assert!(
            matches!(&outgoing, CallError::Unreachable { reason, .. } if reason.contains(TOO_OLD)),
            "{outgoing}"
        );

        let incoming = call(&old, node.address()).await.unwrap_err();
        assert!(
            matches!(&incoming, CallError::Refused { refusal, .. } if refusal.code == RefusalCode::Unavailable),
            "{incoming}"
        );
        assert!(incoming.to_string().contains("more than one release behind"), "{incoming}");

        old.stop().await;
        let upgraded = start(&old_setup, CURRENT).await;
        sees(&node, "both alive", |view| placed(view, 2)).await;
        call(&node, upgraded.address()).await.unwrap();
        call(&upgraded, node.address()).await.unwrap();
    }

    #[tokio::test]
    async fn an_old_member_that_is_down_does_not_block_a_start() {
        let first_setup = NodeSetup::founder();
        let (first, token) = founder(&first_setup, CURRENT).await;
        let (old_setup, setup) = (NodeSetup::joining(&token), NodeSetup::joining(&token));
        let old = start(&old_setup, TOO_OLD).await;

        until_found_alive(&first, &old).await;
        old.stop().await;
        let mut gossip = lock(&first.running).membership.as_ref().unwrap().watch();
        let is_down = gossip.wait_for(|view| view.peer(old.me()).is_some_and(|peer| !peer.live));
        drop(timeout(TIMEOUT, is_down).await.unwrap().unwrap());

        let node = start(&setup, CURRENT).await;
        let view = sees(&node, "both others", |view| {
            view.peers().len() == 3 && view.ring().member(node.me()).is_some()
        })
        .await;
        assert_eq!(view.peer(old.me()).unwrap().profile.build, TOO_OLD);
        assert!(keeps_running(&node));
    }

    #[tokio::test]
    async fn a_node_starts_beside_the_previous_and_a_later_release() {
        let previous = format!("{}.{}.0", PREVIOUS_RELEASE.0, PREVIOUS_RELEASE.1).leak();
        let first_setup = NodeSetup::founder();
        let (first, token) = founder(&first_setup, previous).await;
        let setups = [NodeSetup::joining(&token), NodeSetup::joining(&token)];
        let (later, node) = (start(&setups[0], "99.0.0").await, start(&setups[1], CURRENT).await);

        sees(&node, "all alive", |view| placed(view, 3)).await;
        for other in [&first, &later] {
            call(&node, other.address()).await.unwrap();
            call(other, node.address()).await.unwrap();
        }
        assert!(keeps_running(&node));
    }
}
