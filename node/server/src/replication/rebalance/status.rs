//! The progress of a node's rebalancing, and the check that all nodes agree on where packs belong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::methods::REBALANCE_STATUS;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The response of `REBALANCE_STATUS`. It is sent as JSON, so that later releases can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RebalanceStatus {
    pub(crate) replication_factor: usize,
    pub(crate) has_own_store: bool,
    /// Whether the node has all packs of its token ranges.
    pub(crate) is_synced: bool,
    pub(crate) bytes_to_split: u64,
    pub(crate) bytes_to_release: u64,
    /// The bytes that were split or released since the node last had nothing to do.
    pub(crate) bytes_done: u64,
    /// The time since then.
    pub(crate) seconds: u64,
    /// Why the node does not rebalance.
    pub(crate) obstacle: Option<String>,
}

/// Keeps this node's status, and requests those of the others.
#[derive(Debug)]
pub(crate) struct Reporter {
    owners: Arc<ReplicaState>,
    /// The status, and when the node last had nothing to do.
    state: Mutex<(RebalanceStatus, Instant)>,
}

impl Reporter {
    pub(super) fn new(owners: Arc<ReplicaState>) -> Self {
        let (replication_factor, has_own_store) =
            (owners.cluster.replication_factor(), owners.cluster.has_own_store());
        let status = RebalanceStatus { replication_factor, has_own_store, ..RebalanceStatus::default() };
        Reporter { owners, state: Mutex::new((status, Instant::now())) }
    }

    pub(crate) fn status(&self) -> RebalanceStatus {
        let placement = self.owners.placement();
        let is_synced = self.owners.placements.is_synced(&placement);
        let (status, idle_at) = lock(&self.state).clone();
        RebalanceStatus { is_synced, seconds: idle_at.elapsed().as_secs(), ..status }
    }

    pub(super) fn set_obstacle(&self, obstacle: Option<String>) {
        lock(&self.state).0.obstacle = obstacle;
    }

    pub(super) fn set_remaining(&self, to_split: u64, to_release: u64) {
        let (status, idle_at) = &mut *lock(&self.state);
        (status.bytes_to_split, status.bytes_to_release) = (to_split, to_release);
        if to_split + to_release == 0 {
            (status.bytes_done, *idle_at) = (0, Instant::now());
        }
    }

    /// Counts finished bytes. Returns the bytes that are done, and the total.
    pub(super) fn on_done(&self, split: u64, released: u64) -> (u64, u64) {
        let status = &mut lock(&self.state).0;
        status.bytes_to_split = status.bytes_to_split.saturating_sub(split);
        status.bytes_to_release = status.bytes_to_release.saturating_sub(released);
        status.bytes_done += split + released;
        (status.bytes_done, status.bytes_done + status.bytes_to_split + status.bytes_to_release)
    }

    /// Why this node must not rebalance: another node would place packs differently, or may do so.
    ///
    /// # Errors
    /// A live node does not respond.
    pub(super) async fn obstacle(&self, placement: &Placement) -> Result<Option<String>> {
        if let Some(name) = self.owners.cluster.unheard().first() {
            return Ok(Some(format!("node `{name}` has not been seen since this node started")));
        }
        let calls: Vec<_> = placement.live_peers().map(|peer| self.differing_setting(peer)).collect();
        Ok(join_all(calls).await.into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().next())
    }

    async fn differing_setting(&self, peer: &Peer) -> Result<Option<String>> {
        let (cluster, name) = (&self.owners.cluster, &peer.id);
        let response = cluster
            .peers()
            .call(peer.address, REBALANCE_STATUS, Bytes::new(), Instant::now() + CALL_TIMEOUT)
            .await;
        let theirs: RebalanceStatus = serde_json::from_slice(
            &response.with_context(|| format!("node `{name}` did not report its settings"))?,
        )?;
        let settings = [
            ("chunk_store", theirs.has_own_store),
            ("cluster.replication_factor", theirs.replication_factor == cluster.replication_factor()),
        ];
        Ok(settings
            .iter()
            .find(|(_, is_equal)| !is_equal)
            .map(|(key, _)| format!("node `{name}` has a different `{key}`")))
    }
}

impl Handler for Reporter {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let json = serde_json::to_vec(&self.status())
                .map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))?;
            Ok(reply.send(Bytes::from(json)).await?)
        })
    }
}
