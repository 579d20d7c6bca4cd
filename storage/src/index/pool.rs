//! What the days of one index share: the bounded set of those that are mapped, a clock, and options.
//!
//! A mapped day takes three file descriptors and about 0.4 MiB. The least recently used one is unmapped to make room for
//! another, and any day is unmapped once it has been idle for a while. The clock is a count of calls to [`Pool::tick`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Maximum number of mapped days. A month fits. It is exceeded only while more days than this run a transaction at once.
pub(super) const MAPPED_MAX: usize = 32;
/// A day is unmapped after this many ticks without a transaction.
pub(super) const IDLE_TICKS: u64 = 12;

/// A day that can be unmapped.
pub(super) trait Mapped: Send + Sync {
    /// The values of [`Pool::next_number`] and [`Pool::ticks`] at its last transaction.
    fn last_use(&self) -> (u64, u64);

    /// Unmaps it unless a transaction runs. Returns true if it is not mapped now.
    fn try_unmap(&self) -> bool;
}

/// The state that the days of one index share.
#[derive(Debug, Default)]
pub(super) struct Pool {
    mapped: Mutex<Vec<Weak<dyn Mapped>>>,
    ticks: AtomicU64,
    numbers: AtomicU64,
    /// How often a day was mapped.
    pub(super) opens: AtomicU64,
    pub(super) locks_in_memory: AtomicBool,
    pub(super) skips_checksums: AtomicBool,
}

impl Pool {
    /// Returns a number that is greater than all earlier ones.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(super) fn ticks(&self) -> u64 {
        self.ticks.load(Ordering::Relaxed)
    }

    /// Advances the clock and unmaps idle days.
    pub(super) fn tick(&self) {
        let now = self.ticks.fetch_add(1, Ordering::Relaxed) + 1;
        let is_unmapped =
            |day: Arc<dyn Mapped>| now.saturating_sub(day.last_use().1) >= IDLE_TICKS && day.try_unmap();
        self.lock().retain(|day| !day.upgrade().is_none_or(is_unmapped));
    }

    /// Registers a day that is about to be mapped, and unmaps others if the set is full.
    pub(super) fn admit(&self, new: Weak<dyn Mapped>) {
        self.opens.fetch_add(1, Ordering::Relaxed);
        let mut mapped = self.lock();
        mapped.retain(|day| day.strong_count() > 0 && !day.ptr_eq(&new));
        let mut excess = (mapped.len() + 1).saturating_sub(MAPPED_MAX);
        if excess > 0 {
            mapped.sort_by_cached_key(|day| day.upgrade().map(|day| day.last_use().0));
            mapped.retain(|day| {
                let is_unmapped = excess > 0 && day.upgrade().is_none_or(|day| day.try_unmap());
                excess -= usize::from(is_unmapped);
                !is_unmapped
            });
        }
        mapped.push(new);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Weak<dyn Mapped>>> {
        self.mapped.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
