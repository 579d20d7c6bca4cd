//! Finds and calls sites, whichever node of the hub they are connected to.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::maybe_done;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use grapevine_base::runtime::env::WallClock;
use grapevine_cluster::rpc::capabilities::is_too_old;
use grapevine_querier::sites::links::{CallKind, SiteError, SiteLinks, SiteResponse};
use grapevine_ruler::SECOND;
use tokio::time::sleep;

use super::connections::Connections;
use super::message::{Failure, LinkRequest, LinkResponse, Operation};
use super::presence::{Presence, Route};
use super::registry::Registry;
use super::relay::client::RelayClient;
use super::reports::PeerReports;
use crate::metadata::saved::sites::Registration;

/// The sites of a hub. It is cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Fleet {
    pub(super) clock: Arc<dyn WallClock>,
    pub(super) registry: Arc<Registry>,
    pub(super) connections: Arc<Connections>,
    /// `None` on a standalone node, like `relay`.
    pub(super) peers: Option<Arc<PeerReports>>,
    pub(super) relay: Option<Arc<RelayClient>>,
    pub(super) site_timeout: Duration,
}

impl Fleet {
    pub(super) fn presence(&self, site: &str) -> Option<Presence> {
        let entry = self.registry.get(site)?;
        let own = self.connections.report(site).map(|report| (None, report));
        let others = self
            .peers
            .iter()
            .flat_map(|peers| peers.of_site(site))
            .map(|(node, report)| (Some(node), report));
        let reports =
            others.chain(own).filter(|(_, report)| Some(report.token_id) == entry.token_id()).collect();
        Some(Presence { name: site.to_owned(), entry, reports, now: self.clock.now() / SECOND })
    }

    /// All sites in the registry, ordered by name.
    pub(super) fn all(&self) -> Vec<Presence> {
        self.registry.store.known().keys().filter_map(|key| self.presence(Registration::site(key))).collect()
    }

    pub(super) fn routes(&self, site: &str) -> Vec<Route> {
        self.presence(site).map(|presence| presence.routes()).unwrap_or_default()
    }

    /// Fetches the current reports of the other nodes.
    pub(super) async fn refresh(&self) {
        if let Some(peers) = &self.peers {
            peers.refresh().await;
        }
    }

    fn execute(&self, route: &Route, operation: Operation, silence: Duration) -> LinkResponse {
        let request = LinkRequest { site: route.site.clone(), link: route.link.id, operation, silence };
        match route.node.zip(self.relay.as_ref()) {
            Some((node, relay)) => relay.execute(node, request),
            None => self.connections.execute(request),
        }
    }

    /// Closes a link, if its node is reachable.
    pub(super) async fn close(&self, route: &Route) {
        self.execute(route, Operation::Close, self.site_timeout).next().await;
    }

    /// Probes links at the same time, and returns the index of the first that responds.
    pub(super) async fn first_alive(&self, routes: &[Route], silence: Duration) -> Option<usize> {
        let mut probes = FuturesUnordered::new();
        for (index, route) in routes.iter().enumerate() {
            let mut response = self.execute(route, Operation::Probe, silence);
            probes.push(async move { response.next().await.is_none().then_some(index) });
        }
        loop {
            if let Some(index) = probes.next().await? {
                return Some(index);
            }
        }
    }

    /// Tries the links of a site until a response begins.
    async fn call_any(self, mut routes: Vec<Route>, operation: Operation) -> Result<LinkResponse, Failure> {
        let mut next: usize = routes.first().map(|_| 0).ok_or(Failure::OFFLINE)?;
        loop {
            let mut response = self.execute(&routes.remove(next), operation.clone(), self.site_timeout);
            // The other links are probed during the wait, so that their timeouts do not add up if the whole site is silent.
            let delay = self.site_timeout / 10;
            let mut standby = pin!(maybe_done(self.first_alive(&routes, self.site_timeout - delay)));
            let probing = async {
                sleep(delay).await;
                standby.as_mut().await;
                pending().await
            };
            let first: Option<Result<Bytes, Failure>> = tokio::select! {
                biased;
                first = response.next() => first,
                never = probing => never,
            };
            match first {
                None => return Ok(stream::empty().boxed()),
                Some(Ok(item)) => return Ok(stream::iter([Ok(item)]).chain(response).boxed()),
                Some(Err(failure)) if !failure.is_retryable => return Err(failure),
                Some(Err(failure)) => {
                    standby.as_mut().await;
                    next = standby.take_output().flatten().ok_or(failure)?;
                }
            }
        }
    }
}

impl SiteLinks for Fleet {
    fn sites(&self, tenant: &str) -> Vec<Arc<str>> {
        let entries = self.registry.store.known();
        let allowed = entries.iter().filter(|(_, entry)| !entry.is_revoked && entry.covers(tenant));
        // A first connection is not in the registry at once, and not at all while the disk is full.
        let joined = allowed
            .filter(|(key, entry)| entry.seen.is_some() || self.last_seen(Registration::site(key)).is_some());
        joined.map(|(key, _)| Registration::site(key).into()).collect()
    }

    fn last_seen(&self, site: &str) -> Option<i64> {
        Some(self.presence(site)?.last_seen()?.saturating_mul(SECOND))
    }

    fn version(&self, site: &str) -> String {
        self.presence(site).map(|presence| presence.version().to_owned()).unwrap_or_default()
    }

    fn timeout(&self) -> Duration {
        self.site_timeout
    }

    fn call(&self, site: &str, kind: CallKind, body: Bytes) -> SiteResponse {
        let presence = self.presence(site);
        let routes = presence.as_ref().map(Presence::routes).unwrap_or_default();
        let version = presence.as_ref().map_or("", Presence::version);

        // It may select other lines, or read the query differently. Its link stays open for the lines that it forwards.
        if is_too_old(version) && !routes.is_empty() {
            let reason = format!(
                "it runs version {version}, which is more than one release behind the hub; upgrade it"
            );
            return stream::iter([Err(SiteError::Failed(reason))]).boxed();
        }

        let response = self.clone().call_any(routes, Operation::Call(kind, body.into()));
        stream::once(response).try_flatten().map_err(|failure| failure.error).boxed()
    }
}
