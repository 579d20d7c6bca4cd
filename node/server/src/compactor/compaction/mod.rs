//! Compaction: merges the small packs of one tenant and day, and rewrites packs that have expired streams.
//!
//! The new pack is durable in the spool before one index transaction replaces the source packs with it, so a
//! query sees each entry exactly once. The source objects are deleted later. Chunks that overlap in time are
//! deduplicated.

pub(crate) mod duplicate_packs;
mod overdue;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::disk::{DiskGate, Watermark};
use grapevine_base::runtime::budget::Background;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::deletes::Deletes;
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_ingest::ingester::packs::spool::SpoolError;
use grapevine_storage::chunk_store::StoreError;
use grapevine_storage::index::{
    Day, DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, TimeRange,
};
use grapevine_storage::pack::merge::MergeError;
use grapevine_storage::pack::writer::WriteError;
use grapevine_storage::pack::{Level, PackReader};
use grapevine_storage::skip_index::GroupBloomFilter;
use grapevine_storage::stream::StreamId;

use super::retention::expiry_check::ExpiryCache;
use crate::packs::catalog::rebuild::is_caused_by_pack;
use crate::packs::disk_budget::budget::Room;
use crate::packs::disk_budget::{DiskBudget, RewriteRoom};
use crate::packs::ownership::PackRole;
use crate::packs::rewrite::with_unused_id;
use crate::packs::storage::{DamagedInput, Memo, Storage, fingerprint};

/// Packs below this size count as small: the requests to read one cost more than its bytes.
const SMALL_BYTES: u64 = 64 << 20;
/// The maximum input of one compaction, in bytes.
pub(crate) const MERGED_BYTES_MAX: u64 = 256 << 20;
/// The maximum input in chunks. One transaction replaces them all, with a few kilobytes of memory for each.
const MERGED_CHUNKS_MAX: u32 = 64 << 10;
/// The memory that a compaction takes for each chunk, and for its buffers.
const CHUNK_MEMORY_BYTES: usize = 3 << 10;
const BUFFER_BYTES: usize = 4 << 20;
/// The two byte limits while a day is still written to. The compacted packs stay small, so they are compacted again
/// once the day is over.
const HOT_SMALL_BYTES: u64 = SMALL_BYTES / 4;
const HOT_MERGED_BYTES_MAX: u64 = SMALL_BYTES - HOT_SMALL_BYTES;
/// A pack of at least this size is not rewritten while it is this many times as large as all smaller ones together.
const FINISHED_BYTES_MIN: u64 = 1 << 20;
const FINISHED_FACTOR: u64 = 16;
/// The number of small packs that triggers compaction of a day that is still written to.
const SMALL_PACKS_MIN: usize = 8;
/// How long after its end a day still counts as being written to. Heads are flushed by age within this time.
const SETTLED_AFTER_NS: i64 = 3 * 3_600_000_000_000;

/// A pack that is considered for compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The pack.
    pub id: PackId,
    /// Its index record.
    pub record: PackRecord,
    /// Its streams that have not expired.
    pub streams: BTreeSet<StreamId>,
    /// The compressed bytes of its unexpired text, or an upper bound if that is unknown.
    pub live_bytes: u64,
}

/// The packs of one compaction, in order of arrival.
pub type Batch = Vec<Candidate>;

/// Decides which packs of one day to compact or rewrite.
pub fn plan(packs: Vec<Candidate>, day_is_over: bool) -> Vec<Batch> {
    let shipped = packs.into_iter().filter(|pack| pack.record.state == PackState::Shipped);
    let mut by_tenant: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    let mut batches = Vec::new();
    for pack in shipped {
        if has_expired_streams(&pack) {
            batches.push(vec![pack]);
        } else if pack.record.bytes < if day_is_over { SMALL_BYTES } else { HOT_SMALL_BYTES } {
            by_tenant.entry(pack.record.tenant.clone()).or_default().push(pack);
        }
    }
    for mut small in by_tenant.into_values() {
        if !day_is_over {
            small = without_large_packs(small);
        }
        if small.len() >= if day_is_over { 2 } else { SMALL_PACKS_MIN } {
            batches.extend(runs(small, if day_is_over { MERGED_BYTES_MAX } else { HOT_MERGED_BYTES_MAX }));
        }
    }
    batches
}

