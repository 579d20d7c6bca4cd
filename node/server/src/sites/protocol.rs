//! The status exchange, which a site's node starts when it connects and when its status changes.
//!
//! Both messages are plain JSON. Unknown fields are ignored and missing ones have defaults, so that releases can add fields.

use serde::{Deserialize, Serialize};

pub(crate) use crate::hosts::findings::CLOCK_SKEW_MAX;

/// Maximum size of either message.
pub(crate) const STATUS_BYTES_MAX: usize = 16 << 10;

/// What a site's node reports about itself. The hub must not trust it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// The node's release.
    pub(crate) version: String,
    /// The node's name in the site's cluster. It is empty for a standalone node.
    pub(crate) node: String,
    /// The node's clock, in Unix seconds.
    pub(crate) time: Option<i64>,
    /// How far forwarding is behind, or `None` if the node forwards nothing.
    pub(crate) lag_seconds: Option<u64>,
    /// Why forwarding currently fails.
    pub(crate) forward_error: Option<String>,
}

/// The hub's response to a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StatusResponse {
    /// The base URLs of the hub's nodes, which the site tries in addition to those in its token.
    pub(crate) urls: Vec<String>,
}
