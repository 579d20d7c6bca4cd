//! Sends the claims of a push to the ledger of each stream, which is on the stream's first replica.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::Rpc;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::push::repeats::ledger::{Claim, Ledger};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

use crate::replication::Replication;

const CLAIM_TIMES: Rpc<Vec<Claim>, Vec<u32>> = Rpc::new(methods::CLAIM_TIMES);
/// After this time, a push goes on with scattered offsets.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of claims in a message, and under one lock of the ledger.
const BATCH_MAX: usize = 16_384;

/// How far the clocks of senders may be ahead, in nanoseconds. It is the default of `limits.creation_grace_period`.
const SENDER_LEAD: i64 = 600 * 1_000_000_000;

/// This node's ledger.
#[derive(Debug)]
pub(super) struct LocalLedger {
    exec: Exec,
    ledger: Arc<Mutex<Ledger>>,
    /// The hash of the ring at the latest claim, and the timestamp up to which a former ledger may have granted claims.
    ring: Mutex<Option<(u64, i64)>>,
}

impl LocalLedger {
    pub(super) fn new(exec: Exec) -> Self {
        LocalLedger { exec, ledger: Arc::default(), ring: Mutex::default() }
    }

    /// Records that the claims from before this start are lost.
    pub(super) fn forget_before(&self, now: i64) {
        lock(&self.ledger).forgotten_until = now.saturating_add(SENDER_LEAD);
    }

    /// The timestamp up to which the ledger of a stream may have been on another node.
    fn moved_until(&self, ring: u64, now: i64) -> i64 {
        let mut known = lock(&self.ring);
        let (last, until) = known.get_or_insert((ring, i64::MIN));

        if std::mem::replace(last, ring) != ring {
            *until = now.saturating_add(SENDER_LEAD);
        }
        *until
    }

    async fn grant(&self, claims: Vec<Claim>) -> Vec<u32> {
        let ledger = self.ledger.clone();
        let grant = move || {
            let mut ledger = lock(&ledger);
            claims.iter().map(|claim| ledger.claim(claim)).collect()
        };
        self.exec.run(Lane::Decode, grant).await
    }

    /// Returns an offset for each claim. An unreachable ledger never fails a push.
    pub(super) async fn offsets(
        &self,
        replication: Option<&Replication>,
        claims: &[(StreamId, Claim)],
        now: i64,
    ) -> Vec<u32> {
        let placement = replication.filter(|_| !injected::is("claims-locally")).map(Replication::placement);
        let (mut by_node, mut start): (BTreeMap<Option<&NodeId>, Vec<usize>>, usize) = (BTreeMap::new(), 0);
        for of_stream in claims.chunk_by(|one, other| one.0 == other.0) {
            let other = placement
                .as_ref()
                .and_then(|ring| ring.owners(of_stream[0].0).next().filter(|node| *node != ring.me()));
            by_node.entry(other).or_default().extend(start..start + of_stream.len());
            start += of_stream.len();
        }

        let moved_until =
            placement.as_ref().map_or(i64::MIN, |ring| self.moved_until(ring.identity().0, now));
        let mut calls = Vec::new();
        for (node, positions) in &by_node {
            for positions in positions.chunks(BATCH_MAX) {
                let mut batch: Vec<Claim> = positions.iter().map(|at| claims[*at].1).collect();
                batch.iter_mut().for_each(|claim| claim.distrust_until(moved_until));
                calls.push(async move {
                    let granted = match replication.zip(*node) {
                        Some((replication, node)) => {
                            request(replication.cluster(), node, batch).await.unwrap_or_default()
                        }
                        None => self.grant(batch).await,
                    };
                    (positions, granted)
                });
            }
        }
        let mut offsets: Vec<u32> = claims.iter().map(|(_, claim)| claim.scattered_offset()).collect();
        for (positions, granted) in join_all(calls).await {
            positions.iter().zip(granted).for_each(|(at, offset)| offsets[*at] = offset);
        }
        offsets
    }
}

async fn request(cluster: &Cluster, node: &NodeId, claims: Vec<Claim>) -> Option<Vec<u32>> {
    let address = cluster.view().peer(node).filter(|peer| peer.live)?.address;
    let call = CLAIM_TIMES.call(cluster.peers(), address, &claims, Instant::now() + CALL_TIMEOUT);
    cluster.liveness().while_alive(address, call).await.ok()?.ok()
}

impl Handler for LocalLedger {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        CLAIM_TIMES.serve(request, reply, move |claims| async move { Ok(self.grant(claims).await) })
    }
}
