//! A running node's part in its backups.

use anyhow::Result;
use futures_util::future::BoxFuture;
use grapevine_storage::chunk_store::ChunkStore;

use super::Node;
use crate::backup::source::await_announcements;
use crate::backup::status::{CHECK_INTERVAL, Status};
use crate::backup::{BackupOptions, BackupReport, ClusterInfo, Inventory, RunningNode, back_up};
use crate::cluster::share::Share;
use crate::exec::Lane;

impl Node {
    /// Takes a snapshot of this node, as `grapevine backup` does from outside.
    ///
    /// # Errors
    /// As [`back_up`].
    pub async fn back_up(&self, place: &ChunkStore, options: &BackupOptions) -> Result<BackupReport> {
        let mut options = options.clone();
        options.cluster = self.cluster_info();
        let outcome = Box::pin(back_up(&self.env, &self.store, place, &options, Some(self))).await;
        self.record_backup(Status::of_run(&outcome, "")).await;
        outcome
    }

    pub(crate) fn cluster_info(&self) -> Option<ClusterInfo> {
        self.cluster.as_ref().map(|cluster| ClusterInfo::of(cluster, &self.config))
    }

    pub(crate) async fn record_backup(&self, run: Status) {
        self.backups.record(run, self.in_effect().housekeeping.backup_age_max.0).await;
    }

    /// Updates the problems about backups and restores.
    pub(crate) async fn check_backups(&self) {
        self.backups.check(self.in_effect().housekeeping.backup_age_max.0).await;
    }

    pub(super) async fn watch_backups(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.check_backups().await;
        }
    }
}

impl RunningNode for Node {
    fn flush(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async {
            let (Some(replication), Some(cluster)) = (&self.replication, &self.cluster) else {
                return self.ingester.flush_all().await.map(|()| true);
            };
            replication.flush_everywhere().await?;
            let placement = replication.placement();
            anyhow::ensure!(!placement.is_cut_off(), "the node is cut off from its cluster");
            let is_store_shared = !self.config.server.chunk_store.is_empty();
            Ok(is_store_shared || await_announcements(cluster).await && placement.is_active(cluster.me()))
        })
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory>> {
        let share = self.replication.as_ref().map_or_else(Share::all, |own| own.placement().kept().clone());
        let index = self.index.clone();
        Box::pin(self.env.exec.run(Lane::Disk, move || Ok(Inventory::of(&index, &share)?)))
    }
}
