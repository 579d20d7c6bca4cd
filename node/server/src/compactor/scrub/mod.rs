//! The worker `scrub`: periodically verifies the index, the sidecars and the packs of every day.
//!
//! It only reads, unless it finds damage. Then it hands a pack to the worker `heal`, and deletes a sidecar, which the worker
//! `slice` builds again. Its progress is saved in `scrub.json`.

mod schedule;

use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use grapevine_base::config::sections::server::Housekeeping;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::error_text::DAMAGE_LISTED;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_file, verify_object};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, PackRecord, PackState};
use grapevine_storage::pack::reader::FixedFile;
use grapevine_storage::pack::{PackError, ReadAt};
use grapevine_storage::skip_index::bit_sliced::BitSlicedFilters;
use grapevine_storage::skip_index::metadata_values::MetadataValues;
use grapevine_storage::skip_index::ngram::InvertedIndex;
use grapevine_storage::skip_index::{SidecarKind, escapes, metadata_names};
use tokio::time::Instant;

use self::schedule::{Cursor, Schedule};
use crate::packs::catalog::rebuild::Rebuilder;
use crate::packs::storage::Storage;

const FILE: StateFile<Schedule> = StateFile::json("scrub.json", 32 << 20);
/// How long the scrub works before it saves its progress. A scheduled round ends then, so that a request can be served.
const STEP: Duration = Duration::from_secs(30);
/// How long a requested pass waits for the repairs that it caused.
const REPAIR_MAX: Duration = Duration::from_secs(600);

/// Verifies stored data.
#[derive(Debug)]
pub(crate) struct Scrubber {
    pub(crate) storage: Arc<Storage>,
    pub(crate) rebuilder: Arc<Rebuilder>,
    pub(crate) settings: Mutex<Housekeeping>,
    /// `None` before the first round.
    pub(crate) state: tokio::sync::Mutex<Option<ScrubState>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
    /// The worker that builds sidecars.
    pub(crate) slicer: Arc<Worker>,
}

/// The schedule in memory and on disk.
#[derive(Debug)]
pub(crate) struct ScrubState {
    schedule: Schedule,
    saved: Schedule,
    /// The time up to which the schedule has counted uptime.
    counted: Instant,
}

impl Scrubber {
    /// Runs one round: a step of the scheduled pass, or a complete pass if an operator requested it.
    pub(crate) async fn round(&self, is_requested: bool) -> anyhow::Result<()> {
        let mut guard = self.state.lock().await;
        let state = match guard.take() {
            Some(state) => state,
            None => self.load().await,
        };
        let state = guard.insert(state);
        let now = Instant::now();
        state.schedule.advance(now - std::mem::replace(&mut state.counted, now));
        // Until then, the node does not know which packs are its own, nor which ones others have compacted.
        let is_ready = self.storage.ownership.is_informed();
        ensure!(is_ready || !is_requested, "the node has not synchronized its packs with the cluster yet");
        let interval = lock(&self.settings).scrub_interval.0;
        if is_requested || (is_ready && state.schedule.is_due(interval)) {
            state.schedule.start(is_requested);
        }
        let mut suspects = Vec::new();
        loop {
            let step = if is_ready { self.step(&mut state.schedule, &mut suspects).await } else { Ok(()) };
            if state.schedule.is_worth_saving(&state.saved) && self.save(&state.schedule).await {
                state.saved = state.schedule.clone();
            }
            step?;
            if state.schedule.cursor.is_none() || !is_ready {
                break;
            }
            if !is_requested {
                self.worker.wake();
                break;
            }
            ensure!(!self.worker.is_paused(), "the scrub was paused; it continues when it is resumed");
        }
        if is_requested { self.check_repairs(&suspects).await } else { Ok(()) }
    }

    /// Fails if a pack that a requested pass found damaged is neither repaired nor acknowledged.
    async fn check_repairs(&self, suspects: &[String]) -> anyhow::Result<()> {
        let (damage, deadline) = (&self.storage.damage, Instant::now() + REPAIR_MAX);
        let mut left = 0;
        for key in suspects {
            let is_repaired = damage.wait_for_repair(std::slice::from_ref(key), deadline).await;
            left +=
                usize::from(!is_repaired && !damage.damaged_pack(key).is_some_and(|pack| pack.acknowledged));
        }
        ensure!(left == 0, "damaged packs that are not repaired: {left}; {DAMAGE_LISTED}");
        Ok(())
    }

    async fn load(&self) -> ScrubState {
        let loaded = FILE.load(&self.storage.env).await;
        let loaded = loaded.unwrap_or_else(|error| {
            tracing::info!(%error, "failed to read scrub.json; the scrub starts over");
            None
        });
        let schedule = match loaded {
            Some(mut schedule) => {
                schedule.on_restart();
                schedule
            }
            None => Schedule::default(),
        };
        self.save(&schedule).await;
        ScrubState { saved: schedule.clone(), schedule, counted: Instant::now() }
    }

    /// Returns whether the file was written. The scrub also works on a full disk.
    async fn save(&self, schedule: &Schedule) -> bool {
        let saved = FILE.write(&self.storage.env, schedule.clone()).await;
        saved.inspect_err(|error| tracing::info!(%error, "failed to write scrub.json; retrying")).is_ok()
    }

