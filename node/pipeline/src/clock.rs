//! The clock, and timestamps for lines that have none.

use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// In nanoseconds.
pub const SECOND: i64 = 1_000_000_000;
/// Two times that differ by more than this show a wrong or stepped clock. It is well above the delay of a busy thread, and
/// above the resolution of HTTP dates.
pub const TOLERANCE: i64 = 5 * SECOND;

#[inline]
pub fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// A wall clock.
pub trait Clock: Debug + Send + Sync {
    /// Nanoseconds since the Unix epoch. The value may jump forward or backward.
    fn now(&self) -> i64;
}

/// The system clock.
#[derive(Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the seam that everyone else goes through")]
    fn now(&self) -> i64 {
        nanos(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

/// Generates unique read timestamps. Servers deduplicate lines that have the same timestamp, labels and text.
#[derive(Debug, Default)]
pub struct Stamps {
    last: AtomicI64,
}

impl Stamps {
    /// Reserves `count` consecutive timestamps, at `now` or as soon after it as possible, and returns the first. They
    /// follow a clock that is stepped back, because equal lines will not meet in the same nanosecond again.
    #[inline]
    pub fn take(&self, now: i64, count: usize) -> i64 {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let next = |last: i64| {
            if (0..=TOLERANCE).contains(&last.saturating_sub(now)) { last.saturating_add(1) } else { now }
        };
        let step = |last: i64| Some(next(last).saturating_add(count - 1));
        let before = self.last.try_update(Ordering::Relaxed, Ordering::Relaxed, step);
        next(before.unwrap_or(now))
    }
}

#[cfg(test)]
mod tests {
    use super::{SECOND, Stamps};

    #[test]
    fn timestamps_follow_a_clock_that_is_stepped_back() {
        let stamps = Stamps::default();
        stamps.take(7200 * SECOND, 1);

        assert_eq!([stamps.take(100, 2), stamps.take(100, 1)], [100, 102]);
    }

    #[test]
    fn no_time_is_given_twice() {
        let stamps = Stamps::default();
        assert_eq!(stamps.take(100, 3), 100);
        assert_eq!(stamps.take(100, 2), 103);
        assert_eq!(stamps.take(50, 1), 105);
        assert_eq!(stamps.take(200, 1), 200);
    }
}
