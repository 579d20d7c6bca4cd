//! Replicates dashboards to every node whose release supports them.

use std::sync::Arc;

use anyhow::Result;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::Method;

use super::maps::ReplicatedEntry;
use super::{MetadataSync, SyncHandler};
use crate::cluster::methods::DASHBOARDS;
use crate::dashboards::{Dashboards, Revision};

impl ReplicatedEntry for Revision {
    const SYNC_METHOD: Method = DASHBOARDS;
}

impl MetadataSync {
    /// Registers the handler.
    pub(crate) fn share_dashboards(&self, dashboards: Arc<Dashboards>) {
        let dashboards = self.dashboards.get_or_init(|| dashboards).clone();
        self.owners.cluster.methods().register(&[DASHBOARDS], Arc::new(SyncHandler(dashboards)));
    }

    /// Syncs the dashboards with a node. A node without any sends no request: it receives them when another node syncs with it.
    pub(crate) async fn sync_dashboards(&self, peer: &Peer) -> Result<()> {
        match self.dashboards.get().filter(|dashboards| !dashboards.known().is_empty()) {
            Some(dashboards) => Box::pin(self.swap(&**dashboards, peer)).await,
            None => Ok(()),
        }
    }
}
