//! The `[cluster]` settings.

mod peers;
mod shared_key;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use grapevine_gossip::identity::JoinToken;
use grapevine_gossip::limits::REPLICAS_MAX;
use grapevine_gossip::ring::{NodeId, Weight, Zone};
use serde::{Deserialize, Serialize};

pub use self::peers::PeerList;
use super::server::Secret;
use crate::config::ConfigError;
use crate::config::keys::table;
use crate::config::units::{ByteSize, Period};

table! {
    /// Clustering. A node is part of a cluster if it has a join token, a shared key, or a cluster key from
    /// `grapevine cluster init` in its data directory. Otherwise it runs standalone and does not open the peer port.
    ClusterWritten => Cluster {
        /// UDP address and port for all traffic between nodes: gossip, writes and reads. The traffic is encrypted, and only
        /// nodes with the cluster key can connect.
        peer_listen: String = "0.0.0.0:3101".to_owned(),
        /// Join token with the address of at least one node: `TOKEN@host:port` or `TOKEN@host:port,host:port`. It is needed
        /// only at the first start. Anyone who has the token can join the cluster, so prefer the environment variable or a
        /// systemd credential to a flag.
        join: Secret = Secret::default(),
        /// Shared key of a cluster that forms through `peers`, without `grapevine cluster init`: random text of at least
        /// 32 characters, or the output of `grapevine cluster token`. Use the same value on all nodes. Anyone who has it
        /// can join the cluster, so prefer `key_file`, the environment variable or a systemd credential to a flag.
        key: Secret = Secret::default(),
        /// File that contains the value of `key`, such as a mounted Kubernetes Secret. It is read at startup.
        key_file: PathBuf = PathBuf::new(),
        /// DNS names or IP addresses of all nodes, as `host` or `host:port`, separated by commas or as a list. The port
        /// defaults to that of `peer_listen`. A name may have several addresses, and is resolved repeatedly.
        peers: PeerList = PeerList::default(),
        /// IP address at which other nodes reach this node. If empty, it is the address in `peer_listen` if that is a
        /// specific one, or else that of the interface that routes to the node being joined (the default route on the first
        /// node).
        advertise: String = String::new(),
        /// Name of the node in the cluster. If empty, it is the host name with a random suffix. The name is stored in the
        /// data directory at the first start and cannot be changed.
        name: String = String::new(),
        /// Failure domain of the node, such as a rack or a room. Replicas are placed in different zones where possible.
        zone: String = String::new(),
        /// Share of the data that this node stores, relative to the other nodes. A node with 200 stores twice as much as
        /// one with 100.
        weight: u16 = 100,
        /// Number of replicas of each stream. The replicas hold an entry until it is in the chunk store, and serve queries
        /// for it. A higher value tolerates more failures, and uses proportionally more traffic and memory, and more
        /// disk space unless the nodes share a chunk store. Use the same value on all nodes.
        replication_factor: usize = 3,
        /// How many nodes must store a push durably before it is acknowledged. A lower value reduces write latency, but
        /// data is lost if all acknowledging nodes fail before it reaches the others. If fewer nodes are alive, the push
        /// is acknowledged once all live ones have it, unless `strict_quorum` is set.
        write_acks: usize = 2,
        /// Never acknowledge a push with fewer than `write_acks` durable copies: reject it with 503, which clients
        /// retry. Writes then stop while too few nodes are reachable. Set it on every node.
        strict_quorum: bool = false,
        /// How long an unreachable node stays in the ring. A higher value gives a node more time to restart before others
        /// take over its streams. A lower value restores the replication factor sooner.
        forget_after: Period = Period::seconds(15 * 60),
        /// Maximum number of bytes per second for anti-entropy, and separately for pack sync after a node joins, leaves or
        /// is lost. 0 means no limit. A lower value leaves more bandwidth to pushes and queries, but some entries have
        /// fewer than `replication_factor` copies for longer.
        transfer_rate_max: ByteSize = ByteSize::mib(64),
        /// What the node does on SIGTERM. With `stay` it remains in the ring and is expected to restart. With `leave` it is
        /// decommissioned, as by `grapevine leave`.
        on_stop: OnStop = OnStop::Stay,
        /// Whether a node that is stopped with SIGTERM hands its recent entries to the other replicas, so that queries do not
        /// warn while it is down. In return, after its restart it rejects pushes until it has reached a node that stayed
        /// up, or for a little more than `forget_after`. Starting a node with `false` ends that wait.
        stop_promise: bool = true,
        /// Maximum time without progress in a decommission. A node that has not handed off its data by then
        /// stops and remains in the ring, and its WAL keeps the remaining entries.
        leave_timeout: Period = Period::seconds(10 * 60),
        /// Whether the node exits after `grapevine leave`. With `false` it keeps running outside the ring, and is not ready,
        /// until it is stopped. Use that where an exited process is always restarted and would rejoin, as on Kubernetes.
        exit_after_leave: bool = true,
        /// Maximum number of bytes per second at which the node splits and releases packs after the ring has changed,
        /// and moves packs between stores. 0 means no limit.
        /// A lower value leaves more disk bandwidth to pushes and queries, but frees disk space later.
        rebalance_rate_max: ByteSize = ByteSize::mib(64),
        /// Number of nodes that must have found each other through `cluster.peers` before they create a new ring. Set it to
        /// the size of the cluster, so that new nodes which cannot reach the others never form a second ring. 0 relies on
        /// DNS alone. It does not affect joining or restarting.
        expected_nodes: usize = 0,
        /// How long the node remembers the IDs of flushed pushes, limited to between 1m and 6h. A lower value saves memory.
        /// A replica that was down for longer may resend lines, which take disk space twice until they are compacted.
        push_id_window: Period = Period::seconds(6 * 60 * 60),
    }
}

