//! Processes delete requests by rewriting the affected packs without the deleted entries.
//!
//! Processing starts when the request can no longer be cancelled. Heads with matching entries are flushed
//! first. Then every pack of the affected days is scanned, and a pack with matching entries is replaced as in
//! a compaction: the new pack is durable before one transaction swaps it in, and the old object is deleted
//! after a grace period. A request is complete when no pack, head or WAL segment has a matching entry and the
//! replaced objects are deleted, so that even an index rebuild cannot bring an entry back. Processing can
//! restart at any point; the recorded progress only avoids repeated scans.
//!
//! In a cluster, each node rewrites the packs of which it is the primary, and waits for the other nodes to
//! rewrite theirs. Packs that appear later are scanned until all nodes have verified that none is left.

mod clean_days;
pub(crate) mod copies;
pub mod progress;
mod wal;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::TOO_FULL;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_base::workers::worker::Worker;
use grapevine_ingest::deletes::matcher::{Deletion, Eraser};
use grapevine_ingest::deletes::{DeleteError, DeleteRequest, Deletes};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::packs::group_bloom;
use grapevine_ingest::ingester::packs::records::object_key;
use grapevine_storage::head::Head;
use grapevine_storage::index::{Day, DayIndex, IndexError, NewPack, PackId, PackRecord, PackState, Snapshot};
use grapevine_storage::pack::{Level, PackReader, matches_any_entry};
use grapevine_storage::stream::StreamId;

use self::clean_days::CleanDays;
use self::copies::Copies;
pub use self::progress::Progress;
use super::compaction::{Unmergeable, is_retryable};
use crate::packs::disk_budget::DiskBudget;
use crate::packs::disk_budget::budget::Room;
use crate::packs::removal;
use crate::packs::rewrite::with_unused_id;
use crate::packs::storage::{Storage, streams_of};

/// The maximum number of a tenant's requests that are processed together, so that a pack is rewritten once for all of
/// them. It corresponds to Loki's `delete_batch_size`.
const REQUESTS_AT_ONCE: usize = 70;
/// The bytes of packs to scan in one round. It limits how long other maintenance waits.
const BYTES_PER_ROUND: u64 = 1 << 30;
/// A smaller pack counts as this many bytes, for the requests and syncs that it takes.
const PACK_COST_MIN: u64 = 2 << 20;
/// How long a new pack has for its announcement. Without it, the request takes until the replicas have flushed.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(1);

/// The kind of problem of a request that waits for an operator.
const HELD_REQUEST: &str = "held_delete_request";

/// The compiled requests of one tenant.
struct Batch {
    tenant: String,
    requests: Vec<DeleteRequest>,
    deletions: Vec<Arc<Deletion>>,
}

/// The findings of one round for one request.
#[derive(Clone, Debug, Default)]
struct Round {
    packs: usize,
    clean: usize,
    is_pending: bool,
    given_up: Vec<i64>,
}

/// The index state of a day.
struct DayPacks {
    is_incomplete: bool,
    packs: Vec<(PackId, PackRecord)>,
}

impl DayPacks {
    /// The packs in the time range of a request.
    fn within(&self, deletion: &Deletion) -> Vec<PackId> {
        self.packs
            .iter()
            .filter(|(_, record)| deletion.overlaps(record.first_ts, record.last_ts))
            .map(|(id, _)| *id)
            .collect()
    }
}

impl Batch {
    fn new(tenant: String, mut requests: Vec<DeleteRequest>, deletes: &Deletes) -> anyhow::Result<Self> {
        requests.truncate(REQUESTS_AT_ONCE);
        let compile =
            |request: &DeleteRequest| deletes.compile(request).map(Arc::new).map_err(anyhow::Error::msg);
        let deletions = requests.iter().map(compile).collect::<anyhow::Result<_>>()?;
        Ok(Batch { tenant, requests, deletions })
    }

