//! Records in a shared chunk store which cluster owns it, so that other nodes delete nothing there.

use anyhow::{Context, Result, ensure};
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use tokio::sync::OnceCell;

/// The object that holds the cluster's name. No tenant can have this name.
const KEY: &str = "@cluster";
const NAME_BYTES_MAX: u64 = 256;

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
            let Some(owner) = read(store).await.context("failed to read the owner of the chunk store")?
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
                 change `chunk_store`, or delete the object `{KEY}` if that cluster no longer exists"
            );
            Ok(())
        };
        self.confirmed.get_or_try_init(check).await.copied()
    }

    async fn claim(&self, store: &ChunkStore, spool: &Spool, exec: &Exec) -> Result<()> {
        let Some(name) = self.cluster.clone() else { return Ok(()) };
        let path = spool.temporary();
        let file = exec
            .run(Lane::Disk, move || {
                grapevine_storage::durable::replace(&path, name.as_bytes()).map(|()| path)
            })
            .await?;
        let uploaded = store.put_file(KEY, &file).await;
        exec.run(Lane::Disk, move || std::fs::remove_file(file)).await?;
        Ok(uploaded?)
    }
}

async fn read(store: &ChunkStore) -> Result<Option<String>> {
    let bytes = match store.head(KEY).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
        object => object?.bytes.min(NAME_BYTES_MAX),
    };
    Ok(Some(String::from_utf8_lossy(&store.get_range(KEY, 0..bytes).await?).trim().to_owned()))
}