/// Whether a day is unlikely to receive more entries.
pub(super) fn is_over(day: Day, now: i64) -> bool {
    day.timestamps().end().saturating_add(SETTLED_AFTER_NS) < now
}

fn has_expired_streams(pack: &Candidate) -> bool {
    pack.live_bytes < pack.record.footer().columns_start
}

/// Excludes packs that are larger than all smaller ones together. Otherwise each entry would be rewritten in every
/// compaction, instead of once each time its pack doubles in size.
fn without_large_packs(mut packs: Vec<Candidate>) -> Vec<Candidate> {
    packs.sort_by_key(|pack| pack.record.bytes);
    let mut sum: u64 = packs.iter().map(|pack| pack.record.bytes).sum();
    while let Some(largest) = packs.last()
        && largest.record.bytes * 2 > sum
    {
        sum -= largest.record.bytes;
        packs.pop();
    }
    packs
}

/// Leaves out each tenant's packs that a few late lines are no reason to rewrite. A cold pack, which must be downloaded and
/// uploaded, waits until the smaller ones are half as large together.
pub(super) fn without_finished(mut packs: Vec<Candidate>, is_cold: bool) -> Vec<Candidate> {
    let (bytes_min, factor) = match is_cold && !injected::is("rewrites-cold-days") {
        true => (0, 2),
        false => (FINISHED_BYTES_MIN, FINISHED_FACTOR),
    };
    let mut smaller: BTreeMap<String, u64> = BTreeMap::new();
    let mut compacted_up_to: BTreeMap<String, u64> = BTreeMap::new();

    packs.sort_by_key(|pack| pack.record.bytes);
    for PackRecord { tenant, bytes, .. } in
        packs.iter().map(|pack| &pack.record).filter(|record| record.bytes < SMALL_BYTES)
    {
        let sum = smaller.entry(tenant.clone()).or_default();
        if *bytes <= bytes_min.max(*sum * factor) {
            compacted_up_to.insert(tenant.clone(), *bytes);
        }
        *sum += bytes;
    }
    packs.retain(|pack| {
        has_expired_streams(pack) || Some(&pack.record.bytes) <= compacted_up_to.get(&pack.record.tenant)
    });
    packs
}

/// Leaves out the packs that share no stream with another one. They are in one group only because the ring has changed, which is
/// no reason to rewrite a cold day.
fn without_unrelated(mut packs: Vec<Candidate>) -> Vec<Candidate> {
    let mut counts: BTreeMap<StreamId, usize> = BTreeMap::new();
    for stream in packs.iter().flat_map(|pack| &pack.streams) {
        *counts.entry(*stream).or_default() += 1;
    }

    packs.retain(|pack| has_expired_streams(pack) || pack.streams.iter().any(|stream| counts[stream] > 1));
    packs
}

/// Splits packs, in order of arrival, into runs of at most `bytes_max`. A run of one pack is not compacted.
pub(crate) fn runs(packs: Vec<Candidate>, bytes_max: u64) -> Vec<Batch> {
    runs_within(packs, bytes_max, MERGED_CHUNKS_MAX)
}

/// The memory that rewriting this many chunks takes.
pub(crate) fn memory_bytes(chunks: usize) -> usize {
    BUFFER_BYTES + chunks * CHUNK_MEMORY_BYTES
}

/// Splits the batches that have more chunks than a compaction has memory for.
fn within_memory(batches: Vec<Batch>, bytes: usize) -> Vec<Batch> {
    let chunks_max = u32::try_from(bytes / CHUNK_MEMORY_BYTES).unwrap_or(u32::MAX);
    let split = |batch: Batch| {
        if batch.len() == 1 { vec![batch] } else { runs_within(batch, u64::MAX - 1, chunks_max) }
    };
    batches.into_iter().flat_map(split).collect()
}

/// Splits the batches that the disk has no room for.
fn within_room(batches: Vec<Batch>, bytes_max: u64) -> Vec<Batch> {
    batches.into_iter().flat_map(|batch| runs(batch, bytes_max)).collect()
}

/// Whether the disk has room for a batch that removes expired streams or duplicates. That frees space, so it may be tight.
fn has_room_to_shrink(batch: &Batch, room: RewriteRoom) -> bool {
    let source: u64 = batch.iter().map(|pack| pack.record.bytes).sum();
    let expired = batch.iter().map(|pack| pack.record.footer().columns_start.saturating_sub(pack.live_bytes));

    room.for_packs(source, source.saturating_sub(expired.sum())) <= Room::StopsWrites
}

