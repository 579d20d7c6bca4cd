//! The ingester: writes entries to the WAL, keeps them in heads, and flushes them to packs.
//!
//! ```text
//! push ──▶ queue ──▶ WAL (group commit) ──▶ heads ──▶ seal ──▶ flush ──▶ spool ──▶ upload ──▶ chunk store
//! ```
//!
//! One loop appends to the WAL, and another applies the flush policy. The data structures are in the
//! `storage` crate.

mod allowance;
mod backpressure;
pub mod covered;
pub mod damage;
pub mod deferred;
pub mod duty;
pub mod flush;
pub mod heads;
pub mod log;
pub mod packs;
pub mod policy;
mod replay;
pub mod seal;
pub mod subscribers;
pub mod tail;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use futures_util::{StreamExt, stream};
use grapevine_base::runtime::allocator;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_macros::compile_once;
use grapevine_storage::head::Head;
use grapevine_storage::index::{Day, Index};
use grapevine_storage::pack::Level;
use grapevine_storage::push_id::{PushId, PushSet};
use grapevine_storage::wal::{self, WalId};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use self::allowance::{Allowance, Woken};
use self::backpressure::{Backpressure, Bound};
use self::covered::Covered;
use self::deferred::Unpacking;
use self::duty::Duty;
use self::flush::Flusher;
use self::heads::{HEAD_BYTES, HeadKey, Heads};
use self::log::{AppendError, GROUP_MAX, Kept, Log, LogSize, Pending};
use self::packs::spool::Spool;
use self::packs::upload::{MountGuard, Uploader};
use self::policy::{Extent, FlushLimits, HeadStats, decide, heads_allowed};
use self::replay::Replay;
use self::seal::SealQueue;
use self::subscribers::Subscribers;
use self::tail::cursor::Cursor;
use self::tail::window::{TailStart, TailWindow};
use crate::push::batch::PushBatch;
use crate::push::body::pool::Pool;

const WAL_DIR: &str = "wal";
/// The maximum number of pushes in the WAL queue. Further pushes wait for room.
const QUEUE_MAX: usize = 256;
/// How often the flush policy runs. It also runs whenever a block is full.
const POLICY_INTERVAL: Duration = Duration::from_secs(1);
/// Evaluating the policy for 100,000 heads takes tens of milliseconds, and each full block triggers it. After an
/// evaluation that takes this long, the policy pauses for `POLICY_PAUSE_FACTOR` times its duration, but at most for
/// `POLICY_INTERVAL`, because pushes may be waiting for it.
const SLOW_POLICY_CHECK: Duration = Duration::from_millis(10);
const POLICY_PAUSE_FACTOR: u32 = 9;
/// The number of open blocks to seal in one turn. Under memory pressure there may be many small ones.
const SEALED_TOGETHER: usize = 16;
/// The maximum number of streams in one pack. A flush holds about a kilobyte for each while it writes and indexes
/// them.
const PACK_STREAMS_MAX: injected::Limit<usize> = injected::Limit { real: 4 << 10, simulated: 24 };
/// The number of packs that one flush works on concurrently: one is compressed, one is indexed, and one waits for the
/// disk.
const PACKS_AT_ONCE: usize = 3;

/// The settings of an ingester.
#[derive(Clone, Copy, Debug)]
pub struct IngesterOptions {
    /// When blocks are sealed and heads flushed.
    pub flush: FlushLimits,
    /// The size at which a WAL segment is closed, in bytes.
    pub segment_bytes: u64,
    /// The compression level.
    pub level: Level,
}

/// Ingests entries. It is shared by the write path and the query path.
#[derive(Debug)]
pub struct Ingester {
    env: Env,
    options: IngesterOptions,
    queue: mpsc::Sender<Pending>,
    /// The memory of the pushes in the queue.
    queued: Pool,
    heads: Arc<Heads>,
    followers: Arc<Subscribers>,
    log: Arc<Mutex<Log>>,
    contents: wal::Contents,
    seals: SealQueue,
    flusher: Flusher,
    shipper: Arc<Uploader>,
    metrics: Arc<Metrics>,
    covered: Arc<Covered>,
    duty: Arc<dyn Duty>,
    check_policy: Notify,
    /// Held for as long as a flush runs.
    flushing: tokio::sync::Mutex<()>,
    backpressure: Backpressure,
    allowance: Allowance,
    started: Instant,
}

grapevine_base::thread_safe! {
    Ingester: env options queue queued heads followers log contents seals flusher shipper metrics covered duty
    check_policy flushing backpressure allowance started
}

