//! The registry of sites, which is replicated to all nodes of the hub.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use grapevine_access::hash::{of_token, parse_token};

use crate::metadata::saved::sites::{Registration, RegistryError};
use crate::metadata::saved::{Name, Store};
use crate::replication::Replication;

/// This node's copy of the registry.
#[derive(Debug)]
pub(super) struct Registry {
    pub(super) store: Arc<Store<Registration>>,
    replication: Option<Arc<Replication>>,
    /// Whether it was synced with half of the nodes since this one started.
    is_synced: AtomicBool,
}

impl Registry {
    pub(super) fn new(store: Store<Registration>, replication: Option<Arc<Replication>>) -> Self {
        let store = Arc::new(store);
        if let Some(replication) = &replication {
            replication.share(store.clone());
        }
        Registry { store, replication, is_synced: AtomicBool::new(false) }
    }

    pub(super) fn get(&self, site: &str) -> Option<Registration> {
        self.store.known().get(&Registration::key(site)).cloned()
    }

    /// The registration of a site, as long as this token is valid.
    pub(super) fn get_valid(&self, site: &str, token_id: u64) -> Option<Registration> {
        self.get(site).filter(|entry| entry.token_id() == Some(token_id))
    }

    /// The registration to which a secret belongs, which may be revoked.
    pub(super) async fn verify(&self, site: &str, secret: &str) -> Option<Registration> {
        // The site may have been invited or revoked while this node was down.
        if !self.is_synced.load(Ordering::Relaxed) {
            self.sync().await;
        }
        let presented = of_token(secret);
        let entry = self.get(site)?;
        let expected = parse_token(&entry.secret_hash)?;
        // This compares all bytes, so the time does not depend on where they differ.
        let difference: u8 =
            presented.iter().zip(expected).fold(0, |bits, (one, other)| bits | (one ^ other));
        (difference == 0).then_some(entry)
    }

    /// Replaces a site's entry, as [`Store::update`] does. Returns the number of nodes that have stored the new one.
    pub(super) async fn update(
        &self,
        site: &str,
        next: impl FnOnce(Option<&Registration>, i64) -> Result<Registration, RegistryError>,
    ) -> Result<usize, RegistryError> {
        // The new entry is only certain to win against those that this node has seen.
        self.sync().await;
        self.store.update(Registration::key(site), next).await?;
        Ok(1 + self.send(&[Registration::key(site)]).await)
    }

    /// Merges entries in one write, and sends them to the other nodes.
    pub(super) async fn merge(&self, entries: Vec<(Name, Registration)>) -> Result<(), RegistryError> {
        let keys: Vec<Name> = entries.iter().map(|(key, _)| key.clone()).collect();
        self.store.learn(entries).await?;
        self.send(&keys).await;
        Ok(())
    }

    async fn sync(&self) {
        if let Some(replication) = &self.replication
            && Box::pin(replication.sync_store(&self.store)).await
        {
            self.is_synced.store(true, Ordering::Relaxed);
        }
    }

    async fn send(&self, keys: &[Name]) -> usize {
        let Some(replication) = &self.replication else { return 0 };
        replication.send_entries(&self.store, keys).await
    }
}
