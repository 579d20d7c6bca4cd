//! The requests and responses of the routes below `/sites`.

use serde::{Deserialize, Serialize};

use crate::hosts::findings;

/// The body of `POST /sites/{name}/invite`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct InviteRequest {
    /// The base URLs at which the site reaches the hub. The hub adds those of its nodes.
    pub urls: Vec<String>,
    /// The hub's tenants in which the site appears. An empty list means all.
    pub tenants: Vec<String>,
    /// Whether to replace the token of a site that has already joined.
    pub replace: bool,
}

/// The response to an [`InviteRequest`]. It contains a secret, so it does not implement `Debug`.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct InviteResponse {
    pub token: String,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The response of `DELETE /sites/{name}`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RevokeResponse {
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The response of `GET /sites`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SiteList {
    pub sites: Vec<SiteStatus>,
}

/// What all nodes of a hub together know about a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteStatus {
    pub name: String,
    pub state: SiteState,
    /// In RFC 3339.
    pub last_seen: Option<String>,
    /// The site's release. It is empty until the site reports one.
    pub version: String,
    pub links: usize,
    /// `*` stands for all tenants.
    pub tenants: Vec<String>,
    /// The greatest forwarding lag that a connected node of the site reports.
    pub lag_seconds: Option<u64>,
    pub forward_error: Option<String>,
    /// The bytes that the hub's nodes have sent to the site since they started.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// How far the site's clock is ahead of the hub's, if they differ by more than a minute. It is negative if behind.
    pub(crate) clock_skew_seconds: Option<i64>,
    /// Whether an unrelated store recently tried to connect with the site's token.
    pub duplicate: bool,
}

impl SiteStatus {
    /// Describes a wrong clock.
    pub fn clock_warning(&self) -> Option<String> {
        let skew = findings::skew(self.clock_skew_seconds?);

        Some(format!(
            "the clock of site `{}` is {skew} the hub's, so queries may miss its recent lines",
            self.name
        ))
    }
}

/// Whether a site can be queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteState {
    /// It has never connected.
    Invited,
    Online,
    /// It has links, on which nothing arrives.
    Silent,
    Offline,
    Revoked,
}

/// The body of `POST /host/announcement`: what a node will use after its next restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedChange {
    /// Base URLs.
    pub urls: Vec<String>,
    /// Private CAs and self-signed certificates, in DER.
    pub certificates: Vec<Vec<u8>>,
    /// The names for which public CAs will vouch.
    pub public_ca_names: Vec<String>,
}

/// The joined hosts that depend on a node, and have not confirmed its announcement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UninformedHosts {
    pub names: Vec<String>,
    /// Whether some of them should confirm it within two reports.
    pub are_learning: bool,
}
