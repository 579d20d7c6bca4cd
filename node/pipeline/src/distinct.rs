//! Makes equal timestamps distinct, so that a server does not treat repeated lines as duplicates.
//!
//! A store keeps one of several entries that have the same stream, timestamp and text. That is what makes a retried
//! batch harmless, but it also merges five identical lines that were logged within one second. Adding a nanosecond for
//! each repetition keeps them apart. The result depends only on the order of the input, so reading the same input
//! again gives the same timestamps.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::Xxh3;

/// Default number of timestamps that are remembered. Each takes about 60 bytes.
const CAPACITY: usize = 1 << 15;

/// Consecutive nanoseconds that are in use.
#[derive(Clone, Copy, Debug)]
struct Run {
    last: i64,
    /// The number of the call that last extended the run.
    used: u64,
}

/// Assigns each line the first unused nanosecond at or after its timestamp.
///
/// Memory is limited: when the capacity is reached, the least recently used half of the timestamps is forgotten.
#[derive(Clone, Debug)]
pub struct DistinctTimes {
    /// Runs by key and first nanosecond. Runs of one key are never adjacent.
    runs: BTreeMap<(u64, i64), Run>,
    capacity: usize,
    calls: u64,
}

impl Default for DistinctTimes {
    fn default() -> Self {
        DistinctTimes::with_capacity(CAPACITY)
    }
}

impl DistinctTimes {
    /// Remembers at most `capacity` timestamps, and at least the `capacity / 2` most recently used.
    pub fn with_capacity(capacity: usize) -> Self {
        DistinctTimes { runs: BTreeMap::new(), capacity: capacity.max(2), calls: 0 }
    }

    /// Returns `timestamp` if no earlier line with this `key` has it, and otherwise the next unused nanosecond.
    ///
    /// A key made of the stream's labels also preserves the order of the lines within one second. A key that includes
    /// the text changes only the timestamps of repeated lines. See [`key`].
    pub fn assign(&mut self, key: u64, timestamp: i64) -> i64 {
        self.calls += 1;
        let before = self.runs.range((key, i64::MIN)..=(key, timestamp)).next_back();
        let (first, assigned) = match before {
            Some((&(_, first), run)) if run.last.saturating_add(1) >= timestamp => {
                (first, run.last.saturating_add(1))
            }
            _ => (timestamp, timestamp),
        };
        let following = assigned.checked_add(1).and_then(|next| self.runs.remove(&(key, next)));
        let last = following.map_or(assigned, |run| run.last);
        self.runs.insert((key, first), Run { last, used: self.calls });
        if self.runs.len() > self.capacity {
            let mut used: Vec<u64> = self.runs.values().map(|run| run.used).collect();
            let middle = used.len() / 2;
            let oldest_kept = *used.select_nth_unstable(middle).1;
            self.runs.retain(|_, run| run.used >= oldest_kept);
        }
        assigned
    }
}

/// Hashes a stream's labels and a text, which may be empty, into a key for [`DistinctTimes::assign`].
pub fn key<'l>(labels: impl IntoIterator<Item = (&'l String, &'l String)>, text: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    for part in labels.into_iter().flat_map(|(name, value)| [name, value]) {
        hash.update(part.as_bytes());
        // This byte does not occur in UTF-8.
        hash.update(&[0xFF]);
    }
    hash.update(text);
    hash.digest()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::proptest;

    use super::DistinctTimes;

    #[test]
    fn equal_times_stay_apart_with_other_times_between_them() {
        let mut times = DistinctTimes::default();
        let assigned =
            [(1, 100), (1, 200), (1, 100), (2, 100), (1, 100)].map(|(key, at)| times.assign(key, at));
        assert_eq!(assigned, [100, 200, 101, 100, 102]);
    }

    #[test]
    fn memory_is_limited_and_a_time_that_is_in_use_is_remembered() {
        let mut times = DistinctTimes::with_capacity(10);
        for round in 0..1000 {
            times.assign(1, 1_000_000 + round * 10);
            assert_eq!(times.assign(1, 0), round);
            assert!(times.runs.len() <= 10);
        }
    }

    proptest! {
        #[test]
        fn each_line_gets_the_first_unused_time(lines in proptest::collection::vec((0_u64..2, 0_i64..40), 0..80)) {
            let (mut times, mut used) = (DistinctTimes::default(), BTreeSet::new());
            for (key, timestamp) in lines {
                let expected = (timestamp..1000).find(|time| used.insert((key, *time)));
                assert_eq!(Some(times.assign(key, timestamp)), expected);
            }
        }
    }
}
