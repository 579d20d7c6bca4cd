//! Deduplicates the entries of a live tail, which receives each entry from several replicas.
//!
//! Entries are compared by ID rather than content, because pipeline stages can make different entries
//! identical.

use std::collections::HashSet;
use std::sync::Arc;

use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_ingest::ingester::tail::memory::{Charge, Pool};
use xxhash_rust::xxh3::Xxh3Default;

/// A generation grows in steps of so many IDs. The first step needs no memory from the pool.
const STEP_IDS: usize = 3584;
/// The memory of a step in a hash set, which is between half and seven eighths full.
const STEP_BYTES: usize = STEP_IDS * 18;
/// The maximum number of steps in a generation. At 20,000 lines a second they cover 20 s, and a replica that receives a push
/// later than that does not send it to tails. A small node has fewer.
const STEPS_MAX: usize = 112;

#[derive(Debug, Default)]
struct Generation {
    ids: HashSet<u64>,
    charges: Vec<Charge>,
}

/// The IDs of the most recently sent entries, in two generations.
#[derive(Debug)]
pub(crate) struct SentLines {
    memory: Arc<Pool>,
    latest: Generation,
    before: Generation,
    generation: u64,
}

impl SentLines {
    pub(super) fn new(memory: Arc<Pool>) -> Self {
        SentLines { memory, latest: Generation::default(), before: Generation::default(), generation: 0 }
    }

    /// The number of the latest generation.
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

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
        if self.before.ids.contains(&id) || !self.latest.ids.insert(id) {
            return false;
        }

        if self.latest.ids.len().is_multiple_of(STEP_IDS) {
            let steps_max: usize = STEPS_MAX.min(self.memory.limit() / 4 / STEP_BYTES);
            match self.memory.charge(STEP_BYTES).filter(|_| self.latest.charges.len() + 1 < steps_max) {
                Some(charge) => self.latest.charges.push(charge),
                None => {
                    (self.before, self.generation) = (std::mem::take(&mut self.latest), self.generation + 1)
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use grapevine_ingest::ingester::subscribers::Missed;
    use grapevine_storage::stream::Labels;

    use super::{Pool, STEP_BYTES, STEP_IDS, STEPS_MAX, SentLines};

    #[test]
    fn an_entry_is_sent_once() {
        let mut known = SentLines::new(Pool::new(1 << 30));
        assert_eq!([1, 2, 1, 2].map(|id| known.is_new(id)), [true, true, false, false]);
    }

    #[test]
    fn old_entry_ids_are_forgotten_sooner_with_less_memory() {
        for (bytes, steps) in [(1 << 30, STEPS_MAX), (12 * STEP_BYTES, 3), (0, 1)] {
            let (mut known, remembered) = (SentLines::new(Pool::new(bytes)), (steps * STEP_IDS) as u64);

            assert!((1..=2 * remembered).all(|id| known.add(id)));
            assert_eq!([remembered + 1, remembered].map(|id| known.add(id)), [false, true], "{bytes}");
        }
    }

    #[test]
    fn a_line_that_several_nodes_dropped_is_reported_once() {
        let missed = |timestamp| Missed { labels: Labels::new([("app", "a")]), timestamp };
        let mut known = SentLines::new(Pool::new(1 << 30));
        assert_eq!([1, 1, 2].map(|at| known.is_newly_missed(&missed(at))), [true, false, true]);
    }
}
