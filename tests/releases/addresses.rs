//! Fixed addresses, because nodes, sites and agents store those of their peers.

use std::net::TcpListener;
use std::path::Path;

use super::release::Binary;
use crate::harness::cluster::agreed;
use crate::harness::fleet::EXPECTED;
use crate::harness::node::{Node, Serve};
use crate::harness::until;

/// What a node with rules and other shared state may log while other nodes start or stop.
const WHILE_OTHERS_ARE_DOWN: [&str; 2] = ["metadata: failed to sync", "problem=\"partial result: "];

/// The tests that need fixed addresses. The recorded stores contain these numbers.
pub enum Subnet {
    Cluster = 0,
    Host = 1,
    Site = 2,
    RollingUpgrade = 3,
}

/// A subnet of 127.255.0.0/16, which no other test uses.
pub struct Addresses {
    prefix: String,
    _claim: TcpListener,
}

impl Addresses {
    /// Waits until no other run of the same test has the subnet.
    pub fn claim(subnet: Subnet) -> Self {
        let prefix = format!("127.255.{}", subnet as u8);
        let claim = until("a free subnet", || TcpListener::bind(format!("{prefix}.254:7945")).ok());

        Addresses { prefix, _claim: claim }
    }

    pub fn http(&self, number: usize) -> String {
        format!("{}.{number}:7946", self.prefix)
    }

    fn peer_listen(&self, number: usize) -> String {
        format!("--peer-listen={}.{number}:7947", self.prefix)
    }

    /// The options of a cluster's node, whose data directory `node-NUMBER` also has its chunk store.
    pub fn member(&self, binary: &Binary, dir: &Path, number: usize) -> Serve {
        let serve = binary.serve(&dir.join(format!("node-{number}"))).at(&self.http(number));

        EXPECTED
            .into_iter()
            .chain(WHILE_OTHERS_ARE_DOWN)
            .fold(serve.with(self.peer_listen(number)), Serve::listing)
    }

    /// Starts a new cluster of the nodes 1 to 3.
    pub fn new_cluster(&self, binary: &Binary, dir: &Path, options: fn(Serve) -> Serve) -> [Node; 3] {
        let token = binary.run(dir, &["cluster", "init", "--data-dir=node-1", &self.peer_listen(1)]);
        let nodes = [1, 2, 3].map(|number| {
            let serve = options(self.member(binary, dir, number));
            if number == 1 { serve } else { serve.variable("GRAPEVINE_CLUSTER_JOIN", &token) }.start()
        });

        agreed(&nodes);
        nodes
    }
}
