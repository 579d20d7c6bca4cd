//! Decides when a site tries to reconnect.
//!
//! The wait is a fraction of the outage so far, so it prolongs an outage by at most that fraction. A wait that doubles
//! could keep a site offline for another minute after a hub's restart of one minute.

use std::time::Duration;

use tokio::time::Instant;

const WAIT_MIN: Duration = Duration::from_secs(1);

/// The longest wait. An attempt that gets as far as TLS costs several kilobytes.
const WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// A rejection that lasts this long needs an operator, so it is also the wait from then on.
const REJECTION_FINAL: Duration = Duration::from_secs(60 * 60);

/// A link that closes sooner does not end the outage.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How an attempt to connect ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The link was open for this long.
    Connected(Duration),
    Unreachable,
    Rejected,
}

/// The current outage.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    down_since: Option<Instant>,
    rejected_since: Option<Instant>,
}

impl Backoff {
    /// Returns the wait before the next attempt. `jitter` is a random number from 0 to 1.
    pub(super) fn handle_attempt(&mut self, now: Instant, attempt: Attempt, jitter: f64) -> Duration {
        self.rejected_since = (attempt == Attempt::Rejected).then(|| self.rejected_since.unwrap_or(now));
        if matches!(attempt, Attempt::Connected(lasted) if lasted >= STABLE_AFTER) {
            self.down_since = Some(now);
            return WAIT_MIN.mul_f64(jitter);
        }
        let outage = now - *self.down_since.get_or_insert(now);
        let wait = match self.rejected_since.map(|since| now - since) {
            Some(rejected) if rejected >= REJECTION_FINAL => REJECTION_FINAL,
            Some(rejected) => rejected.max(outage / 10).clamp(WAIT_MIN, WAIT_MAX),
            None => (outage / 10).clamp(WAIT_MIN, WAIT_MAX),
        };
        wait.mul_f64(0.5 + jitter / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Attempt, Backoff};

    const DAY: u64 = 86_400;

    /// The waits in seconds while all attempts end in the same way.
    fn waits(backoff: &mut Backoff, now: &mut Instant, attempt: Attempt, seconds: u64) -> Vec<f64> {
        let (end, mut waits) = (*now + Duration::from_secs(seconds), Vec::new());
        while *now < end {
            let wait = backoff.handle_attempt(*now, attempt, 0.5);
            *now += wait;
            waits.push(wait.as_secs_f64());
        }
        waits
    }

    #[test]
    fn a_long_outage_costs_few_attempts_and_does_not_delay_the_next_reconnect() {
        let flapping = Attempt::Connected(Duration::from_secs(1));
        for (attempt, each_day) in [(Attempt::Unreachable, 384), (flapping, 384), (Attempt::Rejected, 32)] {
            let (backoff, now) = (&mut Backoff::default(), &mut Instant::now());
            assert!(waits(backoff, now, attempt, DAY).len() < each_day + 100);
            assert_eq!(waits(backoff, now, attempt, DAY).len(), each_day);
            backoff.handle_attempt(*now, Attempt::Connected(Duration::from_secs(60)), 0.5);
            assert!(waits(backoff, now, Attempt::Unreachable, 60).iter().all(|wait| *wait < 5.0));
        }
    }

    #[test]
    fn one_rejection_after_a_long_outage_is_not_final() {
        let (backoff, now) = (&mut Backoff::default(), &mut Instant::now());
        waits(backoff, now, Attempt::Unreachable, DAY);
        assert_eq!(
            [0.0, 1.0].map(|jitter| backoff.handle_attempt(*now, Attempt::Rejected, jitter).as_secs()),
            [150, 300]
        );
    }
}
