//! The retry policy. It does no I/O: the caller supplies the time and the randomness, and waits.

use std::time::Duration;

use crate::backoff;

/// How often and for how long a request is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackoffPolicy {
    /// The maximum wait after the first failure. It doubles with each further failure.
    pub first: Duration,
    /// The upper limit for any wait.
    pub longest: Duration,
    /// No attempt starts later than this after the first one. Zero means a single attempt.
    pub give_up_after: Duration,
}

impl Default for BackoffPolicy {
    /// The policy for interactive queries. It allows one attempt that hangs and one retry. Background uploads add their
    /// own retry loop, which waits longer and never gives up.
    fn default() -> Self {
        BackoffPolicy {
            first: Duration::from_millis(100),
            longest: Duration::from_secs(5),
            give_up_after: Duration::from_secs(60),
        }
    }
}

/// The attempts of one request.
#[derive(Clone, Debug)]
pub struct Backoff {
    policy: BackoffPolicy,
    began: Duration,
    failures: u32,
}

impl Backoff {
    /// Starts at `now`, on any monotonic clock.
    pub fn new(policy: BackoffPolicy, now: Duration) -> Self {
        Backoff { policy, began: now, failures: 0 }
    }

    /// Returns how long to wait after a failed attempt, or `None` to give up. `random` is 64 random bits of jitter: the
    /// wait is between half of the current maximum and all of it, so that clients that failed together do not retry
    /// together.
    pub fn on_failure(&mut self, now: Duration, random: u64) -> Option<Duration> {
        let bound = backoff::delay(self.policy.first, self.policy.longest, self.failures);
        self.failures = self.failures.saturating_add(1);

        let wait = bound / 2 + (bound / 2).mul_f64(random as f64 / u64::MAX as f64);
        let waited = now.saturating_sub(self.began).saturating_add(wait);
        (waited <= self.policy.give_up_after).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::{prop_assert, proptest};

    use super::{Backoff, BackoffPolicy};

    const POLICY: BackoffPolicy = BackoffPolicy {
        first: Duration::from_secs(1),
        longest: Duration::from_secs(10),
        give_up_after: Duration::from_secs(60),
    };

    #[test]
    fn waits_double_up_to_the_longest() {
        let mut backoff = Backoff::new(POLICY, Duration::ZERO);
        let waits: Vec<_> = (0..6).map(|_| backoff.on_failure(Duration::ZERO, u64::MAX).unwrap()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 10, 10].map(Duration::from_secs));
    }

    #[test]
    fn gives_up_when_the_next_attempt_would_begin_too_late() {
        let began = Duration::from_secs(1000);
        let mut backoff = Backoff::new(POLICY, began);
        assert!(backoff.on_failure(began + Duration::from_secs(59), u64::MAX).is_some());
        assert!(backoff.on_failure(began + Duration::from_secs(59), u64::MAX).is_none());
    }

    #[test]
    fn one_attempt_means_one() {
        let policy = BackoffPolicy { give_up_after: Duration::ZERO, ..POLICY };
        assert!(Backoff::new(policy, Duration::ZERO).on_failure(Duration::ZERO, 0).is_none());
    }

    proptest! {
        #[test]
        fn wait_lies_in_the_upper_half_of_its_bound(random: u64, failures in 0u32..1000) {
            let policy = BackoffPolicy { give_up_after: Duration::MAX, ..POLICY };
            let mut backoff = Backoff { failures, ..Backoff::new(policy, Duration::ZERO) };
            let bound = Duration::from_secs(1 << failures.min(4)).min(POLICY.longest);
            let wait = backoff.on_failure(Duration::ZERO, random).unwrap();
            prop_assert!(bound / 2 <= wait && wait <= bound, "{wait:?} of {bound:?}");
        }
    }
}
