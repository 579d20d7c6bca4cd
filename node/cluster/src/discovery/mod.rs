//! Peer discovery: resolves `cluster.peers` repeatedly, and gossips with the addresses at which no live node is known.
//!
//! No node is designated as the first one, so `founding` decides when new nodes may create a ring. Nodes can return with
//! each other's addresses, so `addresses` corrects the membership view.

mod addresses;
mod founding;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_base::runtime::env::Net;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::limits::RING_MEMBERS_MAX;
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::addresses::{has_address_of, is_displaced};

/// How often unknown addresses are contacted, and the shortest interval between lookups of a name.
const ROUND: Duration = Duration::from_secs(1);
/// The longest interval between lookups. It can be long, because a node that starts contacts the others by itself.
const LOOKUP_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How long the start waits for the addresses that determine which interface is advertised.
const FIRST_LOOKUP_MAX: Duration = Duration::from_secs(6);

/// The addresses of a name, or the reason why it has none.
type Lookup = Result<Vec<SocketAddr>, String>;

#[derive(Debug)]
pub(super) struct Discovery {
    net: Arc<dyn Net>,
    /// The address that the peer port is bound to.
    local: SocketAddr,
    expected_nodes: usize,
    /// The latest result for each entry of `cluster.peers`.
    lookups: BTreeMap<String, Mutex<Lookup>>,
}

impl Discovery {
    /// Returns `None` if there are no names.
    pub(super) fn new(
        net: Arc<dyn Net>,
        names: BTreeSet<String>,
        local: SocketAddr,
        expected_nodes: usize,
    ) -> Option<Arc<Self>> {
        let pending = |name| (name, Mutex::new(Err("no response from DNS yet".to_owned())));
        let lookups: BTreeMap<_, _> = names.into_iter().map(pending).collect();
        (!lookups.is_empty()).then(|| Arc::new(Self { net, local, expected_nodes, lookups }))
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
