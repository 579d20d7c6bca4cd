//! Measures how long this node has run without a pause.
//!
//! A node that has just started or was paused (a suspended host, a stopped process) has not heard from the
//! other nodes yet, and must not conclude that they are down.

use std::time::Duration;

use tokio::time::Instant;

/// How often the node checks the clock.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A gap this long between two checks counts as a pause. A busy host causes shorter ones.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// A state machine without I/O, which is given the time at each check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uptime {
    since: Instant,
    checked_at: Instant,
}

impl Uptime {
    /// Starts measuring at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Uptime { since: now, checked_at: now }
    }

    /// Records a check, and returns the time since the last pause.
    pub(crate) fn look(&mut self, now: Instant) -> Duration {
        if now.saturating_duration_since(self.checked_at) >= PAUSE_MIN {
            self.since = now;
        }
        self.checked_at = now;
        now.saturating_duration_since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{CHECK_INTERVAL, PAUSE_MIN, Uptime};

    #[test]
    fn a_pause_resets_the_uptime_and_a_late_check_does_not() {
        let start = Instant::now();
        let mut awake = Uptime::new(start);
        let after = |looks: u32| start + CHECK_INTERVAL * looks;
        assert_eq!(awake.look(after(1)), CHECK_INTERVAL);
        assert_eq!(awake.look(after(3)), CHECK_INTERVAL * 3, "one look was late");
        let back = after(3) + PAUSE_MIN;
        assert_eq!(awake.look(back), Duration::ZERO);
        assert_eq!(awake.look(back + CHECK_INTERVAL), CHECK_INTERVAL);
    }
}
