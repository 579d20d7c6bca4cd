//! Recovers damaged data from the other nodes: an intact copy of a pack, or the pushes that the WAL lost.
//!
//! Both use requests that every release serves; only reading byte ranges of a pack needs a newer one. The
//! sender does not verify a pack; the receiver does.

pub(super) mod ranges;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::Worker;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::message::encode;
use grapevine_cluster::rpc::methods::{PACK, SETTLE};
use grapevine_gossip::membership::Peer;
use grapevine_ingest::ingester::damage::replicas::{Fetch, Replicas};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::Xxh3;

use super::current_placement::Placements;
use super::message::FetchPackRequest;
use super::pack_sync::transfer::Incoming;

/// How long one request for a pack may take. A longer download continues with another request.
const REQUEST_MAX: Duration = Duration::from_secs(100);
/// How long a live node may take to send the next piece of 1 MiB. One with a hung disk is skipped after this time.
const PIECE_MAX: Duration = Duration::from_secs(8);
/// The same limit once the first piece has arrived, so that a slow link is not taken for a hung node.
const LATER_PIECE_MAX: Duration = Duration::from_secs(60);
/// How long a node may take to resend pushes. It stops trying after 30 seconds.
const RESEND_MAX: Duration = Duration::from_secs(35);
/// How long queries do not read from a node after it failed to respond.
const SKIP_FOR: Duration = Duration::from_secs(30);
/// How long a query waits to hear whether another node can read a pack. The store may hang for that node too.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// With a shared chunk store, nodes send the same damaged object. The search ends after this many.
const SHARED_DAMAGED_COPIES_MAX: usize = 2;

/// The other nodes of the cluster, as a source for repairs.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) exec: Exec,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) placements: Arc<Placements>,
    pub(crate) spool: Spool,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) shared_store: bool,
    /// The nodes that recently failed to serve ranges, and when.
    pub(crate) failed: Mutex<BTreeMap<SocketAddr, Instant>>,
}

/// What one node sent.
enum Download {
    Intact,
    Damaged,
    Nothing,
}

/// The pack to download.
#[derive(Clone, Copy)]
struct Request<'a> {
    key: &'a str,
    bytes: u64,
    worker: &'a Worker,
}

impl Recovery {
    /// The live nodes that have not failed to serve ranges lately.
    fn responsive_peers(&self) -> Vec<SocketAddr> {
        let placement = self.placements.now();
        let mut failed = lock(&self.failed);
        failed.retain(|_, at| at.elapsed() < SKIP_FOR);

        placement
            .live_peers()
            .map(|peer| peer.address)
            .filter(|address| !failed.contains_key(address))
            .collect()
    }

    /// Downloads a pack into the file `path`, and moves it into the spool if it is intact.
    async fn download(&self, request: Request<'_>, from: SocketAddr, path: PathBuf) -> Result<Download> {
        let expected = PackName::parse(request.key).context("invalid pack name")?.content_hash;
        let created = path.clone();
        let mut incoming = self.exec.run(Lane::Disk, move || Incoming::open(&created)).await?;
        'requests: loop {
            let start = incoming.bytes;
            let body = encode(&FetchPackRequest { object_key: request.key.to_owned(), from: start })?;
            let call = self.cluster.peers().stream(from, PACK, body, Instant::now() + REQUEST_MAX);
            let mut pieces = timeout(PIECE_MAX, call).await??;
            loop {
                let patience = if incoming.bytes == 0 { PIECE_MAX } else { LATER_PIECE_MAX };
                let piece = match timeout(patience, pieces.next()).await? {
                    Ok(Some(piece)) => piece,
                    Ok(None) => break 'requests,
                    Err(_) if incoming.bytes > start => continue 'requests,
                    Err(error) => return Err(error.into()),
                };
                let length = piece.len() as u64;
                self.metrics.fetched_bytes.inc_by(length);
                if incoming.bytes + length > request.bytes {
                    return Ok(Download::Damaged);
                }
                incoming = self.exec.run(Lane::Disk, move || incoming.write(&piece)).await?;
                request.worker.spend(length).await;
            }
        }
        if incoming.bytes == 0 {
            return Ok(Download::Nothing);
        }
        if incoming.hash.digest128() != expected && !injected::is("accepts-damaged-copies") {
            return Ok(Download::Damaged);
        }
        let (spool, key) = (self.spool.clone(), request.key.to_owned());
        let keep = move || incoming.file.sync_all().and_then(|()| spool.adopt(&path, &key));
        self.exec.run(Lane::Disk, keep).await?;
        Ok(Download::Intact)
    }
}

