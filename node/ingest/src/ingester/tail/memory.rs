//! The share of the memory budget that all live tails of a node use together. A tail never waits for it, but drops lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The pools are separate, so that full queues cannot keep a tail from processing them.
#[derive(Debug)]
pub struct TailMemory {
    /// For queued pushes.
    pub pushes: Arc<Pool>,
    /// For lines that have passed the pipeline, and their frames.
    pub lines: Arc<Pool>,
    /// For the IDs of sent lines.
    pub ids: Arc<Pool>,
}

impl TailMemory {
    /// The share of a budget of so many bytes.
    pub fn of_budget(total: usize) -> Self {
        TailMemory { pushes: Pool::new(total / 32), lines: Pool::new(total / 32), ids: Pool::new(total / 64) }
    }
}

/// A number of bytes.
#[derive(Debug)]
pub struct Pool {
    limit: usize,
    used: AtomicUsize,
}

/// Bytes of a pool, which are returned on drop. Unlike a query's reservation, it takes no spare bytes, because there are many
/// small ones.
#[derive(Debug)]
pub struct Charge {
    pool: Arc<Pool>,
    bytes: usize,
}

impl Pool {
    /// An unused pool.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Pool { limit, used: AtomicUsize::new(0) })
    }

    /// The size of the pool.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Takes bytes, if the pool has them.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let mut used: usize = self.used.load(Ordering::Relaxed);
        loop {
            let wanted: usize = used.checked_add(bytes).filter(|wanted| *wanted <= self.limit)?;
            match self.used.compare_exchange_weak(used, wanted, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Some(Charge { pool: self.clone(), bytes }),
                Err(current) => used = current,
            }
        }
    }
}

impl Charge {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
