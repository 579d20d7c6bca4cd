//! The registry of sites, which is replicated to all nodes of the hub.

use crate::metadata::saved::sites::Registration;
use crate::replication::registry::{self, is_secret_of};

/// This node's copy of the registry.
pub(super) type Registry = registry::Registry<Registration>;

impl Registry {
    pub(super) fn get(&self, site: &str) -> Option<Registration> {
        self.store.known().get(&Registration::key(site)).cloned()
    }

    /// The registration of a site, as long as this token is valid.
    pub(super) fn get_valid(&self, site: &str, token_id: u64) -> Option<Registration> {
        self.get(site).filter(|entry| entry.token_id() == Some(token_id))
    }

    /// The registration to which a secret belongs, which may be revoked.
    pub(super) async fn verify(&self, site: &str, secret: &str) -> Option<Registration> {
        self.catch_up().await;
        self.get(site).filter(|entry| is_secret_of(secret, &entry.secret_hash))
    }
}