    /// The requests that overlap an inclusive time range.
    fn overlapping(&self, first: i64, last: i64) -> impl Iterator<Item = usize> + '_ {
        (0..self.deletions.len()).filter(move |n| self.deletions[*n].overlaps(first, last))
    }

    fn overlaps_day(&self, day: Day) -> bool {
        let times = day.timestamps();
        self.overlapping(*times.start(), *times.end()).next().is_some()
    }

    /// The requests that may match entries in heads.
    fn in_heads(&self, ingester: &Ingester) -> BTreeSet<usize> {
        let heads = ingester.heads().of_tenant(&self.tenant, Day(i32::MIN), Day(i32::MAX));

        heads.iter().flat_map(|head| self.concerning(head)).collect()
    }

    /// The requests that may match entries of a head.
    fn concerning<'a>(&'a self, head: &'a Head) -> impl Iterator<Item = usize> + 'a {
        let (first, last) = head.time_range().unwrap_or((i64::MAX, i64::MIN));

        self.overlapping(first, last).filter(|n| self.deletions[*n].selects(&head.labels))
    }
}

/// The delete requests of the other nodes.
#[async_trait::async_trait]
pub(crate) trait ClusterDeletes: Send + Sync + std::fmt::Debug {
    /// Exchanges them with the live nodes. Returns whether so many took part that this node knows every acknowledged
    /// cancellation.
    async fn sync_with_majority(&self) -> bool;

    /// Sends this node's record of a request to the live nodes.
    async fn publish(&self, request: &DeleteRequest);

    /// Whether no node can have reported a request as processed yet, because this one or another that responds has not
    /// finished it.
    async fn is_unfinished(&self, request: &DeleteRequest) -> bool;
}

/// Processes delete requests.
#[derive(Debug)]
pub(crate) struct Deleter {
    pub(crate) storage: Arc<Storage>,
    pub(crate) deletes: Arc<Deletes>,
    /// `None` on a standalone node.
    pub(crate) cluster: Option<Arc<dyn ClusterDeletes>>,
    pub(crate) budget: Arc<DiskBudget>,
    pub(crate) unmergeable: Arc<Unmergeable>,
    /// The progress of each request, by tenant and ID.
    pub(crate) erasing: Mutex<BTreeMap<(String, String), Progress>>,
    pub(crate) clean_days: CleanDays,
    pub(crate) copies: Copies,
    /// The packs whose result did not fit on the disk, each with a request that it was tried for.
    pub(crate) postponed: Mutex<BTreeSet<(PackId, String)>>,
    /// Whether the last pack with matching lines has left a result.
    pub(crate) has_rewritten: AtomicBool,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

impl Deleter {
    /// Runs one round over the requests that are due.
    pub(crate) async fn erase(&self, ingester: &Ingester) -> anyhow::Result<()> {
        self.clean_days.begin_round(&self.storage.env, &self.deletes.due()).await;
        let due = self.uncancelled().await;
        self.report_held();

        let mut by_tenant: BTreeMap<String, Vec<DeleteRequest>> = BTreeMap::new();
        for request in due {
            by_tenant.entry(request.tenant.clone()).or_default().push(request);
        }
        let is_due = |(tenant, id): &(String, String)| {
            by_tenant.get(tenant).is_some_and(|requests| requests.iter().any(|request| request.id == *id))
        };
        lock(&self.erasing).retain(|name, _| is_due(name));
        lock(&self.postponed).retain(|(_, id)| by_tenant.values().flatten().any(|request| request.id == *id));
        let mut outcome = Ok(());
        let mut budget = BYTES_PER_ROUND;
        for (tenant, requests) in by_tenant {
            let batch = Batch::new(tenant, requests, &self.deletes)?;
            let erased = self.apply_batch(batch, ingester, &mut budget).await;
            outcome = outcome.and(erased);
        }

        self.clean_days.save(&self.storage.env).await;
        outcome.and(self.deletes.drop_expired().await.map_err(anyhow::Error::from))
    }

