//! Measures how long this node has run without a pause.
//!
//! A node that has just started or was paused (a suspended host, a stopped process) has not heard from the
//! other nodes yet, and must not conclude that they are down.

use std::time::Duration;

use tokio::time::Instant;

/// How often the node checks the clock.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A gap this long between two checks counts as a pause. A busy host causes shorter ones.
const BREAK_MIN: Duration = Duration::from_secs(2);

/// A state machine without I/O, which is given the time at each check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awake {
    since: Instant,
    looked: Instant,
}

impl Awake {
    /// Starts measuring at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Awake { since: now, looked: now }
    }

    /// Records a check, and returns the time since the last pause.
    pub(crate) fn look(&mut self, now: Instant) -> Duration {
        if now.saturating_duration_since(self.looked) >= BREAK_MIN {
            self.since = now;
        }
        self.looked = now;
        now.saturating_duration_since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Awake, BREAK_MIN, LOOK_EVERY};

    #[test]
    fn a_break_begins_the_count_anew_and_a_late_look_does_not() {
        let start = Instant::now();
        let mut awake = Awake::new(start);
        let after = |looks: u32| start + LOOK_EVERY * looks;
        assert_eq!(awake.look(after(1)), LOOK_EVERY);
        assert_eq!(awake.look(after(3)), LOOK_EVERY * 3, "one look was late");
        let back = after(3) + BREAK_MIN;
        assert_eq!(awake.look(back), Duration::ZERO);
        assert_eq!(awake.look(back + LOOK_EVERY), LOOK_EVERY);
    }
}
