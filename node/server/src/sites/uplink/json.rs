//! The requests and responses of the routes below `/site`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /site/join`. It contains a secret, so it does not implement `Debug`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct JoinRequest {
    pub token: String,
    /// Whether to store the token without testing it at the hub.
    #[serde(default)]
    pub no_check: bool,
}

/// A node's view of its link to the hub.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UplinkReport {
    /// The site's name at the hub.
    pub name: Option<String>,
    pub state: UplinkState,
    /// When the state began, in RFC 3339.
    pub since: Option<String>,
    /// The URL of the open link.
    pub hub: Option<String>,
    /// Why the last attempt to connect failed.
    pub error: Option<String>,
    /// The hub's name of each shared tenant. `*` stands for all tenants.
    pub tenants: BTreeMap<String, String>,
    pub lag_seconds: Option<u64>,
    pub forward_error: Option<String>,
    /// The traffic of the open link.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    pub warnings: Vec<String>,
    /// The absolute path of the data directory, by which a command recognizes the node.
    pub data_dir: String,
}

/// The state of a node's link to the hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UplinkState {
    #[default]
    NotJoined,
    /// The first attempt since the start or since the last link has not ended yet.
    Connecting,
    Online,
    Offline,
    Rejected,
}
