//! Reads byte ranges of a pack from another node, so that a query need not wait until the whole pack is repaired.

use std::fs::File;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bincode::{Decode, Encode};
use bytes::Bytes;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::PACK_RANGES;
use grapevine_gossip::endpoint::Peers;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::{ChunkStore, MAX_RANGE_BYTES};
use grapevine_storage::pack::ReadAt;
use tokio::time::{Instant, timeout};

use crate::replication::pack_sync::transfer::pieces;

/// Maximum number of ranges in a request. A query reads two for each of at most 64 chunks.
const RANGES_MAX: usize = 1024;
/// How long a request may take.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// How long the other node may take to send the next piece of at most 1 MiB.
const PIECE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Encode, Decode)]
struct RangesRequest {
    key: String,
    ranges: Vec<Range<u64>>,
}

impl RangesRequest {
    fn is_valid(&self) -> bool {
        let add = |sum: u64, range: &Range<u64>| sum.checked_add(range.end.checked_sub(range.start)?);
        let is_small = self.ranges.iter().try_fold(0, add).is_some_and(|bytes| bytes <= MAX_RANGE_BYTES);
        let is_in_file = self.ranges.iter().all(|range| range.end < 1 << 62);
        let is_pack = PackName::parse(&self.key).is_some() && !self.key.contains("..");
        is_small && is_in_file && is_pack && self.ranges.len() <= RANGES_MAX
    }
}

/// Requests ranges of a pack. Returns `None` if the node cannot read them. The bytes are not verified.
///
/// # Errors
/// The node does not respond in time, or does not know the method.
pub(crate) async fn request(
    peers: &Peers,
    from: SocketAddr,
    key: &str,
    ranges: &[Range<u64>],
) -> Result<Option<Vec<Bytes>>> {
    let request = RangesRequest { key: key.to_owned(), ranges: ranges.to_vec() };
    if !request.is_valid() {
        return Ok(None);
    }
    let call = peers.stream(from, PACK_RANGES, encode(&request)?, Instant::now() + REQUEST_MAX);
    let (mut response, mut parts) = (timeout(PIECE_MAX, call).await??, Vec::new());
    for range in ranges {
        let mut part = Vec::new();
        for piece in pieces(range.clone()) {
            let Some(bytes) = timeout(PIECE_MAX, response.next()).await?? else { return Ok(None) };
            ensure!(bytes.len() as u64 == piece.end - piece.start, "a piece has the wrong length");
            part.extend_from_slice(&bytes);
        }
        parts.push(part.into());
    }
    Ok(Some(parts))
}

/// Serves ranges of the packs in this node's spool and chunk store. The response ends early if one cannot be read.
pub(crate) struct RangesHandler {
    pub(crate) exec: Exec,
    pub(crate) spool: Spool,
    pub(crate) store: ChunkStore,
}

impl Handler for RangesHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let request: RangesRequest = decode(&request.body)?;
            if !request.is_valid() {
                return Err(Refusal::new(RefusalCode::Invalid, "invalid pack name or ranges"));
            }
            let paths = [Some(self.spool.path(&request.key)), self.store.local_file(&request.key)];
            let open = move || paths.into_iter().flatten().find_map(|path| File::open(path).ok());
            let file = self.exec.run(Lane::Disk, open).await.map(Arc::new);
            for piece in request.ranges.into_iter().flat_map(pieces) {
                let bytes = match file.clone() {
                    Some(file) => {
                        let read =
                            move || ReadAt::read_at(&*file, piece.start, (piece.end - piece.start) as usize);
                        self.exec.run(Lane::Disk, read).await.ok()
                    }
                    None if self.store.has_local_files() && self.store.tiers().is_empty() => None,
                    None => self.store.get_range(&request.key, piece).await.ok(),
                };
                let Some(bytes) = bytes else { break };
                reply.send(bytes).await?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::RangesRequest;

    #[test]
    fn only_limited_ranges_of_a_pack_are_served() {
        let pack = format!("t/2026-11-26/0000-ffff/{:032x}.gz", 7);
        let is_valid = |key: &str, ranges: &[(u64, u64)]| {
            let ranges = ranges.iter().map(|(start, end)| *start..*end).collect();
            RangesRequest { key: key.to_owned(), ranges }.is_valid()
        };
        assert!(is_valid(&pack, &[(0, 10), (50, 50)]));
        assert!(!is_valid("cluster/key", &[(0, 1)]) && !is_valid(&pack.replace("t/", "../"), &[(0, 1)]));
        for ranges in [&[(9, 1)][..], &[(0, 1 << 40)], &[(u64::MAX - 1, u64::MAX)], &[(0, 1); 2000]] {
            assert!(!is_valid(&pack, ranges), "{:?}", ranges[0]);
        }
    }
}