/// A snapshot of the heads and the WAL size.
struct Survey {
    heads: Vec<(HeadKey, Arc<Head>)>,
    /// The statistics of each head.
    stats: Vec<HeadStats>,
    log: LogSize,
    /// How long the policy should pause after it.
    pause: Duration,
}

/// The two loops of an ingester; run them until the process ends.
#[derive(Debug)]
pub struct Loops {
    ingester: Arc<Ingester>,
    queue: mpsc::Receiver<Pending>,
}

/// Sets the guard of an ingester's uploads. It must be called before the ingester's loops run.
pub fn guard_uploads(ingester: &Ingester, guard: Arc<dyn MountGuard>) {
    assert!(ingester.shipper.guard.set(guard).is_ok(), "an ingester has one guard");
}

impl Ingester {
    /// Replays the WAL. The ingester accepts pushes once its [`Loops`] run.
    ///
    /// # Errors
    /// A file cannot be read or written. Damage is not an error: it is logged, and the intact records are kept.
    #[compile_once(Self)]
    pub async fn open(
        env: Env,
        options: IngesterOptions,
        index: Arc<Index>,
        spool: Spool,
        shipper: Uploader,
        metrics: Arc<Metrics>,
        duty: Arc<dyn Duty>,
    ) -> anyhow::Result<(Arc<Self>, Loops)> {
        let started = Instant::now();
        let heads = Arc::new(Heads::new());
        let followers = Arc::new(Subscribers::new(env.exec.budget().total()));
        let seals = SealQueue::new(env.exec.clone(), options.level, metrics.clone());
        let wal_dir = env.data_dir.join(WAL_DIR);
        let contents = wal::Contents::new(wal_dir.clone(), |record| Some(Kept::decode(record).ok()?.push));
        let id = WalId(rand::random());
        let (remembered, bytes) = (index.clone(), env.exec.budget().cache_bytes());
        let covered = env.exec.run(Lane::Disk, move || Covered::load_within(&remembered, bytes)).await;
        let covered = covered.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read from the index which pushes are already flushed; some entries may be stored \
                 twice");
            Covered::within(bytes)
        });
        let covered = Arc::new(covered);
        let flusher = Flusher::new(
            &env,
            seals.clone(),
            spool,
            index.clone(),
            options.level,
            metrics.clone(),
            (covered.clone(), duty.clone()),
        );

        let budget = env.exec.budget();
        let replay = Replay::new(heads.clone(), index, &flusher, options, budget, duty.names_pushes());
        let (fed, told) = ((heads.clone(), followers.clone()), (metrics.clone(), duty.clone()));
        let open_log = move || {
            let (replayed, wal) =
                (replay.run(&wal_dir)?, wal::Options { segment_bytes: options.segment_bytes });
            let window = TailWindow::load(&wal_dir, id, &replayed, options.flush.wal_bytes_max / 8);
            anyhow::Ok(Log::open(&wal_dir, id, wal, replayed, fed.0, (fed.1, window), told)?)
        };
        let log = env.exec.run(Lane::Log, open_log).await.context("failed to replay the write-ahead log")?;
        let log = log.with_unpacking(Unpacking::within(budget.cache_bytes() as u64, &options.flush));
        let queued = Pool::new(budget.buffer_bytes() as u64);

        let shipper = Arc::new(shipper);
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let log = Arc::new(Mutex::new(log));
        let (check_policy, flushing) = (Notify::new(), tokio::sync::Mutex::default());
        let ingester = Arc::new(Ingester {
            env,
            options,
            queue,
            queued,
            heads,
            followers,
            log,
            contents,
            seals,
            flusher,
            shipper,
            metrics,
            covered,
            duty,
            check_policy,
            flushing,
            backpressure: Backpressure::new(),
            allowance: Allowance::new(),
            started,
        });
        // Update the metrics now, so that an immediate scrape includes the replayed data.
        ingester.survey().await;
        let loops = Loops { ingester: ingester.clone(), queue: receiver };
        Ok((ingester, loops))
    }

    /// Stores a batch, and returns once it is durable and visible. In a cluster, `push` is its ID.
    ///
    /// # Errors
    /// [`AppendError`]. The batch may or may not have been stored.
    pub async fn push(
        &self,
        tenant: Arc<str>,
        push: Option<PushId>,
        batch: PushBatch,
    ) -> Result<(), AppendError> {
        self.append_push(tenant, push, batch, true).await
    }

    /// Like `push`, for a push that arrives through repair. It is not sent to live tails.
    ///
    /// # Errors
    /// As [`Ingester::push`].
    pub async fn repair(&self, tenant: Arc<str>, push: PushId, batch: PushBatch) -> Result<(), AppendError> {
        self.append_push(tenant, Some(push), batch, false).await
    }

    async fn append_push(
        &self,
        tenant: Arc<str>,
        push: Option<PushId>,
        batch: PushBatch,
        is_news: bool,
    ) -> Result<(), AppendError> {
        let (done, answer) = oneshot::channel();
        let room = match self.queued.try_enter(batch.memory()) {
            Some(room) => room,
            None => Box::pin(self.queued.enter(batch.memory())).await,
        };
        let pending = Pending { tenant, push, batch, is_news, room, done };
        self.queue.send(pending).await.map_err(|_| AppendError::Closed)?;
        answer.await.map_err(|_| AppendError::Closed)?
    }

    /// The heads, for queries.
    pub fn heads(&self) -> &Heads {
        &self.heads
    }

    /// The number of lines of each day that this node has flushed since the last call. Copies from other nodes do not count.
    pub fn take_flushed_lines(&self) -> BTreeMap<Day, u64> {
        std::mem::take(&mut lock(&self.flusher.flushed_lines))
    }

    /// The pushes that are already in packs.
    pub fn covered(&self) -> &Arc<Covered> {
        &self.covered
    }

    /// Records that indexed packs contain these pushes of a stream, as of `at`. They do not need to be ingested
    /// again, and a head that still has their entries stops listing them. Call it before the head releases them.
    pub fn on_covered(&self, key: &HeadKey, pushes: &PushSet, at: i64) {
        self.covered.add(key, pushes, at);
        if let Some(head) = self.heads.get(key) {
            head.on_covered(pushes);
        }
    }

    /// The acknowledged records that the replay of the WAL could not read.
    pub async fn wal_losses(&self) -> Vec<wal::Loss> {
        let log = self.log.clone();
        self.env.exec.run(Lane::Log, move || lock(&log).losses()).await
    }

    /// Records that a push that was just written has no copy on another node, which then cannot make up for its loss.
    pub async fn mark_sole_copy(&self) {
        let log = self.log.clone();
        self.env.exec.run(Lane::Log, move || lock(&log).mark_sole_copy()).await;
    }

    /// The numbers of the WAL segments that may have entries of an inclusive time range, flushed or not, oldest first.
    /// They are no longer kept for live tails.
    pub async fn wal_segments_within(&self, first: i64, last: i64) -> Vec<u64> {
        let log = self.log.clone();
        self.env.exec.run(Lane::Log, move || lock(&log).segments_within(first, last)).await
    }

    /// The directory of the WAL.
    pub fn wal_dir(&self) -> PathBuf {
        self.env.data_dir.join(WAL_DIR)
    }

    /// The locations of pushes in the WAL.
    pub fn wal_contents(&self) -> &wal::Contents {
        &self.contents
    }

    /// The live tail subscribers.
    pub fn followers(&self) -> &Arc<Subscribers> {
        &self.followers
    }

    /// Keeps the following pushes in the WAL for a live tail, and returns those that it has missed since a cursor.
    pub async fn start_tail(&self, from: Option<Cursor>) -> TailStart {
        let log = self.log.clone();
        self.env.exec.run(Lane::Log, move || lock(&log).window.start_tail(from)).await
    }

    /// Deletes the flushed segments of the WAL that are kept for live tails.
    pub async fn release_tail_window(&self) {
        let log = self.log.clone();
        self.env.exec.run(Lane::Log, move || lock(&log).release_window(u64::MAX)).await;
    }

    /// Flushes and uploads all streams of which this node is the primary, and returns once the chunk store has them.
    ///
    /// # Errors
    /// A flush or an upload failed. The data is kept, and the operation is retried later.
    #[compile_once]
    pub async fn flush_all(&self) -> anyhow::Result<()> {
        let ours = self.heads.all().into_iter().filter(|(key, _)| self.duty.packs(key.id));
        self.flush(ours.map(|(key, head)| (key, head, Extent::Everything)).collect(), true).await?;
        self.shipper.ship_all().await
    }

    /// Flushes some heads of a tenant, whichever node is their primary.
    ///
    /// # Errors
    /// As [`Self::flush_all`].
    #[compile_once]
    pub async fn flush_heads(
        &self,
        tenant: &str,
        is_due: &(dyn Fn(&Head) -> bool + Sync),
    ) -> anyhow::Result<()> {
        let due = self.heads.all().into_iter().filter(|(key, head)| *key.tenant == *tenant && is_due(head));

        self.flush(due.map(|(key, head)| (key, head, Extent::Everything)).collect(), false).await
    }

    /// Wakes the uploader after another component has put a pack into the spool.
    pub fn wake_shipper(&self) {
        self.shipper.wake();
    }

    /// Flushes the given extent of each head. `all` means that this is everything, so that the WAL can be emptied.
    async fn flush(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>, all: bool) -> anyhow::Result<()> {
        let _one_at_a_time = self.flushing.lock().await;
        let flushed = match heads.len() > PACK_STREAMS_MAX.get() {
            true => self.flush_many(heads).await,
            false => self.flusher.flush(heads).await,
        };
        self.heads.retire_empty();
        self.reclaim(all).await;
        self.shipper.wake();
        flushed
    }

    /// Flushes more heads than fit in one pack. One pack is compressed while another is indexed, and the heads of
    /// each pack are freed without waiting for the last one.
    async fn flush_many(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>) -> anyhow::Result<()> {
        let mut heads = heads.into_iter().peekable();
        let packs = std::iter::from_fn(move || {
            heads.peek()?;
            Some(self.flush_and_retire(heads.by_ref().take(PACK_STREAMS_MAX.get()).collect()))
        });
        let flushed: Vec<_> = stream::iter(packs).buffer_unordered(PACKS_AT_ONCE).collect().await;
        flushed.into_iter().collect()
    }

    async fn flush_and_retire(&self, heads: Vec<(HeadKey, Arc<Head>, Extent)>) -> anyhow::Result<()> {
        let (all, keys) = (self.heads.clone(), Vec::from_iter(heads.iter().map(|(key, ..)| key.clone())));
        let flushed = self.flusher.flush(heads).await;
        let retire = move || {
            all.retire(&keys);
            allocator::release_free_memory();
        };
        self.env.exec.run(Lane::Disk, retire).await;
        self.backpressure.on_retired();
        flushed
    }

    /// Deletes the flushed segments of the WAL. With `seal`, it closes the current segment first.
    async fn reclaim(&self, seal: bool) -> LogSize {
        let log = self.log.clone();
        self.env
            .exec
            .run(Lane::Log, move || {
                let mut log = log.lock().expect("a panic while the log is written ends the process");
                if seal {
                    log.seal();
                }
                log.reclaim()
            })
            .await
    }

    /// Takes a snapshot of the heads and the WAL size, and updates the metrics.
    async fn survey(&self) -> Survey {
        let size = {
            let log = self.log.clone();
            let size = move || log.lock().expect("a panic while the log is written ends the process").size();
            self.env.exec.run(Lane::Log, size).await
        };
        let (began, heads) = (Instant::now(), self.heads.all());
        let now = self.started.elapsed();
        let stats_of = |head: &Head| stats_of(head, now, size, self.duty.packs(head.id));
        let stats: Vec<HeadStats> = heads.iter().map(|(_, head)| stats_of(head)).collect();
        self.report(&stats);
        self.allowance.renew(policy::allowance(&self.options.flush, &stats));

        let took: Duration =
            Some(began.elapsed()).filter(|took| *took >= SLOW_POLICY_CHECK).unwrap_or_default();
        Survey { heads, stats, log: size, pause: POLICY_INTERVAL.min(took * POLICY_PAUSE_FACTOR) }
    }

    /// Waits for a requested flush, because a concurrent survey would keep alive the heads that it frees.
    /// Backpressure limits the number of heads meanwhile.
    async fn until_flushed(&self) {
        if self.flushing.try_lock().is_err() {
            let _bound = self.backpressure.bound(heads_allowed(&self.options.flush).max(self.heads.len()));
            drop(self.flushing.lock().await);
        }
    }

    /// Evaluates the flush policy once and applies its decision. Returns how long to pause.
    async fn check_policy(&self) -> Duration {
        self.until_flushed().await;
        let Survey { heads, stats, log, pause } = self.survey().await;
        let of_others = stats.iter().filter(|head| !head.is_ours).count();
        let bound = self.backpressure.bound(heads_allowed(&self.options.flush).saturating_add(of_others));
        // Seal the deferred pushes of streams whose previous primary is gone.
        let in_cluster = self.duty.names_pushes();
        for ((_, head), stats) in heads.iter().zip(&stats).filter(|_| in_cluster) {
            if stats.is_ours && stats.waiting_bytes > 0 {
                self.seals.push(head.clone()).await;
            }
        }
        let decision = decide(&self.options.flush, &stats, log.bytes, log.newest_segment);
        self.seal_open(&heads, &decision.seal).await;
        if !decision.flush.is_empty() {
            let wanted = decision.flush.iter().map(|(n, extent)| {
                let (key, head) = heads[*n].clone();
                (key, head, *extent)
            });
            let wanted = wanted.collect();
            // Otherwise no head would be freed until the last one is flushed.
            drop((heads, stats, decision));
            if let Err(error) = self.flush_within_limits(wanted, &bound).await {
                tracing::error!(
                    error = format!("{error:#}"),
                    "a flush failed; its entries remain in memory and in the write-ahead log"
                );
            }
        }
        pause
    }

    async fn seal_open(&self, heads: &[(HeadKey, Arc<Head>)], chosen: &[usize]) {
        for few in chosen.chunks(SEALED_TOGETHER) {
            self.seals.push_open(few.iter().map(|n| heads[*n].1.clone()).collect()).await;
        }
    }

    /// Flushes heads, and limits what pushes add meanwhile. A flush that merges late lines takes many seconds.
    async fn flush_within_limits(
        &self,
        heads: Vec<(HeadKey, Arc<Head>, Extent)>,
        bound: &Bound<'_>,
    ) -> anyhow::Result<()> {
        let has_ended = Notify::new();
        let flush = async {
            let flushed = self.flush(heads, false).await;
            has_ended.notify_one();
            flushed
        };

        let limit = async {
            loop {
                let woken = self.allowance.until_used_up_or(&has_ended);
                if tokio::time::timeout(POLICY_INTERVAL, woken).await == Ok(Woken::Notified) {
                    return;
                }

                let Survey { heads, stats, .. } = self.survey().await;
                let (seal, is_full) = policy::decide_while_flushing(&self.options.flush, &stats);
                if is_full {
                    bound.pause();
                }
                self.seal_open(&heads, &seal).await;
            }
        };

        tokio::join!(flush, limit).0
    }

    fn report(&self, stats: &[HeadStats]) {
        let sum = |part: fn(&HeadStats) -> u64| stats.iter().map(part).sum::<u64>() as i64;
        self.metrics.head_open_bytes.set(sum(|s| s.open_bytes));
        self.metrics.head_sealed_bytes.set(sum(|s| s.sealed_bytes));
        self.metrics.memory_streams.set(stats.len() as i64);
        self.metrics.memory_chunks.set(sum(|s| s.chunks));
        let created = self.heads.created();
        self.metrics.streams_created.inc_by(created.saturating_sub(self.metrics.streams_created.get()));
    }
}

