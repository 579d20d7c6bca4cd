//! Decides whether a cluster node is ready for client traffic.
//!
//! An orchestrator restarts the next node as soon as this one is ready, so a node with `cluster.peers` first catches up.
//! The other nodes may in turn be started only once this one is ready, so these waits are limited, and readiness
//! ignores a stop promise.

use std::time::Duration;

use grapevine_gossip::membership::State;

use crate::{Cluster, lock};

/// How long after its start a node waits to see a live node.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long after its start a node waits for pack sync. An outage of the chunk store must not stop ingestion.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long the view must be unchanged before a node first becomes ready. Queries can warn until the other nodes have
/// seen the change and synced.
const STABLE_FOR: Duration = Duration::from_secs(3);

impl Cluster {
    /// Why a push fails without waiting for a quorum.
    pub fn push_rejection(&self) -> Option<String> {
        self.key_rejection()
            .or_else(|| (self.discovery.is_some() && self.is_stranger()).then(|| self.waiting())?)
    }

    /// Why the node is not ready, or `None` if it is.
    pub fn not_ready(&self) -> Option<String> {
        self.key_rejection().or_else(|| self.waiting()).or_else(|| {
            let view = self.view();
            let state = self.own_peer(&view)?.profile.state;
            let state = if state == State::Active && self.is_resuming() { State::Joining } else { state };
            let is_alone = view.living() == 1 && self.size() > 1;
            let mut running = lock(&self.running);
            let is_stable = running.was_ready || running.changed?.elapsed() >= STABLE_FOR;
            let reason = reason(state, is_alone, is_stable, running.since?.elapsed());
            running.was_ready |= reason.is_none();
            reason.filter(|_| self.discovery.is_some() || state == State::Left).map(str::to_owned)
        })
    }
}

fn reason(state: State, is_alone: bool, is_stable: bool, uptime: Duration) -> Option<&'static str> {
    match state {
        State::Left => Some("this node has left the cluster"),
        State::Leaving => Some("this node is leaving the cluster"),
        _ if is_alone && uptime < PEERS_WAIT_MAX => Some("waiting to reach another node"),
        State::Joining if uptime < SYNC_WAIT_MAX => Some("waiting for the first pack sync"),
        State::Active if !is_stable && uptime < SYNC_WAIT_MAX => Some("waiting for the ring to be stable"),
        State::Joining | State::Active => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, PEERS_WAIT_MAX, SYNC_WAIT_MAX, State, reason};

    #[test]
    fn a_node_waits_for_other_nodes_only_for_a_limited_time() {
        let is_ready = |state, is_alone, uptime| reason(state, is_alone, true, uptime).is_none();
        assert!(reason(State::Active, false, false, PEERS_WAIT_MAX).is_some());
        assert!(reason(State::Active, false, false, SYNC_WAIT_MAX).is_none());
        assert!(is_ready(State::Active, false, Duration::ZERO));
        assert!(!is_ready(State::Active, true, Duration::ZERO));
        assert!(is_ready(State::Active, true, PEERS_WAIT_MAX));
        assert!(!is_ready(State::Joining, false, PEERS_WAIT_MAX));
        assert!(is_ready(State::Joining, true, SYNC_WAIT_MAX));
        assert!(!is_ready(State::Leaving, false, SYNC_WAIT_MAX));
    }
}
