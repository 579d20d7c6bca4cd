//! Warnings about gaps in a live tail. An unreachable node may be on the other side of a partition, where it
//! ingests entries that the tail does not receive.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;
use tokio::time::Instant;

use super::stopped_nodes::StoppedNodes;
use crate::response::warnings::{Kind, Warning};
use crate::sites::warnings::SiteWarning;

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
        self.stopped.retain(|node| node != member);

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
