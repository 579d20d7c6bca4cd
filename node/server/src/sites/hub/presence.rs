//! Combines the registry and the reports of all nodes into the state of one site.

use std::net::SocketAddr;

use grapevine_base::clock::rfc3339;
use grapevine_ruler::SECOND;

use super::json::{SiteState, SiteStatus};
use super::message::{LinkReport, SiteReport};
use crate::metadata::saved::sites::{LastSeen, Registration};
use crate::sites::protocol::CLOCK_SKEW_MAX;

/// Everything that the hub knows about a site.
#[derive(Debug)]
pub(super) struct Presence {
    pub(super) name: String,
    pub(super) entry: Registration,
    /// The reports that concern the valid token, each with the address of its node, or `None` for this node.
    pub(super) reports: Vec<(Option<SocketAddr>, SiteReport)>,
    /// The current time in Unix seconds.
    pub(super) now: i64,
}

/// A link, and the node that has it.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) site: String,
    /// `None` stands for this node.
    pub(super) node: Option<SocketAddr>,
    pub(super) link: LinkReport,
}

impl Presence {
    /// The report of this node.
    pub(super) fn own_report(&self) -> Option<&SiteReport> {
        self.reports.iter().find_map(|(node, report)| node.is_none().then_some(report))
    }

    fn links(&self) -> impl Iterator<Item = &LinkReport> {
        self.reports.iter().flat_map(|(_, report)| &report.links)
    }

    /// The site's links in the order in which they are tried. It is the same on all nodes, so that one node of the site
    /// serves the queries from its caches.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut routes: Vec<Route> = Vec::new();
        for (node, report) in &self.reports {
            routes.extend(report.links.iter().map(|link| Route {
                site: self.name.clone(),
                node: *node,
                link: link.clone(),
            }));
        }
        routes.sort_by_key(|route| (route.link.is_silent, route.link.identity.process));
        routes
    }

    /// This node's links that conflict with the first of [`Self::routes`].
    pub(super) fn own_conflicting_routes(&self) -> Vec<Route> {
        let mut routes = self.routes().into_iter();
        let Some(first) = routes.next() else { return Vec::new() };
        routes
            .filter(|route| route.node.is_none() && route.link.identity.conflicts_with(&first.link.identity))
            .collect()
    }

    /// The times at which the site was seen, each with its release. The most credible is the last.
    fn contacts(&self) -> Vec<(i64, &str)> {
        let saved = self.entry.seen.iter().map(|seen| (seen.time, seen.version.as_str()));
        let reported =
            self.reports.iter().filter_map(|(_, report)| Some((report.last_seen?, report.version.as_str())));
        let mut contacts: Vec<(i64, &str)> = saved.chain(reported).collect();
        contacts.sort_by_key(|(time, _)| (*time <= self.now + CLOCK_SKEW_MAX, *time));
        contacts
    }

    /// When the site was last heard from, in Unix seconds.
    pub(super) fn last_seen(&self) -> Option<i64> {
        self.contacts().last().map(|(time, _)| *time)
    }

    pub(super) fn version(&self) -> &str {
        self.contacts()
            .into_iter()
            .map(|(_, version)| version)
            .rfind(|version| !version.is_empty())
            .unwrap_or_default()
    }

    /// The value that replaces the one in the registry.
    pub(super) fn to_save(&self) -> Option<LastSeen> {
        let revision = self.entry.seen.as_ref().map_or(0, |seen| seen.revision.saturating_add(1));
        Some(LastSeen { revision, time: self.last_seen()?, version: self.version().to_owned() })
    }

    pub(super) fn state(&self) -> SiteState {
        match self.links().map(|link| link.is_silent).min() {
            _ if self.entry.is_revoked => SiteState::Revoked,
            Some(false) => SiteState::Online,
            Some(true) => SiteState::Silent,
            None if self.last_seen().is_some() => SiteState::Offline,
            None => SiteState::Invited,
        }
    }

    pub(super) fn status(&self) -> SiteStatus {
        let reports = || self.reports.iter().map(|(_, report)| report);
        // A rejected process that is connected now has taken the place of the other one.
        let is_connected = |process: u64| self.links().any(|link| link.identity.process == process);
        SiteStatus {
            name: self.name.clone(),
            state: self.state(),
            last_seen: self.last_seen().map(|time| rfc3339(time.saturating_mul(SECOND))),
            version: self.version().to_owned(),
            links: self.links().count(),
            tenants: self.entry.tenants.split('|').map(str::to_owned).collect(),
            lag_seconds: self.links().filter_map(|link| link.lag_seconds).max(),
            forward_error: self.links().filter_map(|link| link.forward_error.clone()).max(),
            sent_bytes: reports().map(|report| report.sent_bytes).sum(),
            received_bytes: reports().map(|report| report.received_bytes).sum(),
            clock_skew_seconds: self
                .links()
                .filter_map(|link| link.clock_skew_seconds)
                .filter(|skew| skew.abs() > CLOCK_SKEW_MAX)
                .max_by_key(|skew| skew.abs()),
            duplicate: reports().filter_map(|report| report.duplicate).any(|process| !is_connected(process)),
        }
    }
}