fn runs_within(mut packs: Vec<Candidate>, bytes_max: u64, chunks_max: u32) -> Vec<Batch> {
    packs.sort_by_key(|pack| (pack.record.arrival, pack.record.first_ts, pack.id));
    let mut runs: Vec<Batch> = Vec::new();
    let (mut bytes, mut chunks) = (u64::MAX, 0_u32);
    for pack in packs {
        (bytes, chunks) =
            (bytes.saturating_add(pack.record.bytes), chunks.saturating_add(pack.record.chunks));
        if bytes > bytes_max || chunks > chunks_max {
            (bytes, chunks) = (pack.record.bytes, pack.record.chunks);
            runs.push(Vec::new());
        }
        runs.last_mut().expect("the first pack starts a run").push(pack);
    }
    runs.retain(|run| run.len() > 1);
    runs
}

/// A compacted pack, with the records that the index needs.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) old: Vec<PackId>,
    pub(crate) pack: NewPack,
    pub(crate) shared: Vec<GroupBloomFilter>,
}

/// The batches of one day.
#[derive(Debug)]
struct DayPlan {
    batches: Vec<Batch>,
    /// Whether they remove duplicates, which frees space.
    are_duplicates: bool,
}

/// Compacts packs.
#[derive(Debug)]
pub(crate) struct PackCompaction {
    pub(crate) storage: Arc<Storage>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) deletes: Arc<Deletes>,
    /// How full the disk is.
    pub(crate) disk: Arc<DiskGate>,
    pub(crate) budget: Arc<DiskBudget>,
    /// The expiry results for packs that also contain other nodes' streams.
    pub(crate) judged: Arc<ExpiryCache>,
    pub(crate) unmergeable: Arc<Unmergeable>,
    pub(crate) overdue: overdue::OverdueDuplicates,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

/// Packs that a compaction or a deletion could not read. They are retried after the next reconciliation, not
/// every minute.
pub(crate) type Unmergeable = Mutex<Vec<PackId>>;

impl PackCompaction {
    /// Runs one round over all days. Other workers can run between two batches, so each batch is planned
    /// again.
    pub(crate) async fn compact(&self) -> anyhow::Result<()> {
        let (worker, mut outcome) = (&self.worker, Ok(()));
        let mut done = 0;
        // Until then, the node is the primary of no pack.
        if !self.storage.ownership.is_settled() {
            return Ok(());
        }

        let days = self.storage.days_except(|index, _| self.is_compacted(index)).await?;
        for day in days {
            loop {
                if worker.is_paused() {
                    return outcome;
                }
                let turn = self.storage.turn.lock().await;
                let mut batches = self.batches(day).await?;
                worker.progress(done, done + batches.len() as u64);
                if batches.is_empty() {
                    break;
                }
                let batch = batches.swap_remove(0);
                let bytes = batch.iter().map(|pack| pack.record.bytes).sum();
                let ids: Vec<PackId> = batch.iter().map(|pack| pack.id).collect();
                let merged = self.merge(day, batch).await;
                drop(turn);
                match merged {
                    // The next round retries.
                    Err(error) if is_retryable(&error) && !injected::is("abandons-compactions") => {
                        return Err(error);
                    }
                    Err(error) => {
                        let damaged = error.downcast_ref::<DamagedInput>().map(|damaged| vec![damaged.id]);
                        lock(&self.unmergeable).extend(damaged.unwrap_or(ids));
                        outcome = outcome.and(Err(error));
                    }
                    Ok(()) => {}
                }
                done += 1;
                worker.progress(done, done + batches.len() as u64);
                worker.spend(bytes).await;
            }
        }
        outcome
    }

