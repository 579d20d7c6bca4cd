//! Peer discovery: resolves `cluster.peers` repeatedly, and gossips with the addresses at which no live node is known.
//!
//! No node is designated as the first one, so `founding` decides when new nodes may create a ring. Nodes can return with
//! each other's addresses, so `addresses` corrects the membership view.

mod addresses;
mod founding;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_gossip::limits::RING_MEMBERS_MAX;
use grapevine_gossip::membership::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::addresses::ViewCorrector;
pub(super) use self::addresses::{has_address_of, is_displaced};
use self::founding::{Census, Founding};
use super::{Cluster, lock};
use crate::env::Net;
use crate::planted::{self, Bug};

/// How often unknown addresses are contacted, and the shortest interval between lookups of a name.
const ROUND: Duration = Duration::from_secs(1);
/// The longest interval between lookups. It can be long, because a node that starts contacts the others by itself.
const LOOKUP_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How long the start waits for the addresses that determine which interface is advertised.
const FIRST_LOOKUP_MAX: Duration = Duration::from_secs(6);
/// The maximum number of addresses that one round contacts. More could crowd out gossip with live nodes.
const CONTACTS_MAX: usize = 8;
/// How often the view is compared with the connections while gossip reports no change.
const CORRECTION_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between warnings while no ring is found. Shorter waits are normal when nodes start together.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The addresses of a name, or the reason why it has none.
type Lookup = Result<Vec<SocketAddr>, String>;

#[derive(Debug)]
pub(super) struct Discovery {
    net: Arc<dyn Net>,
    /// The address that the peer port is bound to.
    local: SocketAddr,
    /// The latest result for each entry of `cluster.peers`.
    lookups: BTreeMap<String, Mutex<Lookup>>,
}

impl Discovery {
    /// Returns `None` if there are no names.
    pub(super) fn new(net: Arc<dyn Net>, names: BTreeSet<String>, local: SocketAddr) -> Option<Arc<Self>> {
        let pending = |name| (name, Mutex::new(Err("no response from DNS yet".to_owned())));
        let lookups: BTreeMap<_, _> = names.into_iter().map(pending).collect();
        (!lookups.is_empty()).then(|| Arc::new(Self { net, local, lookups }))
    }

    /// Resolves the names once, and returns the addresses whose routes may be advertised.
    pub(super) async fn first_addresses(&self) -> Vec<SocketAddr> {
        let lookups =
            join_all(self.lookups.keys().map(|name| timeout(FIRST_LOOKUP_MAX, self.look_up(name)))).await;
        let addresses = lookups.into_iter().filter_map(|lookup| lookup.ok()?.ok()).flatten();
        addresses
            .filter(|address| !address.ip().is_loopback() || address.port() != self.local.port())
            .collect()
    }

    /// Finds peers and publishes the views of gossip, until the cluster stops.
    pub(super) async fn run(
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

    /// Runs one lookup at a time, so that a resolver that hangs occupies only one thread for each name.
    async fn keep_resolving(&self, name: &str, latest: &Mutex<Lookup>) {
        let began = Instant::now();
        loop {
            let lookup = self.look_up(name).await;
            if std::mem::replace(&mut *lock(latest), lookup.clone()) != lookup {
                match lookup {
                    Ok(addresses) => tracing::info!(name, ?addresses, "resolved `cluster.peers`"),
                    Err(error) => tracing::info!(name, error, "failed to resolve `cluster.peers`; retrying"),
                }
            }
            sleep((began.elapsed() / 20).clamp(ROUND, LOOKUP_INTERVAL_MAX)).await;
        }
    }

    async fn look_up(&self, name: &str) -> Lookup {
        let mut addresses = self.net.resolve(name).await.map_err(|error| error.to_string())?;
        addresses.retain(|address| address.is_ipv4() == self.local.is_ipv4());
        addresses.sort_unstable();
        addresses.truncate(RING_MEMBERS_MAX);
        if addresses.is_empty() {
            return Err(format!("no address has the IP version of `cluster.peer_listen` = `{}`", self.local));
        }
        Ok(addresses)
    }

    async fn keep_contacting(&self, cluster: &Weak<Cluster>, may_found: watch::Sender<bool>) {
        let (mut founding, mut warned) = (Founding::default(), Instant::now());
        for round in 0.. {
            let Some(cluster) = cluster.upgrade() else { return };
            let census = self.census(&cluster);
            contact(&cluster, &census, round);
            let mut waiting = None;
            if cluster.view().ring().members().is_empty() {
                waiting = founding.obstacle(Instant::now(), &census);
                waiting = cluster.key_rejection().or(waiting).or_else(|| missing_members(&cluster));
                may_found.send_replace(waiting.is_none() || planted::is(Bug::FoundsRingAlone));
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

    /// Whether an address stands for this node. Many hosts resolve their own name to a loopback address.
    fn is_own(&self, address: SocketAddr, advertised: SocketAddr) -> bool {
        let (ip, bound) = (address.ip(), self.local.ip());
        let is_local = || bound.is_unspecified() && self.net.route(address).is_ok_and(|source| source == ip);
        address.port() == advertised.port()
            && (ip == advertised.ip()
                || ip == bound
                || ip.is_loopback() && !bound.is_loopback()
                || is_local())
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
    loop {
        let Some(cluster) = cluster.upgrade() else { return };
        let mut view = Arc::clone(&views.borrow_and_update());
        if !planted::is(Bug::TrustsAddresses) {
            let connection = |address| Some((cluster.peers.name_at(address)?, cluster.peers.heard(address)?));
            view = corrector.correct(view, cluster.me(), connection);
        }
        if view != cluster.view() {
            cluster.on_view(view).await;
        }
        drop(cluster);
        if let Ok(Err(_)) = timeout(CORRECTION_INTERVAL, views.changed()).await {
            return;
        }
    }
}
