//! Runs a node on a simulated host, as `grapevine serve` does. Clients send their requests in datagrams; only a hub
//! also accepts connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use anyhow::{Context as _, Result};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use grapevine_base::config::Config;
use grapevine_base::runtime::env::{ByteStream, Env, Net};
use grapevine_base::runtime::exec::Exec;
use grapevine_gossip::endpoint::AsyncUdpSocket;
use grapevine_gossip::identity::ClusterKey;
use grapevine_server::api::server::router;
use grapevine_server::api::transport::connections::Connections;
use grapevine_server::api::transport::listen;
use grapevine_server::node::{Node, run};
use grapevine_server::ruler::notifications::receivers::Receivers;
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions};
use tokio::sync::{oneshot, watch};

use crate::alerts::{Alerts, RECEIVERS};
use crate::backups::Backups;
use crate::client::{Clients, HTTP_PORT};
use crate::disk::DISK_BYTES;
use crate::host::{Birth, Order, Program};
use crate::net::{Network, address};
use crate::random::Random;
use crate::scenario::Scenario;
use crate::scenario::format::StoreKind;
use crate::store::FaultyStore;
use crate::tails::Tails;
use crate::tiers::Tiers;
use crate::{det, pods, wire};

/// The port for traffic between nodes.
const PEER_PORT: u16 = 3101;

/// Weak references to the running nodes, through which the simulator inspects them.
#[derive(Clone, Debug)]
pub struct Nodes(Arc<Mutex<Vec<Weak<Node>>>>);

impl Nodes {
    /// Creates the list with no node running.
    pub fn new(count: usize) -> Self {
        Nodes(Arc::new(Mutex::new((0..count).map(|_| Weak::new()).collect())))
    }

    /// Returns a node if it is running and has replayed its WAL.
    pub fn get(&self, node: usize) -> Option<Arc<Node>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[node].upgrade()
    }

    /// All running nodes, with their numbers.
    pub fn all(&self) -> Vec<(usize, Arc<Node>)> {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.iter().enumerate().filter_map(|(number, node)| Some((number, node.upgrade()?))).collect()
    }

    /// Breaks the reference cycle between a node and its RPC handlers before the node's process ends. A real process
    /// does not need this.
    pub fn let_go(&self, node: usize) {
        if let Some(cluster) = self.get(node).and_then(|node| node.cluster.clone()) {
            cluster.methods().clear();
        }
    }

    fn put(&self, place: usize, node: &Arc<Node>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[place] = Arc::downgrade(node);
    }
}

/// The network as a node sees it.
#[derive(Debug)]
struct SimulatedNet {
    network: Network,
    host: usize,
}

#[async_trait::async_trait]
impl Net for SimulatedNet {
    async fn http(&self, _: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "clients ask in datagrams here"))
    }

    fn udp(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(self.network.bind(self.host, address.port())?)
    }

    fn route(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(self.network.pods(|pods| pods.address_of(self.host)).unwrap_or(address(self.host)))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if host.starts_with(pods::NAME) {
            let (delay, listed) = self.network.pods(|pods| pods.look_up(det::elapsed()));
            tokio::time::sleep(delay).await;
            let listed: Vec<SocketAddr> = listed.into_iter().map(|ip| (ip, PEER_PORT).into()).collect();
            return if listed.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(listed) };
        }
        let parsed = host.parse().map_err(|_| io::Error::from(io::ErrorKind::NotFound))?;
        Ok(vec![parsed])
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(self.network.connect(self.host, address).await?))
    }
}

/// Builds a node's configuration from the scenario.
///
/// # Errors
/// Fails on an unknown setting or an invalid value.
pub fn configuration(scenario: &Scenario, node: usize, seed: u64) -> Result<Config> {
    configuration_with(scenario, node, seed, None)
}

