//! Transfers a pack between nodes that cannot both read it from a chunk store. The transfer is sent in parts,
//! obeys the rate limit of the worker `learn`, and resumes after a network failure or a restart.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::{HOT_PACK, SPOOLED_PACK};
use grapevine_gossip::rpc::{Handler, Method, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind, StoreError, TierRole};
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use super::locate::PackLocator;
use crate::replication::message::FetchPackRequest;

/// The size of each piece of a transfer.
const ITEM_BYTES: usize = 1 << 20;
/// The timeout of one request for a pack. The data received so far is kept, and the rest is requested again.
const FETCH_TIMEOUT: Duration = Duration::from_secs(100);

/// A partial download: its file, its length and its running hash.
pub(crate) struct Incoming {
    pub(crate) file: File,
    pub(crate) bytes: u64,
    pub(crate) hash: Box<Xxh3>,
}

impl Incoming {
    /// Opens the file, and resumes after any bytes that it already contains.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let (mut bytes, mut hash, mut item) = (0, Box::<Xxh3>::default(), vec![0; ITEM_BYTES]);
        loop {
            match file.read(&mut item)? {
                0 => return Ok(Incoming { file, bytes, hash }),
                length => {
                    hash.update(&item[..length]);
                    bytes += length as u64;
                }
            }
        }
    }

    pub(crate) fn write(mut self, item: &[u8]) -> io::Result<Self> {
        self.file.write_all(item)?;
        self.hash.update(item);
        self.bytes += item.len() as u64;
        Ok(self)
    }
}

impl PackLocator {
    /// Downloads a pack from another node into the spool, verifies it and syncs it to disk. Returns whether that node
    /// had an intact copy.
    ///
    /// # Errors
    /// The node does not respond, a resumed download has the wrong hash, or the disk fails. An interrupted download is
    /// resumed by the next call.
    pub(crate) async fn fetch_pack(
        &self,
        method: Method,
        object_key: &str,
        from: SocketAddr,
    ) -> Result<bool> {
        let name = PackName::parse(object_key).context("invalid pack name")?;
        // One download at a time: two callers must not write the same file, and they share the rate limit.
        let _turn = self.fetching.lock().await;
        let (path, exec) = (self.spool.incoming(object_key), &self.env.exec);
        let spooled = self.spool.path(object_key);
        let resumed = path.clone();
        let open = move || if spooled.is_file() { Ok(None) } else { Incoming::open(&resumed).map(Some) };
        let Some(mut incoming) = exec.run(Lane::Disk, open).await? else { return Ok(true) };
        let before = incoming.bytes;
        let body = encode(&FetchPackRequest { object_key: object_key.to_owned(), from: incoming.bytes })?;
        let mut items =
            self.owners.cluster.peers().stream(from, method, body, Instant::now() + FETCH_TIMEOUT).await?;
        while let Some(item) = items.next().await? {
            let length = item.len() as u64;
            self.metrics.fetched_bytes.inc_by(length);
            incoming = exec.run(Lane::Disk, move || incoming.write(&item)).await?;
            self.worker.spend(length).await;
        }
        let (spool, key) = (self.spool.clone(), object_key.to_owned());
        let expected = name.content_hash;
        if incoming.bytes > 0 && incoming.hash.digest128() != expected {
            lock(&self.damaged).insert(key.clone());
        }
        let keep = move || {
            if incoming.hash.digest128() != expected {
                std::fs::remove_file(&path)?;
                ensure!(
                    before == 0,
                    "the resumed download does not match the part received earlier; it will start over"
                );
                return Ok(false);
            }
            incoming.file.sync_all()?;
            spool.adopt(&path, &key)?;
            Ok(true)
        };
        exec.run(Lane::Disk, keep)
            .await
            .with_context(|| format!("failed to fetch `{object_key}` from node `{from}`"))
    }

    /// Removes partial downloads. Call it once pack sync is complete and no download is pending.
    pub(crate) async fn forget_parts(&self) -> Result<()> {
        let _turn = self.fetching.lock().await;
        lock(&self.damaged).clear();
        let spool = self.spool.clone();
        let forget = move || spool.forget_incoming();
        self.env.exec.run(Lane::Disk, forget).await.context("failed to remove partial downloads of packs")
    }

    /// The stores in which a request looks for a pack, in the order in which packs move.
    async fn stores_for(&self, method: Method) -> Result<Vec<ChunkStore>, StoreError> {
        if method == SPOOLED_PACK {
            return Ok(Vec::new());
        }
        if method != HOT_PACK {
            return Ok(vec![self.store.clone()]);
        }

        let mut stores = Vec::new();
        for tier in self.store.tiers() {
            if tier.role() != TierRole::Cold {
                stores.push(tier.available().await?);
            }
        }
        stores.push(self.store.primary());
        Ok(stores)
    }

