//! A cluster whose nodes each run in their own network namespace, on a network with injectable faults.
//!
//! Clients run in their node's namespace, so a partition between nodes does not affect them.

use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;

use super::client::Client;
use super::cluster::{agreed_among, grapevine, printed, ring};
use super::http::Request;
use super::net::{HUB, Net, address};
use super::node::{Node, Serve};
use super::s3::S3;
use super::until;

/// The cluster. Nodes are numbered from 1.
#[derive(Debug)]
pub struct Fleet {
    // Declared first, so that the nodes are dropped before their directory and network.
    nodes: Vec<Option<Node>>,
    dir: TempDir,
    store: Option<S3>,
    /// Whether each node has its own chunk store directory.
    apart: bool,
    net: Net,
    token: String,
    /// Additional start options for each node.
    more: Vec<fn(Serve) -> Serve>,
    /// Settings for all nodes.
    keys: Vec<(&'static str, &'static str)>,
    /// Warnings and errors that all nodes may log.
    listed: Vec<&'static str>,
}

/// Warnings and errors that nodes may log while other nodes are down, slow or partitioned.
pub const EXPECTED: [&str; 5] = [
    "a subquery failed; retrying on the next replicas",
    "no other node of the cluster is reachable",
    "incomplete record",
    // Packs that other nodes wrote in the meantime.
    "a day was missing from the index; it was rebuilt from its packs",
    "added packs that were missing from the index",
];

impl Fleet {
    /// Creates the hosts for this many nodes, with a shared chunk store directory. No node is started.
    pub fn new(machines: usize) -> Self {
        let (net, dir) = (Net::new(machines), TempDir::new().unwrap());
        let nodes = (0..machines).map(|_| None).collect();
        let mut fleet = Fleet {
            nodes,
            dir,
            store: None,
            apart: false,
            net,
            token: String::new(),
            more: vec![|serve| serve; machines],
            keys: Vec::new(),
            listed: Vec::new(),
        };
        fleet.token = fleet.init();
        fleet
    }

    /// Starts this many nodes and waits until they agree on the ring.
    pub fn started(machines: usize) -> Self {
        Self::new(machines).start_all()
    }

    /// Starts every node and waits until they agree on the ring.
    pub fn start_all(mut self) -> Self {
        let machines = self.nodes.len();
        (1..=machines).for_each(|node| self.start_listening(node));
        self.agree();
        self
    }

    /// Stores the packs in a real S3 server on the same network. Returns `None` if that server is not installed.
    pub fn with_s3(mut self) -> Option<Self> {
        let _inside = self.net.hub().enter();
        self.store = Some(S3::start_on(HUB)?);
        drop(_inside);
        Some(self)
    }

    /// Gives each node its own chunk store.
    pub fn with_stores_of_their_own(mut self) -> Self {
        self.apart = true;
        self
    }

    /// Sets additional options for future starts of a node.
    pub fn with(mut self, node: usize, more: fn(Serve) -> Serve) -> Self {
        self.more[node - 1] = more;
        self
    }

    /// Adds a setting for future starts of all nodes.
    pub fn set(mut self, key: &'static str, value: &'static str) -> Self {
        self.keys.push((key, value));
        self
    }

    /// Allows warnings and errors that contain `text`, for future starts of all nodes.
    pub fn listing(mut self, text: &'static str) -> Self {
        self.listed.push(text);
        self
    }

    fn data_dir(&self, node: usize) -> String {
        self.dir.path().join(format!("node-{node}")).display().to_string()
    }

    fn serve(&self, node: usize) -> Serve {
        let data = self.data_dir(node);
        let serve = Serve::on(data.as_ref())
            .within(self.net.node(node).clone())
            .with(format!("--peer-listen={}:3101", address(node)))
            .with(format!("--name=n{node}"))
            // Low limits close blocks and upload packs continually.
            .set("wal.segment_size", "1MB")
            .set("head.age_max", "4s")
            // The disk usage of the test machine must not affect the test.
            .set("disk.read_only_percent", "100")
            .set("disk.refuse_percent", "99");
        let serve = EXPECTED.iter().chain(&self.listed).fold(serve, |serve, text| serve.listing(text));
        let serve = match &self.store {
            Some(store) => store.store_of(serve),
            None if self.apart => serve,
            None => serve.with(format!("--chunk-store=file://{}", self.packs().display())),
        };
        let serve = self.keys.iter().fold(serve, |serve, (key, value)| serve.set(key, value));
        let is_known = self.dir.path().join(format!("node-{node}/cluster")).exists();
        let serve =
            if is_known { serve } else { serve.variable("GRAPEVINE_CLUSTER_JOIN", &self.token(node)) };
        self.more[node - 1](serve)
    }

