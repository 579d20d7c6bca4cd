//! Replicates delete requests to every node.

use anyhow::Result;
use grapevine_cluster::rpc::methods::DELETES;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::Method;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::deletes::request::{DeleteRequest, Name, news};
use tokio::time::timeout;

use super::{MetadataSync, ReplicatedSet, SEND_TIMEOUT};
use crate::replication::placement::Placement;

impl ReplicatedSet for Deletes {
    type Item = DeleteRequest;

    const METHOD: Method = DELETES;
    const DESCRIPTION: &'static str = "delete requests";

    fn bytes(request: &DeleteRequest) -> usize {
        request.query.len() + request.tenant.len() + 100 + 100 * request.processed.len()
    }

    fn digest(&self) -> u64 {
        Deletes::digest(self)
    }

    fn known(&self) -> Vec<DeleteRequest> {
        Deletes::known(self).into_values().collect()
    }

    fn news(&self, theirs: &[DeleteRequest]) -> Vec<DeleteRequest> {
        news(&Deletes::known(self), &theirs.iter().cloned().map(by_name).collect())
    }

    async fn learn(&self, theirs: Vec<DeleteRequest>) -> Result<()> {
        Ok(Deletes::learn(self, theirs.into_iter().map(by_name).collect()).await?)
    }
}

impl MetadataSync {
    /// Sends a new or cancelled request to all live nodes. Returns whether at least half of all nodes have it.
    pub(crate) async fn tell_delete(&self, tenant: &str, id: &str) -> bool {
        let others = self.broadcast::<Deletes>(self.deletes.find(tenant, id).into_iter().collect()).await;

        2 * (others + 1) >= self.node_count()
    }

    /// Syncs the requests with all live nodes. Returns whether more than half of all nodes took part, so that one of them is
    /// among any half that has stored a cancellation.
    pub(crate) async fn sync_deletes(&self) -> bool {
        let Some(synced) = self.count_synced(&*self.deletes).await else { return false };
        let size = self.node_count();

        // Nodes that have joined this side of a partition do not count on the other side, so they must not make a majority.
        let members = self.owners.placements.members();
        let known_sizes = members.records.values().map(|record| record.roster.len()).filter(|size| *size > 0);

        2 * size.saturating_sub(synced) < known_sizes.fold(size, usize::min)
    }

    /// Whether this node has not finished a request, or another one has just said so of itself.
    pub(crate) async fn is_unfinished(&self, request: &DeleteRequest) -> bool {
        let is_finished_by = |node: &NodeId| {
            self.deletes
                .find(&request.tenant, &request.id)
                .is_none_or(|latest| latest.is_finished_by(node.as_str()))
        };
        let placement = self.owners.placement();
        if !is_finished_by(placement.me()) {
            return true;
        }

        for peer in placement.live_peers().filter(|peer| !is_finished_by(&peer.id)) {
            let sync = timeout(SEND_TIMEOUT, self.sync_set(&*self.deletes, peer));
            if matches!(sync.await, Ok(Ok(()))) && !is_finished_by(&peer.id) {
                return true;
            }
        }
        false
    }

    /// Forgotten nodes count, because they may be running behind a partition.
    fn node_count(&self) -> usize {
        let cluster = &self.owners.cluster;
        let members = self.owners.placements.members();

        // The records are not loaded right after a start.
        (cluster.size() + cluster.forgotten().len()).max(members.size + members.forgotten.len())
    }

    /// Updates the list of nodes that must process delete requests. A returning node may have entries that all others
    /// have deleted, so this must hide them before any data is fetched from that node.
    pub(crate) async fn note_members(&self, placement: &Placement) {
        let members = placement.ring().members().iter().map(|member| member.id.to_string()).collect();
        if let Err(error) = self.deletes.set_members(members).await {
            let error = format!("{error:#}");
            tracing::error!(error, "failed to update the list of nodes that must process delete requests");
        }
    }
}

fn by_name(request: DeleteRequest) -> (Name, DeleteRequest) {
    (request.name(), request)
}
