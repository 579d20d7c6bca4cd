//! Deduplicates the entries of a live tail, which receives each entry from several replicas.
//!
//! Entries are compared by ID rather than content, because pipeline stages can make different entries
//! identical.

use std::collections::HashSet;

use grapevine_ingest::ingester::subscribers::Missed;
use xxhash_rust::xxh3::Xxh3Default;

/// The minimum number of remembered entry IDs. The maximum is twice that, or about 10 MB. At 20,000 lines a second
/// this covers 20 s, and a replica that receives a push later than that does not send it to tails.
const REMEMBERED_IDS_MIN: usize = 400_000;

/// The IDs of the most recently sent entries, in two generations.
#[derive(Debug, Default)]
pub(crate) struct SentLines {
    latest: HashSet<u64>,
    before: HashSet<u64>,
}

impl SentLines {
    /// Whether the entry with this ID has not been sent yet.
    pub(crate) fn is_new(&mut self, id: u128) -> bool {
        self.add(id as u64) || injected::is("tells-what-was-told")
    }

    /// Whether this dropped entry has not been reported yet.
    pub(crate) fn is_newly_missed(&mut self, missed: &Missed) -> bool {
        let mut hasher = Xxh3Default::new();
        hasher.update(b"missed");
        hasher.update(&missed.timestamp.to_le_bytes());
        for text in missed.labels.iter().flat_map(|(name, value)| [name, value]) {
            hasher.update(&(text.len() as u64).to_le_bytes());
            hasher.update(text.as_bytes());
        }
        self.add(hasher.digest())
    }

    fn add(&mut self, id: u64) -> bool {
        if self.before.contains(&id) || !self.latest.insert(id) {
            return false;
        }
        if self.latest.len() >= REMEMBERED_IDS_MIN {
            self.before = std::mem::take(&mut self.latest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use grapevine_ingest::ingester::subscribers::Missed;
    use grapevine_storage::stream::Labels;

    use super::{REMEMBERED_IDS_MIN, SentLines};

    #[test]
    fn an_entry_is_sent_once() {
        let mut known = SentLines::default();
        assert_eq!([1, 2, 1, 2].map(|id| known.is_new(id)), [true, true, false, false]);
    }

    #[test]
    fn old_entry_ids_are_forgotten() {
        let mut known = SentLines::default();
        assert!((1..=2 * REMEMBERED_IDS_MIN as u64).all(|name| known.add(name)));
        assert!(!known.add(2 * REMEMBERED_IDS_MIN as u64));
        assert!(known.add(1), "memory is bounded");
    }

    #[test]
    fn a_line_that_several_nodes_dropped_is_reported_once() {
        let missed = |timestamp| Missed { labels: Labels::new([("app", "a")]), timestamp };
        let mut known = SentLines::default();
        assert_eq!([1, 1, 2].map(|at| known.is_newly_missed(&missed(at))), [true, false, true]);
    }
}
