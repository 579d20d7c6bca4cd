//! The `STATUS` RPC, which reports how much data a node holds and which ring it sees.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::BoxFuture;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::Cluster;
use crate::rpc::methods;
use crate::rpc::typed::{Rpc, failed, live_others, stopping};

const STATUS: Rpc<(), Status> = Rpc::new(methods::STATUS);

/// The timeout of a call to one node. It is short because a user is waiting for the report.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long statuses are cached, so that many viewers cause no more load than one.
const CACHE_TTL: Duration = Duration::from_secs(3);

/// The amount of data that a node holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Load {
    /// The number of heads, which is one for each stream and day.
    pub head_streams: u64,
    /// The size of the heads in bytes. Compressed blocks count with their compressed size.
    pub head_bytes: u64,
    /// Packs in its index.
    pub packs: u64,
    /// Lines in those packs.
    pub pack_lines: u64,
    /// The size of those packs in bytes.
    pub pack_bytes: u64,
    /// Bytes in use on the file system of its data directory.
    pub disk_used: u64,
    /// The size of that file system in bytes.
    pub disk_total: u64,
    /// The progress of its data transfers.
    pub transfer: Transfer,
}

/// A node's progress in transferring data after a node joined, left, was lost or was down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Transfer {
    /// The number of other nodes' days that it has synced in the current or last round.
    pub learnt: u64,
    /// The total number of days to sync in that round, as far as it is known.
    pub to_learn: u64,
    /// The number of push fragments on this node that other replicas are missing.
    pub lacking: u64,
    /// Bytes of packs read or fetched, and of pushes sent, since it started.
    pub bytes: u64,
}

impl Transfer {
    /// Whether nothing is left to do.
    pub fn is_done(&self) -> bool {
        self.learnt >= self.to_learn && self.lacking == 0
    }
}

/// Reports how much data this node holds.
pub trait Holds: Send + Sync + std::fmt::Debug {
    /// Measures the current load.
    fn load(&self) -> BoxFuture<'_, anyhow::Result<Load>>;

    /// The node's cluster membership, or `None` for a standalone node.
    fn cluster(&self) -> Option<&Cluster>;
}

impl<N: Holds> Holds for Arc<N> {
    fn load(&self) -> BoxFuture<'_, anyhow::Result<Load>> {
        N::load(self)
    }

    fn cluster(&self) -> Option<&Cluster> {
        N::cluster(self)
    }
}

/// The status of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Status {
    /// The hash of the ring that the node sees.
    pub ring_hash: u64,
    /// The amount of data that it holds.
    pub load: Load,
}

/// The statuses by node name. Nodes that were not called are absent.
pub type Statuses = BTreeMap<NodeId, Result<Status, String>>;

/// The cached statuses, with the ring that this node saw when it requested them. A ring change invalidates them.
#[derive(Debug, Default)]
pub(crate) struct StatusCache(tokio::sync::Mutex<Option<(Instant, RingHash, Arc<Statuses>)>>);

/// Handles `STATUS`. The reference is weak because the node holds its handlers.
#[derive(Debug)]
pub struct StatusHandler<N>(pub Weak<N>);

impl<N: Holds + 'static> Handler for StatusHandler<N> {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        STATUS.serve(request, reply, move |()| async move {
            let node = self.0.upgrade().ok_or_else(stopping)?;
            measure(&*node, node.cluster().ok_or_else(stopping)?).await.map_err(failed)
        })
    }
}

/// Measures the status of this node.
async fn measure(node: &dyn Holds, cluster: &Cluster) -> anyhow::Result<Status> {
    Ok(Status { ring_hash: cluster.view().ring().hash().0, load: node.load().await? })
}

/// The statuses of this node and all live nodes. They are at most a few seconds old.
pub async fn statuses(node: &dyn Holds, cluster: &Cluster) -> Arc<Statuses> {
    // The lock is held during the requests, so that concurrent callers share the responses.
    let mut asked = cluster.asked.0.lock().await;
    let view = cluster.view();
    if let Some((at, ring, statuses)) = &*asked
        && at.elapsed() < CACHE_TTL
        && *ring == view.ring().hash()
    {
        return Arc::clone(statuses);
    }
    let responses =
        STATUS.call_each(cluster.peers(), live_others(&view, cluster.me()), &(), CALL_TIMEOUT).await;
    let mut statuses: Statuses = responses
        .into_iter()
        .map(|(peer, status)| (peer.id.clone(), status.map_err(|error| error.to_string())))
        .collect();
    let own = measure(node, cluster).await.map_err(|error| format!("{error:#}"));
    statuses.insert(cluster.me().clone(), own);
    let statuses = Arc::new(statuses);
    *asked = Some((Instant::now(), view.ring().hash(), Arc::clone(&statuses)));
    statuses
}
