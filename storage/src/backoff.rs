//! Exponential backoff, for the chunk store and the other retries of a node. The caller adds any jitter, and waits.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

/// The delay after a failure, in whole milliseconds. It starts at `first`, and doubles with each earlier failure in a row,
/// up to `longest`.
pub fn delay(first: Duration, longest: Duration, earlier_failures: u32) -> Duration {
    let delays = ExponentialBuilder::new().with_min_delay(first).with_max_delay(longest).with_max_times(32);
    let delay = delays.build().nth(earlier_failures as usize).unwrap_or(longest);

    // `backon` multiplies in `f32`, in which twice 100 ms is a few nanoseconds more than 200 ms.
    Duration::from_millis((delay.as_secs_f64() * 1000.0).round() as u64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::delay;

    #[test]
    fn delays_double_exactly_and_then_stay_at_the_longest() {
        let (first, longest) = (Duration::from_millis(100), Duration::from_secs(5));
        let delays = [0, 1, 2, 3, 4, 5, 6, 32, u32::MAX].map(|failures| delay(first, longest, failures));

        assert_eq!(delays, [100, 200, 400, 800, 1600, 3200, 5000, 5000, 5000].map(Duration::from_millis));
    }
}
