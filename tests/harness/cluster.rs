//! A local cluster. Each node has its own address in 127.0.0.0/8, so that tests do not collide and a restarted node
//! keeps its address.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use super::client::Client;
use super::node::{GRAPEVINE, Node, Serve};
use super::until;

/// The data directories, shared chunk store and addresses of a cluster.
#[derive(Debug)]
pub struct Site {
    dir: TempDir,
    net: String,
    /// Keeps other tests, also in other processes, from using the same addresses.
    _claim: TcpListener,
    token: String,
}

/// Runs a `grapevine` command to completion.
pub fn grapevine(arguments: &[&str]) -> Output {
    Command::new(GRAPEVINE).args(arguments).output().unwrap()
}

/// Asserts that a command succeeded, and returns its output.
pub fn printed(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap().trim_end().to_owned()
}

impl Site {
    /// Initializes a cluster whose first node is number 1.
    pub fn new() -> Self {
        let dir = TempDir::new().unwrap();
        // Avoid 127.0.0.0/16, which other programs use.
        let mut nets = (1..=254).map(|number| format!("127.{}.{number}", 1 + std::process::id() % 254));
        let (claim, net) =
            nets.find_map(|net| Some((TcpListener::bind(format!("{net}.254:7945")).ok()?, net))).unwrap();
        let mut site = Site { dir, net, _claim: claim, token: String::new() };
        site.token = printed(&site.command("init", 1));
        site
    }

    /// `grapevine cluster …` for a node.
    pub fn command(&self, command: &str, number: u8) -> Output {
        let (dir, listen) = (self.data_dir(number), self.address(number));
        grapevine(&["cluster", command, "--data-dir", dir.to_str().unwrap(), "--peer-listen", &listen])
    }

    /// The join token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// A node's data directory.
    pub fn data_dir(&self, number: u8) -> PathBuf {
        self.dir.path().join(format!("node-{number}"))
    }

    /// A node's peer address.
    pub fn address(&self, number: u8) -> String {
        format!("{}.{number}:3101", self.net)
    }

    /// The start options of a node that already belongs to the cluster.
    pub fn serve(&self, number: u8) -> Serve {
        let store = self.dir.path().join("packs");
        Serve::on(&self.data_dir(number))
            .with(format!("--peer-listen={}", self.address(number)))
            .with(format!("--chunk-store=file://{}", store.display()))
    }

    /// The start options of a node that joins the cluster.
    pub fn joining(&self, number: u8) -> Serve {
        self.serve(number).variable("GRAPEVINE_CLUSTER_JOIN", &self.token)
    }

    /// Starts three nodes and waits until they agree on the ring.
    pub fn three(&self) -> [Node; 3] {
        let nodes = [self.serve(1), self.joining(2), self.joining(3)].map(|serve| serve.start_listening());
        agreed(&nodes);
        nodes
    }
}

/// A node's view of the ring.
pub fn ring(client: &Client) -> Value {
    client.get("/ring").expect(200).json()
}

/// Waits until all nodes see each other as active and live, and agree on the ring. Returns the ring's hash.
pub fn agreed(nodes: &[Node]) -> String {
    agreed_among(&nodes.iter().map(Node::client).collect::<Vec<_>>())
}

/// Like `agreed`, but takes the nodes' clients.
pub fn agreed_among(nodes: &[&Client]) -> String {
    until("one ring", || {
        let rings: Vec<Value> = nodes.iter().map(|node| ring(node)).collect();
        let hash = rings[0]["ring_hash"].as_str().unwrap().to_owned();
        let good = |member: &Value| {
            member["state"] == "active" && member["live"] == true && !member["load"].is_null()
        };
        let same = |ring: &Value| {
            // A node that has left stays listed for a while.
            let members: Vec<&Value> = ring["members"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|member| member["state"] != "left")
                .collect();
            members.len() == nodes.len()
                && members.iter().all(|member| good(member))
                && ring["ring_hash"] == hash.as_str()
                && ring["disagreements"] == serde_json::json!([])
        };
        rings.iter().all(same).then_some(hash)
    })
}
