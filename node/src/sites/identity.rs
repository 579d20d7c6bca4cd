//! How a site's node identifies itself when it connects, so that the hub can tell a reconnect and a second node of the
//! site from an unrelated store that has a copy of the token.
//!
//! An ID on disk would not work, because a cloned disk image has the same one.

use axum::http::{HeaderMap, HeaderValue};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;

/// The request header, whose value is JSON.
const HEADER: &str = "grapevine-site-node";
/// Maximum number of nodes that an identity lists. Two lists only need one node in common.
const MEMBERS_MAX: usize = 8;

/// One process at a site. Nodes are represented by the hashes of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(default)]
pub(crate) struct Identity {
    /// A random number that the process draws once.
    pub(crate) process: u64,
    /// This node first, and then other nodes of its cluster. It is empty for a standalone node.
    pub(crate) members: Vec<u64>,
    /// Whether the link only tests a token. It then gets no queries and replaces no other link.
    pub(crate) is_trial: bool,
}

impl Identity {
    /// The current identity of this process.
    pub(crate) fn new(process: u64, cluster: Option<&Cluster>, is_trial: bool) -> Self {
        let members = cluster.map(|cluster| {
            let view = cluster.view();
            let names = [cluster.me()].into_iter().chain(view.peers().keys());
            names.take(MEMBERS_MAX).map(|name| xxh3_64(name.as_str().as_bytes())).collect()
        });
        Identity { process, members: members.unwrap_or_default(), is_trial }
    }

    /// Adds the identity to a request.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        let json = serde_json::to_string(self).expect("numbers can be serialized");
        headers.insert(HEADER, HeaderValue::try_from(json).expect("the JSON is ASCII"));
    }

    /// The identity of a request, or `None` if it is missing or invalid.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let identity: Identity = serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()?;
        (identity.members.len() <= MEMBERS_MAX).then_some(identity)
    }

    /// Whether the two cannot serve one store at the same time: they are different processes, but not different nodes of
    /// one cluster.
    pub(crate) fn conflicts_with(&self, other: &Identity) -> bool {
        let share_cluster = self.members.iter().any(|member| other.members.contains(member));
        self.process != other.process && (!share_cluster || self.members.first() == other.members.first())
    }
}
