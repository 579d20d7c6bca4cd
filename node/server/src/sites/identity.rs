//! How a site's node identifies itself when it connects, so that the hub can tell a reconnect and a second node of the
//! site from an unrelated store that has a copy of the token.
//!
//! An ID on disk would not work, because a cloned disk image has the same one.

use axum::http::{HeaderMap, HeaderValue};
use bincode::{Decode, Encode};
use grapevine_cluster::Cluster;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The request header, whose value is JSON.
const HEADER: &str = "grapevine-site-node";

/// One process at a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(default)]
pub(crate) struct Identity {
    /// A random number that the process draws once.
    pub(crate) process: u64,
    /// `None` for a standalone node.
    pub(crate) member: Option<Member>,
    /// Whether the link only tests a token. It then gets no queries and replaces no other link.
    pub(crate) is_trial: bool,
}

/// A node of a cluster. All of this is known before gossip starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct Member {
    /// The hash of the cluster's name.
    pub(crate) cluster: u64,
    /// The hash of the node's name.
    pub(crate) node: u64,
    /// Whether it knows or expects other nodes. Two nodes that do not are copies of an image with a cluster key.
    pub(crate) has_peers: bool,
}

impl Identity {
    /// The current identity of this process.
    pub(crate) fn new(process: u64, cluster: Option<&Cluster>, is_trial: bool) -> Self {
        let member = cluster.map(|cluster| Member {
            cluster: xxh3_64(cluster.name().as_bytes()),
            node: xxh3_64(cluster.me().as_str().as_bytes()),
            has_peers: cluster.knew_others() || cluster.size() > 1,
        });
        Identity { process, member, is_trial }
    }

    /// Adds the identity to a request.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        let json = serde_json::to_string(self).expect("numbers can be serialized");
        headers.insert(HEADER, HeaderValue::try_from(json).expect("the JSON is ASCII"));
    }

    /// The identity of a request, or `None` if it is missing or invalid.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()
    }

    /// Whether the two cannot serve one store at the same time: they are different processes, but not different nodes of
    /// one cluster.
    pub(crate) fn conflicts_with(&self, other: &Identity) -> bool {
        let are_peers = self.member.zip(other.member).is_some_and(|(one, other)| {
            one.cluster == other.cluster && one.node != other.node && (one.has_peers || other.has_peers)
        });
        self.process != other.process && !are_peers
    }
}
