//! Announces the packs of which a delete request has left nothing, so that no index refers to an object that is about to be
//! deleted. A node that misses the announcement gets the tombstones from pack sync.

use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::rpc::methods::DELETED_PACKS;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_storage::index::{Day, Index, IndexError, PackId};

use super::pending::Pending;
use crate::packs::removal;
use crate::replication::replicas::ReplicaState;

/// The request has the day and the ID of each pack.
const DELETED: Rpc<Vec<(i32, u128)>, ()> = Rpc::new(DELETED_PACKS);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Sends the queued deletions to all live nodes, once.
pub(super) async fn announce(owners: &ReplicaState, pending: &Pending) {
    let packs: Vec<(i32, u128)> = pending.take_deleted().into_iter().map(|(day, id)| (day.0, id.0)).collect();
    if packs.is_empty() {
        return;
    }

    let placement = owners.placement();
    let nodes = placement.live_peers().collect();
    for (node, response) in DELETED.call_each(owners.cluster.peers(), nodes, &packs, CALL_TIMEOUT).await {
        if let Err(error) = response {
            tracing::debug!(node = %node.id, %error, "failed to announce deleted packs; leaving them to pack sync");
        }
    }
}

/// Handles the method `DELETED_PACKS`.
pub(crate) struct DeletedPacksHandler {
    pub(crate) env: Env,
    pub(crate) index: Arc<Index>,
}

impl Handler for DeletedPacksHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        DELETED.serve(request, reply, move |packs| async move {
            let index = self.index.clone();
            let now = self.env.clock.now();
            let mark = move || {
                packs.into_iter().try_for_each(|(day, id)| mark_if_indexed(&index, Day(day), PackId(id), now))
            };

            self.env.exec.run(Lane::Disk, mark).await.map_err(failed)
        })
    }
}

fn mark_if_indexed(index: &Index, day: Day, id: PackId, now: i64) -> Result<(), IndexError> {
    if let Some(day) = index.day(day)?
        && day.read(|snapshot| snapshot.pack(id))?.is_some()
    {
        removal::mark_deleted(&day, &[id], "the tombstone of another node", now)?;
    }
    Ok(())
}
