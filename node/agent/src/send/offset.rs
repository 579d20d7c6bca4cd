//! Learns how far the host's clock is from a server's.
//!
//! Only a node's own statement changes the times that the agent assigns. A `Date` header may come from a proxy, so it serves only
//! to correct rejected lines, and only after the server has rejected the agent's own idea of the current time.

use std::time::Duration;

use grapevine_pipeline::clock::{SECOND, TOLERANCE, nanos};
use tokio::time::Instant;

use super::cause::Cause;
use super::restamp::ServerTime;

/// The time in a response, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseTime {
    /// A node has stated it for this request.
    Stated(i64),
    /// It is that of a `Date` header.
    Date(i64),
}

/// What the agent knows about a server's clock. `host` is the current time of the host's clock.
#[derive(Debug, Default)]
pub(super) struct ServerClock {
    applied: ClockOffset,
    /// According to the latest response.
    apparent: ClockOffset,
    /// Whether the server has rejected the time that `applied` gives.
    is_contradicted: bool,
}

impl ServerClock {
    /// Takes the time of a response that has just arrived, `elapsed` after its request began.
    pub(super) fn handle_response(
        &mut self,
        time: ResponseTime,
        elapsed: Duration,
        host: i64,
        may_apply: bool,
    ) {
        let (ResponseTime::Stated(date) | ResponseTime::Date(date)) = time;
        self.apparent.handle_date(date, elapsed, host, Instant::now());

        if may_apply && matches!(time, ResponseTime::Stated(_)) {
            self.applied.handle_date(date, elapsed, host, Instant::now());
        }
    }

    pub(super) fn handle_rejection(&mut self, cause: Cause, host: i64) {
        let now = self.time(host).now;

        self.is_contradicted |= match cause {
            Cause::TooNew(time) => time <= now.saturating_add(TOLERANCE),
            Cause::TooOld(oldest) => oldest > now,
            _ => false,
        };
    }

    pub(super) fn forget_rejections(&mut self) {
        self.is_contradicted = false;
    }

    pub(super) fn stop_applying(&mut self) {
        self.applied = ClockOffset::default();
    }

    /// The time for new lines.
    pub(super) fn time(&mut self, host: i64) -> ServerTime {
        self.applied.time(host)
    }

    /// The time according to the latest response.
    pub(super) fn apparent_time(&mut self, host: i64) -> ServerTime {
        self.apparent.time(host)
    }

    /// The time for rejected lines.
    pub(super) fn time_for_rejected(&mut self, host: i64) -> ServerTime {
        if self.is_contradicted { self.apparent_time(host) } else { self.time(host) }
    }
}

/// What must be added to the host's time to get the server's. It is 0 while the clocks agree within [`TOLERANCE`].
#[derive(Debug, Default)]
struct ClockOffset {
    offset: i64,
    /// The last reading of the host's clock and of the monotonic one, once a server has told its time.
    reading: Option<(i64, Instant)>,
}

impl ClockOffset {
    fn time(&mut self, host: i64) -> ServerTime {
        let offset = self.at(host, Instant::now());

        ServerTime { now: host.saturating_add(offset), offset }
    }

    /// The offset in nanoseconds. It follows a step of the host's clock at once, without a new response.
    fn at(&mut self, host: i64, now: Instant) -> i64 {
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

    /// `date` has whole seconds.
    fn handle_date(&mut self, date: i64, elapsed: Duration, host: i64, now: Instant) {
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

    use grapevine_pipeline::clock::SECOND;
    use tokio::time::Instant;

    use super::ClockOffset;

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
