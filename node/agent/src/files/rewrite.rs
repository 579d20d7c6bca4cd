//! Notices that a file was overwritten with the same text, as by a job that prints the same result at each run.
//!
//! Only the modification time shows that. The other causes of a new time are `touch`, which also sets the access time, and an
//! append whose bytes are not there yet.

use grapevine_pipeline::clock::SECOND;

use super::disk::Stat;
use super::summary::LOG_BYTES_MAX;

/// How long the size must stay the same. A write sets the time before it changes the size.
const CONFIRMATION_WAIT: i64 = SECOND;

/// The last change of a file that has kept its size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RewriteWatch {
    /// The size and the modification time after the change.
    end: (u64, i64),
    /// Those before it.
    earlier_end: (u64, i64),
    /// When it was noticed. It is `None` if the file was only touched.
    since: Option<i64>,
}

impl RewriteWatch {
    /// Whether a file that was read up to this size and modification time is watched. A longer one is unlikely to repeat, and a
    /// failed write would cause many duplicates.
    pub(super) fn applies_to(end: (u64, i64)) -> bool {
        (1..=LOG_BYTES_MAX).contains(&end.0)
    }

    /// Compares a file with the `end` to which it was read. Call it before reading, which changes the access time.
    pub(super) fn observe(
        &mut self,
        end: (u64, i64),
        stat: Stat,
        now: i64,
        was_touched: impl FnOnce() -> Option<bool>,
    ) {
        let current: (u64, i64) = (stat.size, stat.modified);

        if Self::applies_to(end)
            && current.0 == end.0
            && current.1 > end.1
            && current != self.end
            && let Some(is_touch) = was_touched()
        {
            *self = RewriteWatch { end: current, earlier_end: end, since: (!is_touch).then_some(now) };
        }
    }

    /// If a file that is now read up to `end` may have to be read again, the end with which a later process notices that too.
    pub(super) fn earlier_end(&self, end: (u64, i64)) -> Option<(u64, i64)> {
        (self.end == end && self.since.is_some()).then_some(self.earlier_end)
    }

    /// Whether a file that is now read up to `end` must be read again.
    pub(super) fn is_confirmed(&self, end: (u64, i64), now: i64) -> bool {
        self.end == end && self.since.is_some_and(|since| now - since >= CONFIRMATION_WAIT)
    }
}
