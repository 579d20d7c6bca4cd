//! The request that a hub sends to a site.

use std::time::Duration;

use bincode::{Decode, Encode};

/// A subquery or a live tail for one tenant.
#[derive(Clone, Debug, Encode, Decode)]
pub struct SiteRequest {
    /// The name of the tenant at the hub.
    pub tenant: String,
    /// Whether the hub's query covers several tenants.
    pub(crate) has_tenant_label: bool,
    /// The user at the hub, for the site's audit trail.
    pub user: Option<String>,
    /// The streams that the user may read: the selectors of each condition, for the labels that the site stores.
    pub(crate) conditions: Vec<Vec<String>>,
    /// How long the hub waits for the response.
    pub(crate) timeout: Duration,
    /// The ID and the version of the RPC method with which cluster nodes send the same body.
    pub(crate) method: (u16, u16),
    pub(crate) body: Vec<u8>,
}
