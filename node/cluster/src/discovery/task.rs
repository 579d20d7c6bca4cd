//! Applies the results of discovery to a running node: contacts peers, permits founding a ring, and publishes views.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::addresses::ViewCorrector;
use super::founding::{Census, Founding};
use super::{Discovery, ROUND};
use crate::Cluster;

/// The maximum number of addresses that one round contacts. More could crowd out gossip with live nodes.
const CONTACTS_MAX: usize = 8;
/// How often the view is compared with the connections while gossip reports no change.
const CORRECTION_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between warnings while no ring is found. Shorter waits are normal when nodes start together.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

impl Discovery {
    /// Finds peers and publishes the views of gossip, until the cluster stops.
    pub(crate) async fn run(
        &self,
        cluster: &Weak<Cluster>,
        views: watch::Receiver<Arc<View>>,
        may_found: watch::Sender<bool>,
    ) {
        tokio::select! {
            () = publish_views(cluster, views) => {}
            _ = join_all(self.lookups.iter().map(|(name, latest)| self.keep_resolving(name, latest))) => {}
            () = self.keep_contacting(cluster, may_found) => {}
        }
    }

    async fn keep_contacting(&self, cluster: &Weak<Cluster>, may_found: watch::Sender<bool>) {
        let (mut founding, mut warned) = (Founding::new(self.expected_nodes), Instant::now());
        for round in 0.. {
            let Some(cluster) = cluster.upgrade() else { return };
            let census = self.census(&cluster);
            contact(&cluster, &census, round);
            let mut waiting = None;
            if cluster.view().ring().members().is_empty() {
                waiting = founding.obstacle(Instant::now(), &census);
                waiting = cluster.key_rejection().or(waiting).or_else(|| missing_members(&cluster));
                may_found.send_replace(waiting.is_none() || injected::is("founds-ring-alone"));
            }
            if let Some(reason) = waiting.as_ref().filter(|_| warned.elapsed() >= WARNING_INTERVAL) {
                tracing::warn!("{reason}");
                warned = Instant::now();
            }
            lock(&cluster.running).waiting = waiting.unwrap_or_default();
            drop(cluster);
            sleep(ROUND).await;
        }
    }

    /// Compares the latest lookups with the live nodes.
    fn census(&self, cluster: &Cluster) -> Census {
        let view = cluster.view();
        let live: BTreeSet<SocketAddr> =
            view.peers().values().filter(|peer| peer.live).map(|peer| peer.address).collect();
        // A host with several interfaces can be listed under an address that it does not advertise.
        let leads_to_live_node = |address| {
            cluster.peers.name_at(address).and_then(|name| view.peer(&name)).is_some_and(|peer| peer.live)
        };
        let mut census = Census::default();
        for (name, lookup) in &self.lookups {
            let addresses = lock(lookup).clone().unwrap_or_else(|error| {
                census.unresolved.push(format!("failed to resolve `{name}` ({error})"));
                Vec::new()
            });
            for address in addresses {
                if live.contains(&address) || leads_to_live_node(address) {
                    census.reached.insert(address);
                } else if self.is_own(address, cluster.address()) {
                    census.reached.insert(cluster.address());
                } else {
                    census.unreached.insert(address);
                }
            }
        }
        census
    }
}

/// Gossips with the next few addresses at which no live node is known.
fn contact(cluster: &Cluster, census: &Census, round: usize) {
    let Some(membership) = lock(&cluster.running).membership.clone() else { return };
    let mut addresses = census.unreached.clone();
    // The addresses from before the start help while DNS is unavailable.
    if !cluster.has_heard_of_all() {
        addresses.extend(&cluster.settings.seeds);
    }
    let first = (round * CONTACTS_MAX) % addresses.len().max(1);
    for address in addresses.iter().cycle().skip(first).take(CONTACTS_MAX.min(addresses.len())) {
        membership.contact(*address);
    }
}

/// Why a node that was in a cluster before must not found a ring, whatever DNS lists.
fn missing_members(cluster: &Cluster) -> Option<String> {
    (cluster.misses_all_known_nodes() || !cluster.unheard().is_empty())
        .then(|| "waiting for the nodes that were in the cluster when this node last ran".to_owned())
}

async fn publish_views(cluster: &Weak<Cluster>, mut views: watch::Receiver<Arc<View>>) {
    let mut corrector = ViewCorrector::default();
    let mut is_saved = true;
    loop {
        let Some(cluster) = cluster.upgrade() else { return };
        let mut view = Arc::clone(&views.borrow_and_update());
        if !injected::is("trusts-addresses") {
            let connection = |address| Some((cluster.peers.name_at(address)?, cluster.peers.heard(address)?));
            view = corrector.correct(view, cluster.me(), connection);
        }
        if view != cluster.view() || !is_saved && !injected::is("saves-cluster-state-once") {
            is_saved = cluster.on_view(view).await;
        }
        drop(cluster);
        if let Ok(Err(_)) = timeout(CORRECTION_INTERVAL, views.changed()).await {
            return;
        }
    }
}
