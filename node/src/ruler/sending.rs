//! Messages on their way, and when those that failed are tried again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_ruler::facts::Key;
use tokio::time::Instant;

use crate::rules::kept::Name;

/// How long it is waited after a failure, doubling.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// Failures that are remembered: beyond them all are tried again.
const FAILED_MAX: usize = 10_000;
/// Messages under way at a time.
const SENDING_MAX: usize = 100;

/// What is on its way, and what failed.
#[derive(Debug, Default)]
pub(super) struct Sending {
    under_way: BTreeSet<Key>,
    failed: BTreeMap<Key, (u32, Instant)>,
    /// What each Alertmanager was told of a group: which outcome, and when (ns).
    pub(super) alertmanagers: BTreeMap<(String, Name), (u64, i64)>,
    /// When the dead man's switch was called last.
    pub(super) called_at: Option<Instant>,
}

impl Sending {
    /// Whether something may be tried now; if so it counts as under way.
    pub(super) fn begin(&mut self, key: &Key) -> bool {
        if self.failed.len() > FAILED_MAX {
            self.failed.clear();
        }
        self.may_begin(key) && self.under_way.insert(key.clone())
    }

    /// Whether something may be tried now.
    pub(super) fn may_begin(&self, key: &Key) -> bool {
        let waits = self.failed.get(key).is_some_and(|(_, until)| Instant::now() < *until);
        !waits && self.under_way.len() < SENDING_MAX && !self.under_way.contains(key)
    }

    /// Notes how it went; says whether this is the first failure.
    pub(super) fn end(&mut self, key: &Key, done: bool) -> bool {
        self.under_way.remove(key);
        if done {
            self.failed.remove(key);
            return false;
        }
        let (times, until) = self.failed.entry(key.clone()).or_insert((0, Instant::now()));
        *until = Instant::now() + (RETRY.0 * (1 << (*times).min(10))).min(RETRY.1);
        *times += 1;
        *times == 1
    }
}
