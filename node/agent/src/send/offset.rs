//! Learns how far the host's clock is from a server's, from the `Date` headers of its responses.

use std::time::Duration;

use tokio::time::Instant;

use crate::clock::{SECOND, TOLERANCE, nanos};

/// What must be added to the host's time to get the server's. It is 0 while the clocks agree within [`TOLERANCE`].
#[derive(Debug, Default)]
pub(super) struct ClockOffset {
    offset: i64,
    /// The last reading of the host's clock and of the monotonic one, once a server has told its time.
    reading: Option<(i64, Instant)>,
}

impl ClockOffset {
    /// The offset in nanoseconds. It follows a step of the host's clock at once, without a new response.
    pub(super) fn at(&mut self, host: i64, now: Instant) -> i64 {
        let Some((host_before, before)) = self.reading else { return 0 };
        let step = host.saturating_sub(host_before).saturating_sub(nanos(now - before));
        self.reading = Some((host, now));
        if step.saturating_abs() <= TOLERANCE {
            return self.offset;
        }

        self.offset = self.offset.saturating_sub(step);
        // The monotonic clock stands still while a host is suspended, so a step forward may be right.
        let may_have_slept = step > 0 && self.offset < 0;
        if may_have_slept || self.offset.saturating_abs() <= TOLERANCE {
            self.offset = 0;
        }
        self.offset
    }

    /// Takes the `Date` of a response that has just arrived, `elapsed` after its request began.
    pub(super) fn handle_date(&mut self, date: i64, elapsed: Duration, host: i64, now: Instant) {
        let least = date.saturating_sub(host);
        let most = least.saturating_add(SECOND).saturating_add(nanos(elapsed));
        let possible = least.saturating_sub(TOLERANCE)..=most.saturating_add(TOLERANCE);

        // An offset that changed with every response would reorder lines.
        if !possible.contains(&self.at(host, now)) {
            self.offset = if possible.contains(&0) { 0 } else { least };
        }
        self.reading = Some((host, now));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::ClockOffset;
    use crate::clock::SECOND;

    const NOW: i64 = 1_800_000_000 * SECOND;
    const HOUR: i64 = 3600 * SECOND;

    fn learned(host: i64, now: Instant) -> ClockOffset {
        let mut offset = ClockOffset::default();
        offset.handle_date(NOW, Duration::ZERO, host, now);
        offset
    }

    #[test]
    fn a_slow_response_and_whole_seconds_do_not_change_the_offset() {
        let now = Instant::now();
        for ahead in [0, HOUR, -HOUR] {
            let mut offset = learned(NOW + ahead, now);
            offset.handle_date(NOW - 40 * SECOND, Duration::from_secs(40), NOW + ahead, now);
            offset.handle_date(NOW + SECOND, Duration::ZERO, NOW + ahead, now);

            assert_eq!(offset.at(NOW + ahead, now), -ahead);
        }
    }

    #[test]
    fn a_step_counts_before_the_next_response_unless_the_host_may_have_slept() {
        let now = Instant::now();
        for (before, after, expected) in [(HOUR, SECOND, 0), (-HOUR, 0, 0), (0, -HOUR, HOUR), (0, HOUR, 0)] {
            assert_eq!(learned(NOW + before, now).at(NOW + after, now), expected, "{before} {after}");
        }
    }
}