    async fn batches(&self, day: Day) -> anyhow::Result<Vec<Batch>> {
        let Some(index) = self.storage.open(day).await? else { return Ok(Vec::new()) };
        if self.is_compacted(&index) {
            return Ok(Vec::new());
        }

        let revision = index.revision();
        let steady_inputs = self.steady_inputs(day);
        let own_inputs = self.own_inputs(day);
        let Some(DayPlan { batches, are_duplicates }) = self.plan_day(index.clone(), day).await? else {
            if steady_inputs == self.steady_inputs(day) {
                Memo::Compacted.record(&index, revision, steady_inputs);
            }
            return Ok(Vec::new());
        };

        if batches.is_empty() && own_inputs == self.own_inputs(day) {
            Memo::CompactedHere.record(&index, revision, own_inputs);
        }
        if batches.is_empty() {
            return Ok(batches);
        }

        let room: RewriteRoom = self.budget.rewrite_room(day).await?;
        let (mut shrinking, others): (Vec<Batch>, Vec<Batch>) =
            batches.into_iter().partition(|batch| are_duplicates || batch.iter().any(has_expired_streams));
        shrinking.retain(|batch| has_room_to_shrink(batch, room));

        // A compaction writes as much as it reads, and frees space only when the old packs are deleted.
        if self.disk.watermark() < Watermark::ReadOnly {
            shrinking.extend(within_room(others, room.compaction_input_max()));
        }
        Ok(shrinking)
    }

    fn is_compacted(&self, index: &DayIndex) -> bool {
        let holds = |memo: Memo, inputs: Option<u64>| inputs.is_some() && memo.holds(index, inputs);
        holds(Memo::Compacted, self.steady_inputs(index.day()))
            || holds(Memo::CompactedHere, self.own_inputs(index.day()))
    }

    /// What decides, besides its index, whether a day has anything to compact while all nodes are up.
    fn steady_inputs(&self, day: Day) -> Option<u64> {
        let Storage { env, ownership, .. } = &*self.storage;
        Some(fingerprint((
            ownership.steady_version()?,
            ownership.sees_all(),
            is_over(day, env.clock.now()),
            self.storage.store.is_cold(day),
            self.judged.pending(day),
        )))
    }

    /// The same for this node at the moment.
    fn own_inputs(&self, day: Day) -> Option<u64> {
        Some(fingerprint((
            self.steady_inputs(day)?,
            self.storage.ownership.version()?,
            self.storage.env.exec.budget().background_bytes(),
            self.judged.fingerprint(day),
            self.overdue.is_due(day),
            &*lock(&self.unmergeable),
        )))
    }

    /// Returns the batches of this node, or `None` if no node has any.
    async fn plan_day(&self, index: Arc<DayIndex>, day: Day) -> anyhow::Result<Option<DayPlan>> {
        let ownership = &self.storage.ownership;
        let sees_all = ownership.sees_all();
        let unmergeable = lock(&self.unmergeable).clone();
        let is_cold_in_cluster = !sees_all && self.storage.store.is_cold(day);
        let read = move || {
            let mut packs = candidates(&index, sees_all)?;
            let excluded = packs.extract_if(.., |pack| unmergeable.contains(&pack.id)).count();
            let live = packs.iter().map(|pack| pack.id).collect();
            let pairs = duplicate_packs::duplicate_pairs(&index, &live, is_cold_in_cluster)?;
            Ok::<_, IndexError>((packs, pairs, excluded))
        };
        let (mut packs, pairs, excluded) = self.storage.env.exec.run(Lane::Disk, read).await?;
        if !sees_all && !injected::is("allows-replacement-cycles") {
            // Each node learned of the packs in its own order, but the same packs must produce the same result on
            // every node. Otherwise two packs with the same entries would each replace the other.
            packs.iter_mut().for_each(|pack| pack.record.arrival = 0);
        }

        let streams = |pack: &Candidate| Vec::from_iter(pack.streams.iter().copied());
        let steady_group = |pack: &Candidate| ownership.steady_group(&pack.record.object_key, &streams(pack));
        let is_clean = excluded == 0 && pairs.is_empty() && self.judged.pending(day).is_none();
        // A pack without indexed streams takes part only after its expiry check, and can change the plan for the others.
        let is_known = packs.iter().all(|pack| !pack.streams.is_empty());
        if is_clean && is_known && self.plan_groups(day, packs.clone(), steady_group).is_empty() {
            self.overdue.observe(day, None);
            return Ok(None);
        }

        let role = |pack: &Candidate| ownership.role(&pack.record.object_key, &streams(pack));
        let roles: BTreeMap<PackId, PackRole> = packs.iter().map(|pack| (pack.id, role(pack))).collect();
        let duplicates = self.duplicates(pairs, day, &packs, &roles);
        if !duplicates.is_empty() {
            return Ok(Some(DayPlan { batches: duplicates, are_duplicates: true }));
        }
        packs.retain(|pack| roles[&pack.id].is_primary);
        if !sees_all {
            packs.iter_mut().for_each(|pack| pack.live_bytes = self.judged.live_bytes(day, pack.id));
            // The contents of packs with only other nodes' streams are unknown until their expiry has been checked.
            packs.retain(|pack| !pack.streams.is_empty() || (1..u64::MAX).contains(&pack.live_bytes));
        }

        let batches = self.plan_groups(day, packs, |pack| roles[&pack.id].group);
        let batches = within_memory(batches, self.storage.env.exec.budget().background_bytes());
        Ok(Some(DayPlan { batches, are_duplicates: false }))
    }

