//! Finds out which streams of another node's pack this node already has in other packs, without fetching it.
//!
//! A node that has no room to split a pack is offered its parts. After several changes of the ring, no node remembers from
//! which pack they were cut.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::methods::STREAM_DIGESTS;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_storage::index::{Day, Index, IndexError, PackId, Snapshot, TimeRange};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

use super::layout::Layout;
use crate::packs::storage::streams_of;
use crate::replication::replicas::ReplicaState;

/// The request is a day and a pack. There is no response for a pack that is gone, too large or only partly indexed.
const DIGESTS: Rpc<(i32, u128), Option<PackDigests>> = Rpc::new(STREAM_DIGESTS);
/// The tenant, and the digest of each stream.
type PackDigests = (String, Vec<(u128, Digest)>);
/// The number of entries, and the XOR of their hashes.
type Digest = (u64, u128);

/// This keeps a response below 1 MiB.
const STREAMS_MAX: usize = 20_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Compares the streams of packs, and handles the method `STREAM_DIGESTS`.
#[derive(Clone, Debug)]
pub(crate) struct StreamDigests {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) index: Arc<Index>,
    pub(crate) layout: Arc<Layout>,
}

impl StreamDigests {
    /// The streams in which a pack may have entries that this node lacks, or `None` if that may be so for all.
    pub(super) async fn differing(
        &self,
        day: Day,
        pack: PackId,
        from: SocketAddr,
    ) -> Result<Option<Vec<StreamId>>> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let response = DIGESTS.call(self.owners.cluster.peers(), from, &(day.0, pack.0), deadline).await?;
        let Some(theirs) = response else { return Ok(None) };

        let index = self.index.clone();
        let damaged = lock(&self.layout.damaged).clone();
        let look = move || {
            index.day(day)?.map(|day| day.read(|snapshot| compare(snapshot, &theirs, &damaged))).transpose()
        };

        Ok(self.env.exec.run(Lane::Disk, look).await?)
    }
}

/// A split keeps the entries that one pack has of a stream, and a compaction usually joins those of all packs.
fn compare(
    snapshot: &Snapshot<'_>,
    (tenant, theirs): &PackDigests,
    damaged: &BTreeSet<PackId>,
) -> Result<Vec<StreamId>, IndexError> {
    let mut differing = Vec::new();

    for &(stream, digest) in theirs {
        let mut own = by_pack(snapshot, tenant, StreamId(stream))?;
        own.retain(|pack, _| !damaged.contains(pack));

        let total = own.values().copied().fold(Digest::default(), combine);
        if total != digest && !own.values().any(|other| *other == digest) {
            differing.push(StreamId(stream));
        }
    }
    Ok(differing)
}

fn describe(snapshot: &Snapshot<'_>, pack: PackId) -> Result<Option<PackDigests>, IndexError> {
    let Some(record) = snapshot.pack(pack)? else { return Ok(None) };
    let streams = streams_of(snapshot, pack)?;
    if streams.len() > STREAMS_MAX || snapshot.places(pack)?.len() < record.chunks as usize {
        return Ok(None);
    }

    let mut digests = Vec::new();
    for stream in streams {
        let Some(digest) = by_pack(snapshot, &record.tenant, stream)?.remove(&pack) else { return Ok(None) };
        digests.push((stream.0, digest));
    }
    Ok(Some((record.tenant, digests)))
}

fn by_pack(
    snapshot: &Snapshot<'_>,
    tenant: &str,
    stream: StreamId,
) -> Result<BTreeMap<PackId, Digest>, IndexError> {
    let mut digests: BTreeMap<PackId, Digest> = BTreeMap::new();

    for chunk in snapshot.chunks_of(tenant, stream, TimeRange::ALL)? {
        let digest = digests.entry(chunk.pack).or_default();
        *digest = combine(*digest, (chunk.digest.count, chunk.digest.xor));
    }
    Ok(digests)
}

fn combine(one: Digest, other: Digest) -> Digest {
    (one.0.saturating_add(other.0), one.1 ^ other.1)
}

impl Handler for StreamDigests {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        DIGESTS.serve(request, reply, move |(day, pack)| async move {
            let index = self.index.clone();
            let look = move || {
                index
                    .day(Day(day))?
                    .map_or(Ok(None), |day| day.read(|snapshot| describe(snapshot, PackId(pack))))
            };

            self.env.exec.run(Lane::Disk, look).await.map_err(failed)
        })
    }
}