    /// The requests that are due, except those that may have been cancelled on nodes that this one cannot reach.
    async fn uncancelled(&self) -> Vec<DeleteRequest> {
        let due = self.deletes.due();
        let may_be_cancelled = due.iter().any(|request| request.processed.is_empty());
        let Some(cluster) = self.cluster.as_ref().filter(|_| may_be_cancelled) else { return due };

        // A request that becomes due during the exchange waits for the next one.
        let names: BTreeSet<_> = due.iter().map(DeleteRequest::name).collect();
        let is_informed = cluster.sync_with_majority().await || injected::is("deletes-without-majority");

        if !is_informed {
            tracing::info!("new delete requests wait until more than half of the nodes are reachable");
        }

        let mut due = self.deletes.due();
        due.retain(|request| {
            !request.processed.is_empty() || (is_informed && names.contains(&request.name()))
        });
        due
    }

    /// Begins a round whenever other nodes wait for this one to verify a request. It never returns.
    pub(crate) async fn watch_requests(&self) {
        let on_change = || {
            self.report_held();
            if self.deletes.due().iter().any(|request| self.deletes.needs_verification(request)) {
                self.worker.wake();
            }
        };

        self.deletes.watch(&on_change).await;
    }

    fn report_held(&self) {
        let fix = "grapevine delete --cancel ID # then send a new request for any lines that must go";
        let held = self.deletes.held(|_, _| true).into_iter();

        self.metrics.problems.replace(
            HELD_REQUEST,
            held.map(|text| (text.clone(), Problem { description: text, fix: fix.to_owned() })),
        );
    }

    /// Whether these requests apply to a pack that is already stored. It may have lines that were pushed after one was processed.
    async fn still_apply(&self, batch: &Batch, requests: &[usize]) -> bool {
        for request in requests.iter().map(|n| &batch.requests[*n]) {
            let is_unfinished = match &self.cluster {
                Some(cluster) => cluster.is_unfinished(request).await,
                None => true,
            };
            if !is_unfinished || !self.deletes.applies(&request.name()) {
                return false;
            }
        }
        true
    }

    async fn apply_batch(&self, batch: Batch, ingester: &Ingester, budget: &mut u64) -> anyhow::Result<()> {
        let mut rounds = vec![Round::default(); batch.requests.len()];
        let mut outcome = Ok(());
        if self.needs_flush(&batch, ingester).await {
            // Flush all heads, so that the text is removed from the WAL too.
            outcome = self.flush(&batch, ingester).await.context("failed to flush the entries to be deleted");
            // Deleting packs may be what makes room for the flush.
            rounds.iter_mut().for_each(|round| round.is_pending = outcome.is_err());
            // Entries whose primary is another node stay in the heads until that node announces their pack.
            batch.in_heads(ingester).into_iter().for_each(|n| rounds[n].is_pending = true);
        }
        for (request, round) in batch.requests.iter().zip(&mut rounds) {
            round.is_pending |= self.may_be_in_wal(request, ingester).await;
            round.is_pending |= Box::pin(self.may_have_unindexed_packs(Day::of(request.start))).await;
        }
        for day in self.storage.days().await?.into_iter().filter(|day| batch.overlaps_day(*day)) {
            outcome = outcome.and(self.apply_to_day(day, &batch, &mut rounds, budget).await);
        }
        for (request, round) in batch.requests.iter().zip(rounds) {
            Box::pin(self.finish_round(request, &round)).await?;
        }
        outcome
    }

    /// Confirms or verifies a request if a round has found nothing of it. `request` is the record from before that round.
    async fn finish_round(&self, request: &DeleteRequest, round: &Round) -> anyhow::Result<()> {
        if !self.deletes.is_done_here(request) {
            self.deletes.note_progress(request, round.clean, round.packs);
            if !self.erase_copies(request, self.is_done(request, round)).await {
                return Ok(());
            }
            match self.deletes.mark_processed(&request.tenant, &request.id).await {
                // The request was cancelled by force at the last moment.
                Err(DeleteError::Unknown) => return Ok(()),
                marked => marked?,
            }
            self.metrics.deletes_processed.inc();
            tracing::info!(tenant = request.tenant, id = request.id, "processed a delete request");
        } else if self.is_done(request, round)
            && self.deletes.needs_verification(request)
            && self.erase_copies(request, true).await
        {
            self.deletes.mark_verified(request).await?;
        } else {
            return Ok(());
        }

        if let Some(cluster) = &self.cluster {
            cluster.publish(request).await;
        }
        Ok(())
    }