    fn plan_groups(
        &self,
        day: Day,
        packs: Vec<Candidate>,
        group_of: impl Fn(&Candidate) -> Option<u64>,
    ) -> Vec<Batch> {
        let sees_all = self.storage.ownership.sees_all();
        let is_cold = self.storage.store.is_cold(day);
        let mut groups: BTreeMap<u64, Vec<Candidate>> = BTreeMap::new();
        for pack in packs {
            // A cold pack is never split, so one of several replica sets is rewritten alone.
            if let Some(group) = group_of(&pack).or(is_cold.then_some(pack.id.0 as u64)) {
                groups.entry(group).or_default().push(pack);
            }
        }
        let is_over = is_over(day, self.storage.env.clock.now());
        let groups = groups
            .into_values()
            .map(|packs| if is_cold && !sees_all { without_unrelated(packs) } else { packs });
        groups.flat_map(|packs| plan(without_finished(packs, is_cold), is_over)).collect()
    }

    async fn merge(&self, day: Day, batch: Batch) -> anyhow::Result<()> {
        let (count, now) = (batch.len() as u64, self.storage.env.clock.now());
        let needs_new_id =
            batch.iter().any(|pack| has_expired_streams(pack) || self.may_be_rewritten_elsewhere(pack));

        self.merge_into(day, batch, needs_new_id, move |index, Merged { old, pack, shared }| {
            // The result is a source that another node has replaced meanwhile. Its file is already marked for deletion.
            let is_outdated =
                old.contains(&pack.id) && index.read(|snapshot| snapshot.pack(pack.id))?.is_none();
            if is_outdated && !injected::is("reuses-pack-ids") {
                return Ok(false);
            }

            index.put_pack(old, pack, shared, now)?;
            Ok(true)
        })
        .await?;
        self.metrics.packs_merged.inc_by(count);
        Ok(())
    }

    /// Whether another node may have applied a delete request to a pack, without this one knowing yet.
    fn may_be_rewritten_elsewhere(&self, pack: &Candidate) -> bool {
        let range = TimeRange { first: pack.record.first_ts, last: pack.record.last_ts };
        !self.storage.ownership.sees_all() && !self.deletes.overlapping(&pack.record.tenant, range).is_empty()
    }

    /// Compacts a batch into one durable pack in the spool, and announces it if `commit` reports that it was indexed. With
    /// `needs_new_id`, that pack differs from its sources and from all replaced packs.
    pub(crate) async fn merge_into(
        &self,
        day: Day,
        batch: Batch,
        needs_new_id: bool,
        commit: impl FnOnce(&DayIndex, &Merged) -> anyhow::Result<bool> + Send + 'static,
    ) -> anyhow::Result<()> {
        let chunks: usize = batch.iter().map(|pack| pack.record.chunks as usize).sum();
        let _memory = self.storage.env.exec.budget().reserve(Background::Compaction, memory_bytes(chunks));
        let mut copies = Vec::new();
        let merged = self.merge_copies(day, batch, needs_new_id, commit, &mut copies).await;
        let removed = self.storage.remove_copies(copies).await;
        merged.and(removed).with_context(|| format!("failed to compact packs of {day}"))
    }

