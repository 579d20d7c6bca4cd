//! Records in a shared chunk store which cluster owns it, so that other nodes delete nothing there.

use anyhow::{Context, Result, ensure};
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::ChunkStore;
use tokio::sync::OnceCell;

use super::marker;

/// The object that holds the cluster's name. No tenant can have this name.
const KEY: &str = "@cluster";

/// This node's right to delete in a configured chunk store.
#[derive(Debug)]
pub(crate) struct StoreOwner {
    /// `None` on a standalone node, which has no lasting identity and therefore claims no store.
    cluster: Option<String>,
    confirmed: OnceCell<()>,
}

impl StoreOwner {
    pub(crate) fn new(cluster: Option<String>) -> Self {
        StoreOwner { cluster, confirmed: OnceCell::new() }
    }

    /// Fails if another cluster owns the store, and claims a store without an owner.
    pub(super) async fn check(&self, store: &ChunkStore, spool: &Spool, exec: &Exec) -> Result<()> {
        let check = || async {
            let Some(owner) =
                marker::read(store, KEY).await.context("failed to read the owner of the chunk store")?
            else {
                // Retention must also work in a full store. Another node or the next start claims it then.
                if let Err(error) = self.claim(store, spool, exec).await {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to record the owner of the chunk store"
                    );
                }
                return Ok(());
            };
            ensure!(
                Some(&owner) == self.cluster.as_ref(),
                "the chunk store belongs to the cluster {owner:?}, so this node deletes nothing in it; join that cluster or \
                 change the store, or delete the object `{KEY}` if that cluster no longer exists"
            );
            Ok(())
        };
        self.confirmed.get_or_try_init(check).await.copied()
    }

    async fn claim(&self, store: &ChunkStore, spool: &Spool, exec: &Exec) -> Result<()> {
        let Some(name) = self.cluster.clone() else { return Ok(()) };
        marker::write(store, KEY, name, spool, exec).await
    }
}
