//! The rate limiter of a worker. It is given the time and returns how long to wait.

use std::time::Duration;

/// A rate limiter in bytes per second. The caller waits after each transfer, so a transfer may have any size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pace {
    bytes_per_s: Option<u64>,
    /// The time at which the rate will have covered all bytes so far.
    free_at: Duration,
}

impl Pace {
    /// The rate limit. `None` means unlimited.
    pub(crate) fn bytes_per_s(&self) -> Option<u64> {
        self.bytes_per_s
    }

    /// Sets the rate limit, and forgets earlier transfers.
    pub(crate) fn set(&mut self, bytes_per_s: Option<u64>) {
        *self = Pace { bytes_per_s: bytes_per_s.filter(|rate| *rate > 0), free_at: Duration::ZERO };
    }

    /// Records transferred bytes, and returns how long to wait before the next transfer.
    pub(crate) fn spend(&mut self, now: Duration, bytes: u64) -> Duration {
        let Some(rate) = self.bytes_per_s else { return Duration::ZERO };
        let cost =
            Duration::from_secs(bytes / rate) + Duration::from_secs_f64((bytes % rate) as f64 / rate as f64);
        // Idle time does not accumulate credit.
        self.free_at = self.free_at.max(now).saturating_add(cost);
        self.free_at.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Pace;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn pacing_waits_for_spent_bytes_and_does_not_accumulate_idle_time() {
        let mut pace = Pace::default();
        assert_eq!(pace.spend(seconds(5), u64::MAX), Duration::ZERO);
        pace.set(Some(100));
        assert_eq!(pace.spend(seconds(5), 250), Duration::from_millis(2_500));
        assert_eq!(pace.spend(seconds(6), 100), Duration::from_millis(2_500));
        assert_eq!(pace.spend(seconds(60), 100), seconds(1));
        pace.set(None);
        assert_eq!(pace.spend(seconds(60), 100), Duration::ZERO);
    }

    #[test]
    fn extreme_rates_and_amounts_do_not_overflow() {
        let mut pace = Pace::default();
        pace.set(Some(1));
        pace.spend(seconds(0), u64::MAX);
        assert!(pace.spend(seconds(0), u64::MAX) >= Duration::from_secs(u64::MAX));
        pace.set(Some(0));
        assert_eq!((pace.spend(seconds(0), 9), pace.bytes_per_s()), (Duration::ZERO, None));
    }
}