/// Like [`configuration`], with the token of the node's site.
fn configuration_with(scenario: &Scenario, node: usize, seed: u64, token: Option<&String>) -> Result<Config> {
    let plan = &scenario.nodes[node];
    let mut membership =
        if scenario.cluster_of(node).len() > 1 { membership(scenario, node, seed) } else { Vec::new() };
    if scenario.store.kind == StoreKind::Shared {
        // The URL is never contacted, but a node treats an explicitly configured store as shared.
        membership.push(("chunk_store", "s3://simulated".into()));
    }
    // The caches would hide the faults of the store from queries.
    membership.push(("disk.read_cache_percent", "0".into()));
    membership.push(("disk.background_columns", "false".into()));
    // The checks expect each line at its own time, so a node whose clock is behind must reject it.
    membership.push(("limits.creation_grace_period", "10m".into()));
    membership.extend(token.map(|token| ("site.join", token.clone())));
    if !scenario.sites.is_empty() {
        // The checks read all lines at once, however long the outages were.
        membership.push(("limits.max_query_length", "0s".into()));
    }
    let keys = membership.into_iter().map(|(key, value)| (key.to_owned(), value));
    let keys = keys.chain(plan.config.iter().map(|(key, value)| (key.clone(), value.clone())));
    Config::load("", [], keys).with_context(|| format!("failed to configure node `{}`", plan.name))
}

/// The cluster settings of a node. Without discovery, the first node creates the cluster, and the others use all
/// initial nodes as seeds.
fn membership(scenario: &Scenario, node: usize, seed: u64) -> Vec<(&'static str, String)> {
    let mut key = [0; 32];
    let cluster = scenario.cluster_of(node);
    Random::of_part(seed ^ cluster[0] as u64, "cluster key").fill(&mut key);
    let peer = |node: usize| format!("{}:{PEER_PORT}", address(node));
    let present = cluster.into_iter().filter(|node| !scenario.nodes[*node].spare);
    let first = present.clone().next().unwrap_or(0);
    let seeds: Vec<String> = if node == first { vec![peer(node)] } else { present.map(peer).collect() };
    // A clone differs from its original only in its address.
    let plan = &scenario.nodes[scenario.nodes[node].clone_of.unwrap_or(node)];
    let key = ClusterKey::from_bytes(key).expose();
    let [key, addresses] = match scenario.discovery {
        true => [("cluster.key", key), ("cluster.peers", pods::NAME.to_owned())],
        false => {
            [("cluster.join", format!("{key}@{}", seeds.join(","))), ("cluster.peer_listen", peer(node))]
        }
    };
    vec![
        key,
        addresses,
        ("cluster.name", plan.name.clone()),
        ("cluster.zone", plan.zone.clone()),
        ("cluster.weight", plan.weight.to_string()),
        ("cluster.replication_factor", scenario.replication_factor.to_string()),
        ("cluster.write_acks", scenario.write_acks.to_string()),
    ]
}

/// The parts of the simulator that observe a node.
#[derive(Clone, Debug)]
pub struct Onlookers {
    /// The list of running nodes.
    pub nodes: Nodes,
    /// Tails the node's lines, if the scenario checks tails.
    pub tails: Option<Tails>,
    /// Receives the node's notifications, if the scenario checks alerts.
    pub alerts: Option<Alerts>,
    /// Restores the node before it starts, if a fault requests that.
    pub(crate) backups: Option<Backups>,
    /// Whether the node accepts connections from sites.
    pub(crate) is_hub: bool,
    /// Replaces the store and the settings, if the scenario moves packs.
    pub(crate) tiers: Option<Tiers>,
}

/// The program of a node without tail or alert checks.
pub fn program(store: FaultyStore, config: Config, nodes: Nodes) -> Program {
    followed(
        store,
        config,
        Onlookers { nodes, tails: None, alerts: None, backups: None, is_hub: false, tiers: None },
    )
}

/// The program of a node with the given observers.
pub fn followed(store: FaultyStore, config: Config, onlookers: Onlookers) -> Program {
    Box::new(move |birth: Birth| {
        let (store, config, onlookers) = (store.clone(), config.clone(), onlookers.clone());
        Box::pin(serve(birth, store, config, onlookers))
    })
}