    /// Sends a pack from offset `from`, reading it from this node's chunk store, which may be remote and not shared
    /// with the caller. If the pack does not exist the response is empty, which no pack is.
    async fn send_stored(
        &self,
        method: Method,
        object_key: &str,
        from: u64,
        reply: &mut Reply,
    ) -> Result<(), Refusal> {
        let failed = |error: StoreError| Refusal::new(RefusalCode::Failed, error.to_string());

        for store in self.stores_for(method).await.map_err(failed)? {
            let bytes = match store.head(object_key).await {
                Err(error) if error.kind == ErrorKind::NotFound => continue,
                stored => stored.map_err(failed)?.bytes,
            };
            if self.is_from_previous_store(object_key).await {
                self.owners.placements.has_served_previous_store.store(true, Ordering::Relaxed);
            }

            for piece in pieces(from..bytes) {
                reply.send(store.get_range(object_key, piece).await.map_err(failed)?).await?;
            }
            break;
        }
        Ok(())
    }

    /// Whether a stored pack has yet to move out of a previous shared store.
    async fn is_from_previous_store(&self, object_key: &str) -> bool {
        self.store.tiers().iter().any(|tier| tier.role() == TierRole::PreviousShared)
            && PackName::parse(object_key).is_some_and(|name| !self.store.is_cold(name.day))
            && self
                .store
                .primary()
                .head(object_key)
                .await
                .is_err_and(|error| error.kind == ErrorKind::NotFound)
    }

    /// The local files that may hold a pack, starting with the spool. Only pack names are accepted, so that no other file on
    /// the disk can be read.
    pub(super) fn pack_paths(&self, object_key: &str) -> Result<Vec<PathBuf>, Refusal> {
        if PackName::parse(object_key).is_none() || object_key.contains("..") {
            return Err(Refusal::new(RefusalCode::Invalid, format!("invalid pack name `{object_key}`")));
        }

        let spooled = self.spool.path(object_key);
        Ok([Some(spooled), self.store.local_file(object_key)].into_iter().flatten().collect())
    }
}

/// Splits a byte range into the pieces of a transfer.
pub(crate) fn pieces(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    range.clone().step_by(ITEM_BYTES).map(move |start| start..range.end.min(start + ITEM_BYTES as u64))
}

/// Serves packs to other nodes.
pub(crate) struct FetchPackHandler(pub(crate) Arc<PackLocator>);

impl Handler for FetchPackHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let FetchPackRequest { object_key, from } = decode(&request.body)?;
            let exec = &self.0.env.exec;
            let mut paths = self.0.pack_paths(&object_key)?;
            if request.method == SPOOLED_PACK {
                paths.truncate(1);
            }

            let open = move || paths.into_iter().find_map(|path| File::open(path).ok());
            let Some(mut file) = exec.run(Lane::Disk, open).await else {
                return self.0.send_stored(request.method, &object_key, from, reply).await;
            };
            let mut at = from;
            loop {
                let read = move || {
                    let mut item = vec![0; ITEM_BYTES];
                    file.seek(SeekFrom::Start(at))?;
                    let length = file.read(&mut item)?;
                    item.truncate(length);
                    Ok::<_, io::Error>((file, item))
                };
                let failed = |error: io::Error| Refusal::new(RefusalCode::Failed, error.to_string());
                let item;
                (file, item) = exec.run(Lane::Disk, read).await.map_err(failed)?;
                if item.is_empty() {
                    return Ok(());
                }
                at += item.len() as u64;
                reply.send(Bytes::from(item)).await?;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ITEM_BYTES, Incoming, pieces};

    #[test]
    fn pieces_are_contiguous_from_the_requested_offset() {
        let (item, bytes) = (ITEM_BYTES as u64, 2 * ITEM_BYTES as u64 + 77);
        let of = |from| pieces(from..bytes).collect::<Vec<_>>();
        assert_eq!(of(0), [0..item, item..2 * item, 2 * item..bytes]);
        assert_eq!(of(item + 5), [item + 5..2 * item + 5, 2 * item + 5..bytes]);
        assert_eq!(of(bytes), []);
        assert_eq!(of(bytes + 1), [], "more came than there is");
    }

    #[test]
    fn a_resumed_transfer_has_the_same_hash_as_an_uninterrupted_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pack");
        let bytes: Vec<u8> = (0..2 * ITEM_BYTES + 77).map(|n| (n * 7 % 251) as u8).collect();
        let (before, after) = bytes.split_at(ITEM_BYTES + 5);
        drop(Incoming::open(&path).unwrap().write(before).unwrap());
        let again = Incoming::open(&path).unwrap();
        assert_eq!(again.bytes, before.len() as u64, "the rest is asked for from here");
        let whole = again.write(after).unwrap();
        assert_eq!(whole.hash.digest128(), xxhash_rust::xxh3::xxh3_128(&bytes));
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
    }
}