    /// Whether a round must begin with a flush, which also closes and deletes WAL segments.
    async fn needs_flush(&self, batch: &Batch, ingester: &Ingester) -> bool {
        let in_heads = batch.in_heads(ingester);
        let is_cluster = !self.storage.ownership.sees_all();
        let mut needs_flush = !in_heads.is_empty();
        if injected::is("keeps-deleted-lines-in-wal") {
            return needs_flush;
        }

        for (n, request) in batch.requests.iter().enumerate() {
            let segments = ingester.wal_segments_within(request.start, request.end).await;
            let mut erasing = lock(&self.erasing);
            let progress = erasing.entry(request.name()).or_default();

            needs_flush |= progress.wal.begin_round(&segments, in_heads.contains(&n), is_cluster);
        }
        needs_flush
    }

    async fn flush(&self, batch: &Batch, ingester: &Ingester) -> anyhow::Result<()> {
        let is_overdue = |request: &DeleteRequest| {
            lock(&self.erasing)
                .get(&request.name())
                .is_some_and(|progress| progress.wal.has_waited_for_primaries())
        };
        let overdue: Vec<bool> = batch.requests.iter().map(is_overdue).collect();

        if overdue.contains(&true) {
            ingester.flush_heads(&batch.tenant, &|head| batch.concerning(head).any(|n| overdue[n])).await?;
        }
        ingester.flush_all().await
    }

    async fn may_be_in_wal(&self, request: &DeleteRequest, ingester: &Ingester) -> bool {
        let segments = ingester.wal_segments_within(request.start, request.end).await;

        lock(&self.erasing).get(&request.name()).is_some_and(|progress| progress.wal.is_pending(&segments))
    }

    /// Whether a store may have packs of this day or a later one that the index does not list.
    async fn may_have_unindexed_packs(&self, first: Day) -> bool {
        let Storage { index, store, .. } = &*self.storage;
        // Retention drops the index of a day even while its tier is unavailable.
        for tier in store.tiers() {
            if store.may_be_in_tier(first) && tier.available().await.is_err() {
                return true;
            }
        }
        index.is_unsure() || index.is_search_due()
    }

    fn is_done(&self, request: &DeleteRequest, round: &Round) -> bool {
        let now = self.storage.env.clock.now();
        let mut erasing = lock(&self.erasing);
        let progress = erasing.entry((request.tenant.clone(), request.id.clone())).or_default();
        progress.is_done(round.is_pending, &round.given_up, now)
    }

