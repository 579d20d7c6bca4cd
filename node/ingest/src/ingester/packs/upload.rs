//! Uploads packs from the spool to the chunk store, oldest first, and retries until it succeeds.
//!
//! While the chunk store is unavailable, packs stay on the local disk and are queried there. An outage
//! therefore uses disk space rather than memory, and loses no data.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::BoxFuture;
use grapevine_base::disk::{DiskGate, Gate, Watermark};
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::telemetry::error_text::DAMAGE_LISTED;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};
use grapevine_storage::index::{Day, Index, IndexError, PackId, PackRecord, PackState};
use tokio::sync::Mutex;

use super::pack_name::PackName;
use super::spool::Spool;
use crate::ingester::damage::Damage;
use crate::ingester::damage::verify::{Condition, verify_file};
use crate::ingester::duty::Duty;

/// How long to wait before retrying a failed upload, in addition to the store's own retries. New packs do not
/// end that wait. The spool is also checked periodically when nothing has failed.
const RETRY_SCHEDULE: Rhythm =
    Rhythm { every: Duration::from_secs(3600), after_failure: Duration::from_secs(5) };

/// The limits of a batch, unless one pack is larger. Higher values save syncs, but a failure repeats the whole batch.
const BATCH_PACKS_MAX: usize = 64;
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// The index and the storage locations of packs.
#[derive(Clone, Debug)]
pub struct Places {
    /// The index.
    pub index: Arc<Index>,
    /// The source of uploads.
    pub spool: Spool,
    /// The destination of uploads.
    pub store: ChunkStore,
}

/// Keeps uploads out of the mount point of a chunk store.
pub trait MountGuard: Send + Sync + std::fmt::Debug {
    /// Makes the store unavailable while it is empty, if it is known to have been used. Fails while that is unknown.
    fn before_upload(&self) -> BoxFuture<'_, anyhow::Result<()>>;
}

/// Uploads packs.
#[derive(Debug)]
pub struct Uploader {
    exec: Exec,
    index: Arc<Index>,
    spool: Spool,
    store: ChunkStore,
    disk: Arc<DiskGate>,
    worker: Arc<Worker>,
    metrics: Arc<Metrics>,
    duty: Arc<dyn Duty>,
    damage: Arc<Damage>,
    pub(crate) guard: OnceLock<Arc<dyn MountGuard>>,
    /// Held for as long as a round runs.
    shipping: Mutex<()>,
}

/// A pack that is waiting for upload.
type Waiting = (Day, PackId, PackRecord);

impl Uploader {
    /// Creates an uploader from a spool to a chunk store.
    pub fn new(
        exec: Exec,
        places: Places,
        disk: Arc<DiskGate>,
        worker: Arc<Worker>,
        metrics: Arc<Metrics>,
        duty: Arc<dyn Duty>,
    ) -> Self {
        let Places { index, spool, store } = places;
        Uploader {
            exec,
            index,
            spool,
            store,
            disk,
            worker,
            metrics,
            duty,
            damage: Arc::default(),
            guard: OnceLock::new(),
            shipping: Mutex::default(),
        }
    }

    /// Reports damaged packs in the spool to a node's registry.
    pub fn with_damage(self, damage: Arc<Damage>) -> Self {
        Uploader { damage, ..self }
    }

    /// Signals that there are packs to upload.
    pub fn wake(&self) {
        self.worker.wake();
    }

    /// Uploads packs until the future is dropped.
    pub async fn run(&self) {
        self.worker.keep(RETRY_SCHEDULE, || async { self.upload_in_order().await.map(drop) }).await;
    }

    /// Uploads all pending packs.
    ///
    /// # Errors
    /// The chunk store or the index failed, or uploads are paused. The remaining packs stay in the spool.
    #[compile_once]
    pub(crate) async fn ship_all(&self) -> anyhow::Result<()> {
        ensure!(
            !self.worker.is_paused(),
            "uploads are paused; resume them with `grapevine workers resume ship`"
        );
        let upload_pack = async {
            let damaged = self.upload_in_order().await?;
            ensure!(damaged == 0, "damaged packs that were not uploaded: {damaged}; {DAMAGE_LISTED}");
            Ok(())
        };
        self.worker.round(upload_pack).await.map_err(anyhow::Error::msg)
    }

    /// Returns the number of damaged packs that stay in the spool.
    async fn upload_in_order(&self) -> anyhow::Result<usize> {
        let _one_at_a_time = self.shipping.lock().await;
        // Uploading to a remote store frees this disk, but a directory store may be on the same disk.
        let fills = self.disk.watermark() >= Watermark::ReadOnly && self.store.is_directory();
        if fills && let Some((reason, _)) = self.disk.closed() {
            anyhow::bail!("packs remain in the spool, because {reason}");
        }

        self.round().await
    }

