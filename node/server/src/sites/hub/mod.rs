//! The hub: the registry of sites, the links that they open, and the relay through which every node reaches every site.
//!
//! A node without sites and joined hosts runs no timers and sends no messages for any of this.

pub(crate) mod admission;
mod announcer;
mod connections;
mod fleet;
mod invitations;
pub mod json;
mod last_seen;
mod message;
mod monitor;
mod presence;
mod registry;
mod relay;
mod reports;
pub mod urls;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::OptionFuture;
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods::{SITE_RELAY, SITE_RELAY_COMMANDS, SITE_REPORTS};
use grapevine_querier::sites::links::SiteLinks;
use tokio::time::{Instant, sleep};

use self::announcer::Announcer;
use self::connections::Connections;
use self::fleet::Fleet;
use self::json::SiteStatus;
use self::last_seen::Urgency;
use self::presence::{Presence, Route};
use self::registry::Registry;
use self::relay::client::RelayClient;
use self::relay::server::RelayServer;
use self::reports::{PeerReports, ReportHandler};
use self::urls::OwnUrls;
use super::forward::Receiver;
use crate::hosts::findings::{self, Finding};
use crate::metadata::saved::Store;
use crate::replication::Replication;

/// How often the metrics are updated, and the links are checked for conflicts.
const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

/// The dependencies of the hub.
pub(crate) struct Parts {
    pub(crate) env: Env,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) replication: Option<Arc<Replication>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) receiver: Receiver,
}

/// One node's part of a hub.
#[derive(Debug)]
pub struct Hub {
    fleet: Fleet,
    cluster: Option<Arc<Cluster>>,
    urls: Arc<OwnUrls>,
    announcer: Announcer,
    receiver: Receiver,
    metrics: Arc<Metrics>,
    tenancy: Tenancy,
    alert_after: Duration,
    rejection_logged: Mutex<Option<Instant>>,
}

impl Hub {
    /// Loads the registry and registers the RPC handlers. The caller must also run [`Hub::run`].
    pub(crate) async fn open(parts: Parts, config: &Config) -> anyhow::Result<Arc<Self>> {
        let Parts { env, cluster, replication, metrics, receiver } = parts;
        let urls = Arc::new(OwnUrls::new(env.exec.clone(), config, cluster.as_deref())?);
        let connections = Arc::new(Connections::new(env.clock.clone()));
        if let Some(cluster) = &cluster {
            let relay = Arc::new(RelayServer::new(connections.clone()));
            cluster.methods().register(&[SITE_RELAY, SITE_RELAY_COMMANDS], relay);
            let (connections, urls) = (connections.clone(), urls.clone());
            let reports =
                ReportHandler { incarnation: cluster.life(), connections, urls, sequence: Mutex::default() };
            cluster.methods().register(&[SITE_REPORTS], Arc::new(reports));
        }
        let fleet = Fleet {
            clock: env.clock.clone(),
            registry: Arc::new(Registry::new(Store::open(env).await?, replication)),
            connections,
            peers: cluster.clone().map(|cluster| Arc::new(PeerReports::new(cluster))),
            relay: cluster.clone().map(|cluster| Arc::new(RelayClient::new(cluster))),
            site_timeout: config.hub.site_timeout.0,
        };
        let (tenancy, alert_after) = (config.server.tenancy, config.hub.alert_after.0);
        Ok(Arc::new(Hub {
            fleet,
            cluster,
            urls,
            announcer: Announcer::new(),
            receiver,
            metrics,
            tenancy,
            alert_after,
            rejection_logged: Mutex::default(),
        }))
    }

    /// The sites, for the querier.
    pub(crate) fn links(&self) -> Arc<dyn SiteLinks> {
        Arc::new(self.fleet.clone())
    }

    /// Sets the address of the HTTP listener, from which the node derives its URL.
    pub fn listens_on(&self, address: SocketAddr) {
        self.urls.listener.get_or_init(|| address);
    }

    /// Whether any site has been invited.
    pub(crate) fn has_sites(&self) -> bool {
        !self.fleet.registry.store.known().is_empty()
    }

    /// Waits for the first invitation.
    pub(crate) async fn filled(&self) {
        self.fleet.registry.store.filled().await;
    }

    /// The current problems of the sites.
    pub(crate) fn findings(&self, urgency: findings::Urgency) -> Vec<Finding> {
        monitor::findings_of(&self.fleet.all(), self.alert_after, urgency)
    }

    /// The current state of all sites, ordered by name.
    pub(crate) async fn list(&self) -> Vec<SiteStatus> {
        if self.has_sites() {
            self.fleet.refresh().await;
        }
        self.fleet.all().iter().map(Presence::status).collect()
    }

    /// Runs the background work from the first invitation until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let serve_sites = async {
            self.filled().await;
            tokio::join!(
                self.close_revoked_links(),
                self.monitor(),
                Box::pin(last_seen::keep_saving(&self.fleet))
            );
        };
        let follow_peers = async {
            tokio::select! {
                biased;
                () = self.filled() => {}
                () = self.announcer.is_needed.notified() => {}
            }
            OptionFuture::from(self.fleet.peers.as_deref().map(PeerReports::follow_all)).await;
        };

        tokio::join!(serve_sites, follow_peers);
    }

    /// Closes the links at shutdown, so that the sites move to other nodes at once.
    pub(crate) async fn finish(&self) {
        self.fleet.connections.close_all("the hub's node is stopping");
        Box::pin(last_seen::save(&self.fleet, Urgency::Low)).await;
    }

    async fn close_revoked_links(&self) {
        let Fleet { registry, connections, .. } = &self.fleet;
        let mut changes = registry.store.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            connections.retain(|site, token_id| registry.get_valid(site, token_id).is_some());
        }
    }

    /// Two stores with one token are both admitted if they connect at the same moment, or during a partition of the hub. One
    /// of them is then disconnected, and rejected when it returns. That takes two checks, since a report may be outdated.
    async fn monitor(&self) {
        let mut suspects: BTreeSet<u64> = BTreeSet::new();
        loop {
            let sites = self.fleet.all();
            monitor::publish(&self.metrics, &sites, self.alert_after);
            let conflicting: Vec<Route> =
                sites.into_iter().flat_map(|site| site.own_conflicting_routes()).collect();
            for route in &conflicting {
                if suspects.contains(&route.link.id) {
                    self.fleet.close(route).await;
                }
            }
            suspects = conflicting.iter().map(|route| route.link.id).collect();
            sleep(MONITOR_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests;
