//! Decides when the agent has watched a file for long enough to know that it is idle.

use grapevine_pipeline::clock::SECOND;

/// How long a file must have been idle. A lower value hides the losses of busier files, and a higher one raises false alerts for
/// jobs that run more often.
pub(super) const IDLE_MIN: i64 = 5 * SECOND;
/// After this time without a scan, anything may have been written. It is twice the default `sync_period`.
pub(super) const SCAN_GAP_MAX: i64 = 20 * SECOND;

/// A period in which each scan and each read has found a file unchanged and read to its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdlePeriod {
    /// The size and the modification time of the file.
    pub(super) end: (u64, i64),
    pub(super) since: i64,
    pub(super) last_check: i64,
}

impl IdlePeriod {
    /// The period of a file that was read up to `end` just now. It begins at `start`, unless it continues an earlier one.
    pub(super) fn extended(earlier: Option<Self>, end: (u64, i64), start: i64, now: i64) -> Self {
        let since: i64 = earlier.filter(|period| period.end == end).map_or(start, |period| period.since);

        IdlePeriod { end, since, last_check: now }
    }

    /// Whether the period is long enough, and has lasted until now.
    pub(super) fn is_conclusive(&self, now: i64) -> bool {
        self.last_check.saturating_sub(self.since) >= IDLE_MIN && now - self.last_check <= SCAN_GAP_MAX
    }
}
