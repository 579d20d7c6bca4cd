//! Flushes chunks from heads into packs.
//!
//! One flush runs at a time. Its steps are ordered so that a crash between any two of them neither loses nor
//! duplicates entries:
//!
//! 1. The day's index is created, so that at startup a pack that is not in it is known to be from an
//!    interrupted flush.
//! 2. A batch of packs of that day is made durable in the spool.
//! 3. One index transaction adds the packs and marks their WAL records as flushed.
//! 4. The heads release the entries.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use futures_util::{FutureExt, StreamExt, stream};
use grapevine_base::runtime::budget::Background;
use grapevine_base::runtime::env::{Env, WallClock};
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_storage::head::{Flushing, Head};
use grapevine_storage::index::{Cover, Day, Index, NewPack};
use grapevine_storage::pack::Level;
use grapevine_storage::pack::limits::CHUNK_BLOCKS;
use grapevine_storage::skip_index::GroupBloomFilter;

use super::covered::Covered;
use super::duty::Duty;
use super::heads::HeadKey;
use super::packs::group_bloom;
use super::packs::records::{Covering, spooled};
use super::packs::spool::{Spool, StreamChunks};
use super::policy::Extent;
use super::seal::SealQueue;

/// The maximum compressed bytes in one pack. It limits how long a write takes and how much a compaction must read.
const PACK_BYTES_MAX: u64 = 256 << 20;
/// The memory that flushing takes for each stream.
const STREAM_BYTES: usize = 1 << 10;
/// The memory that the packs of one batch may take together. A larger pack is a batch of its own. A higher value saves syncs,
/// and makes the heads keep their entries longer.
const BATCH_MEMORY_MAX: usize = 4 << 20;

/// Writes heads to packs.
#[derive(Clone, Debug)]
pub struct Flusher {
    exec: Exec,
    seals: SealQueue,
    spool: Spool,
    index: Arc<Index>,
    level: Level,
    metrics: Arc<Metrics>,
    clock: Arc<dyn WallClock>,
    covered: Arc<Covered>,
    duty: Arc<dyn Duty>,
    /// See [`super::Ingester::take_flushed_lines`].
    pub(super) flushed_lines: Arc<Mutex<BTreeMap<Day, u64>>>,
}

/// The minimum number of heads to seal in one turn on the pool. Large numbers of heads, which hold little each, are
/// divided into about `TURNS_MAX` turns.
const TURN_HEADS: usize = 32;
const TURNS_MAX: usize = 32;

/// A head of one tenant and day, and how much of it to flush.
struct Due {
    head: Arc<Head>,
    extent: Extent,
}

/// A head and the chunks that are being flushed from it.
struct FlushingHead {
    head: Arc<Head>,
    flushing: Flushing,
}

/// The contents of one pack.
struct PlannedPack {
    tenant: Arc<str>,
    heads: Vec<FlushingHead>,
}

/// A pack in the spool that is not indexed yet.
struct WrittenPack {
    pack: NewPack,
    filters: Vec<GroupBloomFilter>,
}

impl Flusher {
    /// Creates a flusher that writes to a spool and an index.
    pub fn new(
        env: &Env,
        seals: SealQueue,
        spool: Spool,
        index: Arc<Index>,
        level: Level,
        metrics: Arc<Metrics>,
        (covered, duty): (Arc<Covered>, Arc<dyn Duty>),
    ) -> Self {
        let (exec, clock) = (env.exec.clone(), env.clock.clone());
        Flusher {
            exec,
            seals,
            spool,
            index,
            level,
            metrics,
            clock,
            covered,
            duty,
            flushed_lines: Arc::default(),
        }
    }

    /// The same flusher for [`Self::flush_blocking`]. It does all work on the caller's thread.
    pub(super) fn on_this_thread(&self) -> Self {
        let exec = Exec::inline();

        Flusher {
            seals: SealQueue::new(exec.clone(), self.level, self.metrics.clone()),
            exec,
            ..self.clone()
        }
    }

