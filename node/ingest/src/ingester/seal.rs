//! Compresses full blocks in the background, with a limit on how many may wait.

use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_storage::head::Head;
use grapevine_storage::pack::seal::{Level, Sealer};
use tokio::sync::Semaphore;

use super::policy::Extent;

/// The maximum number of full blocks that are queued or being compressed. Above it pushes wait, so that a node that
/// ingests faster than it compresses slows its clients down instead of running out of memory.
const WAITING_MAX: usize = 32;

/// The maximum number of idle sealers. Each holds over a megabyte of tables and buffers.
const IDLE_MAX: usize = 8;

static SEALERS: SealerPool = SealerPool(Mutex::new(Vec::new()));

/// Idle sealers, the most recently used last. They are shared because blocking work moves among many more threads than
/// compress at the same time.
struct SealerPool(Mutex<Vec<(Level, Sealer)>>);

impl SealerPool {
    fn with<R>(&self, level: Level, work: impl FnOnce(&mut Sealer) -> R) -> R {
        let mut idle = lock(&self.0);
        let found = idle.iter().rposition(|(made_for, _)| *made_for == level).map(|at| idle.remove(at).1);
        drop(idle);
        let mut sealer = found.unwrap_or_else(|| Sealer::new(level));
        let result = work(&mut sealer);
        let mut idle = lock(&self.0);
        if idle.len() >= IDLE_MAX {
            idle.remove(0);
        }
        idle.push((level, sealer));
        result
    }
}

/// Runs `work` with a sealer for this compression level.
pub fn with_sealer<R>(level: Level, work: impl FnOnce(&mut Sealer) -> R) -> R {
    SEALERS.with(level, work)
}

/// Seals blocks of heads in the background.
#[derive(Clone, Debug)]
pub struct SealQueue {
    exec: Exec,
    level: Level,
    waiting: Arc<Semaphore>,
    metrics: Arc<Metrics>,
}

impl SealQueue {
    /// An empty queue.
    pub fn new(exec: Exec, level: Level, metrics: Arc<Metrics>) -> Self {
        SealQueue { exec, level, waiting: Arc::new(Semaphore::new(WAITING_MAX)), metrics }
    }

    /// Queues a head that has a full block. It waits while the queue is full.
    pub async fn push(&self, head: Arc<Head>) {
        let place = self.waiting.clone().acquire_owned().await.expect("the semaphore is never closed");
        let queue = self.clone();
        tokio::spawn(async move {
            queue.drain(head).await;
            drop(place);
        });
    }

    /// Seals all full blocks of a head.
    pub async fn drain(&self, head: Arc<Head>) {
        self.prepare(vec![(head, Extent::CompleteChunks)]).await;
    }

    /// Closes the open blocks of heads, which decodes their deferred pushes, and seals them in the background.
    pub(crate) async fn push_open(&self, heads: Vec<Arc<Head>>) {
        let place = self.waiting.clone().acquire_owned().await.expect("the semaphore is never closed");
        let open = heads.clone();
        self.exec.run(Lane::Seal, move || open.iter().for_each(|head| head.close_open())).await;
        let queue = self.clone();
        tokio::spawn(async move {
            queue.prepare(heads.into_iter().map(|head| (head, Extent::CompleteChunks)).collect()).await;
            drop(place);
        });
    }

    /// Seals the pending blocks of heads in one turn on the pool, and closes each head up to the extent to flush.
    pub async fn prepare(&self, heads: Vec<(Arc<Head>, Extent)>) {
        let (level, metrics) = (self.level, self.metrics.clone());
        let work = move || {
            for (head, extent) in heads {
                let turn = |sealer: &mut Sealer| (seal(&head, extent, sealer), sealer.take_duplicates());
                let (bytes, duplicates) = with_sealer(level, turn);
                metrics.compressed_bytes.inc_by(bytes);
                metrics.duplicates.inc_by(duplicates);
            }
        };
        self.exec.run(Lane::Seal, work).await;
    }
}

/// Seals and closes the given extent of a head. Returns the bytes of text that were compressed.
fn seal(head: &Head, extent: Extent, sealer: &mut Sealer) -> u64 {
    if extent == Extent::Everything {
        return head.seal_all(sealer);
    }
    head.unpack();
    let bytes = head.seal_waiting(sealer);
    if extent == Extent::SealedBlocks {
        head.complete_chunk();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use grapevine_storage::pack::seal::Level;

    use super::{IDLE_MAX, SealerPool};

    #[test]
    fn threads_that_compress_in_turn_share_one_sealer_and_few_stay_after_a_burst() {
        fn nest(pool: &SealerPool, depth: usize) {
            if depth > 0 {
                pool.with(Level::default(), |_| nest(pool, depth - 1));
            }
        }
        let pool = SealerPool(Mutex::default());
        for _ in 0..20 {
            std::thread::scope(|scope| drop(scope.spawn(|| nest(&pool, 1))));
        }
        assert_eq!(pool.0.lock().unwrap().len(), 1);
        nest(&pool, 2 * IDLE_MAX);
        assert_eq!(pool.0.lock().unwrap().len(), IDLE_MAX);
    }
}
