//! Fetches many small packs from one node in one round trip. A pack that does not arrive this way is left to
//! [`super::transfer`], which can resume a download and ask other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::SMALL_PACKS;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::ErrorKind;
use grapevine_storage::durable;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use super::locate::PackLocator;

/// The number of packs that are announced, fetched and indexed together.
pub(super) const BATCH_PACKS_MAX: usize = 64;
/// The size of a small pack. A batch of them is held in memory.
const PACK_BYTES_MAX: usize = 128 << 10;
/// The packs that have arrived by then are kept.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

impl PackLocator {
    /// Whether another node is the only place to look for a pack.
    pub(super) async fn needs_download(&self, key: &str) -> bool {
        let may_be_in_tier = self
            .old_day(key)
            .is_some_and(|day| self.store.may_be_in_tier(day) || self.awaits_cold_store(key, true));
        if may_be_in_tier || !self.owners.cluster.has_own_store() {
            return false;
        }

        !self.is_spooled(key).await
            && self.store.primary().head(key).await.is_err_and(|error| error.kind == ErrorKind::NotFound)
    }

    /// Returns the verified contents of those packs that are small, and that the node could send.
    pub(crate) async fn fetch_small(&self, keys: Vec<String>, from: SocketAddr) -> BTreeMap<String, Bytes> {
        let mut packs = BTreeMap::new();

        if !keys.is_empty()
            && let Err(error) = self.receive(keys, from, &mut packs).await
        {
            tracing::debug!(%from, %error, "failed to fetch a batch of packs; fetching them one at a time");
        }
        packs
    }

    async fn receive(
        &self,
        keys: Vec<String>,
        from: SocketAddr,
        packs: &mut BTreeMap<String, Bytes>,
    ) -> Result<()> {
        let deadline = Instant::now() + FETCH_TIMEOUT;
        let mut items =
            self.owners.cluster.peers().stream(from, SMALL_PACKS, encode(&keys)?, deadline).await?;
        let mut keys = keys.into_iter();

        while let Some((content, key)) = items.next().await?.zip(keys.next()) {
            let bytes = content.len() as u64;
            let is_intact = |name: PackName<'_>| name.content_hash == xxh3_128(&content);
            if content.len() <= PACK_BYTES_MAX && PackName::parse(&key).is_some_and(is_intact) {
                packs.insert(key, content);
            }

            self.metrics.fetched_bytes.inc_by(bytes);
            self.worker.spend(bytes).await;
        }
        Ok(())
    }
}

/// Responds with one item for each key. It is empty if the pack is large or unreadable.
pub(crate) struct SmallPacksHandler(pub(crate) Arc<PackLocator>);

impl Handler for SmallPacksHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let keys: Vec<String> = decode(&request.body)?;
            if keys.len() > BATCH_PACKS_MAX {
                return Err(Refusal::new(
                    RefusalCode::Invalid,
                    format!("expected up to {BATCH_PACKS_MAX} pack names"),
                ));
            }

            for key in keys {
                let paths = self.0.pack_paths(&key)?;
                let read = move || {
                    let is_small = |path: &&PathBuf| {
                        path.metadata().is_ok_and(|file| file.len() <= PACK_BYTES_MAX as u64)
                    };
                    paths
                        .iter()
                        .filter(is_small)
                        .find_map(|path| durable::read(path, PACK_BYTES_MAX as u64 + 1).ok()?)
                };
                let content = self.0.env.exec.run(Lane::Disk, read).await;

                reply
                    .send(
                        content.filter(|content| content.len() <= PACK_BYTES_MAX).unwrap_or_default().into(),
                    )
                    .await?;
            }
            Ok(())
        })
    }
}
