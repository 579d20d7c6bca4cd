//! Reconciles the index with the chunk store and the spool: indexes stored packs that the index does not
//! contain, and starts the recovery of indexed packs that are no longer stored.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::NOT_SYNCED;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::Worker;

use super::recover::Restorer;
use super::rescan_schedule::RescanSchedule;
use crate::compactor::compaction::Unmergeable;
use crate::packs::catalog::rebuild::{Rebuilder, unless_archived};
use crate::packs::storage::{Place, Storage};

/// How often to check whether this node has joined the ring or finished pack sync.
const READY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a round waits for either condition before it fails.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Finds and repairs differences between the index and the chunk store.
#[derive(Debug)]
pub(crate) struct Reconciler {
    pub(crate) storage: Arc<Storage>,
    /// Indexes stored packs that are not in the index.
    pub(crate) rebuilder: Arc<Rebuilder>,
    /// Rebuilds missing packs from their source packs.
    pub(crate) restorer: Restorer,
    pub(crate) unmergeable: Arc<Unmergeable>,
    /// Days with packs that are missing from the chunk store.
    pub(crate) rescan_days: Mutex<RescanSchedule>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) reconciling: Arc<Worker>,
    /// The worker that checks whether missing packs have been restored.
    pub(crate) missing: Arc<Worker>,
}

impl Reconciler {
    /// Scans the chunk store and the spool for packs that are not indexed. Then handles the indexed packs that are missing,
    /// once pack sync has shown that no other node replaced them.
    pub(crate) async fn reconcile(&self) -> anyhow::Result<()> {
        until(
            || self.storage.ownership.is_settled(),
            "has not joined the ring yet, or has not seen the other nodes",
        )
        .await?;
        lock(&self.unmergeable).clear();
        self.rebuilder.recheck_empty_store().await?;

        let scanned = Box::pin(self.scan_all_stores()).await;
        match scanned {
            Ok(()) => {
                for store in
                    self.storage.places().into_iter().filter_map(|place| self.storage.shared_name(place))
                {
                    self.storage.scans.on_scanned(store);
                }
            }
            Err(_) => Box::pin(self.index_reachable_stores()).await?,
        }
        scanned
    }

    async fn scan_all_stores(&self) -> anyhow::Result<()> {
        if self.storage.index.is_unsure() {
            self.rebuilder.note_missing_days().await?;
        }
        let (searches, days) = (self.storage.index.searches_wanted(), self.rebuilder.stored_days().await?);
        let matching = Box::pin(self.rebuilder.matching_days()).await?;
        self.forget_orphans(matching.clone()).await?;
        let (total, mut orphans, mut rescan_days) = (days.len() as u64, 0, Vec::new());
        for (done, day) in (0..).zip(days) {
            self.reconciling.progress(done, total);
            if self.reconciling.is_paused() {
                return Ok(());
            }
            let mut missing = Vec::new();
            if !matching.contains(&day) {
                let Some(found) = unless_archived(self.rebuilder.index_stored_packs(day).await)? else {
                    continue;
                };
                orphans += self.handle_orphans(day, found.unreadable).await?;
                missing = found.missing;
            }
            if !missing.is_empty() || lock(&self.rescan_days).has_missing_packs(day) {
                rescan_days.push(day);
            }
        }
        self.metrics.orphans.set(orphans as i64);
        self.reconciling.progress(total, total);
        let index = self.storage.index.clone();
        self.storage.env.exec.run(Lane::Disk, move || index.finish_search(searches)).await?;
        if !rescan_days.is_empty() {
            self.wait_for_pack_sync().await?;
        }
        for day in rescan_days {
            let found = self.scan_day(day).await?;
            // Ask again, because a node with a copy may have returned.
            self.storage.ownership.on_missing(found.missing.into_iter().collect());
        }
        self.publish_missing(&lock(&self.rescan_days));
        Ok(())
    }

    /// The outage of one store must not hide the packs in the others, whose replicas may be gone or have new disks.
    async fn index_reachable_stores(&self) -> anyhow::Result<()> {
        let Storage { index, store, ownership, scans, .. } = &*self.storage;
        let primary = self.storage.shared_name(Place::Primary).unwrap_or_default();
        let is_due = index.is_search_due() || (!ownership.sees_all() && scans.is_pending(primary));
        if injected::is("scans-all-stores-or-none") {
            return Ok(());
        }
        if !is_due || store.cold().is_none() || ownership.has_own_store() || store.folders("").await.is_ok() {
            return Ok(());
        }

        let recent = self.rebuilder.index_one_store(Place::Primary).await;
        if recent.is_ok() {
            scans.on_scanned(primary);
        } else if let Some(cold) = store.cold() {
            self.rebuilder.index_one_store(Place::Behind(cold)).await?;
        }
        recent
    }

    /// Waits until this node knows which packs other nodes have replaced. Until then, it would report them as missing.
    ///
    /// # Errors
    /// The wait exceeds [`READY_TIMEOUT`].
    pub(crate) async fn wait_for_pack_sync(&self) -> anyhow::Result<()> {
        until(|| self.storage.ownership.is_informed(), &format!("{NOT_SYNCED} with the other nodes")).await
    }
}

/// Waits until a condition is true. On a timeout, `instead` describes the node's state in the error.
async fn until(holds: impl Fn() -> bool, instead: &str) -> anyhow::Result<()> {
    let wait = async {
        while !holds() {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    };
    let why = || format!("this node {instead}; `grapevine ring` shows the state of each node");
    tokio::time::timeout(READY_TIMEOUT, wait).await.with_context(why)
}
