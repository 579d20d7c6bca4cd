//! The requests and responses of the routes for hosts.

use serde::{Deserialize, Serialize};

pub use crate::metadata::hosts::record::HostSettings;

/// The body of `POST /host/invitations`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct InviteRequest {
    /// The only name that the invitation admits.
    pub name: Option<String>,
    /// The base URLs at which hosts reach the cluster.
    pub urls: Vec<String>,
    /// The URL at which the caller has reached the node. Without `urls`, it is used together with those of the nodes.
    pub caller_url: Option<String>,
    pub expires_in_seconds: Option<u64>,
    pub is_reusable: bool,
    pub is_relay: bool,
}

/// The response of `GET /hosts`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostList {
    pub hosts: Vec<HostStatus>,
    /// Why hosts may be missing.
    pub warnings: Vec<String>,
}

/// What all nodes together know about a host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostStatus {
    pub name: String,
    pub tenant: String,
    /// The site that has the host, in the list of a hub.
    pub site: Option<String>,
    pub state: HostState,
    /// `agent` if it reports its health, and otherwise `sender`.
    pub kind: String,
    /// The label or the structured metadata that has its name.
    pub label: String,
    pub is_metadata: bool,
    pub is_joined: bool,
    pub is_relay: bool,
    pub version: String,
    /// A hash of the agent's configuration.
    pub config: String,
    /// In RFC 3339, like `last_line`.
    pub last_seen: Option<String>,
    pub last_line: Option<String>,
    pub unread_bytes: u64,
    pub lag_seconds: u64,
    /// How far its clock is ahead.
    pub clock_skew_seconds: i64,
    pub silent_after_seconds: u64,
    pub budget: u64,
    pub problems: Vec<HostProblem>,
}

/// The state of a host. The most urgent one is the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostState {
    Silent,
    Degraded,
    #[default]
    Healthy,
    Revoked,
}

impl HostState {
    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            HostState::Silent => "silent",
            HostState::Degraded => "degraded",
            HostState::Healthy => "healthy",
            HostState::Revoked => "revoked",
        }
    }
}

/// One problem of a host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostProblem {
    pub kind: String,
    pub description: String,
    pub fix: String,
}