    /// Runs the compaction. Every file that must be removed afterwards is added to `copies`, even on failure.
    async fn merge_copies(
        &self,
        day: Day,
        batch: Batch,
        needs_new_id: bool,
        commit: impl FnOnce(&DayIndex, &Merged) -> anyhow::Result<bool> + Send + 'static,
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<()> {
        let Some(index) = self.storage.open(day).await? else { return Ok(()) };
        let mut paths = Vec::with_capacity(batch.len());
        for pack in &batch {
            paths.push(self.storage.local_copy(&pack.record, copies).await?);
        }
        let (spool, now) = (self.storage.spool.clone(), self.storage.env.clock.now());
        let (retention, sees_all) = (self.retention.clone(), self.storage.ownership.sees_all());
        // A whole day takes long, so keep it off the small pool that pushes wait for.
        let lane = if is_over(day, now) { Lane::Disk } else { Lane::Seal };
        let work = move || {
            let files = paths.iter().map(|path| Ok(PackReader::open(File::open(path)?)?));
            let readers = files.collect::<anyhow::Result<Vec<_>>>()?;
            // A stream that is hidden in any of the packs has expired for the whole day.
            let mut keep: BTreeSet<StreamId> = batch.iter().flat_map(|pack| &pack.streams).copied().collect();
            let tenant = &batch[0].record.tenant;
            if !sees_all {
                for reader in &readers {
                    let streams = reader.directory()?.streams.into_iter();
                    let live = streams.filter(|s| !retention.is_expired(tenant, &s.labels, day, now));
                    keep.extend(live.map(|stream| stream.id));
                }
            }
            let mut summary =
                spool.merge(tenant, day, &readers, |id| keep.contains(&id), Level::default())?;
            let old: Vec<PackId> = batch.iter().map(|pack| pack.id).collect();
            if needs_new_id {
                summary = with_unused_id(&index, &spool, tenant, summary, &old)?;
            }
            let key = object_key(tenant, day, &summary);
            let shared = group_bloom::filters(&spool, &key, &summary);
            let mut pack = NewPack::of_summary(tenant, &key, PackState::Spooled, &summary, Vec::new());
            pack.covers = duplicate_packs::covers_of(&index, &old)?;
            let id = pack.id;
            tracing::debug!(key, sources = ?Vec::from_iter(old.iter().map(PackId::to_string)), "compacted packs");
            Ok::<_, anyhow::Error>(commit(&index, &Merged { old, pack, shared })?.then_some(id))
        };
        if let Some(by) = self.storage.env.exec.run(lane, work).await? {
            self.storage.ownership.on_replaced(day, by);
        }
        Ok(())
    }
}

/// Whether a failed rewrite may succeed later. Its sources have just been verified, so a read error is transient too.
pub(crate) fn is_retryable(error: &anyhow::Error) -> bool {
    let mut io_errors = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    is_transient(error) || io_errors.any(|error| error.raw_os_error().is_some())
}

/// Whether an error is transient: caused by the chunk store, the local disk or the index rather than by a pack's
/// contents.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    let of_store = |error: &StoreError| error.kind.is_retryable();
    let of_spool = |error: &SpoolError| {
        use SpoolError::{Damaged, Io, Merge, Write};
        match error {
            Io { .. } | Write(WriteError::Write(_)) | Merge(MergeError::Write(WriteError::Write(_))) => true,
            Write(_) | Merge(_) | Damaged(_) => false,
        }
    };
    let of_index = |error: &IndexError| !is_caused_by_pack(error);
    error.chain().any(|cause| {
        cause.downcast_ref().is_some_and(of_store)
            || cause.downcast_ref().is_some_and(of_spool)
            || cause.downcast_ref().is_some_and(of_index)
    })
}

