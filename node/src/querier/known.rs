//! Which lines a tail has told: several owners tell of the same.
//!
//! Entries are known by their names, never by their looks, for stages may make two alike. Only where a member of an earlier
//! release is listened to, which does not name them, lines that look the same are one.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::Xxh3Default;

use super::answer::LogLine;
use crate::ingester::followers::Missed;
use crate::planted::{self, Bug};

/// Names that are remembered at least; twice as many at most, some 10 MB. At 20,000 lines a second that is 20 s, and an owner
/// that gets a push later than that is no longer brought it as news.
const KNOWN_MIN: usize = 400_000;

/// The lines that were told last.
#[derive(Debug, Default)]
pub(super) struct Known {
    latest: HashSet<u64>,
    before: HashSet<u64>,
    by_looks: Arc<AtomicBool>,
}

impl Known {
    /// To be set when somebody is listened to who does not name entries.
    pub(super) fn by_looks(&self) -> Arc<AtomicBool> {
        self.by_looks.clone()
    }

    /// Whether a line has not been told; `name` is its entry's, or zero.
    pub(super) fn is_new(&mut self, name: u128, line: &LogLine) -> bool {
        let looks_new = !self.by_looks.load(Ordering::Relaxed) || self.add(looks(line));
        // Both are noted: who comes next may know the other alone.
        let is_new = name == 0 || self.add(name as u64);
        looks_new && is_new || planted::is(Bug::TellsWhatWasTold)
    }

    /// Whether nobody has said yet that this line was missed.
    pub(super) fn is_newly_missed(&mut self, missed: &Missed) -> bool {
        let mut hasher = Xxh3Default::new();
        hasher.update(b"missed");
        hasher.update(&missed.timestamp.to_le_bytes());
        missed.labels.iter().for_each(|pair| add_pair(&mut hasher, pair));
        self.add(hasher.digest())
    }

    fn add(&mut self, name: u64) -> bool {
        if self.before.contains(&name) || !self.latest.insert(name) {
            return false;
        }
        if self.latest.len() >= KNOWN_MIN {
            self.before = std::mem::take(&mut self.latest);
        }
        true
    }
}

fn looks(line: &LogLine) -> u64 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&line.timestamp.to_le_bytes());
    hasher.update(&line.line);
    let labels = [&line.labels.stream, &line.labels.metadata, &line.labels.parsed];
    let pairs = labels.into_iter().flatten();
    pairs.for_each(|(name, value)| add_pair(&mut hasher, (name.as_str(), value.as_str())));
    hasher.digest()
}

fn add_pair(hasher: &mut Xxh3Default, (name, value): (&str, &str)) {
    for text in [name, value] {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use grapevine_storage::stream::Labels;

    use super::{KNOWN_MIN, Known};
    use crate::ingester::followers::Missed;
    use crate::querier::answer::{LineLabels, LogLine};

    fn line(text: &str) -> LogLine {
        let pair = vec![("app".to_owned(), "a".to_owned())];
        let labels = LineLabels { stream: pair, metadata: Vec::new(), parsed: Vec::new() };
        LogLine { timestamp: 7, line: text.into(), labels: Arc::new(labels) }
    }

    #[test]
    fn an_entry_is_told_once_and_two_that_look_alike_are_two() {
        let mut known = Known::default();
        assert_eq!([1, 2, 1, 2].map(|name| known.is_new(name, &line("x"))), [true, true, false, false]);
    }

    #[test]
    fn lines_without_names_are_told_apart_by_their_looks_also_from_those_with_names() {
        let mut known = Known::default();
        known.by_looks().store(true, Ordering::Relaxed);
        let told = [(1, "x"), (0, "x"), (0, "y"), (2, "y"), (3, "z")];
        assert_eq!(
            told.map(|(name, text)| known.is_new(name, &line(text))),
            [true, false, true, false, true]
        );
    }

    #[test]
    fn what_was_told_long_ago_is_forgotten() {
        let mut known = Known::default();
        assert!((1..=2 * KNOWN_MIN as u64).all(|name| known.add(name)));
        assert!(!known.add(2 * KNOWN_MIN as u64));
        assert!(known.add(1), "memory is bounded");
    }

    #[test]
    fn a_line_that_several_missed_is_missed_once() {
        let missed = |timestamp| Missed { labels: Labels::new([("app", "a")]), timestamp };
        let mut known = Known::default();
        assert_eq!([1, 1, 2].map(|at| known.is_newly_missed(&missed(at))), [true, false, true]);
    }
}
