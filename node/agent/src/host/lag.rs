//! Decides how far behind a source or a send queue is.
//!
//! The age of the oldest waiting line is not enough: an agent that reads old files at full speed is healthy. Two samples
//! therefore tell whether the backlog persists, and how soon it will be gone.

use std::time::Duration;

/// A backlog that will be gone within this time is only as bad as that wait. Nodes alert on a lag above it.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_secs(300);

/// A sample of what waits in a source or a send queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    /// Its size, or 0 if that is unknown.
    pub(crate) bytes: u64,
    /// How long its oldest line has waited.
    pub(crate) age: Duration,
    /// How far the work has come, and how much is left. The unit is bytes if the size is known, and otherwise seconds.
    pub(crate) position: f64,
    pub(crate) remaining: f64,
}

impl Backlog {
    /// The backlog of a source that has come to the line written at `time`. Both times are in nanoseconds.
    pub(crate) fn since(time: i64, now: i64) -> Backlog {
        let age = age(time, now);

        Backlog { bytes: 0, age, position: time as f64 / 1e9, remaining: age.as_secs_f64() }
    }

    /// The lag, given a sample that was taken `interval` earlier.
    pub(super) fn lag(&self, earlier: &Backlog, interval: Duration) -> Duration {
        let age = self.age.min(earlier.age.saturating_add(interval));
        let speed = (self.position - earlier.position) / interval.as_secs_f64();

        match Duration::try_from_secs_f64(self.remaining / speed) {
            Ok(needed) if needed <= CATCH_UP_MAX => age.min(needed),
            _ => age,
        }
    }
}

/// The age of a time in nanoseconds. It is zero for the future.
pub(crate) fn age(time: i64, now: i64) -> Duration {
    Duration::from_nanos(now.saturating_sub(time).max(0).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grapevine_pipeline::clock::SECOND;

    use super::Backlog;

    #[test]
    fn old_lines_are_a_lag_only_if_they_stay_for_long() {
        let at = |time: i64, now: i64| Backlog::since(time * SECOND, now * SECOND);

        for (earlier, later, expected) in [
            (at(0, 9000), at(0, 9030), 9030),
            (at(0, 9000), at(30, 9030), 9000),
            (at(0, 8970), at(3000, 9000), 60),
            (at(9000, 9000), at(0, 9030), 30),
            (at(0, 9000), Backlog::default(), 0),
        ] {
            assert_eq!(later.lag(&earlier, Duration::from_secs(30)).as_secs(), expected, "{later:?}");
        }
    }
}
