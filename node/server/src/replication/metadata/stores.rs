//! Replicates the stores that are registered at startup, such as dashboards, to every node whose release supports them.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::Peer;

use super::maps::ReplicatedEntry;
use super::{MetadataSync, SyncHandler};
use crate::metadata::saved::Store;

/// A registered store with entries of any type.
#[async_trait]
pub(crate) trait SharedStore: Send + Sync + std::fmt::Debug {
    /// Syncs the store with a node. An empty store sends no request: it is filled when another node syncs with this one.
    async fn sync(&self, metadata: &MetadataSync, peer: &Peer) -> Result<()>;
}

#[async_trait]
impl<E: ReplicatedEntry> SharedStore for Store<E> {
    async fn sync(&self, metadata: &MetadataSync, peer: &Peer) -> Result<()> {
        if self.known().is_empty() { Ok(()) } else { metadata.sync_set(self, peer).await }
    }
}

impl MetadataSync {
    /// Registers a store and its handler.
    pub(crate) fn share<E: ReplicatedEntry>(&self, store: Arc<Store<E>>) {
        lock(&self.stores).push(store.clone());
        self.owners.cluster.methods().register(&[E::SYNC_METHOD], Arc::new(SyncHandler(store)));
    }

    /// Syncs all registered stores with a node, also if one of them fails.
    pub(crate) async fn sync_stores(&self, peer: &Peer) -> Result<()> {
        let stores = lock(&self.stores).clone();
        let mut result: Result<()> = Ok(());
        for store in stores {
            result = result.and(store.sync(self, peer).await);
        }
        result
    }
}
