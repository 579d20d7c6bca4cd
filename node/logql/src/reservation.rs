//! Memory accounting: a query reserves bytes from its caller's pool as its intermediate results grow.

use std::fmt;
use std::sync::Arc;

use crate::eval_error::EvalError;

/// A reservation takes this many bytes more than it needs, so that most calls do not reach the pool.
const SPARE_BYTES: usize = 16 << 10;

/// The pool did not grant the memory that was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the query needs more than {} MB of memory, the limit for one query on this node; shorten its time range \
     or the range in brackets, increase its step, group by fewer labels or lower its limit, or raise `memory.budget`",
    limit >> 20
)]
pub struct MemoryExhausted {
    /// The most that one query may use, in bytes.
    pub limit: usize,
}

impl From<MemoryExhausted> for EvalError {
    fn from(MemoryExhausted { limit }: MemoryExhausted) -> Self {
        EvalError::TooMuchState { limit }
    }
}

/// The memory that a query may use.
pub trait MemoryPool: Send + Sync + fmt::Debug {
    /// Takes bytes from the pool without waiting.
    ///
    /// # Errors
    /// The pool does not have them. Nothing is taken in that case.
    fn acquire(&self, bytes: usize) -> Result<(), MemoryExhausted>;

    /// Returns bytes to the pool.
    fn release(&self, bytes: usize);
}

/// Bytes taken from a pool, which are returned on drop. The default has no pool and no limit.
#[derive(Debug, Default)]
pub struct Reservation {
    pool: Option<Arc<dyn MemoryPool>>,
    used: usize,
    acquired: usize,
}

impl Reservation {
    /// An empty reservation in a pool.
    pub fn new(pool: Arc<dyn MemoryPool>) -> Self {
        Reservation { pool: Some(pool), used: 0, acquired: 0 }
    }

    /// The bytes that are reserved.
    pub fn bytes(&self) -> usize {
        self.used
    }

    /// Reserves more bytes.
    ///
    /// # Errors
    /// The pool does not have them. The reservation is unchanged in that case.
    pub fn grow(&mut self, bytes: usize) -> Result<(), MemoryExhausted> {
        self.resize(self.used.saturating_add(bytes))
    }

    /// Returns bytes to the pool.
    pub fn shrink(&mut self, bytes: usize) {
        self.used = self.used.saturating_sub(bytes);
        let kept = self.used.saturating_add(SPARE_BYTES);
        if let Some(pool) = self.pool.as_ref().filter(|_| self.acquired > kept.saturating_add(SPARE_BYTES)) {
            pool.release(self.acquired - kept);
            self.acquired = kept;
        }
    }

    /// Sets the size of the reservation.
    ///
    /// # Errors
    /// As [`Self::grow`].
    pub fn resize(&mut self, bytes: usize) -> Result<(), MemoryExhausted> {
        if bytes < self.used {
            self.shrink(self.used - bytes);
            return Ok(());
        }
        if let Some(pool) = self.pool.as_ref().filter(|_| bytes > self.acquired) {
            let wanted = bytes.saturating_add(SPARE_BYTES);
            pool.acquire(wanted - self.acquired)?;
            self.acquired = wanted;
        }
        self.used = bytes;
        Ok(())
    }

    /// Takes over another reservation in the same pool.
    pub fn absorb(&mut self, mut other: Reservation) {
        if self.pool.is_none() {
            self.pool = other.pool.take();
        }
        self.used = self.used.saturating_add(other.used);
        self.acquired += std::mem::take(&mut other.acquired);
        self.shrink(0);
    }
}

/// Cloning cannot fail, so the clone acquires its bytes when it next grows.
impl Clone for Reservation {
    fn clone(&self) -> Self {
        Reservation { pool: self.pool.clone(), used: self.used, acquired: 0 }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.as_ref().filter(|_| self.acquired > 0) {
            pool.release(self.acquired);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{MemoryExhausted, MemoryPool, Reservation};

    const LIMIT: usize = 1 << 20;

    #[derive(Debug, Default)]
    struct Pool(AtomicUsize);

    impl MemoryPool for Pool {
        fn acquire(&self, bytes: usize) -> Result<(), MemoryExhausted> {
            let add = |used: usize| Some(used + bytes).filter(|used| *used <= LIMIT);
            let added = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, add);
            added.map(drop).map_err(|_| MemoryExhausted { limit: LIMIT })
        }

        fn release(&self, bytes: usize) {
            self.0.fetch_sub(bytes, Ordering::SeqCst);
        }
    }

    proptest! {
        #[test]
        fn the_pool_covers_every_reservation_and_gets_everything_back(
            steps in proptest::collection::vec((0..4u8, 0..400_000usize), 0..40),
        ) {
            let pool = Arc::new(Pool::default());
            let mut reservation = Reservation::new(pool.clone());
            for (kind, bytes) in steps {
                match kind {
                    0 => reservation.grow(bytes).unwrap_or_default(),
                    1 => reservation.shrink(bytes),
                    2 => reservation.resize(bytes).unwrap_or_default(),
                    _ => {
                        let mut other = Reservation::new(pool.clone());
                        let _ = other.grow(bytes);
                        reservation.absorb(other);
                    }
                }
                prop_assert!(reservation.bytes() <= pool.0.load(Ordering::SeqCst));
            }
            drop(reservation);
            prop_assert_eq!(pool.0.load(Ordering::SeqCst), 0);
        }
    }
}
