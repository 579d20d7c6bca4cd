//! An open link from a site's node to its hub.

use std::sync::Arc;

use crate::sites::access::HubAccess;
use crate::sites::link::Link;

/// An open link to the hub. After a reload, the same link is published again with the new access.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) link: Link,
    pub(crate) access: Arc<HubAccess>,
    /// Changes with each new invitation, and is the same on all nodes of the site.
    pub(crate) hub_id: u64,
}
