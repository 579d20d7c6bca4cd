//! Remembers the nodes that dropped out of the ring without leaving it.
//!
//! Gossip forgets a node that is down for `cluster.forget_after`, and the cluster then looks healthy although it has lost a
//! host. The names are kept until the node returns or an operator dismisses it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use tokio::sync::watch;
use tokio::time::timeout;

use super::unheard::Unheard;
use crate::node_state::NodeState;
use crate::rpc::methods;
use crate::rpc::typed::{Rpc, failed};

const FORGET: Rpc<String, bool> = Rpc::new(methods::FORGET);

/// How often the list is updated while the view is unchanged. Nodes known from before the start expire on a timer.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of names that are kept.
const NAMES_MAX: usize = 1000;

/// The nodes that belong to the cluster and those that were forgotten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Roster {
    /// The nodes that were in the view, or still expected, at the last update.
    present: BTreeSet<NodeId>,
    forgotten: BTreeSet<NodeId>,
    /// The nodes that were dismissed since the start. The records of the nodes name them for a little longer.
    dismissed: BTreeSet<NodeId>,
}

impl Roster {
    fn adopt(&mut self, names: Vec<NodeId>) {
        self.forgotten
            .extend(names.into_iter().filter(|name| !self.dismissed.contains(name)).take(NAMES_MAX));
    }

    /// Returns whether the node was among the forgotten ones.
    fn dismiss(&mut self, name: &NodeId) -> bool {
        if self.dismissed.len() < NAMES_MAX {
            self.dismissed.insert(name.clone());
        }
        self.forgotten.remove(name)
    }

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

/// The nodes that dropped out of the ring without leaving, and that no operator has dismissed.
#[derive(Debug)]
pub(crate) struct Forgotten {
    roster: Mutex<Roster>,
    home: Arc<Mutex<NodeState>>,
    exec: Exec,
}

impl Forgotten {
    pub(crate) fn new(home: Arc<Mutex<NodeState>>, exec: Exec) -> Self {
        let roster = {
            let home = lock(&home);
            Roster {
                present: home.others().clone(),
                forgotten: home.forgotten().clone(),
                ..Roster::default()
            }
        };
        Forgotten { roster: Mutex::new(roster), home, exec }
    }

    pub(crate) fn names(&self) -> BTreeSet<NodeId> {
        lock(&self.roster).forgotten.clone()
    }

    pub(crate) async fn adopt(&self, names: Vec<NodeId>) -> anyhow::Result<()> {
        lock(&self.roster).adopt(names);
        self.store().await
    }

    pub(crate) fn roster(&self) -> BTreeSet<NodeId> {
        let roster = lock(&self.roster);
        &roster.present | &roster.forgotten
    }

    /// Keeps the names up to date until the sender of `views` is dropped.
    pub(crate) async fn watch(self: Arc<Self>, mut views: watch::Receiver<Arc<View>>, unheard: Arc<Unheard>) {
        let mut is_stored = true;

        while !matches!(timeout(CHECK_INTERVAL, views.changed()).await, Ok(Err(_))) {
            // Read the expected nodes first: a node that is no longer expected then appears in the view.
            let (expected, view) = (unheard.names(), Arc::clone(&views.borrow()));
            let before = self.names();
            for node in lock(&self.roster).update(&view, expected) {
                tracing::warn!(%node, "a node was down for longer than `cluster.forget_after` and was removed from the ring");
            }

            if self.names() != before || !is_stored {
                let stored = self.store().await;
                if is_stored && let Err(error) = &stored {
                    tracing::warn!(%error, "failed to store the names of forgotten nodes; retrying");
                }
                is_stored = stored.is_ok();
            }
        }
    }

    /// Stops reporting a node, here and on all other nodes. Returns whether any node reported it.
    pub(crate) async fn dismiss(
        &self,
        name: &NodeId,
        peers: &Peers,
        view: &View,
        me: &NodeId,
    ) -> anyhow::Result<bool> {
        let mut was_reported = self.dismiss_here(name).await?;

        let others = view.peers().values().filter(|peer| peer.id != *me && peer.profile.state != State::Left);
        for (node, response) in
            FORGET.call_each(peers, others.collect(), &name.to_string(), CALL_TIMEOUT).await
        {
            match response {
                Ok(response) => was_reported |= response,
                Err(error) => anyhow::bail!("failed to notify node `{}`: {error}", node.id),
            }
        }
        Ok(was_reported)
    }

    /// Durably removes a node from both the members and the forgotten nodes.
    pub(crate) async fn drop_member(&self, name: &NodeId) -> anyhow::Result<()> {
        lock(&self.roster).present.remove(name);
        self.dismiss_here(name).await?;
        let (home, name) = (Arc::clone(&self.home), name.clone());
        let store = move || {
            let mut home = lock(&home);
            let others = home.others().iter().filter(|other| **other != name).cloned().collect();
            home.keep_others(others)
        };
        Ok(self.exec.run(Lane::Disk, store).await?)
    }

    async fn dismiss_here(&self, name: &NodeId) -> anyhow::Result<bool> {
        let was_reported = lock(&self.roster).dismiss(name);
        self.store().await?;
        Ok(was_reported)
    }

    async fn store(&self) -> anyhow::Result<()> {
        let (home, names) = (Arc::clone(&self.home), self.names());
        Ok(self.exec.run(Lane::Disk, move || lock(&home).save_forgotten(names)).await?)
    }
}

/// Handles the method `FORGET`.
impl Handler for Forgotten {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        FORGET.serve(request, reply, move |name| async move {
            self.dismiss_here(&NodeId::new(&name).map_err(failed)?).await.map_err(failed)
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
    fn a_dismissed_node_is_not_adopted_from_an_outdated_record() {
        let mut roster = Roster::default();
        roster.adopt(names(&["b", "c"]));
        assert!(roster.dismiss(&names(&["b"])[0]));

        roster.adopt(names(&["b", "c", "d"]));
        assert_eq!(Vec::from_iter(roster.forgotten), names(&["c", "d"]));
    }

    #[test]
    fn a_node_from_before_the_start_is_forgotten_once_it_is_no_longer_expected() {
        let (mut roster, alone) = (Roster::default(), view(&[("a", State::Active)]));
        assert_eq!(roster.update(&alone, names(&["b"])), []);
        assert_eq!(roster.update(&alone, Vec::new()), names(&["b"]));
    }
}
