//! Injected bugs for mutation testing: each violates one invariant, and the simulator must detect it.
//!
//! They are compiled only with the feature `enabled`, which only the simulator selects. In other builds [`is`] returns
//! `false` and the compiler removes the code. No setting, flag or environment variable enables them.
//!
//! A new bug is a call such as `injected::is("skips-fsync")`, and a row in `simulations/src/injected_bugs.txt`. This file does
//! not list the names, because a change here rebuilds most of the workspace.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

static BUG: OnceLock<&'static str> = OnceLock::new();
static HAS_LOWER_LIMITS: AtomicBool = AtomicBool::new(false);

/// Injects a bug into all nodes and agents of this process, unless one is already injected.
#[cfg(feature = "enabled")]
pub fn inject(name: &'static str) {
    BUG.get_or_init(|| name);
}

/// Whether the bug with this name is injected.
#[inline]
pub fn is(name: &'static str) -> bool {
    cfg!(feature = "enabled") && BUG.get() == Some(&name)
}

/// Whether any bug is injected.
pub fn is_any() -> bool {
    BUG.get().is_some()
}

/// A limit, and the lower value that replaces it in simulations, which would never reach the real one.
#[derive(Clone, Copy, Debug)]
pub struct Limit<T> {
    pub real: T,
    pub simulated: T,
}

impl<T> Limit<T> {
    /// The value that applies in this process.
    pub fn get(self) -> T {
        let is_simulated = cfg!(feature = "enabled") && HAS_LOWER_LIMITS.load(Ordering::Relaxed);

        if is_simulated { self.simulated } else { self.real }
    }
}

/// Selects the simulated value of each [`Limit`] for all nodes of this process.
#[cfg(feature = "enabled")]
pub fn lower_limits() {
    HAS_LOWER_LIMITS.store(true, Ordering::Relaxed);
}
