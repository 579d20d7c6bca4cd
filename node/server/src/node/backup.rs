//! Provides the data of a running node to a backup.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::BoxFuture;
use grapevine_base::config::limits::retention::RetentionSettings;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::{ALL_REPLICAS_DOWN, CUT_OFF};
use grapevine_cluster::failures::minority::missing_node_warning;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_storage::chunk_store::ChunkStore;
use tokio::time::{Instant, sleep};

use super::Node;
use crate::backup::source::await_announcements;
use crate::backup::status::{CHECK_INTERVAL, Status};
use crate::backup::{BackupOptions, BackupReport, ClusterInfo, Inventory, RunningNode, back_up};
use crate::compactor::disk_eviction::days_with_logs;
use crate::metadata::nodes::NodeRecord;

/// How long a backup waits for a node that has just started to catch up with its cluster.
const ACTIVE_WAIT: Duration = Duration::from_secs(60);
/// How long the other nodes have to confirm that an absent node has stopped cleanly.
const PROMISES_WAIT: Duration = Duration::from_secs(5);

impl Node {
    /// Takes a snapshot of this node, as `grapevine backup` does from outside.
    ///
    /// # Errors
    /// As [`back_up`].
    pub async fn back_up(&self, place: &ChunkStore, options: &BackupOptions) -> Result<BackupReport> {
        let mut options = options.clone();
        options.cluster = self.cluster_info();
        let outcome = Box::pin(back_up(&self.env, &self.store, place, &options, Some(self))).await;
        self.record_backup(Status::of_run(&outcome, "").keeping(options.keep)).await;
        outcome
    }

    pub(crate) fn cluster_info(&self) -> Option<ClusterInfo> {
        self.cluster.as_ref().map(|cluster| ClusterInfo::of(cluster, &self.config))
    }

    pub(crate) async fn record_backup(&self, run: Status) {
        self.backups.record(run, self.in_effect().housekeeping.backup_age_max.0).await;
    }

    /// Publishes what a backup is about to copy. After the loss of this disk, that shows whether a restore is enough.
    async fn record_backed_up_lines(&self) {
        let Some(records) = self.records.as_ref().filter(|_| self.config.server.chunk_store.is_empty())
        else {
            return;
        };
        let index = self.index.clone();
        let Ok(days) = self.env.exec.run(Lane::Disk, move || days_with_logs(&index)).await else { return };

        let update = |record: &mut NodeRecord| {
            if record.lost_days.is_empty() {
                record.backed_up_lines = Some(days.clone());
            }
        };
        if let Err(error) = records.publish(|_| (), update).await {
            tracing::info!(error = format!("{error:#}"), "failed to publish what the backup holds");
        }
    }

    /// Updates the problems about backups and restores.
    pub(crate) async fn check_backups(&self) {
        let gap = self.backups.check(self.in_effect().housekeeping.backup_age_max.0).await;
        self.querier.set_unfinished_restore(gap);
    }

    pub(super) async fn watch_backups(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.check_backups().await;
        }
    }
}

impl RunningNode for Node {
    fn flush(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async {
            self.hosts.save().await;

            let (Some(replication), Some(cluster)) = (&self.replication, &self.cluster) else {
                return self.ingester.flush_all().await.map(|()| true);
            };
            let is_store_shared = !self.config.server.chunk_store.is_empty();
            // A node that has just started is still fetching the packs that it missed.
            let is_active = || replication.placement().is_active(cluster.me()) && !cluster.is_resuming();
            let deadline = Instant::now() + ACTIVE_WAIT;
            while !is_store_shared && !is_active() && Instant::now() < deadline {
                sleep(Duration::from_millis(100)).await;
            }
            replication.flush_for_backup(await_announcements(cluster)).await?;

            // This comes before the checks, because an incomplete snapshot needs the packs that the live nodes have just flushed
            // too. A sync finds those of a node that does not confirm its announcements in time.
            let is_in_sync = is_store_shared
                || is_active()
                    && (await_announcements(cluster).await
                        || Box::pin(replication.fetch_all_packs()).await.is_ok());

            // The absent nodes may have accepted lines that the flush has not reached.
            let unheard = cluster.unheard();
            let placement = replication.placement();
            let is_alone =
                placement.is_cut_off() || !unheard.is_empty() && placement.live_peers().next().is_none();
            anyhow::ensure!(!is_alone, "the node is {CUT_OFF} its cluster");
            if let Some(warning) = cluster.minority_warning(placement.view(), &unheard) {
                anyhow::bail!(warning);
            }
            if is_store_shared
                && self.records.iter().any(|records| records.placements().has_unavailable_ranges())
            {
                anyhow::bail!(ALL_REPLICAS_DOWN);
            }
            if let Some(node) = cluster.dropped(placement.view(), &unheard).first() {
                anyhow::bail!(missing_node_warning(node));
            }
            let stopped = replication.stopped_nodes(Instant::now() + PROMISES_WAIT).await;
            if let Some(node) = cluster.absent().iter().find(|node| !stopped.contains(node)) {
                anyhow::bail!("node `{node}` is unreachable, and may have entries that no other node has");
            }
            Ok(is_in_sync)
        })
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory>> {
        Box::pin(async {
            let share = self
                .replication
                .as_ref()
                .map_or_else(TokenRangeSet::all, |own| own.placement().kept().clone());
            let on_own_disk = self.replication.as_ref().filter(|_| self.config.server.chunk_store.is_empty());
            Box::pin(self.record_backed_up_lines()).await;
            let before = on_own_disk.map(|own| own.synced_ranges().and(&share));
            let (index, kept) = (self.index.clone(), share.clone());
            let mut inventory = self.env.exec.run(Lane::Disk, move || Inventory::of(&index, &kept)).await?;
            // Packs may have been released while the index was read.
            if let Some(synced) =
                on_own_disk.zip(before).map(|(own, before)| own.synced_ranges().and(&before))
            {
                (inventory.ranges, inventory.is_syncing) = (Some(synced.arcs()), !synced.covers(&share));
            }

            // A snapshot without a lost pack is incomplete until an operator accepts the loss.
            let is_accepted =
                |key: &String| self.damage.damaged_pack(key).is_some_and(|pack| pack.acknowledged);
            inventory.packs.append(&mut inventory.lost);
            inventory.lost = inventory.packs.extract_if(.., is_accepted).collect();
            inventory.losses = self.records.as_ref().map(|records| records.known_losses());

            inventory.retention = RetentionSettings::new(&self.in_effect().tenant_limits());
            if let Some(records) = &self.records {
                for record in records.placements().members().records.values() {
                    let days = record.evicted_days.iter().chain(&record.gone_days);
                    inventory.evicted_days.extend(days.chain(record.shared_evictions.keys()));
                }
            }
            Ok(inventory)
        })
    }
}
