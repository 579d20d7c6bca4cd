//! A last-writer-wins map: the state-based CRDT that replicates rule groups, saved searches and alert state.
//!
//! The map is a [`BTreeMap`] whose values have a version. Of two values under one key, the greater version
//! wins. A deletion is stored as a tombstone, so that merging an older copy does not undo it.
//!
//! # Laws
//! Provided that two values with the same key and version are equal:
//!
//! - [`merge`] is commutative, associative and idempotent, so replicas converge whatever the order and the
//!   number of their exchanges.
//! - Merging [`delta`]`(a, b)` into `b` has the same result as merging all of `a`.
//! - Equal maps have the same [`digest`].
//!
//! [`expire_tombstones`] is outside these laws: a replica that was down for longer than [`TOMBSTONE_TTL`] can
//! bring a deleted value back.

use std::collections::BTreeMap;
use std::hash::Hash;

use crate::{SECOND, fingerprint};

/// How long a tombstone is kept, ns.
pub(crate) const TOMBSTONE_TTL: i64 = 30 * 86_400 * SECOND;

/// A value of the map.
pub trait Versioned {
    /// Decides between two values of one key. All releases must agree on this order.
    fn version(&self) -> impl Ord;
}

/// An ordered value is its own version. With the time of the write as its first field, the content breaks ties.
impl<T: Ord> Versioned for T {
    fn version(&self) -> impl Ord {
        self
    }
}

/// A value that can stand for a deletion.
pub trait Deletable {
    /// The time of the deletion, ns, if this is a tombstone.
    fn deleted_at(&self) -> Option<i64>;
}

/// The time for a local write. It is later than that of the value it replaces, even if the clock is behind.
pub fn write_time(replaced: Option<i64>, now: i64) -> i64 {
    replaced.map_or(now, |at| now.max(at.saturating_add(1)))
}

/// Merges entries into a map. Returns whether the map changed.
pub fn merge<K: Ord, V: Versioned>(
    map: &mut BTreeMap<K, V>,
    entries: impl IntoIterator<Item = (K, V)>,
) -> bool {
    let mut has_changed = false;
    for (key, value) in entries {
        if wins(&value, map.get(&key)) {
            map.insert(key, value);
            has_changed = true;
        }
    }
    has_changed
}

/// The entries of `ours` that would change a map with the entries `theirs`.
pub fn delta<'t, K: Ord + Clone + 't, V: Versioned + Clone + 't>(
    ours: &BTreeMap<K, V>,
    theirs: impl IntoIterator<Item = (&'t K, &'t V)>,
) -> Vec<(K, V)> {
    let theirs: BTreeMap<&K, &V> = theirs.into_iter().collect();
    let newer = ours.iter().filter(|(key, value)| wins::<V>(value, theirs.get(key).copied()));
    newer.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn wins<V: Versioned>(value: &V, other: Option<&V>) -> bool {
    other.is_none_or(|other| other.version() < value.version())
}

/// A hash of all entries, including tombstones. Nodes of different releases compare it to skip an exchange.
pub fn digest<K: Hash, V: Hash>(map: &BTreeMap<K, V>) -> u64 {
    fingerprint(map)
}

/// Removes the tombstones that are older than [`TOMBSTONE_TTL`].
pub fn expire_tombstones<K: Ord, V: Deletable>(map: &mut BTreeMap<K, V>, now: i64) {
    map.retain(|_, value| value.deleted_at().is_none_or(|at| now.saturating_sub(at) <= TOMBSTONE_TTL));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::btree_map;
    use proptest::option;
    use proptest::prelude::{Strategy, prop_assert, prop_assert_eq, proptest};

    use super::{Deletable, TOMBSTONE_TTL, delta, digest, expire_tombstones, merge, write_time};

    /// The time of the write, and the content unless it is a tombstone.
    type Value = (i64, Option<u8>);
    type Map = BTreeMap<u8, Value>;

    impl Deletable for Value {
        fn deleted_at(&self) -> Option<i64> {
            self.1.is_none().then_some(self.0)
        }
    }

    fn maps() -> impl Strategy<Value = Map> {
        btree_map(0..6_u8, (0..3_i64, option::of(0..3_u8)), 0..6)
    }

    fn merged(a: &Map, b: &Map) -> Map {
        let mut map = a.clone();
        let has_changed = merge(&mut map, b.clone());
        assert_eq!(has_changed, map != *a);
        map
    }

    proptest! {
        #[test]
        fn merge_is_commutative(a in maps(), b in maps()) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        }

        #[test]
        fn merge_is_associative(a in maps(), b in maps(), c in maps()) {
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        }

        #[test]
        fn merge_is_idempotent(a in maps()) {
            prop_assert_eq!(merged(&a, &a), a);
        }

        #[test]
        fn a_delta_has_exactly_the_entries_that_change_the_other_map(a in maps(), b in maps()) {
            let mut updated = b.clone();
            for entry in delta(&a, &b) {
                prop_assert!(merge(&mut updated, [entry]));
            }
            prop_assert_eq!(updated, merged(&a, &b));
        }

        #[test]
        fn the_digest_shows_whether_a_merge_changed_the_map(a in maps(), b in maps()) {
            let both = merged(&a, &b);
            prop_assert_eq!(digest(&both) == digest(&a), both == a);
        }
    }

    #[test]
    fn the_later_write_wins_and_the_content_breaks_ties() {
        let winner = |a: Value, b: Value| merged(&Map::from([(0, a)]), &Map::from([(0, b)]))[&0];
        assert_eq!(winner((1, Some(9)), (2, None)), (2, None));
        assert_eq!(winner((1, None), (1, Some(0))), (1, Some(0)));
    }

    #[test]
    fn a_write_is_later_than_the_value_it_replaces() {
        let times = [None, Some(3), Some(7), Some(i64::MAX)].map(|replaced| write_time(replaced, 5));
        assert_eq!(times, [5, 5, 8, i64::MAX]);
    }

    #[test]
    fn only_old_tombstones_expire() {
        let mut map = Map::from([(0, (0, Some(1))), (1, (0, None)), (2, (1, None))]);
        expire_tombstones(&mut map, TOMBSTONE_TTL + 1);
        assert_eq!(map.into_keys().collect::<Vec<_>>(), [0, 2]);
    }
}
