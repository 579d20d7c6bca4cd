//! The `STORAGE_REPORT` RPC, which describes the packs on a node's own disk. It uses JSON, so that fields can be added.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods::STORAGE_REPORT;
use grapevine_storage::index::TokenRanges;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::rebalance::status::RebalanceStatus;

/// The request body that also asks for the largest stream, for which the node reads its index.
pub(crate) const WITH_STREAM: &str = "stream";
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StorageReport {
    /// The token ranges of which the node has all packs.
    pub(crate) synced: TokenRanges,
    pub(crate) rebalance: RebalanceStatus,
    /// The bytes of packs that the node has fetched since it started.
    pub(crate) fetched_bytes: u64,
    pub(crate) largest_stream: Option<LargestStream>,
    /// The bytes that copies may still take, below every limit of the disk.
    pub(crate) room: Option<u64>,
    /// Whether the node has fetched all its ranges, and has evicted no day before most other nodes.
    pub(crate) has_whole_share: bool,
}

/// The largest stream of a node's most recent days.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LargestStream {
    pub(crate) tenant: String,
    pub(crate) labels: String,
    pub(crate) bytes: u64,
    /// Its part of the compressed text of those days.
    pub(crate) percent: u64,
}

/// The reports by node name.
pub(crate) type StorageReports = BTreeMap<String, StorageReport>;

/// The reports of the other live nodes, without those that do not respond.
pub(crate) async fn of_peers(cluster: &Cluster, with_stream: bool) -> StorageReports {
    let (body, timeout) = if with_stream { (WITH_STREAM, STREAM_TIMEOUT) } else { ("", CALL_TIMEOUT) };
    let (view, deadline) = (cluster.view(), Instant::now() + timeout);
    let peers: Vec<_> = view.peers().values().filter(|peer| peer.live && peer.id != *cluster.me()).collect();
    let calls: Vec<_> = peers
        .iter()
        .map(|peer| cluster.peers().call(peer.address, STORAGE_REPORT, Bytes::from(body), deadline))
        .collect();
    let responses = join_all(calls).await.into_iter().zip(peers);
    responses
        .filter_map(|(json, peer)| Some((peer.id.to_string(), serde_json::from_slice(&json.ok()?).ok()?)))
        .collect()
}
