//! Which packs are suspect or damaged, and when each damaged pack is verified again. This state machine does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_storage::backoff;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::verify::Condition;

/// Maximum number of suspects, and of damaged packs. Each takes about 300 bytes. The scrub finds further ones again.
const PACKS_MAX: usize = 20_000;
/// Maximum number of packs whose last query failure is remembered. A query is not retried for older ones.
const QUERY_FAILURES_MAX: usize = 4096;
/// The first delay before a damaged pack is verified again. It doubles, because each attempt may download the pack.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The longest delay while a replica or the chunk store is unavailable, or the disk returns errors.
const RETRY_MAX_INCONCLUSIVE: Duration = Duration::from_secs(60);
const RETRY_ACKNOWLEDGED: Duration = Duration::from_secs(24 * 3600);

/// The result of verifying a suspect and trying to repair it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The pack is intact, was repaired, or is no longer needed.
    Healthy,
    /// No intact copy was found.
    Damaged {
        /// What is wrong with this node's copy.
        reason: String,
        /// Whether every copy was examined, so that an early retry is unlikely to help.
        is_conclusive: bool,
    },
    /// The pack could not be examined, for example because the chunk store is unavailable.
    Unknown,
}

/// A pack that failed its last verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedPack {
    /// What is wrong with it. `None` if it could not be examined yet; such a pack is neither saved nor reported.
    pub reason: Option<String>,
    /// Whether an operator has accepted the loss.
    pub acknowledged: bool,
}

#[derive(Debug, Default)]
struct Entry {
    pack: DamagedPack,
    delay: Duration,
    retry_at: Option<Instant>,
}

impl Entry {
    fn is_due(&self, now: Instant) -> bool {
        self.retry_at.is_none_or(|at| at <= now)
    }
}

/// The state of all packs that are not known to be healthy, by object key.
#[derive(Debug, Default)]
pub(super) struct PackStates {
    suspects: BTreeSet<String>,
    /// The suspects that a query waits for.
    urgent: BTreeSet<String>,
    damaged: BTreeMap<String, Entry>,
    query_failures: u64,
    /// The value of `query_failures` at the last failure of each pack.
    last_failures: BTreeMap<String, u64>,
}

impl PackStates {
    /// The state after a restart. All retries are due.
    pub(super) fn restore(packs: BTreeMap<String, DamagedPack>) -> Self {
        let damaged = packs.into_iter().map(|(key, pack)| (key, Entry { pack, ..Entry::default() }));
        PackStates { damaged: damaged.collect(), ..PackStates::default() }
    }

    /// Makes a pack a suspect. Returns true if it was newly added.
    pub(super) fn enqueue(&mut self, key: &str) -> bool {
        self.suspects.len() < PACKS_MAX && self.suspects.insert(key.to_owned())
    }

    /// Like [`Self::enqueue`], unless the pack is damaged and its retry is not due.
    pub(super) fn suspect(&mut self, key: &str, now: Instant) -> bool {
        self.damaged.get(key).is_none_or(|entry| entry.is_due(now)) && self.enqueue(key)
    }

    pub(super) fn on_query_failure(&mut self, key: &str, now: Instant) -> bool {
        self.query_failures += 1;
        if self.last_failures.len() >= QUERY_FAILURES_MAX {
            self.last_failures.clear();
        }
        self.last_failures.insert(key.to_owned(), self.query_failures);
        let is_queued = self.suspect(key, now);
        if self.is_suspect(key) {
            self.urgent.insert(key.to_owned());
        }
        is_queued
    }

    pub(super) fn query_failures(&self) -> u64 {
        self.query_failures
    }

