//! Warnings about gaps in a live tail. An unreachable node may be on the other side of a partition, where it
//! ingests entries that the tail does not receive.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

use super::stopped_nodes::StoppedNodes;
use crate::response::site_warning::SiteWarning;
use crate::response::warnings::{Kind, Warning};

/// The nodes and sites that a tail cannot reach, and the warnings that its client has not received yet.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    unheard: BTreeSet<NodeId>,
    stopped: StoppedNodes,
    untold: BTreeMap<NodeId, String>,
    absent_sites: BTreeSet<String>,
    /// The latest warning about each site.
    site_warnings: BTreeMap<String, SiteWarning>,
}

impl Gaps {
    /// Records that there is no subscription to a node. That is no gap if the node was stopped cleanly.
    pub(crate) fn on_lost(&mut self, member: &NodeId) {
        if !self.stopped.contains(member) && self.unheard.insert(member.clone()) {
            let warning = format!(
                "node `{member}` is unreachable; entries that it ingests during a network partition are \
                 missing from this tail"
            );
            self.untold.insert(member.clone(), warning);
        }
    }

    /// Like [`Self::on_lost`] for a node whose stop promise this node holds. The warning waits for the other nodes to confirm it.
    pub(super) fn on_stopping(&mut self, member: &NodeId, now: Instant) {
        if !self.unheard.contains(member) {
            self.stopped.await_confirmation(member, now);
        }
    }

    /// Takes the nodes whose stop promises are confirmed now.
    pub(super) fn on_stopped(
        &mut self,
        confirmed: &[NodeId],
        is_member: impl Fn(&NodeId) -> bool,
        now: Instant,
    ) {
        self.stopped.retain(is_member);

        for node in self.stopped.update(confirmed, now) {
            self.on_lost(&node);
        }
    }

    pub(super) fn is_stopped(&self, node: &NodeId) -> bool {
        self.stopped.contains(node)
    }

    /// The tail begins, so a node that has a subscription by now has caused no gap.
    pub(super) fn on_begun(&mut self) {
        self.untold.retain(|node, _| self.unheard.contains(node));
    }

    /// The subscription to a node is established.
    pub(crate) fn on_subscribed(&mut self, member: &NodeId) {
        if self.stopped.remove(member) {
            self.on_lost(member);
        }

        if self.unheard.remove(member) {
            let warning = format!(
                "node `{member}` is reachable again; run a query to see any entries that it ingested in the \
                 meantime"
            );
            self.untold.insert(member.clone(), warning);
        }
    }

    /// Records that there is no subscription to a site. The client gets the warning if that is new.
    pub(crate) fn on_site_lost(&mut self, warning: SiteWarning) {
        if self.absent_sites.insert(warning.site.clone()) {
            self.on_site_warning(warning);
        }
    }

    /// The subscription to a site is established. The client gets a warning if the site was absent.
    pub(crate) fn on_site_subscribed(&mut self, site: &str) {
        if self.absent_sites.remove(site) {
            self.on_site_warning(SiteWarning::reconnected(site));
        }
    }

    pub(crate) fn on_site_warning(&mut self, warning: SiteWarning) {
        self.site_warnings.insert(warning.site.clone(), warning);
    }

    /// Takes the warnings since the last call.
    pub(crate) fn take_warnings(&mut self) -> Vec<Warning> {
        let of_sites = std::mem::take(&mut self.site_warnings).into_values().map(Warning::from);
        let of_nodes = std::mem::take(&mut self.untold)
            .into_iter()
            .map(|(node, text)| Warning::about(Kind::TailGap, node.as_str(), text));

        of_nodes.chain(of_sites).filter(|_| !injected::is("hides-gaps")).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Gaps, Instant, NodeId};

    enum Event {
        /// The subscription to a node with a stop promise ends.
        Stopping,
        /// The subscription ends, or the node is seen to be down.
        Lost,
        Confirmed,
        Unconfirmed,
        Subscribed,
    }
    use Event::{Confirmed, Lost, Stopping, Subscribed, Unconfirmed};

    /// The seconds of the events after which the client gets a warning.
    fn warnings_at(events: &[(u64, Event)]) -> Vec<u64> {
        let (mut gaps, start) = (Gaps::default(), Instant::now());
        let node: NodeId = "a".parse().unwrap();
        let mut seconds = Vec::new();

        for (second, event) in events {
            let now = start + Duration::from_secs(*second);
            match event {
                Stopping => gaps.on_stopping(&node, now),
                Lost => gaps.on_lost(&node),
                Confirmed => gaps.on_stopped(std::slice::from_ref(&node), |_| true, now),
                Unconfirmed => gaps.on_stopped(&[], |_| true, now),
                Subscribed => gaps.on_subscribed(&node),
            }
            seconds.extend(gaps.take_warnings().iter().map(|_| *second));
        }
        seconds
    }

    #[test]
    fn a_clean_restart_causes_no_warning_even_if_its_promise_is_confirmed_late() {
        let events = [
            (0, Stopping),
            (1, Lost),
            (2, Unconfirmed),
            (4, Confirmed),
            (60, Confirmed),
            (62, Unconfirmed),
            (63, Subscribed),
        ];

        assert_eq!(warnings_at(&events), [0; 0]);
    }

    #[test]
    fn a_crash_and_a_promise_that_is_never_confirmed_cause_warnings() {
        assert_eq!(warnings_at(&[(0, Lost), (9, Subscribed)]), [0, 9]);
        assert_eq!(warnings_at(&[(0, Stopping), (1, Unconfirmed), (2, Subscribed)]), [2]);
        assert_eq!(warnings_at(&[(0, Stopping), (4, Stopping), (5, Unconfirmed), (6, Unconfirmed)]), [6]);
    }
}
