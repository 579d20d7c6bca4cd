//! Configures the C library's allocator, and returns its free memory to the operating system.

use std::time::Duration;

use crate::runtime::exec::{Exec, Lane};

const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// Configures glibc's allocator for blocks that are filled on one thread and freed on another. Call it before any thread is
/// started. `limit` is the memory that the process may use.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables, reason = "only glibc is configured"))]
pub fn set_up(limit: usize) {
    /// By default each thread has an arena, which keeps memory that others have freed. With too few, threads wait for locks.
    #[cfg(target_env = "gnu")]
    const ARENAS_MAX: libc::c_int = 4;
    #[cfg(target_env = "gnu")]
    // SAFETY: sets numbers in the allocator before any other thread exists.
    unsafe {
        // Each arena stays at its peak size as far as `RLIMIT_DATA` is concerned, so a small node has only one.
        let is_small = limit < 1 << 30;
        libc::mallopt(libc::M_ARENA_MAX, if is_small { 1 } else { ARENAS_MAX });
        if is_small {
            // Large buffers are returned to the system when they are freed, and grow without a copy.
            libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
            libc::mallopt(libc::M_TRIM_THRESHOLD, 4 << 20);
        }
        // Small allocations are coalesced when they are freed, while they are still in the CPU cache.
        libc::mallopt(libc::M_MXFAST, 0);
    }
}

/// Returns free memory to the system, which glibc does not do while a live allocation lies above it. This blocks for a few
/// milliseconds per 100 MB.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: takes the allocator's own locks, and touches nothing that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Calls [`release_free_memory`] periodically. Otherwise the free gaps between long-lived allocations stay
/// resident, and the RSS of a busy node grows for hours.
pub async fn trim_periodically(exec: Exec) {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        exec.run(Lane::Disk, release_free_memory).await;
    }
}