    async fn apply_to_day(
        &self,
        day: Day,
        batch: &Batch,
        rounds: &mut [Round],
        budget: &mut u64,
    ) -> anyhow::Result<()> {
        let Some(index) = self.storage.open(day).await? else { return Ok(()) };
        Box::pin(self.storage.forget_stale_packs(&index)).await?;
        let (of_day, tenant) = (index.clone(), batch.tenant.clone());
        let look = move || {
            // Record this first, so that no pack from before the deletion is mistaken for its result.
            of_day.note_erased(&tenant)?;
            day_packs(&of_day, &tenant)
        };
        let known = self.storage.env.exec.run(Lane::Disk, look).await?;
        for (n, request) in batch.requests.iter().enumerate() {
            let packs = known.within(&batch.deletions[n]);
            if self.clean_days.contains(request, day, &packs) {
                self.set_clean(batch, &[n], &packs);
            }
        }

        let (mut outcome, total) = (Ok(()), known.packs.len() as u64);
        for (done, (id, record)) in (0..).zip(known.packs.clone()) {
            self.worker.progress(done, total);
            let concerned: Vec<usize> = batch.overlapping(record.first_ts, record.last_ts).collect();
            let erased = self.apply_to_pack_once(day, id, record, batch, &concerned, budget).await;
            for n in concerned {
                rounds[n].packs += 1;
                match erased {
                    Ok(true) => rounds[n].clean += 1,
                    _ => rounds[n].is_pending = true,
                }
            }
            outcome = outcome.and(erased.map(drop));
        }

        // Do this last, so that the lists include the packs that were just replaced, and their replacements.
        let tenant = batch.tenant.clone();
        let read = move || anyhow::Ok((given_up(&index, &tenant)?, day_packs(&index, &tenant)?));
        let (given_up, current) = self.storage.env.exec.run(Lane::Disk, read).await?;

        let times = day.timestamps();
        for n in batch.overlapping(*times.start(), *times.end()) {
            rounds[n].is_pending |= known.is_incomplete;
            rounds[n].given_up.extend(&given_up);

            let packs = current.within(&batch.deletions[n]);
            if packs.iter().all(|id| self.is_clean(batch, n, *id)) {
                self.clean_days.insert(&batch.requests[n], day, &packs);
            }
        }
        outcome
    }

    /// Processes a pack unless that was already done. Returns whether the pack, or its replacement, has no matching
    /// entries.
    async fn apply_to_pack_once(
        &self,
        day: Day,
        id: PackId,
        record: PackRecord,
        batch: &Batch,
        concerned: &[usize],
        budget: &mut u64,
    ) -> anyhow::Result<bool> {
        let left: Vec<usize> = concerned.iter().copied().filter(|n| !self.is_clean(batch, *n, id)).collect();
        if left.is_empty() {
            return Ok(true);
        }
        if *budget > 0 && !self.may_select_from(day, id, batch, &left).await? {
            self.set_clean(batch, &left, &[id]);
            return Ok(true);
        }

        let is_primary = self.storage.is_primary_of(day, id, &record.object_key).await?
            || left.iter().any(|n| self.takes_over(batch, *n, id));
        if !is_primary && left.iter().any(|n| self.is_left_to_others(batch, *n, id)) {
            self.storage.ownership.on_awaited(day);
            return Ok(false);
        }
        // A spooled pack is processed after its upload, and an unreadable one after the next reconciliation.
        let waits = record.state != PackState::Shipped || lock(&self.unmergeable).contains(&id);
        let attempts: BTreeSet<_> = left.iter().map(|n| (id, batch.requests[*n].id.clone())).collect();
        if *budget == 0 || waits {
            return Ok(false);
        }

        // The result can be much smaller than the pack, so even one that seems too large is tried once.
        let result_bytes: u64 = if is_primary { record.bytes } else { 0 };
        let room: Room = self.budget.rewrite_room(day).await?.for_packs(record.bytes, result_bytes);
        // A pack that is deleted whole takes no room, so the next one need not wait for its file.
        if room == Room::Later && (!is_primary || self.has_rewritten.load(Ordering::Relaxed)) {
            return Ok(false);
        }
        let has_failed: bool = room == Room::Lacking && attempts.is_subset(&lock(&self.postponed));
        anyhow::ensure!(
            !has_failed,
            "the disk {TOO_FULL} to delete lines of {day} from a pack of {} bytes",
            record.bytes
        );
        if is_primary && !Box::pin(self.still_apply(batch, &left)).await {
            return Ok(false);
        }
        *budget = budget.saturating_sub(record.bytes.max(PACK_COST_MIN));
        let mut copies = Vec::new();
        let looked = match is_primary {
            true => {
                self.await_announcement(day, id).await;

                let deletions = left.iter().map(|n| batch.deletions[*n].clone()).collect();
                self.apply_to_pack(day, id, record, deletions, &mut copies).await
            }
            false => self.match_foreign_pack(id, record, batch, &left, &mut copies).await,
        };
        self.storage.remove_copies(copies).await?;
        let looked = looked.inspect_err(|error| {
            if room == Room::Lacking {
                lock(&self.postponed).extend(attempts);
            } else if !is_retryable(error) {
                lock(&self.unmergeable).push(id);
                // Another node may have rewritten it in the cold store.
                self.storage.ownership.on_awaited(day);
            }
        });
        let clean = looked.with_context(|| format!("failed to delete lines of {day} from pack {id}"))?;
        if !is_primary {
            return Ok(left.iter().all(|n| self.is_clean(batch, *n, id)));
        }
        self.set_clean(batch, &left, clean.as_slice());
        Ok(true)
    }

