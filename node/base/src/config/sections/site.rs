//! The `[site]` settings: how a node reaches its hub, and what it shares with it. `sites::settings` validates them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::server::Secret;
use crate::config::keys::table;
use crate::config::units::ByteSize;

/// Stands for all tenants or all streams in a list.
pub const ALL: &str = "*";

table! {
    /// This node as a site of a hub. Give all nodes of a site the same settings. A reload applies changes at once. See
    /// `grapevine help sites`.
    SiteWritten => Site {
        /// The token that `grapevine site invite` printed on the hub. It takes precedence over a token that `grapevine
        /// site join` has stored.
        join: Secret = Secret::default(),
        /// The HTTP proxy for connections to the hub, as `http://[USER:PASSWORD@]HOST:PORT`. If it is empty, the
        /// environment variables `HTTPS_PROXY` and `NO_PROXY` apply.
        proxy: Secret = Secret::default(),
        /// A PEM file of certificates to trust for the hub, in addition to those in the token and the public CAs.
        ca_file: PathBuf = PathBuf::new(),
        /// The tenants that the hub may read and whose lines may be forwarded. `*` stands for all. The audit trail is
        /// never shared.
        tenants: Vec<String> = vec![ALL.to_owned()],
        /// The streams that the hub may read, such as `['{app="pos"}']`. `*` stands for all, and an empty list allows
        /// none. If this is a table with a list for each tenant, the hub reads nothing of the other tenants.
        selectors: PerTenant = PerTenant::Same(vec![ALL.to_owned()]),
        /// The lines to copy to the hub, as selectors with optional line filters, such as `['{app="pos"} |= "error"']`.
        /// They are copied even if `site.selectors` does not include them. This can also be a table with a list for each
        /// tenant.
        forward: PerTenant = PerTenant::Same(Vec::new()),
        /// Maximum number of compressed bytes per second for forwarding. 0 means no limit. A lower value leaves more of
        /// the link to other programs, but a backlog takes longer to arrive.
        forward_rate: ByteSize = ByteSize::mib(1),
        /// The names that this site's tenants have at the hub, such as `{ shop = "retail" }`. The tenant of a
        /// single-tenant site or hub is `fake`. By default the names are equal, except that a single-tenant site that was
        /// invited to exactly one tenant appears in that tenant.
        rename_tenants: BTreeMap<String, String> = BTreeMap::new(),
    }
}

/// A list that is the same for all tenants, or one list for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a list of strings, or a table with such a list for each tenant")]
pub enum PerTenant {
    /// The list of every tenant.
    Same(Vec<String>),
    /// The lists by tenant. Other tenants have an empty list.
    Each(BTreeMap<String, Vec<String>>),
}

impl PerTenant {
    /// The list of one tenant.
    pub fn of(&self, tenant: &str) -> &[String] {
        match self {
            PerTenant::Same(list) => list,
            PerTenant::Each(lists) => lists.get(tenant).map_or(&[], Vec::as_slice),
        }
    }

    /// All lists, each with its tenant if it has one.
    pub fn lists(&self) -> Vec<(Option<&str>, &[String])> {
        match self {
            PerTenant::Same(list) => vec![(None, &list[..])],
            PerTenant::Each(lists) => {
                lists.iter().map(|(tenant, list)| (Some(&tenant[..]), &list[..])).collect()
            }
        }
    }
}
