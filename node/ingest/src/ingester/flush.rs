//! Flushes chunks from heads into packs.
//!
//! One flush runs at a time. Its steps are ordered so that a crash between any two of them neither loses nor
//! duplicates entries:
//!
//! 1. The day's index is created, so that at startup a pack that is not in it is known to be from an
//!    interrupted flush.
//! 2. The pack is made durable in the spool.
//! 3. One index transaction adds the pack and marks its WAL records as flushed.
//! 4. The heads release the entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use grapevine_base::runtime::budget::Background;
use grapevine_base::runtime::env::{Env, WallClock};
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_storage::head::{Flushing, Head};
use grapevine_storage::index::{Cover, Day, Index, PackId};
use grapevine_storage::pack::directory::ChunkEntry;
use grapevine_storage::pack::limits::CHUNK_BLOCKS;
use grapevine_storage::pack::{Level, PackSummary};
use grapevine_storage::skip_index::GroupBloomFilter;

use super::covered::Covered;
use super::duty::Duty;
use super::heads::HeadKey;
use super::packs::group_bloom;
use super::packs::records::{Covering, object_key, spooled};
use super::packs::spool::{Spool, StreamChunks};
use super::policy::Extent;
use super::seal::SealQueue;

/// The maximum compressed bytes in one pack. It limits how long a write takes and how much a compaction must read.
const PACK_BYTES_MAX: u64 = 256 << 20;
/// The memory that flushing takes for each stream.
const STREAM_BYTES: usize = 1 << 10;

/// Writes heads to packs.
#[derive(Debug)]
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
        Flusher { exec, seals, spool, index, level, metrics, clock, covered, duty }
    }

    /// Flushes the given extent of each head. Data that cannot be flushed stays in its head for the next attempt.
    ///
    /// # Errors
    /// The first error. Other tenants and days are still flushed.
    pub async fn flush(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>) -> anyhow::Result<()> {
        let mut groups: BTreeMap<(Arc<str>, Day), Vec<Due>> = BTreeMap::new();
        for (key, head, extent) in heads {
            groups.entry((key.tenant, key.day)).or_default().push(Due { head, extent });
        }
        let mut outcome = Ok(());
        for ((tenant, day), mut heads) in groups {
            heads.sort_by_key(|due| due.head.id);
            self.prepare(&heads).await;
            let mut sets: BTreeMap<u64, Vec<Due>> = BTreeMap::new();
            heads
                .into_iter()
                .for_each(|due| sets.entry(self.duty.replica_set(due.head.id)).or_default().push(due));
            let packs: Vec<_> = sets.values().flat_map(|heads| take(heads)).collect();
            for taken in packs {
                let done = self.pack(&tenant, day, taken).await;
                outcome = outcome.and(done);
            }
        }
        outcome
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

    /// Writes and indexes one pack of one tenant and day.
    async fn pack(&self, tenant: &Arc<str>, day: Day, mut taken: Vec<FlushingHead>) -> anyhow::Result<()> {
        // The blocks are in memory already. The directory, the filters and the index records are new.
        let bytes: usize = taken.iter().map(|taken| STREAM_BYTES + taken.bytes() as usize / 4).sum();
        let _memory = self.exec.budget().reserve(Background::Flush, bytes);
        let streams = taken.iter_mut().map(FlushingHead::streams).collect();
        let covering = self.covering(&taken);
        let done = match self.spool(tenant, day, streams).await {
            Ok(written) => self.index(tenant, day, written, covering).await,
            Err(error) => Err(error),
        };
        taken.iter().for_each(|taken| taken.head.end_flush(done.is_ok()));
        done
    }

    async fn spool(
        &self,
        tenant: &Arc<str>,
        day: Day,
        streams: Vec<StreamChunks>,
    ) -> anyhow::Result<(PackSummary, Vec<GroupBloomFilter>)> {
        let index = self.index.clone();
        self.exec.run(Lane::Disk, move || index.day_or_create(day)).await?;
        let (spool, owner, level) = (self.spool.clone(), tenant.clone(), self.level);
        let write = move || {
            let summary = spool.write(&owner, day, streams, level)?;
            let shared = group_bloom::filters(&spool, &object_key(&owner, day, &summary), &summary);
            Ok((summary, shared))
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

    async fn index(
        &self,
        tenant: &Arc<str>,
        day: Day,
        (summary, shared): (PackSummary, Vec<GroupBloomFilter>),
        covering: Covering,
    ) -> anyhow::Result<()> {
        let (index, owner) = (self.index.clone(), tenant.clone());
        let now = self.clock.now();
        let measure =
            |chunk: &ChunkEntry| (chunk.size(), chunk.blocks.len(), now.saturating_sub(chunk.first()));
        let chunks: Vec<_> = summary.directory.chunks().map(measure).collect();
        let (pack, covers, at) = (PackId(summary.content_hash), covering.pushes.clone(), covering.at);
        // Use one transaction. A second one would wait for the next pack's whole transaction, and both packs would
        // then leave a core idle.
        let commit = move || {
            index.day_or_create(day)?.put_pack(&[], &spooled(&owner, day, &summary, covering), &shared, now)
        };
        self.exec.run(Lane::Disk, commit).await?;
        // This comes first: a query that sees the turn after this flush must also see that the pack is unannounced.
        self.duty.on_packed(day, pack);
        for Cover { stream, pushes } in &covers {
            let key = HeadKey { tenant: tenant.clone(), day, id: *stream };
            self.covered.add(&key, pushes, at);
        }
        self.metrics.packs_written.inc();
        self.metrics.chunks_flushed.inc_by(chunks.len() as u64);
        for ((entries, bytes), blocks, age) in chunks {
            self.metrics.chunk_entries.observe(entries as f64);
            self.metrics.chunk_bytes.observe(bytes as f64);
            self.metrics.chunk_utilization.observe(blocks as f64 / CHUNK_BLOCKS as f64);
            self.metrics.chunk_age.observe(age as f64 / 1e9);
        }
        Ok(())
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