impl Loops {
    /// Appends, flushes and uploads until every [`Ingester`] handle that pushes is dropped.
    #[compile_once]
    pub async fn run(self) {
        let Loops { ingester, queue } = self;
        let policy = async {
            let mut interval = tokio::time::interval(POLICY_INTERVAL);
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = interval.tick() => {}
                    _ = ingester.allowance.until_used_up_or(&ingester.check_policy) => {}
                }
                let pause: Duration = ingester.check_policy().await;
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            }
        };
        tokio::select! {
            () = append_all(&ingester, queue) => {}
            () = policy => {}
            () = ingester.shipper.run() => {}
        }
    }
}

async fn append_all(ingester: &Ingester, mut queue: mpsc::Receiver<Pending>) {
    let mut group = Vec::new();
    while queue.recv_many(&mut group, GROUP_MAX).await > 0 {
        let (log, group) = (ingester.log.clone(), std::mem::take(&mut group));
        let now = ingester.started.elapsed();
        let text_bytes: usize = group.iter().map(|pending: &Pending| pending.batch.text_len()).sum();
        let heads_before = ingester.heads.created();
        let append =
            move || log.lock().expect("a panic while the log is written ends the process").append(group, now);
        let full = ingester.env.exec.run(Lane::Log, append).await;
        ingester.env.exec.health().on_progress();
        if !full.is_empty() {
            ingester.check_policy.notify_one();
        }
        for head in full.into_iter().filter(|head| ingester.duty.packs(head.id)) {
            ingester.seals.push(head).await;
        }

        if !ingester
            .allowance
            .spend(text_bytes as u64 + (ingester.heads.created() - heads_before) * HEAD_BYTES)
        {
            ingester.allowance.until_renewed().await;
        }
        ingester.backpressure.wait(|| ingester.heads.len()).await;
    }
}

fn stats_of(head: &Head, now: Duration, log: LogSize, is_ours: bool) -> HeadStats {
    let size = head.size();
    HeadStats {
        open_bytes: size.open_bytes,
        waiting_bytes: size.full_bytes + size.parked_bytes,
        sealed_bytes: size.sealed_bytes,
        complete_bytes: size.complete_bytes,
        chunks: size.chunks,
        age: size.since.map_or(Duration::ZERO, |since| now.saturating_sub(since)),
        oldest_segment: size.oldest_segment.map_or(log.newest_segment, |number| number.0),
        is_ours,
    }
}
