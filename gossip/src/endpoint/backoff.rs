//! The reconnection backoff for an unreachable peer. It does no I/O.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::time::Instant;

use crate::{
    limits::{BACKOFF_MAX, BACKOFF_MIN},
    ring::Draw,
};

/// The delays before jitter. After these, it stays at the maximum.
const DELAYS: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(BACKOFF_MIN).with_max_delay(BACKOFF_MAX).with_max_times(32);

/// Exponential backoff with a limit. The wait is randomized over the upper half of its range, so that nodes that lost a
/// peer at the same time do not all reconnect at once.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    failures: usize,
    until: Option<Instant>,
}

impl Backoff {
    /// How long to wait before the next attempt, or `None` if it may start now.
    pub(crate) fn wait(&self, now: Instant) -> Option<Duration> {
        self.until.and_then(|until| until.checked_duration_since(now)).filter(|wait| !wait.is_zero())
    }

    pub(crate) fn on_failure(&mut self, now: Instant, draw: &mut Draw) {
        let half = DELAYS.build().nth(self.failures).unwrap_or(BACKOFF_MAX) / 2;
        let spread = Duration::from_nanos(draw.below(half.as_nanos() as u64 + 1));
        self.failures = self.failures.saturating_add(1);
        self.until = Some(now + half + spread);
    }

    pub(crate) fn on_success(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::{BACKOFF_MAX, BACKOFF_MIN, Backoff, Draw, Instant};

    #[test]
    fn waits_double_up_to_the_bound_and_end_with_a_success() {
        let (now, mut draw) = (Instant::now(), Draw::new(1));
        let mut backoff = Backoff::default();
        assert_eq!(backoff.wait(now), None);
        let mut expected = BACKOFF_MIN;
        for _ in 0..40 {
            backoff.on_failure(now, &mut draw);
            let wait = backoff.wait(now).unwrap();
            assert!(wait >= expected / 2 && wait <= expected, "{wait:?} for {expected:?}");
            assert_eq!(backoff.wait(now + wait), None);
            expected = (expected * 2).min(BACKOFF_MAX);
        }
        backoff.on_success();
        assert_eq!(backoff.wait(now), None);
    }
}
