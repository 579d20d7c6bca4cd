//! Remembers the nodes that dropped out of the ring without leaving it.
//!
//! Gossip forgets a node that is down for `cluster.forget_after`, and the cluster then looks healthy although it has lost a
//! host. The names are kept until the node returns or an operator dismisses it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{CallError, Handler, Refusal, RefusalCode, Reply, Request, Served};
use tokio::time::{Instant, timeout};

use super::{Cluster, message, methods};
use crate::exec::{Lane, lock};

/// How often the list is updated while the view does not change: nodes from before the start are forgotten by time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of names that are kept.
const NAMES_MAX: usize = 1000;

/// The nodes that belong to the cluster and those that were forgotten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster {
    /// The nodes that were in the view, or still expected, at the last update.
    pub(super) present: BTreeSet<NodeId>,
    pub(super) forgotten: BTreeSet<NodeId>,
}

impl Roster {
    /// Updates both sets and returns the nodes that were forgotten just now.
    fn update(&mut self, view: &View, expected: Vec<NodeId>) -> Vec<NodeId> {
        let staying = view.peers().values().filter(|peer| peer.profile.state != State::Left);
        // A node that never got tokens held no data.
        let owning = staying.filter(|peer| !peer.profile.tokens.is_empty());
        let present: BTreeSet<NodeId> = owning.map(|peer| peer.id.clone()).chain(expected).collect();
        self.forgotten.retain(|name| view.peer(name).is_none());
        let vanished = self.present.difference(&present).filter(|name| view.peer(name).is_none());
        let vanished: Vec<NodeId> =
            vanished.take(NAMES_MAX.saturating_sub(self.forgotten.len())).cloned().collect();
        self.forgotten.extend(vanished.iter().cloned());
        self.present = present;
        vanished
    }
}

/// Keeps the roster up to date until the cluster is dropped.
pub(super) async fn watch(cluster: Weak<Cluster>) {
    let Some(mut views) = cluster.upgrade().map(|cluster| cluster.watch()) else { return };
    while !matches!(timeout(CHECK_INTERVAL, views.changed()).await, Ok(Err(_))) {
        let Some(cluster) = cluster.upgrade() else { return };
        // In this order: a node that is no longer expected is in the view that follows.
        let (expected, view) = (cluster.unheard(), cluster.view());
        let before = cluster.forgotten();
        for node in lock(&cluster.roster).update(&view, expected) {
            tracing::warn!(%node, "a node was down for longer than `cluster.forget_after` and was removed from the ring");
        }
        if cluster.forgotten() != before
            && let Err(error) = cluster.store_forgotten().await
        {
            tracing::warn!(%error, "failed to store the names of forgotten nodes");
        }
    }
}

impl Cluster {
    /// The nodes that dropped out of the ring without leaving, and that no operator has dismissed.
    pub(crate) fn forgotten(&self) -> BTreeSet<NodeId> {
        lock(&self.roster).forgotten.clone()
    }

    /// Stops reporting a forgotten node, here and on all other nodes. Returns whether any node reported it.
    pub(crate) async fn dismiss(&self, name: &NodeId) -> anyhow::Result<bool> {
        let mut was_reported = self.dismiss_here(name).await?;
        let (view, body) = (self.view(), message::encode(&name.to_string())?);
        let others =
            view.peers().values().filter(|peer| peer.id != *self.me() && peer.profile.state != State::Left);
        let calls = others.map(|peer| async {
            let call =
                self.peers.call(peer.address, methods::FORGET, body.clone(), Instant::now() + CALL_TIMEOUT);
            (&peer.id, call.await)
        });
        for (node, response) in join_all(calls).await {
            was_reported |= match response {
                Ok(response) => message::decode::<bool>(&response)?,
                Err(CallError::Refused { refusal, .. }) if refusal.code == RefusalCode::UnknownMethod => {
                    false
                }
                Err(error) => anyhow::bail!("failed to notify node `{node}`: {error}"),
            };
        }
        Ok(was_reported)
    }

    async fn dismiss_here(&self, name: &NodeId) -> anyhow::Result<bool> {
        let was_reported = lock(&self.roster).forgotten.remove(name);
        self.store_forgotten().await?;
        Ok(was_reported)
    }

    async fn store_forgotten(&self) -> anyhow::Result<()> {
        let (home, names) = (Arc::clone(&self.home), self.forgotten());
        Ok(self.exec.run(Lane::Disk, move || lock(&home).keep_forgotten(names)).await?)
    }
}

/// Handles the method `FORGET`.
#[derive(Debug)]
pub(super) struct ForgetHandler(pub(super) Weak<Cluster>);

impl Handler for ForgetHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let failed = |error: String| Refusal::new(RefusalCode::Failed, error);
            let cluster = self.0.upgrade().ok_or_else(|| failed("the node is stopping".to_owned()))?;
            let name: String = message::decode(&request.body)?;
            let name = NodeId::new(&name).map_err(|error| failed(error.to_string()))?;
            let was_reported =
                cluster.dismiss_here(&name).await.map_err(|error| failed(format!("{error:#}")))?;
            Ok(reply.send(message::encode(&was_reported)?).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::{Peer, Profile, State, View};
    use grapevine_gossip::ring::{NodeId, Token};

    use super::Roster;

    fn view(nodes: &[(&str, State)]) -> View {
        View::new(nodes.iter().zip(1..).map(|((name, state), number)| Peer {
            id: name.parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], number).into(),
            profile: Profile { state: *state, tokens: vec![Token(number.into())], ..Profile::default() },
            live: true,
        }))
    }

    fn names(names: &[&str]) -> Vec<NodeId> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn a_node_that_vanishes_is_forgotten_until_it_returns_and_one_that_leaves_is_not() {
        let (mut roster, active) = (Roster::default(), State::Active);
        assert_eq!(roster.update(&view(&[("a", active), ("b", active), ("c", active)]), Vec::new()), []);
        assert_eq!(roster.update(&view(&[("a", active), ("c", State::Left)]), Vec::new()), names(&["b"]));
        assert_eq!(roster.update(&view(&[("a", active)]), Vec::new()), []);
        assert_eq!(Vec::from_iter(roster.forgotten.clone()), names(&["b"]));
        roster.update(&view(&[("a", active), ("b", active)]), Vec::new());
        assert!(roster.forgotten.is_empty());
    }

    #[test]
    fn a_node_from_before_the_start_is_forgotten_once_it_is_no_longer_expected() {
        let (mut roster, alone) = (Roster::default(), view(&[("a", State::Active)]));
        assert_eq!(roster.update(&alone, names(&["b"])), []);
        assert_eq!(roster.update(&alone, Vec::new()), names(&["b"]));
    }
}