    /// Like [`Self::flush`], from blocking work.
    pub(super) fn flush_blocking(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>) -> anyhow::Result<()> {
        assert!(self.exec.is_inline());

        // Inline work waits for nothing, but a stream yields from time to time.
        let mut flush = pin!(self.flush(heads));
        loop {
            if let Some(outcome) = flush.as_mut().now_or_never() {
                return outcome;
            }
        }
    }

    /// Flushes the given extent of each head. Data that cannot be flushed stays in its head for the next attempt.
    ///
    /// # Errors
    /// The first error. Other tenants and days are still flushed.
    pub async fn flush(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>) -> anyhow::Result<()> {
        let mut days: BTreeMap<Day, BTreeMap<Arc<str>, Vec<Due>>> = BTreeMap::new();
        for (key, head, extent) in heads {
            days.entry(key.day).or_default().entry(key.tenant).or_default().push(Due { head, extent });
        }

        let mut outcome = Ok(());
        for (day, tenants) in days {
            outcome = outcome.and(self.flush_day(day, tenants).await);
        }
        outcome
    }

    async fn flush_day(&self, day: Day, tenants: BTreeMap<Arc<str>, Vec<Due>>) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        let mut batch = Vec::new();
        let mut memory = 0;

        for (tenant, heads) in tenants {
            for pack in self.plan(tenant, heads).await {
                memory += pack.memory();
                if memory > BATCH_MEMORY_MAX {
                    outcome = outcome.and(self.flush_batch(day, std::mem::take(&mut batch)).await);
                    memory = pack.memory();
                }
                batch.push(pack);
            }
        }
        outcome.and(self.flush_batch(day, batch).await)
    }

    /// Takes the chunks of one tenant and day from their heads, and divides them into packs.
    async fn plan(&self, tenant: Arc<str>, mut heads: Vec<Due>) -> Vec<PlannedPack> {
        heads.sort_by_key(|due| due.head.id);
        self.prepare(&heads).await;

        let mut sets: BTreeMap<u64, Vec<Due>> = BTreeMap::new();
        for due in heads {
            sets.entry(self.duty.replica_set(due.head.id)).or_default().push(due);
        }
        sets.values()
            .flat_map(|heads| take(heads))
            .map(|heads| PlannedPack { tenant: tenant.clone(), heads })
            .collect()
    }

    /// Seals the blocks to flush. Many heads are almost empty, so each turn on the pool handles several.
    async fn prepare(&self, heads: &[Due]) {
        let wanted = heads.iter().filter(|due| due.extent >= Extent::SealedBlocks);
        let wanted: Vec<_> = wanted.map(|due| (due.head.clone(), due.extent)).collect();
        let turns: Vec<_> = wanted
            .chunks(TURN_HEADS.max(wanted.len() / TURNS_MAX))
            .map(|heads| self.seals.prepare(heads.to_vec()))
            .collect();
        stream::iter(turns).buffer_unordered(self.exec.parallelism()).collect::<()>().await;
    }

    /// Writes packs, and indexes those that could be written.
    async fn flush_batch(&self, day: Day, batch: Vec<PlannedPack>) -> anyhow::Result<()> {
        let _memory =
            self.exec.budget().reserve(Background::Flush, batch.iter().map(PlannedPack::memory).sum());
        let mut outcome = Ok(());
        let spool = self.spool.for_batch();
        let mut written = Vec::new();
        let mut heads = Vec::new();

        for mut planned in batch {
            match self.write(spool.clone(), day, &mut planned).await {
                Ok(pack) => {
                    written.push(pack);
                    heads.extend(planned.heads);
                }
                Err(error) => {
                    planned.heads.iter().for_each(|taken| taken.head.end_flush(false));
                    outcome = outcome.and(Err(error));
                }
            }
        }
        if written.is_empty() {
            return outcome;
        }

        let indexed = self.index(spool, day, written).await;
        heads.iter().for_each(|taken| taken.head.end_flush(indexed.is_ok()));
        outcome.and(indexed)
    }

    async fn write(&self, spool: Spool, day: Day, planned: &mut PlannedPack) -> anyhow::Result<WrittenPack> {
        let streams = planned.heads.iter_mut().map(FlushingHead::streams).collect();
        let covering = self.covering(&planned.heads);
        let index = self.index.clone();
        self.exec.run(Lane::Disk, move || index.day_or_create(day)).await?;

        let tenant = planned.tenant.clone();
        let level = self.level;
        let write = move || {
            let summary = spool.write(&tenant, day, streams, level)?;
            let pack = spooled(&tenant, day, &summary, covering);
            let filters = group_bloom::filters(&spool, &pack.record.object_key, &summary);
            Ok(WrittenPack { pack, filters })
        };
        self.exec.run(Lane::Seal, write).await
    }

    fn covering(&self, taken: &[FlushingHead]) -> Covering {
        let log = taken.iter().map(|t| (t.head.id, t.flushing.coverage.clone())).collect();
        let named = taken.iter().filter(|t| !t.flushing.covers.is_empty());
        let cover = |t: &FlushingHead| Cover {
            stream: t.head.id,
            pushes: t.flushing.covers.iter().copied().collect(),
        };
        Covering { log, pushes: named.map(cover).collect(), at: self.clock.now() }
    }

    async fn index(&self, spool: Spool, day: Day, batch: Vec<WrittenPack>) -> anyhow::Result<()> {
        let index = self.index.clone();
        let now = self.clock.now();
        let commit = move || {
            spool.sync().context("failed to sync the spool")?;

            let packs: Vec<_> =
                batch.iter().map(|written| (&[][..], &written.pack, &written.filters[..])).collect();
            index.day_or_create(day)?.put_packs(&packs, now)?;
            anyhow::Ok(batch)
        };

        for written in self.exec.run(Lane::Disk, commit).await? {
            self.on_indexed(day, &written.pack, now);
        }
        Ok(())
    }

    fn on_indexed(&self, day: Day, pack: &NewPack, now: i64) {
        // This comes first: a query that sees the turn after this flush must also see that the pack is unannounced.
        self.duty.on_packed(day, pack.id);

        let tenant: Arc<str> = pack.record.tenant.as_str().into();
        let (at, covers) = &pack.covers;
        for Cover { stream, pushes } in covers {
            self.covered.add(&HeadKey { tenant: tenant.clone(), day, id: *stream }, pushes, *at);
        }

        *lock(&self.flushed_lines).entry(day).or_default() += pack.record.entries;
        self.metrics.packs_written.inc();
        for chunk in pack.streams.iter().flat_map(|stream| &stream.chunks) {
            let (entries, bytes) = chunk.entry().size();
            self.metrics.chunks_flushed.inc();
            self.metrics.chunk_entries.observe(entries as f64);
            self.metrics.chunk_bytes.observe(bytes as f64);
            self.metrics.chunk_utilization.observe(chunk.blocks.len() as f64 / CHUNK_BLOCKS as f64);
            self.metrics.chunk_age.observe(now.saturating_sub(chunk.first_ts) as f64 / 1e9);
        }
    }
}

