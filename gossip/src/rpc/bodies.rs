//! Limits the memory of the request bodies that a node is reading or handling.
//!
//! A body that does not fit is rejected. If it waited, its unread bytes would fill the window of the connection, and block
//! the bodies that were admitted and the liveness probes.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::SMALL_BODY_BYTES_MAX;

/// The bodies in memory. Small ones have a separate limit, so that a flood of pushes does not fail queries.
#[derive(Debug)]
pub(super) struct Bodies {
    kib_max: usize,
    small_kib: AtomicUsize,
    large_kib: AtomicUsize,
}

/// The memory of one body, until it is dropped.
#[derive(Debug)]
pub(super) struct Room<'a> {
    used: &'a AtomicUsize,
    kib: usize,
}

impl Bodies {
    /// Allows `bytes_max` of large bodies, and half as much of small ones.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { kib_max: bytes_max >> 10, small_kib: AtomicUsize::new(0), large_kib: AtomicUsize::new(0) }
    }

    /// Admits a body unless the limit is already reached, so that one of any size has its turn. Less than a KiB always fits.
    pub(super) fn admit(&self, bytes: usize) -> Option<Room<'_>> {
        let (used, most) = match bytes <= SMALL_BODY_BYTES_MAX {
            true => (&self.small_kib, self.kib_max / 2),
            false => (&self.large_kib, self.kib_max),
        };

        let room = Room { used, kib: bytes >> 10 };
        let before = used.fetch_add(room.kib, Ordering::Relaxed);
        (before < most || room.kib == 0).then_some(room)
    }
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        self.used.fetch_sub(self.kib, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{Bodies, SMALL_BODY_BYTES_MAX};

    #[test]
    fn bodies_beyond_the_limit_are_rejected_until_others_end() {
        let bodies = Bodies::new(1 << 20);
        let oversized = bodies.admit(5 << 20).unwrap();
        assert!(bodies.admit(SMALL_BODY_BYTES_MAX + 1).is_none());

        let small = Vec::from_iter(std::iter::from_fn(|| bodies.admit(SMALL_BODY_BYTES_MAX)));
        assert_eq!(small.len(), 8);
        assert!(bodies.admit(100).is_some());

        drop((oversized, small));
        assert!(bodies.admit(1 << 20).is_some() && bodies.admit(SMALL_BODY_BYTES_MAX).is_some());
    }
}
