//! Decides which nodes a live tail can do without, because they were stopped cleanly. It does no I/O.
//!
//! Such a node acknowledges no push while its stop promise is confirmed. Right after its return, it acknowledges pushes only
//! with other nodes, which send them to the tail. The tail therefore has a short time to subscribe to it again.
//!
//! The tail waits as long for the first confirmation, so that a slow node does not cause a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

/// How long after the last confirmation of its promise a node may be without a subscription. With more, a node that is cut off
/// right after its return could take the others for dead, and acknowledge pushes alone.
const RETURN_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Stop {
    /// When its promise was last confirmed, or else when its subscription ended.
    since: Instant,
    is_confirmed: bool,
}

/// The stopped nodes.
#[derive(Debug, Default)]
pub(super) struct StoppedNodes(BTreeMap<NodeId, Stop>);

impl StoppedNodes {
    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_kept(node));
    }

    /// Adds a node whose promise this node holds, but the others have yet to confirm.
    pub(super) fn await_confirmation(&mut self, node: &NodeId, now: Instant) {
        self.0.entry(node.clone()).or_insert(Stop { since: now, is_confirmed: false });
    }

    /// Removes a node that is back. Returns whether its promise was never confirmed, so that the tail may have missed entries.
    pub(super) fn remove(&mut self, node: &NodeId) -> bool {
        self.0.remove(node).is_some_and(|stop| !stop.is_confirmed)
    }

    /// Takes the nodes whose promises are confirmed now. Returns those whose entries the tail may miss from now on.
    pub(super) fn update(&mut self, confirmed: &[NodeId], now: Instant) -> Vec<NodeId> {
        self.0.extend(confirmed.iter().map(|node| (node.clone(), Stop { since: now, is_confirmed: true })));
        if injected::is("trusts-ended-stop-promise") {
            return Vec::new();
        }

        // Two returning nodes could be the only ones that receive a push.
        let returning = self.0.keys().filter(|node| !confirmed.contains(node)).count();
        let is_overdue = |node: &NodeId, stop: &mut Stop| {
            !confirmed.contains(node) && (returning > 1 || now > stop.since + RETURN_TIME_MAX)
        };
        self.0.extract_if(.., is_overdue).map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, NodeId, StoppedNodes};

    fn nodes(names: &[&str]) -> Vec<NodeId> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn a_node_is_missed_only_if_it_stays_away_after_its_promise_has_ended() {
        let (mut stopped, start) = (StoppedNodes::default(), Instant::now());
        let mut update = |names, second| stopped.update(&nodes(names), start + Duration::from_secs(second));

        assert_eq!(update(&["a"], 0), []);
        assert_eq!(update(&["a"], 600), []);
        assert_eq!(update(&["b"], 605), []);
        assert_eq!(update(&["b"], 606), nodes(&["a"]));
        assert_eq!(update(&["b"], 607), []);
    }

    #[test]
    fn two_nodes_that_return_together_are_missed_at_once() {
        let (mut stopped, now) = (StoppedNodes::default(), Instant::now());

        assert_eq!(stopped.update(&nodes(&["a", "b"]), now), []);
        assert_eq!(stopped.update(&[], now), nodes(&["a", "b"]));
    }
}