/// The program of a site's node. The hub issues the token before the first start.
pub(crate) fn at_site(
    store: FaultyStore,
    scenario: Arc<Scenario>,
    seed: u64,
    token: Arc<OnceLock<String>>,
    onlookers: Onlookers,
) -> Program {
    Box::new(move |birth: Birth| {
        let config = configuration_with(&scenario, birth.host, seed, token.get());
        let (store, onlookers) = (store.clone(), onlookers.clone());
        Box::pin(async move { Box::pin(serve(birth, store, config?, onlookers)).await })
    })
}

/// The simulated clock, network and disk of a host.
pub(crate) fn environment(birth: &Birth) -> Env {
    Env {
        clock: birth.clock.clone(),
        net: Arc::new(SimulatedNet { network: birth.network.clone(), host: birth.host }),
        exec: Exec::inline().over_disk(DISK_BYTES).with_disk_latency(birth.latency.clone()),
        data_dir: birth.data_dir.clone(),
        seed: birth.seed,
        version: env!("CARGO_PKG_VERSION"),
    }
}

async fn serve(
    birth: Birth,
    store: FaultyStore,
    config: Config,
    Onlookers { nodes, tails, alerts, backups, is_hub, tiers }: Onlookers,
) -> Result<()> {
    let env = environment(&birth);
    let Birth { host, network, seed, mut orders, .. } = birth;
    let retries = StoreOptions { seed, ..StoreOptions::default() };
    let (config, store) = match tiers {
        Some(tiers) => tiers.open(&env, retries)?,
        None => (config, ChunkStore::from_object_store(Arc::new(store), retries)),
    };
    if let Some(backups) = backups {
        backups.restore_if_requested(host, &env, &config, &store).await?;
    }
    let (node, loops) = Node::open(env, config, store).await?;
    if let Some(alerts) = alerts {
        node.ruler.send_by(alerts.outbox(host));
        node.ruler
            .tell_these(Receivers::parse(RECEIVERS, Path::new("")).context("failed to read the receivers")?);
    }
    nodes.put(host, &node);
    let serve = async {
        let socket = network.bind(host, HTTP_PORT)?;
        let following = tails.map(|tails| tokio::spawn(tails.follow(Arc::clone(&node), host)));
        let (stop, stopped) = oneshot::channel::<()>();
        if is_hub {
            tokio::spawn(listen::serve(
                router(Arc::clone(&node)),
                network.listen(host),
                Connections::within(node.env.exec.budget().total()),
                stopped.map(drop),
            ));
        }
        let left = tokio::select! {
            () = wire::serve(router(Arc::clone(&node)), socket) => Ok(()),
            left = depart(&node, &mut orders) => left,
        };
        drop(stop);
        following.inspect(|following| following.abort());
        left
    };
    let must_stop = OptionFuture::from(node.cluster.as_ref().map(|cluster| cluster.must_stop()));
    tokio::select! {
        biased;
        Some(reason) = must_stop => {
            nodes.let_go(host);
            Err(anyhow::Error::msg(reason))
        }
        ended = Box::pin(run(&node, loops, serve)) => ended,
    }
}

/// Waits until the node is to exit. A leaving node serves requests until its handoff is complete.
async fn depart(node: &Node, orders: &mut watch::Receiver<Order>) -> Result<()> {
    let order = orders.wait_for(|order| *order != Order::Run).await.map(|order| *order);
    match (order, &node.replication) {
        (Ok(Order::Leave), Some(replication)) => {
            let most = node.config.cluster.leave_timeout.0;
            replication.hand_over(most, |_| ()).await.context("failed to leave the cluster")
        }
        _ => Ok(()),
    }
}

/// The program of the clients' host.
pub fn clients(clients: Clients) -> Program {
    Box::new(move |birth: Birth| {
        let clients = clients.clone();
        Box::pin(async move {
            let socket = birth.network.bind(birth.host, 1)?;
            clients.run(wire::Client::new(socket)).await;
            Ok(())
        })
    })
}
