//! Gives a repeated line another timestamp, without moving it behind the lines that follow it.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::distinct;
use crate::entry::Entry;
use crate::labels::Labels;

/// The number of streams whose last repetition is remembered.
const STREAMS_MAX: usize = 16_384;
/// At least so many recent lines are remembered, and at most twice as many. Each takes about 35 bytes.
const LINES_MIN: usize = 1 << 14;

/// By the hash of a stream, a text and a timestamp that they have had: the last of the following nanoseconds that is known to be
/// in use too.
type Used = HashMap<u64, i64, BuildHasherDefault<Prehashed>>;

/// The timestamps that the lines of a pipeline have received.
#[derive(Debug, Default)]
pub(super) struct OrderedTimes {
    recent: Used,
    earlier: Used,
    /// By the key of a stream: the timestamp of its last repetition, and the one that it has received.
    moved: BTreeMap<u64, (i64, i64)>,
    /// The labels of the previous line, and their key.
    previous: Option<(Arc<Labels>, u64)>,
}

impl OrderedTimes {
    /// A line keeps its timestamp, unless a line of its stream with the same one was a repetition, or this line is.
    pub(super) fn assign(&mut self, entry: &mut Entry) {
        let stream = self.key_of(&entry.labels);
        let own: i64 = entry.timestamp;
        let earliest: i64 =
            self.moved.get(&stream).filter(|(from, _)| *from == own).map_or(own, |(_, to)| *to);

        let assigned: i64 = self.claim(xxh3_64_with_seed(&entry.line, stream), earliest);
        if assigned > earliest {
            if self.moved.len() >= STREAMS_MAX {
                self.moved.clear();
            }
            self.moved.insert(stream, (own, assigned));
        }
        entry.timestamp = assigned;
    }

    fn key_of(&mut self, labels: &Arc<Labels>) -> u64 {
        match &self.previous {
            Some((previous, key)) if Arc::ptr_eq(previous, labels) => *key,
            _ => self.previous.insert((labels.clone(), distinct::key(labels.iter(), b""))).1,
        }
    }

    /// Takes the first nanosecond from `earliest` on that the line with this hash has not had.
    fn claim(&mut self, line: u64, earliest: i64) -> i64 {
        if self.recent.len() >= LINES_MIN {
            std::mem::swap(&mut self.recent, &mut self.earlier);
            self.recent.clear();
        }

        let slot = |time: i64| xxh3_64_with_seed(&time.to_le_bytes(), line);
        let (mut time, mut key) = (earliest, slot(earliest));
        while let Some(last) = self
            .recent
            .get(&key)
            .or_else(|| self.earlier.get(&key))
            .filter(|last| (time..i64::MAX).contains(last))
        {
            time = last + 1;
            key = slot(time);
        }

        self.recent.insert(key, time);
        if time > earliest {
            self.recent.insert(slot(earliest), time);
        }
        time
    }
}

/// For keys that are hashes.
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::proptest;

    use super::{LINES_MIN, OrderedTimes};

    #[test]
    fn memory_is_limited_and_a_repeated_line_is_remembered() {
        let mut times = OrderedTimes::default();

        for round in 0..3 * LINES_MIN as i64 {
            times.claim(1, round * 10);
            assert_eq!(times.claim(2, 0), round);
            assert!(times.recent.len() <= LINES_MIN + 1);
        }
    }

    proptest! {
        #[test]
        fn each_line_gets_the_first_unused_time(lines in proptest::collection::vec((0_u64..2, 0_i64..40), 0..80)) {
            let (mut times, mut used) = (OrderedTimes::default(), BTreeSet::new());
            for (line, timestamp) in lines {
                let expected = (timestamp..1000).find(|time| used.insert((line, *time)));
                assert_eq!(Some(times.claim(line, timestamp)), expected);
            }
        }
    }
}