    pub(super) fn query_failures_since(&self, count: u64) -> Vec<String> {
        if count == self.query_failures {
            return Vec::new();
        }
        self.last_failures.iter().filter(|(_, last)| **last > count).map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn is_suspect(&self, key: &str) -> bool {
        self.suspects.contains(key)
    }

    pub(super) fn get(&self, key: &str) -> Option<&DamagedPack> {
        self.damaged.get(key).map(|entry| &entry.pack)
    }

    pub(super) fn damaged_keys(&self) -> BTreeSet<String> {
        let examined = self.damaged.iter().filter(|(_, entry)| entry.pack.reason.is_some());

        examined.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn retries(&self, now: Instant) -> Vec<(String, bool)> {
        self.damaged.iter().map(|(key, entry)| (key.clone(), entry.is_due(now))).collect()
    }

    pub(super) fn next_suspect(&self) -> Option<(String, usize)> {
        Some((self.urgent.first().or(self.suspects.first())?.clone(), self.suspects.len()))
    }

    /// Records a verdict. Returns whether the damage is new.
    pub(super) fn resolve(&mut self, key: &str, verdict: Verdict, now: Instant) -> bool {
        self.suspects.remove(key);
        self.urgent.remove(key);
        let (reason, delay_max) = match verdict {
            Verdict::Healthy => {
                self.damaged.remove(key);
                return false;
            }
            Verdict::Damaged { reason, is_conclusive: true } => (Some(reason), RETRY_MAX),
            Verdict::Damaged { reason, is_conclusive: false } => (Some(reason), RETRY_MAX_INCONCLUSIVE),
            Verdict::Unknown => (None, RETRY_MAX_INCONCLUSIVE),
        };
        if self.damaged.len() >= PACKS_MAX && !self.damaged.contains_key(key) {
            return false;
        }
        let entry = self.damaged.entry(key.to_owned()).or_default();
        let is_new = entry.pack.reason.is_none() && reason.is_some();
        entry.pack.reason = reason.or(entry.pack.reason.take());
        // The limit depends on the verdict, so the backoff continues from the last delay.
        entry.delay = backoff::delay(entry.delay, delay_max, 1).max(RETRY_MIN);
        entry.retry_at = Some(now + if entry.pack.acknowledged { RETRY_ACKNOWLEDGED } else { entry.delay });
        is_new
    }

    pub(super) fn acknowledge(&mut self) {
        // An archived pack is not lost.
        let archived = Condition::Archived.reason();
        for Entry { pack, .. } in self.damaged.values_mut() {
            pack.acknowledged = pack.reason.as_ref().is_some_and(|reason| *reason != archived);
        }
    }

    /// The packs that are known to be damaged.
    pub(super) fn confirmed(&self) -> BTreeMap<String, DamagedPack> {
        let confirmed = self.damaged.iter().filter(|(_, entry)| entry.pack.reason.is_some());
        confirmed.map(|(key, entry)| (key.clone(), entry.pack.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{PackStates, Verdict};

    fn damaged(is_conclusive: bool) -> Verdict {
        Verdict::Damaged { reason: "wrong hash".to_owned(), is_conclusive }
    }

    #[test]
    fn queries_do_not_trigger_a_download_of_a_damaged_pack_before_its_retry_is_due() {
        let (mut packs, mut now) = (PackStates::default(), Instant::now());
        let mut delays = Vec::new();
        for is_conclusive in [true; 12].into_iter().chain([false]) {
            assert!(packs.on_query_failure("a", now));
            assert_eq!(packs.resolve("a", damaged(is_conclusive), now), delays.is_empty());
            let at = |seconds| now + Duration::from_secs(seconds);
            let delay = (0..).find(|seconds| packs.retries(at(*seconds))[0].1).unwrap();
            assert!(!packs.on_query_failure("a", at(delay - 1)));
            delays.push(delay);
            now = at(delay);
        }
        assert_eq!(delays, [2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 3600, 60]);
    }

    #[test]
    fn packs_that_a_query_needs_are_verified_first() {
        let (mut packs, now) = (PackStates::default(), Instant::now());
        packs.suspect("a", now);
        packs.on_query_failure("c", now);
        let count = packs.query_failures();
        packs.on_query_failure("b", now);
        assert_eq!(packs.query_failures_since(count), ["b"]);
        let mut order = Vec::new();
        while let Some((key, _)) = packs.next_suspect() {
            packs.resolve(&key, Verdict::Healthy, now);
            order.push(key);
        }
        assert_eq!(order, ["b", "c", "a"]);
    }

    #[test]
    fn an_unavailable_store_neither_confirms_nor_clears_damage() {
        let (mut packs, now) = (PackStates::default(), Instant::now());
        packs.resolve("known", damaged(true), now);
        for key in ["known", "new"] {
            packs.resolve(key, Verdict::Unknown, now);
        }
        assert_eq!(Vec::from_iter(packs.confirmed().into_keys()), ["known"]);
        assert_eq!(packs.retries(now).len(), 2, "both are verified again");
    }
}