    /// Continues the current pass, if there is one, for about [`STEP`].
    async fn step(&self, schedule: &mut Schedule, suspects: &mut Vec<String>) -> anyhow::Result<()> {
        let Some(mut cursor) = schedule.cursor.clone() else { return Ok(()) };
        let end = Instant::now() + STEP;
        let is_over = || Instant::now() >= end || self.worker.is_paused();
        let days = self.storage.days().await?;
        let total = days.len() as u64;
        for (done, day) in (0..).zip(days) {
            let number = Some(i64::from(day.0));
            if number < cursor.day {
                continue;
            }
            self.worker.progress(done, total);
            if number > cursor.day {
                if is_over() {
                    return Ok(());
                }
                self.verify_index(day).await?;
                for key in self.rebuilder.unindexable(day) {
                    self.storage.damage.recheck(&key);
                    suspects.push(key);
                }
                cursor = Cursor { day: number, pack: None, ..cursor };
                schedule.cursor = Some(cursor.clone());
            }
            for (id, record) in self.packs_of(day).await? {
                let position = Some(id.to_string());
                if position <= cursor.pack {
                    continue;
                }
                if is_over() {
                    return Ok(());
                }
                self.verify_sidecars(day, id).await?;
                if self.verify_pack(schedule, id, &record).await? {
                    self.storage.damage.recheck(&record.object_key);
                    suspects.push(record.object_key);
                }
                cursor.pack = position;
                schedule.cursor = Some(cursor.clone());
            }
        }
        schedule.finish();
        self.worker.progress(total, total);
        self.metrics.scrub_passes.inc();
        Ok(())
    }

    async fn verify_index(&self, day: Day) -> anyhow::Result<()> {
        // The index sets a damaged day aside itself, and the rebuild worker then restores it from the packs.
        let index = self.storage.index.clone();
        let verified = self.storage.env.exec.run(Lane::Disk, move || index.verify(day)).await;
        self.worker
            .spend(verified.with_context(|| format!("failed to verify the index of {day}"))?.bytes)
            .await;
        Ok(())
    }

    /// The packs of a day, in the order of their IDs.
    async fn packs_of(&self, day: Day) -> anyhow::Result<Vec<(PackId, PackRecord)>> {
        let Some(index) = self.storage.open(day).await? else { return Ok(Vec::new()) };
        match self.storage.env.exec.run(Lane::Disk, move || index.read(|snapshot| snapshot.packs())).await {
            // The day is being deleted or rebuilt.
            Err(IndexError::Closed | IndexError::Corrupt { .. }) => Ok(Vec::new()),
            packs => Ok(packs?),
        }
    }

    /// Verifies a pack if that is this node's task in this pass. Returns whether the worker `heal` must look at it.
    async fn verify_pack(
        &self,
        schedule: &Schedule,
        id: PackId,
        record: &PackRecord,
    ) -> anyhow::Result<bool> {
        let Storage { env, spool, store, ownership, damage, .. } = &*self.storage;
        let (key, worker) = (record.object_key.as_str(), Some(&*self.worker));
        let passes = lock(&self.settings).scrub_bucket_passes;
        // In a shared store, the node that deletes an object is also the one that verifies it.
        let is_wanted =
            ownership.deletes(key) && (is_in_directory(store, key) || schedule.downloads(id.0, passes));
        let condition = match record.state {
            PackState::Spooled => verify_file(&env.exec, spool.path(key), id.0, worker).await,
            PackState::Shipped if is_wanted => verify_object(&env.exec, store, (key, id.0), worker)
                .await
                .context("failed to verify a pack")?,
            PackState::Shipped => return Ok(false),
        };
        let is_suspect = condition != Condition::Intact || damage.damaged_pack(key).is_some();
        Ok(is_suspect && !injected::is("scrubs-nothing"))
    }

    async fn verify_sidecars(&self, day: Day, id: PackId) -> anyhow::Result<()> {
        for &kind in SidecarKind::ALL {
            let Some(index) = self.storage.open(day).await? else { return Ok(()) };
            let verified =
                self.storage.env.exec.run(Lane::Disk, move || verify_sidecar(&index, kind, id)).await;
            match verified {
                Ok(bytes) => self.worker.spend(bytes).await,
                Err(error) => {
                    tracing::info!(pack = %id, kind = kind.name(), %error, "deleted a damaged sidecar; rebuilding it");
                    self.slicer.wake();
                }
            }
        }
        Ok(())
    }
}

/// Returns the size of an intact sidecar, or 0 if there is none. A damaged one is deleted.
fn verify_sidecar(index: &DayIndex, kind: SidecarKind, pack: PackId) -> Result<u64, PackError> {
    let directory = index.sidecars().of_kind(kind);
    let Ok(file) = File::open(directory.path(pack)).and_then(FixedFile::new) else {
        return Ok(0);
    };
    let verified = match kind {
        SidecarKind::Sliced => BitSlicedFilters::open(&file).and_then(BitSlicedFilters::verify),
        SidecarKind::Inverted => InvertedIndex::open(&file).and_then(|inverted| inverted.verify()),
        SidecarKind::Names => metadata_names::chunks_with(&file, "").map(drop),
        SidecarKind::Escapes => escapes::verify(&file),
        SidecarKind::Values => MetadataValues::open(&file).and_then(|values| values.verify()),
    };
    if verified.is_err() {
        // Queries ignore a damaged sidecar that cannot be deleted.
        let _ = directory.remove(pack);
    }
    verified.map(|()| file.length().unwrap_or_default())
}

/// Whether reading a pack costs no download. It does not touch a share, which may hang.
fn is_in_directory(store: &ChunkStore, key: &str) -> bool {
    match store.is_network_share() {
        true => PackName::parse(key).is_some_and(|name| !store.may_be_in_tier(name.day)),
        false => store.local_path(key).is_some(),
    }
}
