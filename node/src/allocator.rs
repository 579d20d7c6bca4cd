//! What the C library's allocator is told.

/// Sets glibc's allocator up for blocks that are filled on one thread and freed on another. To be called before any thread is
/// started.
pub(crate) fn set_up() {
    /// With one a thread, as is the default, each keeps what the others gave back; in fewer, threads wait for each other.
    #[cfg(target_env = "gnu")]
    const ARENAS_MAX: libc::c_int = 4;
    #[cfg(target_env = "gnu")]
    // SAFETY: sets numbers in the allocator before any other thread exists.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, ARENAS_MAX);
        // Small pieces are joined as they are freed. Later, when they are no longer in the processor's caches, it takes longer.
        libc::mallopt(libc::M_MXFAST, 0);
    }
}

/// Gives free memory back to the system. Of many small things that were freed glibc keeps all, for any one among them that is
/// not. Blocks, for some milliseconds a hundred megabytes.
pub(crate) fn give_back() {
    #[cfg(target_env = "gnu")]
    // SAFETY: takes the allocator's own locks, and touches nothing that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}
