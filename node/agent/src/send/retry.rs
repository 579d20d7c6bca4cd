//! The delays between attempts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::config::Backoff;

/// Exponential backoff with an upper limit, and with jitter so that agents do not all retry at once.
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    failures: usize,
    random: StdRng,
}

impl Retry {
    /// Starts at the minimum delay.
    pub fn new(backoff: Backoff, seed: u64) -> Retry {
        Retry { backoff, failures: 0, random: StdRng::seed_from_u64(seed) }
    }

    /// Returns the delay after a failed attempt.
    pub fn wait(&mut self) -> Duration {
        let wait = self.backoff.delay(self.failures);
        self.failures = self.failures.saturating_add(1);

        wait.mul_f64(self.random.random_range(0.5..1.0))
    }
}
