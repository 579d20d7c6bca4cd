//! Tracks the seconds after a start, stop, join or leave, in which the nodes may disagree on the membership.
//!
//! A query that would warn during such a *transition* waits and is repeated. A node that fails or hangs begins none, so it
//! delays no query. Nothing here decides whether a result is complete.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

use super::liveness::Liveness;

/// How long all nodes take to see a change and to sync with each other.
const SETTLING: Duration = Duration::from_secs(10);
/// How long gossip takes to report a change.
const GOSSIP: Duration = Duration::from_secs(5);
/// How long a promise takes to reach all nodes.
const PROMISING: Duration = Duration::from_secs(2);
/// How often queries wait for a change that gossip never confirms. Nodes with different settings disagree for good.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(300);

/// The recent changes of the membership.
#[derive(Debug, Default)]
pub struct Transitions(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    view: Arc<View>,
    started: Option<Instant>,
    /// When the latest transition ends.
    end: Option<Instant>,
    /// Until when each node may be unreachable because it starts or stops.
    awaited: BTreeMap<NodeId, Instant>,
    /// When a disagreement last began a transition, unless gossip has reported a change since.
    suspected: Option<Instant>,
}

impl Transitions {
    /// The transitions that the owner of this tracker has seen.
    pub fn of(liveness: &Liveness) -> &Self {
        &liveness.transitions
    }

    pub(crate) fn on_start(&self) {
        let mut recent = lock(&self.0);

        recent.started = Some(Instant::now());
        recent.extend(SETTLING);
    }

    /// Call it before the view is published.
    pub(crate) fn on_view(&self, view: &Arc<View>) {
        let mut recent = lock(&self.0);
        let before = std::mem::replace(&mut recent.view, view.clone());
        let now = Instant::now();

        recent.awaited.retain(|node, end| *end > now || view.peer(node).is_some());
        for peer in view.peers().values() {
            let known = before.peer(&peer.id).filter(|known| known.incarnation == peer.incarnation);
            if known.is_some_and(|known| known.profile == peer.profile) {
                continue;
            }

            recent.suspected = None;
            recent.extend(SETTLING);
            // In its first seconds, a node can be briefly unreachable even after it has been seen alive.
            if known.is_none() || peer.profile.state == State::Left {
                recent.expect(&peer.id, SETTLING);
            }
        }
    }

    /// A node has promised to stop cleanly.
    pub fn on_promise(&self, node: &NodeId) {
        lock(&self.0).expect(node, PROMISING);
    }

    /// A node that had stopped cleanly is back, which gossip may not have reported yet.
    pub fn on_withdrawal(&self, node: &NodeId) {
        lock(&self.0).expect(node, GOSSIP);
    }

    /// Another node has responded with a different view of the membership, or of one node, so gossip may soon report a change.
    pub fn on_disagreement(&self, about: Option<&NodeId>) {
        let mut recent = lock(&self.0);
        let now = Instant::now();
        let is_known =
            recent.end > Some(now) && about.is_none_or(|node| recent.awaited.get(node) > Some(&now));
        if is_known || recent.suspected.is_some_and(|at| now < at + SUSPICION_INTERVAL) {
            return;
        }

        recent.suspected = Some(now);
        match about {
            Some(node) => recent.expect(node, GOSSIP),
            None => recent.extend(GOSSIP),
        }
    }

    /// Whether there has been a transition at any time since a moment.
    pub fn any_since(&self, moment: Instant) -> bool {
        lock(&self.0).end > Some(moment)
    }

    /// Whether a start or a stop explains that a node has been unreachable at some time since a moment.
    pub fn explains_absence(&self, node: &NodeId, moment: Instant) -> bool {
        let recent = lock(&self.0);
        let unseen = recent.started.map(|started| started + SETTLING);

        recent.awaited.get(node).copied().or(unseen) > Some(moment)
    }
}

impl Recent {
    fn extend(&mut self, period: Duration) {
        self.end = self.end.max(Some(Instant::now() + period));
    }

    fn expect(&mut self, node: &NodeId, period: Duration) {
        let end = self.awaited.entry(node.clone()).or_insert_with(Instant::now);

        *end = (*end).max(Instant::now() + period);
        self.extend(period);
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::{Peer, Profile};
    use tokio::time::advance;

    use super::{Arc, GOSSIP, Instant, NodeId, SETTLING, SUSPICION_INTERVAL, Transitions, View};

    fn name() -> NodeId {
        "a".parse().unwrap()
    }

    fn view(incarnation: u64, live: bool) -> Arc<View> {
        let address = ([127, 0, 0, 1], 1).into();

        Arc::new(View::new([Peer { id: name(), incarnation, address, profile: Profile::default(), live }]))
    }

    /// Whether there is a transition now, and whether it explains the absence of the node.
    fn state(transitions: &Transitions) -> [bool; 2] {
        [transitions.any_since(Instant::now()), transitions.explains_absence(&name(), Instant::now())]
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_is_a_transition_and_a_failure_is_not() {
        let transitions = Transitions::default();
        transitions.on_start();
        assert_eq!(state(&transitions), [true, true]);

        transitions.on_view(&view(1, true));
        advance(SETTLING).await;
        transitions.on_view(&view(1, false));
        assert_eq!(state(&transitions), [false, false]);

        let before = Instant::now();
        transitions.on_view(&view(2, false));
        assert_eq!(state(&transitions), [true, true]);

        transitions.on_view(&view(2, true));
        transitions.on_withdrawal(&name());
        advance(GOSSIP).await;
        assert_eq!(state(&transitions), [true, true]);

        advance(SETTLING - GOSSIP).await;
        assert_eq!(state(&transitions), [false, false]);
        assert!(transitions.any_since(before) && transitions.explains_absence(&name(), before));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_disagreement_rarely_begins_a_transition() {
        let transitions = Transitions::default();
        transitions.on_disagreement(None);
        assert_eq!(state(&transitions), [true, false]);

        advance(GOSSIP).await;
        transitions.on_disagreement(None);
        assert_eq!(state(&transitions), [false, false]);

        advance(SUSPICION_INTERVAL).await;
        transitions.on_disagreement(Some(&name()));
        assert_eq!(state(&transitions), [true, true]);

        transitions.on_view(&view(1, true));
        advance(SETTLING).await;
        transitions.on_disagreement(None);
        assert_eq!(state(&transitions), [true, false], "gossip has confirmed the previous one");
    }
}