    async fn round(&self) -> anyhow::Result<usize> {
        let mut waiting = self.waiting().await?;
        self.report(&waiting);
        if let Some(guard) = self.guard.get().filter(|_| !waiting.is_empty()) {
            guard.before_upload().await?;
        }

        waiting.sort_by_key(|(day, _, record)| (*day, record.first_ts));
        let (total, mut damaged) = (waiting.len() as u64, 0);
        while !waiting.is_empty() {
            self.worker.progress(total - waiting.len() as u64, total);
            if self.worker.is_paused() {
                return Ok(damaged);
            }
            let length = batch_length(&waiting);
            match self.upload_batch(&waiting[..length]).await {
                Ok(count) => damaged += count,
                Err(error) => {
                    self.metrics.store_errors.inc();
                    let packs = waiting.len();
                    return Err(error.context(format!(
                        "failed to upload to the chunk store; packs waiting in the spool: {packs}"
                    )));
                }
            }
            let bytes = waiting.drain(..length).map(|(_, _, record)| record.bytes).sum();
            self.report(&waiting);
            self.worker.spend(bytes).await;
        }
        self.worker.progress(total, total);

        if total > damaged as u64 {
            let spool = self.spool.clone();
            // Files that return after a power failure are only uploaded again, but take disk space until then.
            if let Err(error) = self.exec.run(Lane::Disk, move || spool.sync()).await {
                tracing::debug!(%error, "failed to sync the spool after an upload");
            }
        }
        Ok(damaged)
    }

    fn report(&self, waiting: &[Waiting]) {
        let bytes: u64 = waiting.iter().map(|(_, _, record)| record.bytes).sum();
        self.metrics.spool_packs.set(waiting.len() as i64);
        self.metrics.spool_bytes.set(bytes as i64);
    }

    async fn waiting(&self) -> Result<Vec<Waiting>, IndexError> {
        let index = self.index.clone();
        let spool = self.spool.clone();
        self.exec
            .run(Lane::Disk, move || queue_second_copies(&index, &spool).and_then(|()| spooled(&index)))
            .await
    }

    /// Uploads packs of one day. Returns the number of damaged ones, which must neither overwrite an intact object nor block
    /// other uploads.
    async fn upload_batch(&self, batch: &[Waiting]) -> anyhow::Result<usize> {
        let mut files = Vec::new();
        let mut uploaded = Vec::new();
        let mut damaged = 0;

        for pack @ (_, id, PackRecord { object_key: key, .. }) in batch {
            let path = self.spool.path(key);
            match verify_file(&self.exec, path.clone(), id.0, None).await {
                Condition::Intact => files.push((key.clone(), path)),
                // An index that was rebuilt during the upload does not know that the upload has completed.
                Condition::Missing if self.is_stored(key).await? => {}
                _ => {
                    damaged += usize::from(self.report_damage(key));
                    continue;
                }
            }
            uploaded.push(pack.clone());
        }

        self.store.put_synced_files(&files).await?;
        self.finish(uploaded).await?;
        Ok(damaged)
    }

    async fn is_stored(&self, key: &str) -> anyhow::Result<bool> {
        match self.store.head(key).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
            object => Ok(object.map(|_| true)?),
        }
    }

    /// Returns false if an operator has acknowledged the damage.
    fn report_damage(&self, key: &str) -> bool {
        if let Some(pack) = self.damage.damaged_pack(key).filter(|pack| pack.reason.is_some()) {
            return !pack.acknowledged;
        }

        self.damage.suspect(key);
        true
    }

    #[expect(clippy::disallowed_methods, reason = "a file leaves the spool once the store has it")]
    async fn finish(&self, uploaded: Vec<Waiting>) -> anyhow::Result<()> {
        let Some(&(day, ..)) = uploaded.first() else { return Ok(()) };
        let index = self.index.clone();
        let spool = self.spool.clone();
        let record = move || {
            // Update the records first, so that a pack that is in both places is read from the store.
            let ids: Vec<PackId> = uploaded.iter().map(|(_, id, _)| *id).collect();
            if let Some(day) = index.day(day)? {
                day.mark_all_shipped(&ids)?;
            }

            uploaded.iter().try_for_each(|(_, _, record)| spool.remove(&record.object_key))?;
            anyhow::Ok(ids)
        };

        for id in self.exec.run(Lane::Disk, record).await? {
            self.duty.on_shipped(day, id);
        }
        Ok(())
    }
}

/// How many of the first packs form a batch.
fn batch_length(waiting: &[Waiting]) -> usize {
    let mut bytes = 0;
    let fits = |(day, _, record): &&Waiting| {
        bytes += record.bytes;
        *day == waiting[0].0 && bytes <= BATCH_BYTES_MAX
    };

    waiting.iter().take(BATCH_PACKS_MAX).take_while(fits).count().max(1)
}

/// Queues the files of packs that are already uploaded, so that they leave the spool. A flush, a compaction or a download can
/// produce a pack for the second time.
fn queue_second_copies(index: &Index, spool: &Spool) -> Result<(), IndexError> {
    // The upload reports an unreadable spool.
    for key in spool.keys().unwrap_or_default() {
        let Some(name) = PackName::parse(&key) else { continue };
        let Some(day) = index.day(name.day)? else { continue };

        let id = PackId(name.content_hash);
        if day
            .read(|snapshot| snapshot.pack(id))?
            .is_some_and(|record| record.state == PackState::Shipped && record.object_key == key)
        {
            day.mark_spooled(id)?;
        }
    }
    Ok(())
}

/// Every pack that the index says is in the spool.
///
/// # Errors
/// The index cannot be read.
pub fn spooled(index: &Index) -> Result<Vec<Waiting>, IndexError> {
    let mut found = Vec::new();
    for day in index.days()? {
        let Some(open) = index.day(day)? else { continue };
        if open.overview()?.spooled_packs == 0 {
            continue;
        }
        let packs = open.read(|snapshot| snapshot.packs())?;
        let waits = |(_, record): &(PackId, PackRecord)| record.state == PackState::Spooled;
        found.extend(packs.into_iter().filter(waits).map(|(id, record)| (day, id, record)));
    }
    Ok(found)
}