    /// Replicas keep the lines of a pack in their heads until it is announced, which a deleted pack never is.
    async fn await_announcement(&self, day: Day, id: PackId) {
        let announced = async {
            while self.storage.ownership.is_unannounced(day, id) {
                tokio::time::sleep(ANNOUNCEMENT_WAIT / 20).await;
            }
        };

        let _ = tokio::time::timeout(ANNOUNCEMENT_WAIT, announced).await;
    }

    /// Whether the index leaves open that a pack has a stream which one of these requests selects.
    async fn may_select_from(
        &self,
        day: Day,
        id: PackId,
        batch: &Batch,
        requests: &[usize],
    ) -> Result<bool, IndexError> {
        let Some(index) = self.storage.open(day).await? else { return Ok(true) };
        let deletions: Vec<Arc<Deletion>> = requests.iter().map(|n| batch.deletions[*n].clone()).collect();

        self.storage
            .env
            .exec
            .run(Lane::Disk, move || index.read(|snapshot| may_select(snapshot, id, &deletions)))
            .await
    }

    fn set_clean(&self, batch: &Batch, requests: &[usize], packs: &[PackId]) {
        for n in requests {
            lock(&self.erasing).entry(batch.requests[*n].name()).or_default().clean.extend(packs);
        }
    }

    fn is_clean(&self, batch: &Batch, n: usize, pack: PackId) -> bool {
        let erasing = lock(&self.erasing);
        erasing.get(&batch.requests[n].name()).is_some_and(|progress| progress.clean.contains(&pack))
    }

    /// Whether this node rewrites its own copy of a pack instead of waiting any longer.
    fn takes_over(&self, batch: &Batch, n: usize, pack: PackId) -> bool {
        let now = self.storage.env.clock.now();
        let is_overdue = lock(&self.erasing)
            .get(&batch.requests[n].name())
            .is_some_and(|progress| progress.is_overdue(pack, now));

        is_overdue && self.storage.ownership.has_own_store()
    }

    fn is_left_to_others(&self, batch: &Batch, n: usize, pack: PackId) -> bool {
        let erasing = lock(&self.erasing);
        erasing.get(&batch.requests[n].name()).is_some_and(|progress| progress.of_others.contains_key(&pack))
    }

