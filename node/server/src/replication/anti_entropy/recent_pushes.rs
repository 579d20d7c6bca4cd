//! Bounds the sets of push IDs that replication keeps in memory.
//!
//! In a ring with more nodes than replicas, a node gets only some pushes of each origin, so a set grows with every push.

use std::collections::BTreeMap;

use grapevine_storage::push_id::{PushId, PushRun, PushSet};

/// The maximum number of runs of unflushed pushes. Beyond it the set is reset, which only costs extra comparisons.
pub(super) const RUNS_MAX: usize = 65_536;
/// The number of new runs after which [`SeenPushes`] merges the older ones.
const SEEN_RUNS_MAX: usize = 2048;

/// A set that forgets pushes soon after they are flushed. It never contains a push that was not added.
#[derive(Debug, Default)]
pub(crate) struct RecentPushes {
    current: PushSet,
    /// Those that were flushed at the last expiry. Other replicas may still have them in their heads.
    expiring: PushSet,
}

impl RecentPushes {
    pub(crate) fn new(current: PushSet) -> Self {
        RecentPushes { current, expiring: PushSet::default() }
    }

    pub(crate) fn contains(&self, push: PushId) -> bool {
        self.current.contains(push) || self.expiring.contains(push)
    }

    pub(crate) fn add(&mut self, runs: impl IntoIterator<Item = PushRun>) {
        runs.into_iter().for_each(|run| self.current.insert_run(run));
        if self.current.run_count() > RUNS_MAX {
            self.current = PushSet::default();
        }
    }

    /// Forgets the runs that have no unflushed push, and had none at the previous call.
    pub(crate) fn expire(&mut self, unflushed: &PushSet) {
        let before = std::mem::take(self);
        for (run, is_old) in
            before.current.runs().map(|run| (run, false)).chain(before.expiring.runs().map(|run| (run, true)))
        {
            if unflushed.intersects(&PushSet::from_iter([run])) {
                self.current.insert_run(run);
            } else if !is_old {
                self.expiring.insert_run(run);
            }
        }
    }
}

/// A set that never forgets a push, but may also contain old pushes that were not added.
#[derive(Debug)]
pub(crate) struct SeenPushes {
    pushes: PushSet,
    /// The number of runs after the last merge.
    merged_runs: usize,
}

impl SeenPushes {
    pub(crate) fn new(pushes: PushSet) -> Self {
        SeenPushes { pushes, merged_runs: 0 }
    }

    pub(crate) fn may_contain(&self, push: PushId) -> bool {
        self.pushes.contains(push)
    }

    pub(crate) fn insert(&mut self, push: PushId) {
        self.pushes.insert(push);
        if self.pushes.run_count() <= self.merged_runs + SEEN_RUNS_MAX {
            return;
        }
        let mut starts: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        self.pushes.runs().for_each(|run| starts.entry(run.origin).or_default().push(run.first));
        for (origin, starts) in starts {
            self.pushes.insert_run(PushRun {
                origin,
                first: starts[0],
                more: starts[starts.len() / 2] - starts[0],
            });
        }
        self.merged_runs = self.pushes.run_count();
    }
}

#[cfg(test)]
mod tests {
    use super::{PushId, PushSet, RecentPushes, SEEN_RUNS_MAX, SeenPushes};

    fn push(sequence: u64) -> PushId {
        PushId { origin: sequence % 3, sequence }
    }

    #[test]
    fn only_flushed_pushes_expire_and_not_at_once() {
        let mut recent = RecentPushes::new((0..100).map(push).collect());
        for expected in [100, 1, 1] {
            recent.expire(&PushSet::from_iter([push(7)]));
            assert_eq!((0..200).filter(|n| recent.contains(push(*n))).count(), expected);
            assert!(recent.contains(push(7)));
        }
    }

    #[test]
    fn seen_pushes_stay_small_and_forget_nothing() {
        let mut seen = SeenPushes::new(PushSet::default());
        (0..20_000).for_each(|n| seen.insert(push(2 * n)));
        assert!(seen.pushes.run_count() < 3 * SEEN_RUNS_MAX);
        assert!((0..20_000).all(|n| seen.may_contain(push(2 * n))));
        assert!((19_500..20_000).all(|n| !seen.may_contain(push(2 * n + 1))));
    }
}