/// Lists the candidates of a day. Packs without a visible stream are skipped, unless they may hold other nodes'
/// streams.
fn candidates(day: &DayIndex, sees_all: bool) -> Result<Vec<Candidate>, IndexError> {
    day.read(|snapshot| {
        let mut packs = Vec::new();
        for (id, record) in snapshot.packs()? {
            let places = snapshot.places(id)?;
            let live_bytes = match sees_all && places.len() < record.chunks as usize {
                true => snapshot.contents(id)?.iter().map(|(_, bytes)| bytes).sum(),
                false => record.footer().columns_start,
            };
            let streams: BTreeSet<StreamId> = places.into_iter().map(|(stream, _)| stream).collect();
            if !streams.is_empty() || !sees_all {
                packs.push(Candidate { id, record, streams, live_bytes });
            }
        }
        Ok(packs)
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;

    use grapevine_storage::index::{Extent, PackId, PackRecord, PackState};

    use super::{Candidate, plan};

    const MIB: u64 = 1 << 20;

    pub(in crate::compactor) fn pack(id: u128, tenant: &str, mib: u64) -> Candidate {
        let bytes = mib * MIB;
        let record = PackRecord {
            tenant: tenant.to_owned(),
            object_key: String::new(),
            bytes,
            state: PackState::Shipped,
            areas: [Extent { offset: bytes, length: 0 }; 3],
            chunks: 1,
            entries: 1,
            text_bytes: 1,
            first_ts: id as i64,
            last_ts: id as i64,
            arrival: id as u64,
        };
        Candidate { id: PackId(id), record, streams: BTreeSet::new(), live_bytes: bytes }
    }

    fn check(packs: Vec<Candidate>, day_is_over: bool, expected: &[&[u128]]) {
        let planned = plan(packs, day_is_over);
        let ids: Vec<Vec<u128>> =
            planned.iter().map(|batch| batch.iter().map(|p| p.id.0).collect()).collect();
        assert_eq!(ids, expected);
    }

    #[test]
    fn a_past_day_is_compacted_per_tenant_in_arrival_order() {
        check(vec![pack(2, "a", 1), pack(3, "b", 1), pack(1, "a", 5), pack(4, "b", 70)], true, &[&[1, 2]]);
        check((1..=6).map(|id| pack(id, "a", 60)).collect(), true, &[&[1, 2, 3, 4], &[5, 6]]);
        check(vec![pack(1, "a", 1)], true, &[]);
    }

    #[test]
    fn an_active_day_waits_for_enough_packs_and_skips_the_large_one() {
        check((1..=7).map(|id| pack(id, "a", 1)).collect(), false, &[]);
        let packs = |large| (1..=8).map(|id| pack(id, "a", 1)).chain([pack(9, "a", large)]).collect();
        check(packs(1), false, &[&[1, 2, 3, 4, 5, 6, 7, 8, 9]]);
        check(packs(12), false, &[&[1, 2, 3, 4, 5, 6, 7, 8]]);
    }

    #[test]
    fn packs_with_many_streams_are_compacted_in_small_batches() {
        let of_many = |id| {
            let pack = pack(id, "a", 1);
            Candidate { record: PackRecord { chunks: 30_000, ..pack.record }, ..pack }
        };
        check((1..=5).map(of_many).collect(), true, &[&[1, 2], &[3, 4]]);
    }

    #[test]
    fn compacted_packs_of_an_active_day_stay_small_enough_to_be_compacted_again() {
        check((1..=8).map(|id| pack(id, "a", 32)).collect(), false, &[]);
        check((1..=8).map(|id| pack(id, "a", 12)).collect(), false, &[&[1, 2, 3, 4], &[5, 6, 7, 8]]);
    }

    #[test]
    fn packs_with_expired_streams_are_rewritten_and_spooled_packs_wait_for_upload() {
        let mostly = Candidate { live_bytes: 40 * MIB, ..pack(1, "a", 100) };
        let barely = Candidate { live_bytes: 99 * MIB, ..pack(2, "a", 100) };
        check(vec![mostly.clone(), barely, pack(3, "a", 100)], false, &[&[1], &[2]]);
        let record = PackRecord { state: PackState::Spooled, ..mostly.record.clone() };
        check(vec![Candidate { record, ..mostly }], true, &[]);
    }

    #[test]
    fn a_batch_is_split_to_fit_on_the_disk() {
        let batches = vec![(1..=5).map(|id| pack(id, "a", 2)).collect()];
        let lengths =
            |mib| Vec::from_iter(super::within_room(batches.clone(), mib * MIB).iter().map(Vec::len));

        assert_eq!([10, 6, 3].map(lengths), [vec![5], vec![3, 2], vec![]]);
    }

    #[test]
    fn late_lines_are_compacted_with_each_other_and_not_with_their_day() {
        let packs = |mib| vec![pack(1, "a", mib), pack(2, "a", 1), pack(3, "a", 1), pack(4, "b", 50)];

        check(super::without_finished(packs(40), false), true, &[&[2, 3]]);
        check(super::without_finished(packs(30), false), true, &[&[1, 2, 3]]);
        check(super::without_finished(packs(5), true), true, &[&[2, 3]]);
        check(super::without_finished(packs(4), true), true, &[&[1, 2, 3]]);
    }
}
