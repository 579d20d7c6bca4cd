//! Token buckets for the ingest rate of tenants and streams.
//!
//! The caller passes in the time. A bucket starts full, refills at the rate up to the burst size, and grants a request either
//! completely or not at all.

use std::collections::BTreeMap;

/// Maximum number of buckets per limiter. Full buckets are evicted first, because a new bucket starts full too.
pub const BUCKETS_MAX: usize = 64 * 1024;

/// A rate and a burst size.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// Tokens (bytes) per second.
    pub per_second: f64,
    /// The capacity of a bucket. A larger request is allowed once it is half full, and is paid off afterwards.
    pub burst: f64,
}

#[derive(Clone, Copy, Debug)]
struct Bucket {
    tokens: f64,
    /// When `tokens` was last updated, in nanoseconds.
    at: i64,
    rate: Rate,
}

impl Bucket {
    /// Adds the tokens that have accrued until `now`. If the clock went back, the count is unchanged.
    fn refill(&mut self, now: i64) {
        let passed = now.saturating_sub(self.at).max(0) as f64 / 1e9;
        self.tokens = (self.tokens + passed * self.rate.per_second).min(self.rate.burst);
        self.at = now;
    }
}

/// Buckets by key: a tenant, or a stream.
#[derive(Clone, Debug)]
pub struct RateLimiter<K> {
    buckets: BTreeMap<K, Bucket>,
}

impl<K> Default for RateLimiter<K> {
    fn default() -> Self {
        RateLimiter { buckets: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> RateLimiter<K> {
    /// Takes `tokens` from the key's bucket, or takes none and returns false. `now` is in nanoseconds of any monotonic
    /// clock. The rate is passed with each call because limits can change at runtime.
    pub fn allow(&mut self, now: i64, key: &K, rate: Rate, tokens: u64) -> bool {
        if !self.buckets.contains_key(key) {
            self.make_room(now);
            self.buckets.insert(key.clone(), Bucket { tokens: rate.burst, at: now, rate });
        }
        let Some(bucket) = self.buckets.get_mut(key) else { return true };
        bucket.rate = rate;
        bucket.refill(now);
        // The bucket of a busy tenant is never quite full.
        let allowed =
            bucket.tokens >= if tokens as f64 > rate.burst { rate.burst / 2.0 } else { tokens as f64 };
        if allowed {
            bucket.tokens -= tokens as f64;
        }
        allowed
    }

    /// Returns tokens that were taken for nothing.
    pub(super) fn refund(&mut self, key: &K, tokens: u64) {
        self.buckets.get_mut(key).into_iter().for_each(|bucket| bucket.tokens += tokens as f64);
    }

    /// Evicts full buckets. If all buckets are in use, it evicts the first half, which only resets them to full.
    fn make_room(&mut self, now: i64) {
        if self.buckets.len() < BUCKETS_MAX {
            return;
        }
        self.buckets.retain(|_, bucket| {
            bucket.refill(now);
            bucket.tokens < bucket.rate.burst
        });
        while self.buckets.len() > BUCKETS_MAX / 2 {
            self.buckets.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BUCKETS_MAX, Rate, RateLimiter};

    const RATE: Rate = Rate { per_second: 10.0, burst: 20.0 };
    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn a_bucket_gives_its_burst_then_its_rate() {
        let mut limiter = RateLimiter::default();
        let mut check = |now: i64, tokens, allowed| {
            assert_eq!(limiter.allow(now, &"t", RATE, tokens), allowed, "{tokens} at {now}");
        };

        check(0, 20, true);
        check(0, 1, false);
        check(SECOND / 2, 6, false);
        check(SECOND / 2, 5, true);
        check(100 * SECOND, 20, true);
        check(100 * SECOND, 0, true);
        // A request above the burst size leaves a debt of 40.
        check(100 * SECOND, 50, false);
        check(101 * SECOND, 50, true);
        check(105 * SECOND, 1, false);
        check(106 * SECOND, 10, true);
    }

    #[test]
    fn a_clock_that_goes_back_changes_nothing() {
        let mut limiter = RateLimiter::default();
        assert!(limiter.allow(10 * SECOND, &"t", RATE, 20));
        assert!(!limiter.allow(0, &"t", RATE, 1));
        assert!(limiter.allow(SECOND, &"t", RATE, 10));
    }

    #[test]
    fn each_key_has_its_own_bucket() {
        let mut limiter = RateLimiter::default();
        assert!(
            limiter.allow(0, &1, RATE, 20)
                && limiter.allow(0, &2, RATE, 20)
                && !limiter.allow(0, &1, RATE, 1)
        );
    }

    #[test]
    fn a_rate_may_change() {
        let mut limiter = RateLimiter::default();
        assert!(limiter.allow(0, &1, RATE, 20));
        assert!(limiter.allow(SECOND, &1, Rate { per_second: 100.0, burst: 100.0 }, 100));
    }

    #[test]
    fn buckets_are_bounded() {
        let mut limiter = RateLimiter::default();
        for key in 0..3 * BUCKETS_MAX {
            limiter.allow(0, &key, RATE, 1);
            assert!(limiter.buckets.len() <= BUCKETS_MAX);
        }
    }
}
