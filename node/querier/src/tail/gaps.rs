//! Warnings about gaps in a live tail. An unreachable node may be on the other side of a partition, where it
//! ingests entries that the tail does not receive.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

use super::position::Position;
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
    /// The nodes in the client's position that have yet to resume from it.
    resuming: BTreeSet<String>,
    /// Whether the tail is starting from a position, so that every node needs a cursor.
    needs_cursors: bool,
    /// The nodes whose missed entries the tail cannot get, and whether it has sites, which have no cursors.
    not_resumed: BTreeSet<String>,
    has_lost_sites: bool,
}

impl Gaps {
    /// The gaps of a tail that starts from a position.
    pub(super) fn resuming(position: &Position, has_sites: bool) -> Self {
        let resuming = position.cursors.keys().cloned().collect();

        Gaps { resuming, needs_cursors: true, has_lost_sites: has_sites, ..Gaps::default() }
    }

    /// Records that a node has resumed from the client's position, or that the client has been warned.
    pub(super) fn settle(&mut self, node: &str) {
        self.resuming.remove(node);
    }

    /// A node sends no entries from the past. That is a gap if the client's position needs them.
    pub(super) fn on_not_resumed(&mut self, node: &str) {
        if self.resuming.remove(node) || self.needs_cursors {
            self.on_backlog_gap(node);
        }
    }

    /// A node cannot send all entries after its cursor.
    pub(super) fn on_backlog_gap(&mut self, node: &str) {
        self.not_resumed.insert(node.to_owned());
    }

    /// A node sends everything that it has ingested since its last subscription, so its absence has left no gap.
    pub(super) fn on_resumed(&mut self, node: &NodeId) {
        self.settle(node.as_str());
        self.stopped.remove(node);

        if self.unheard.remove(node) && self.untold.remove(node).is_none() {
            let text = format!(
                "node `{node}` is reachable again; the entries that it ingested in the meantime follow"
            );
            self.untold.insert(node.clone(), text);
        }
    }

    pub(super) fn has_failed_to_resume(&self) -> bool {
        self.has_lost_sites || !self.not_resumed.is_empty()
    }

    /// One warning about all nodes and sites that did not resume.
    fn take_resume_warning(&mut self) -> Option<Warning> {
        if !self.has_failed_to_resume() {
            return None;
        }

        let nodes = std::mem::take(&mut self.not_resumed).into_iter();
        let nodes =
            nodes.map(|node| if node.is_empty() { "the node".to_owned() } else { format!("node `{node}`") });
        let sources =
            Vec::from_iter(nodes.chain(std::mem::take(&mut self.has_lost_sites).then(|| "sites".into())));
        let text = format!(
            "the tail could not resume where it had stopped; entries that {} ingested in the meantime may be missing, \
             so run a query to see them",
            sources.join(", ")
        );
        Some(Warning::new(Kind::TailGap, text))
    }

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
        self.needs_cursors = false;
        self.untold.retain(|node, _| self.unheard.contains(node));
    }

    /// The subscription to a node is established.
    pub(crate) fn on_subscribed(&mut self, member: &NodeId) {
        self.on_not_resumed(member.as_str());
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

        of_nodes
            .chain(of_sites)
            .chain(self.take_resume_warning())
            .filter(|_| !injected::is("hides-gaps"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Gaps, Instant, NodeId};
    use crate::tail::position::Start;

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
    fn a_resumed_tail_warns_once_about_the_nodes_that_do_not_resume() {
        let Ok(Start::At(position)) = "0,0,1.1.a,1.1.b,1.1.c".parse() else { panic!("it is a position") };
        let (mut gaps, node) =
            (Gaps::resuming(&position, false), |name: &str| name.parse::<NodeId>().unwrap());
        let check = |gaps: &mut Gaps, expected: &[&str]| {
            let warnings = gaps.take_warnings();
            let named = ["`a`", "`b`", "`c`", "`d`", "`e`"].into_iter();
            let named = named.filter(|name| warnings.iter().any(|warning| warning.text.contains(name)));
            assert_eq!(Vec::from_iter(named), expected);
        };

        gaps.on_resumed(&node("a"));
        check(&mut gaps, &[]);
        ["b", "d"].into_iter().for_each(|name| gaps.on_subscribed(&node(name)));
        gaps.on_begun();
        check(&mut gaps, &["`b`", "`d`"]);
        ["b", "c", "e"].into_iter().for_each(|name| gaps.on_subscribed(&node(name)));
        check(&mut gaps, &["`c`"]);
    }

    #[test]
    fn a_crash_and_a_promise_that_is_never_confirmed_cause_warnings() {
        assert_eq!(warnings_at(&[(0, Lost), (9, Subscribed)]), [0, 9]);
        assert_eq!(warnings_at(&[(0, Stopping), (1, Unconfirmed), (2, Subscribed)]), [2]);
        assert_eq!(warnings_at(&[(0, Stopping), (4, Stopping), (5, Unconfirmed), (6, Unconfirmed)]), [6]);
    }
}