#[async_trait::async_trait]
impl Replicas for Recovery {
    async fn fetch(&self, key: &str, bytes: u64, worker: &Worker) -> Fetch {
        let placement = self.placements.now();
        let is_anyone_away = placement.is_any_away() || !self.placements.knows_others();
        let (mut outcome, mut damaged) = (if is_anyone_away { Fetch::Incomplete } else { Fetch::NoCopy }, 0);
        for peer in placement.live_peers() {
            let path = self.spool.temporary();
            let download =
                Box::pin(self.download(Request { key, bytes, worker }, peer.address, path.clone()));
            let download = self.cluster.liveness().while_alive(peer.address, download).await;
            // The file is gone if it was intact. The next start removes one that cannot be removed now.
            drop(self.exec.run(Lane::Disk, move || std::fs::remove_file(path)).await);
            match download.unwrap_or_else(|why| Err(anyhow!(why))) {
                Ok(Download::Intact) => return Fetch::Spooled,
                Ok(Download::Damaged) => damaged += 1,
                Ok(Download::Nothing) => {}
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::info!(key, peer = %peer.id, error, "failed to download a pack; trying the next node");
                    outcome = Fetch::Incomplete;
                }
            }
            if self.shared_store && damaged >= SHARED_DAMAGED_COPIES_MAX {
                break;
            }
        }
        outcome
    }

    fn sources(&self) -> Vec<SocketAddr> {
        if self.shared_store { Vec::new() } else { self.responsive_peers() }
    }

    async fn find_reader(&self, key: &str) -> Option<SocketAddr> {
        if injected::is("reads-only-own-mount") {
            return None;
        }

        let probe = |from: SocketAddr| async move {
            let first_byte =
                timeout(PROBE_MAX, self.read_ranges(from, key, std::slice::from_ref(&(0..1)))).await;
            if first_byte.is_err() {
                lock(&self.failed).insert(from, Instant::now());
            }
            first_byte.ok().flatten().map(|_| from)
        };

        let mut probes: FuturesUnordered<_> = self.responsive_peers().into_iter().map(probe).collect();
        loop {
            if let Some(reader) = probes.next().await? {
                return Some(reader);
            }
        }
    }

    async fn read_ranges(&self, from: SocketAddr, key: &str, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let request = Box::pin(ranges::request(self.cluster.peers(), from, key, ranges));
        let response = self.cluster.liveness().while_alive(from, request).await;
        response.unwrap_or_else(|why| Err(anyhow!(why))).unwrap_or_else(|error| {
            tracing::debug!(key, %from, %error, "failed to read a pack from another node; trying the next one");
            lock(&self.failed).insert(from, Instant::now());
            None
        })
    }

    fn membership(&self) -> u64 {
        let mut hash = Xxh3::new();
        for peer in self.placements.now().live_peers() {
            hash.update(peer.id.as_str().as_bytes());
            hash.update(&peer.incarnation.to_le_bytes());
        }
        hash.digest()
    }

    async fn resend_pushes(&self) -> bool {
        let placement = self.placements.now();
        let has_copies = self.cluster.replication_factor().min(self.cluster.write_acks()) >= 2;
        let is_complete = !placement.is_any_away() && placement.live_peers().next().is_some();
        if !has_copies || !is_complete || !self.cluster.has_heard_of_all() || !self.placements.is_up_to_date()
        {
            return false;
        }
        let (peers, deadline) = (self.cluster.peers(), Instant::now() + RESEND_MAX);
        let resend = |peer: &Peer| peers.call(peer.address, SETTLE, Bytes::new(), deadline);
        let calls: Vec<_> = placement.live_peers().map(resend).collect();
        join_all(calls).await.iter().all(Result::is_ok)
    }
}
