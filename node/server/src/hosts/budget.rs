//! Limits the bytes per second of one host, and lets its quiet streams pass a flood.
//!
//! Everything is charged to the host, so the total stays within the budget. A push is accepted or delayed as a whole,
//! because senders repeat whole pushes.

use std::collections::BTreeMap;

use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

/// For how many seconds a host can save its budget.
const BURST_SECONDS: f64 = 5.0;
/// For how many seconds a quiet stream can save its share.
const QUIET_BURST_SECONDS: f64 = 20.0;
/// The share of the budget below which a stream is quiet.
const QUIET_SHARE: f64 = 0.05;
/// The share of the budget with which all quiet streams together can pass a flood.
const PASSING_SHARE: f64 = 0.5;
/// The number of a host's recently active streams that are tracked. Further ones are not quiet.
const STREAMS_MAX: usize = 256;

/// Leaky buckets, each with the bytes that have not drained yet.
#[derive(Debug, Default)]
pub(super) struct Budget {
    drained_at: Option<Instant>,
    host: f64,
    passing: f64,
    streams: BTreeMap<StreamId, f64>,
    /// The bytes that have not been reported to the other nodes yet.
    pub(super) unshared: u64,
}

impl Budget {
    /// Charges a push, or returns false. `rate` is in bytes per second.
    pub(super) fn admit(&mut self, push: &BTreeMap<StreamId, u64>, rate: u64, now: Instant) -> bool {
        self.drain(rate, now);

        let rate = rate as f64;
        let total: u64 = push.values().sum();
        let quiet_max = rate * QUIET_SHARE * QUIET_BURST_SECONDS;
        if self.host >= rate * BURST_SECONDS {
            let is_quiet = |(stream, bytes): (&StreamId, &u64)| {
                let level = self.streams.get(stream).or((self.streams.len() < STREAMS_MAX).then_some(&0.0));
                level.is_some_and(|level| level + *bytes as f64 <= quiet_max)
            };
            if self.passing >= rate * PASSING_SHARE * BURST_SECONDS || !push.iter().all(is_quiet) {
                return false;
            }
            self.passing += total as f64;
        }

        // The bucket may overflow, so that no push is too large ever to be accepted.
        self.host += total as f64;
        self.unshared += total;
        for (stream, bytes) in push {
            if self.streams.len() < STREAMS_MAX || self.streams.contains_key(stream) {
                let level = self.streams.entry(*stream).or_default();
                *level = (*level + *bytes as f64).min(2.0 * quiet_max);
            }
        }
        true
    }

    /// Charges what another node has accepted.
    pub(super) fn charge(&mut self, bytes: u64, rate: u64, now: Instant) {
        self.drain(rate, now);
        self.host += bytes as f64;
    }

    fn drain(&mut self, rate: u64, now: Instant) {
        let since = self.drained_at.replace(now).unwrap_or(now);
        let bytes = (now - since).as_secs_f64() * rate as f64;

        self.host = (self.host - bytes).max(0.0);
        self.passing = (self.passing - bytes * PASSING_SHARE).max(0.0);
        self.streams.retain(|_, level| {
            *level -= bytes * QUIET_SHARE;
            *level > 0.0
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Budget, Instant, StreamId};

    #[test]
    fn a_flood_of_any_shape_gets_its_budget_and_a_quiet_stream_never_waits() {
        for (bytes, streams) in [(300, 1), (2_000, 1), (100_000, 1), (500, 5), (500, 100_000)] {
            let mut budget = Budget::default();
            let start = Instant::now();
            let mut accepted = 0;

            for step in 0..36_000_u64 {
                let now = start + Duration::from_millis(100 * step);
                let flood = StreamId((1 + step % streams).into());
                accepted += bytes * u64::from(budget.admit(&[(flood, bytes)].into(), 1000, now));

                if step % 50 == 0 && streams < 10 {
                    assert!(
                        budget.admit(&[(StreamId(0), 100)].into(), 1000, now),
                        "{bytes} {streams} {step}"
                    );
                    accepted += 100;
                }
            }
            assert!((970..=1030).contains(&(accepted / 3600)), "{bytes} {streams}: {}", accepted / 3600);
        }
    }
}