    /// A join token whose seeds are the other running nodes, or the first node if there are none.
    fn token(&self, node: usize) -> String {
        let others = (1..=self.nodes.len()).filter(|other| *other != node && self.nodes[other - 1].is_some());
        let addresses: Vec<String> = others.map(|other| format!("{}:3101", address(other))).collect();
        match self.token.split_once('@') {
            Some((key, _)) if !addresses.is_empty() => format!("{key}@{}", addresses.join(",")),
            _ => self.token.clone(),
        }
    }

    /// The shared chunk store directory.
    pub fn packs(&self) -> PathBuf {
        self.dir.path().join("packs")
    }

    /// A node's own chunk store directory.
    pub fn own_packs(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{node}/packs"))
    }

    /// Deletes the data directory of a stopped node.
    pub fn empty(&self, node: usize) {
        assert!(self.nodes[node - 1].is_none(), "node {node} runs");
        std::fs::remove_dir_all(self.data_dir(node)).unwrap();
    }

    /// Initializes a new cluster on the first node's empty disk, after the cluster key was lost.
    pub fn found_again(&mut self) {
        self.token = self.init();
    }

    /// The output of `grapevine fsck` for a stopped node.
    pub fn fsck(&self, node: usize) -> String {
        let (data, store) = (self.data_dir(node), format!("file://{}", self.packs().display()));
        let said = grapevine(&["fsck", "--data-dir", &data, "--chunk-store", &store]);
        String::from_utf8_lossy(&said.stdout).into_owned()
    }

    fn init(&self) -> String {
        let (data, listen) = (self.data_dir(1), format!("{}:3101", address(1)));
        let init = ["cluster", "init", "--data-dir", &data, "--peer-listen", &listen];
        let _inside = self.net.node(1).enter();
        printed(&grapevine(&init))
    }

    /// The network between the nodes.
    pub fn net(&self) -> &Net {
        &self.net
    }

    /// A client for a node, whether or not the node is running.
    pub fn client(&self, node: usize) -> Client {
        Client::new("127.0.0.1:3100").within(self.net.node(node).clone())
    }

    /// Clients for several nodes.
    pub fn clients(&self, nodes: impl IntoIterator<Item = usize>) -> Vec<Client> {
        nodes.into_iter().map(|node| self.client(node)).collect()
    }

    /// A running node.
    pub fn node(&self, node: usize) -> &Node {
        self.nodes[node - 1].as_ref().unwrap()
    }

    /// Starts a node, and waits only until it listens.
    pub fn start_listening(&mut self, node: usize) {
        self.nodes[node - 1] = Some(self.serve(node).start_listening());
    }

    /// Starts a node and waits until it is ready.
    pub fn start(&mut self, node: usize) {
        self.nodes[node - 1] = Some(self.serve(node).start());
    }

    /// `kill -9`.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node - 1].take().unwrap().kill();
    }

    /// Sends SIGTERM and waits for a successful exit.
    pub fn stop(&mut self, node: usize) {
        let status = self.nodes[node - 1].take().unwrap().stop();
        assert_eq!(status.code(), Some(0), "node {node}");
    }

    /// Starts the decommission of a node.
    pub fn ask_to_leave(&self, node: usize) {
        self.client(node).send(Request::post("/leave", "")).unwrap();
    }

    /// Waits until a decommissioned node has exited and the remaining nodes have noticed.
    pub fn await_leave(&mut self, node: usize) {
        let status = self.nodes[node - 1].take().unwrap().end();
        assert_eq!(status.code(), Some(0), "node {node}");
        let name = format!("n{node}");
        until("its leave", || {
            let stays = |member: &Value| member["name"] == *name && member["state"] != "left";
            let has_it = |node: &&Node| ring(node)["members"].as_array().unwrap().iter().any(stays);
            (!self.running().iter().any(has_it)).then_some(())
        });
    }

    /// The running nodes.
    pub fn running(&self) -> Vec<&Node> {
        self.nodes.iter().flatten().collect()
    }

    /// Waits until anti-entropy has run on all running nodes and no replica is missing.
    pub fn mend(&self) {
        for node in self.running() {
            let rounds = || repair(node)["rounds"].as_u64().unwrap();
            // Pushes that are unconfirmed in one round are checked and counted in the next.
            let goal = rounds() + 3;
            until("owners that lack nothing", || {
                (rounds() >= goal && node.metric("grapevine_replica_deficit") == 0.0).then_some(())
            });
        }
    }

    /// Waits until exactly the running nodes are active and agree on the ring.
    pub fn agree(&self) -> String {
        agreed_among(&self.running().iter().map(|node| node.client()).collect::<Vec<_>>())
    }
}

/// The status of a node's anti-entropy worker.
fn repair(node: &Node) -> Value {
    let workers = node.get("/workers").expect(200).json();
    let repair = workers.as_array().unwrap().iter().find(|worker| worker["name"] == "repair");
    repair.unwrap().clone()
}
