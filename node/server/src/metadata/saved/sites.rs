//! The entries of a hub's registry of sites. They are defined here because backups merge them.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::SITES;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, Name};

/// A site's invitation. The order of the fields decides which of two entries wins.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
pub(crate) struct Registration {
    /// When the site was invited or revoked, and always later than the entry that this replaced. An update of `seen` keeps
    /// it, and therefore loses against a concurrent revocation.
    pub(crate) at: i64,
    pub(crate) is_revoked: bool,
    pub(crate) secret_hash: String,
    /// The tenants, separated by `|`. `*` stands for all.
    pub(crate) tenants: String,
    /// Whether the site runs on the hub's host and connects directly, so that it can use the loopback URLs of other nodes.
    pub(crate) uses_loopback: bool,
    /// `None` until the site connects.
    pub(crate) seen: Option<LastSeen>,
}

/// The last contact with a site that was saved.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
pub(crate) struct LastSeen {
    /// Orders the updates, so that a time from a clock that was ahead can be replaced.
    pub(crate) revision: u64,
    /// In Unix seconds.
    pub(crate) time: i64,
    /// The site's release.
    pub(crate) version: String,
}

/// Why the registry was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("{0}")]
    Invalid(String),
    #[error(
        "site `{0}` has already joined; use `--replace` to issue a new token and invalidate the current one"
    )]
    AlreadyJoined(String),
    #[error("unknown site `{0}`; `grapevine site list` shows all sites")]
    Unknown(String),
    #[error("the registry of sites is full; invite the site under the name of a revoked one")]
    Full,
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

impl Registration {
    /// The key of a site. Its name takes the place of the tenant, so that only the quota for the whole store applies.
    pub(crate) fn key(site: &str) -> Name {
        Name { tenant: site.to_owned(), name: String::new() }
    }

    /// The inverse of [`Self::key`].
    pub(crate) fn site(key: &Name) -> &str {
        &key.tenant
    }

    /// Identifies the token that is valid, if there is one.
    pub(crate) fn token_id(&self) -> Option<u64> {
        (!self.is_revoked).then(|| xxh3_64(self.secret_hash.as_bytes()))
    }

    /// Whether the invitation covers a tenant. None covers the audit trail.
    pub(crate) fn covers(&self, tenant: &str) -> bool {
        let is_listed = self.tenants.split('|').any(|listed| listed == "*" || listed == tenant);
        is_listed && !tenant.is_empty() && grapevine_ingest::tenant::check_name(tenant).is_ok()
    }
}

/// A revocation is not a tombstone, because those expire, and a stale node or a backup could then restore the token.
impl Deletable for Registration {
    fn deleted_at(&self) -> Option<i64> {
        None
    }
}

impl Entry for Registration {
    type Error = RegistryError;

    const FILE_NAME: &'static str = "sites.json";
    const SYNC_METHOD: Method = SITES;
    const SINGULAR: &'static str = "site";
    const PLURAL: &'static str = "sites";
    const OVERHEAD_BYTES: usize = 500;
    const FULL: RegistryError = RegistryError::Full;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        Registration { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        Some(&self.tenants)
    }
}