impl PlannedPack {
    /// The blocks are in memory already. The directory, the filters and the index records are new.
    fn memory(&self) -> usize {
        self.heads.iter().map(|taken| STREAM_BYTES + taken.bytes() as usize / 4).sum()
    }
}

impl FlushingHead {
    fn streams(&mut self) -> StreamChunks {
        let Head { id, labels, .. } = &*self.head;
        StreamChunks { id: *id, labels: labels.clone(), chunks: std::mem::take(&mut self.flushing.chunks) }
    }

    fn bytes(&self) -> u64 {
        let blocks = self.flushing.chunks.iter().flat_map(|chunk| &chunk.blocks);
        blocks.map(|block| block.member().len() as u64).sum()
    }
}

/// Takes the chunks to flush from the heads, in groups that each fit in a pack.
fn take(heads: &[Due]) -> Vec<Vec<FlushingHead>> {
    let mut packs: Vec<Vec<FlushingHead>> = Vec::new();
    let mut bytes = u64::MAX;
    for Due { head, .. } in heads {
        let Some(flushing) = head.begin_flush() else { continue };
        let taken = FlushingHead { head: head.clone(), flushing };
        bytes = bytes.saturating_add(taken.bytes());
        if bytes > PACK_BYTES_MAX {
            bytes = taken.bytes();
            packs.push(Vec::new());
        }
        packs.last_mut().expect("the first head starts a pack").push(taken);
    }
    packs
}