    /// Determines and caches which requests match a pack whose primary is another node.
    async fn match_foreign_pack(
        &self,
        id: PackId,
        record: PackRecord,
        batch: &Batch,
        concerned: &[usize],
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<Option<PackId>> {
        let path = self.storage.local_copy(&record, copies).await?;
        let deletions: Vec<Arc<Deletion>> = concerned.iter().map(|n| batch.deletions[*n].clone()).collect();
        let work = move || {
            let pack = PackReader::open(File::open(&path)?)?;
            let live = pack.directory()?.streams.into_iter().map(|stream| stream.id).collect();
            let held = deletions.chunks(1).map(|one| matches_any_entry(&pack, &mut Eraser::new(one, &live)));
            Ok::<_, anyhow::Error>(held.collect::<Result<Vec<bool>, _>>()?)
        };
        let held = self.storage.env.exec.run(Lane::Seal, work).await?;
        for (n, is_held) in concerned.iter().zip(held) {
            let mut erasing = lock(&self.erasing);
            let progress = erasing.entry(batch.requests[*n].name()).or_default();
            if is_held {
                progress.of_others.insert(id, self.storage.env.clock.now());
            } else {
                progress.clean.insert(id);
            }
        }
        Ok(None)
    }

    /// Removes the matching entries from a pack. Returns the resulting pack, if any.
    async fn apply_to_pack(
        &self,
        day: Day,
        id: PackId,
        record: PackRecord,
        deletions: Vec<Arc<Deletion>>,
        copies: &mut Vec<PathBuf>,
    ) -> anyhow::Result<Option<PackId>> {
        let Some(index) = self.storage.open(day).await? else { return Ok(None) };
        let path = self.storage.local_copy(&record, copies).await?;
        let (spool, now) = (self.storage.spool.clone(), self.storage.env.clock.now());
        let sees_all = self.storage.ownership.sees_all();
        let work = move || {
            let live = index.read(|snapshot| snapshot.places(id))?;
            let mut live: BTreeSet<StreamId> = live.into_iter().map(|(stream, _)| stream).collect();
            let pack = PackReader::open(File::open(&path)?)?;
            let all: BTreeSet<StreamId> = pack.directory()?.streams.iter().map(|stream| stream.id).collect();
            if !sees_all {
                live.extend(&all);
            }
            let mut eraser = Eraser::new(&deletions, &live);
            // The text of expired streams is still in the file.
            let holds_any = matches_any_entry(&pack, &mut Eraser::new(&deletions, &all))?;
            let written = match holds_any {
                true => spool.sift(&record.tenant, day, &pack, &mut eraser, Level::default())?,
                false => None,
            };
            let Some(summary) = written else {
                if holds_any {
                    removal::mark_deleted(&index, &[id], "a delete request", now)?;
                }
                return Ok::<_, anyhow::Error>((!holds_any).then_some((id, false)));
            };
            let summary = with_unused_id(&index, &spool, &record.tenant, summary, &[])?;
            let key = object_key(&record.tenant, day, &summary);
            let pack = NewPack::of_summary(&record.tenant, &key, PackState::Spooled, &summary, Vec::new());
            index.put_pack(&[id], &pack, &group_bloom::filters(&spool, &key, &summary), now)?;
            Ok(Some((pack.id, true)))
        };
        let left = self.storage.env.exec.run(Lane::Seal, work).await?;
        if left.is_none_or(|(_, is_new)| is_new) {
            self.metrics.packs_erased.inc();
            self.has_rewritten.store(left.is_some(), Ordering::Relaxed);
        }
        match left {
            Some((by, true)) => self.storage.ownership.on_replaced(day, by),
            Some((_, false)) => {}
            None => self.storage.ownership.on_deleted(day, id),
        }
        Ok(left.map(|(id, _)| id))
    }
}

fn day_packs(index: &DayIndex, tenant: &str) -> Result<DayPacks, IndexError> {
    let packs = index.read(|snapshot| snapshot.packs())?;
    let packs = packs.into_iter().filter(|(_, record)| record.tenant == tenant).collect();
    Ok(DayPacks { is_incomplete: index.is_incomplete()?, packs })
}

/// The times at which a tenant's remaining objects were marked for deletion.
fn given_up(index: &DayIndex, tenant: &str) -> Result<Vec<i64>, IndexError> {
    let own = |(key, when): (String, i64)| (key.split('/').next() == Some(tenant)).then_some(when);
    Ok(index.marked_for_deletion()?.into_iter().filter_map(own).collect())
}

fn may_select(snapshot: &Snapshot<'_>, id: PackId, deletions: &[Arc<Deletion>]) -> Result<bool, IndexError> {
    let Some(record) = snapshot.pack(id)? else { return Ok(true) };
    // The file also has expired streams, or those of other nodes.
    if snapshot.places(id)?.len() < record.chunks as usize {
        return Ok(true);
    }

    for stream in streams_of(snapshot, id)? {
        if snapshot
            .stream(&record.tenant, stream)?
            .is_none_or(|stream| deletions.iter().any(|deletion| deletion.selects(&stream.labels)))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
