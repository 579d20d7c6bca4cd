//! Frees the space that the node's own work takes on a nearly full disk: the WAL, and files that are marked for deletion.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use grapevine_ingest::ingester::Ingester;
use grapevine_storage::backoff;
use tokio::time::sleep;

use super::DiskSpace;
use crate::packs::removal::Remover;
use crate::packs::storage::Place;

/// How long a replica may take to free its WAL after a flush, in seconds.
const RECLAIM_SECONDS: u32 = 5;
/// The first and the longest wait after a flush that has freed nothing. The first such flush is repeated at once.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

impl DiskSpace {
    /// The bytes of the WAL. A simulated disk does not count them.
    pub(super) fn wal_bytes(&self) -> u64 {
        if self.is_simulated() { 0 } else { self.metrics.wal_bytes.get().unsigned_abs() }
    }

    /// Flushes whenever a measurement of the disk asks for it, until the future is dropped.
    pub(crate) async fn flush_on_demand(&self, ingester: &Ingester) {
        let mut failures = 0_u32;

        loop {
            self.flush_wanted.notified().await;
            let before = self.wal_bytes();

            if let Err(error) = Box::pin(self.flush(ingester)).await {
                tracing::info!(
                    "failed to flush the write-ahead log of a nearly full disk; retrying: {error:#}"
                );
            }
            if self.awaits_wal_below(before).await {
                failures = 0;
            } else {
                let delay = |earlier| backoff::delay(RETRY_DELAY_MIN, RETRY_DELAY_MAX, earlier);
                sleep(failures.checked_sub(1).map_or(Duration::ZERO, delay)).await;
                failures += 1;
            }

            // Pushes can resume at once. The worker reports a failed measurement.
            drop(Box::pin(self.watch_disk()).await);
        }
    }

    /// A replica keeps the lines in its WAL until their primary has flushed them.
    async fn flush(&self, ingester: &Ingester) -> Result<()> {
        let flushed = match &self.cluster {
            Some(cluster) if cluster.flush().await.is_ok() => Ok(()),
            _ => ingester.flush_all().await,
        };
        ingester.release_tail_window().await;
        flushed
    }

    async fn awaits_wal_below(&self, bytes: u64) -> bool {
        for _ in 0..RECLAIM_SECONDS {
            if self.wal_bytes() < bytes {
                return true;
            }
            sleep(Duration::from_secs(1)).await;
        }
        false
    }

    /// Deletes the marked files that no query can be reading any more, if the data directory has the packs and little room.
    pub(super) async fn delete_marked_files(&self) -> Result<()> {
        let storage = &self.storage;
        if !self.is_nearly_full.load(Ordering::Relaxed) || storage.shared_name(Place::Primary).is_some() {
            return Ok(());
        }

        if !storage.days_except(|_, overview| !overview.has_marked_objects()).await?.is_empty() {
            self.expiry.delete_early(&Remover::lock(storage).await).await?;
        }
        Ok(())
    }
}