/// What a node does as it is told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnStop {
    /// It stays a member, and is expected back.
    Stay,
    /// It hands over and leaves.
    Leave,
}

/// The shortest time after which a silent node may be forgotten: well above what it takes to notice its silence.
const FORGET_AFTER_MIN: Period = Period::seconds(30);

/// What the keys mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meant {
    /// Where peers are listened for.
    pub listen: SocketAddr,
    /// The join token, if there is one.
    pub join: Option<JoinToken>,
    /// Under which address others reach the node, where the operator says so.
    pub advertise: Option<IpAddr>,
    /// The node's name, where the operator gives one.
    pub name: Option<NodeId>,
    /// Its failure domain.
    pub zone: Zone,
    /// What it wishes to hold.
    pub weight: Weight,
    /// Owners of each range; at least 1, at most [`REPLICAS_MAX`].
    pub replication_factor: usize,
    /// Owners that must have a push; at least 1, at most `replication_factor`.
    pub write_acks: usize,
    /// How long a silent node stays a member.
    pub forget_after: Duration,
}

impl Cluster {
    /// Checks the keys and says what they mean.
    ///
    /// # Errors
    /// The first that makes no sense; secrets are not repeated.
    pub fn meant(&self) -> Result<Meant, ConfigError> {
        let value = |key: &str, error: &dyn std::fmt::Display| {
            ConfigError::Value(format!("`cluster.{key}`: {error}"))
        };
        let given = |text: &'_ str| (!text.is_empty()).then(|| text.to_owned());
        let not_a_socket =
            || format!("`{}` is not an address and port such as `0.0.0.0:3101`", self.peer_listen);
        let not_an_address = || {
            format!(
                "invalid IP address `{}`; use one such as `10.0.0.1`, not a host name, and omit the port",
                self.advertise
            )
        };
        let between = |key, number: usize, most: usize| match number {
            1.. if number <= most => Ok(number),
            _ => Err(value(key, &format!("`{number}` must be from 1 to {most}"))),
        };
        let replication_factor = between("replication_factor", self.replication_factor, REPLICAS_MAX)?;
        if self.forget_after < FORGET_AFTER_MIN {
            let text = format!("`{}` is too short; the minimum is `{FORGET_AFTER_MIN}`", self.forget_after);
            return Err(value("forget_after", &text));
        }
        let listen: SocketAddr =
            self.peer_listen.parse().map_err(|_| value("peer_listen", &not_a_socket()))?;
        self.peers.with_port(listen.port()).map_err(|e| value("peers", &e))?;
        Ok(Meant {
            listen,
            join: given(self.join.reveal())
                .map(|text| text.parse())
                .transpose()
                .map_err(|e| value("join", &e))?,
            advertise: given(&self.advertise)
                .map(|text| text.parse())
                .transpose()
                .map_err(|_| value("advertise", &not_an_address()))?,
            name: given(&self.name).map(|text| text.parse()).transpose().map_err(|e| value("name", &e))?,
            zone: self.zone.parse().map_err(|e| value("zone", &e))?,
            weight: Weight::new(self.weight).map_err(|e| value("weight", &e))?,
            replication_factor,
            write_acks: between("write_acks", self.write_acks, replication_factor)?,
            forget_after: self.forget_after.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::identity::ClusterKey;

    use crate::config::Config;

    fn load(key: &str, value: &str) -> Result<Config, String> {
        let flags = [(format!("cluster.{key}"), value.to_owned())];
        Config::load("", [], flags).map_err(|error| error.to_string())
    }

    fn check(key: &str, value: &str, part: &str) {
        let error = load(key, value).unwrap_err();
        assert!(error.contains(&format!("`cluster.{key}`")) && error.contains(part), "{error}");
    }

    #[test]
    fn invalid_cluster_settings_are_reported_with_a_fix() {
        check("peer_listen", "localhost", "such as `0.0.0.0:3101`");
        check("name", "a b", "invalid node name `a b`");
        check("zone", "ü", "invalid zone `ü`");
        check("weight", "0", "invalid weight `0`");
        check("advertise", "10.0.0.1:3101", "not a host name, and omit the port");
        check("replication_factor", "0", "from 1 to 8");
        check("replication_factor", "9", "from 1 to 8");
        check("write_acks", "4", "from 1 to 3");
        check("forget_after", "1s", "the minimum is `30s`");
    }

    #[test]
    fn an_invalid_token_is_rejected_without_being_revealed() {
        let error = load("join", "hush@a:1").unwrap_err();
        assert!(error.contains("`cluster.join`: invalid join token") && !error.contains("hush"), "{error}");
    }

    #[test]
    fn a_token_is_parsed_and_redacted_in_the_effective_configuration() {
        let token = format!("{}@a:1,b:2", ClusterKey::from_bytes([7; 32]).expose());
        let config = load("join", &token).unwrap();
        assert_eq!(config.cluster.meant().unwrap().join.unwrap().seeds, ["a:1", "b:2"]);
        assert!(!config.to_toml().contains("gv1-"), "{}", config.to_toml());
    }
}
