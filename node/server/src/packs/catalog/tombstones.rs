//! Decides which tombstones a rebuild of the index can rely on.
//!
//! A tombstone says that a pack was deleted, or which packs replaced it. A rebuild leaves such a pack out, unless everything
//! that replaced it is missing: then the pack is the last copy of its lines.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::index::PackId;

/// The tombstones of a day, compared with the packs that exist.
#[derive(Debug)]
pub(crate) struct Tombstones {
    /// Replaced packs whose lines are in no pack that exists.
    unaccounted: BTreeSet<PackId>,
    missing_successors: usize,
}

impl Tombstones {
    /// `gone` pairs each removed pack with a pack that replaced it, or with `None` if it was deleted.
    pub(crate) fn new(gone: Vec<(PackId, Option<PackId>)>, present: &BTreeSet<PackId>) -> Self {
        let removed: BTreeSet<PackId> = gone.iter().map(|(id, _)| *id).collect();
        let (mut predecessors, mut accounted) = (BTreeMap::<PackId, Vec<PackId>>::new(), Vec::new());
        for (id, successor) in gone {
            match successor.filter(|successor| !present.contains(successor)) {
                Some(successor) => predecessors.entry(successor).or_default().push(id),
                None => accounted.push(id),
            }
        }
        let mut unaccounted = removed.clone();
        while let Some(id) = accounted.pop() {
            if unaccounted.remove(&id) {
                accounted.extend(predecessors.get(&id).into_iter().flatten());
            }
        }
        let is_missing = |(successor, replaced): &(&PackId, &Vec<PackId>)| {
            !removed.contains(successor) && replaced.iter().any(|id| unaccounted.contains(id))
        };
        let missing_successors = predecessors.iter().filter(is_missing).count();
        Tombstones { unaccounted, missing_successors }
    }

    /// Returns true if a pack was replaced and everything that replaced it is missing.
    pub(crate) fn is_last_copy(&self, id: PackId) -> bool {
        self.unaccounted.contains(&id)
    }

    /// Number of packs that replaced others, were not removed themselves, and are missing.
    pub(crate) fn missing_successors(&self) -> usize {
        self.missing_successors
    }
}

#[cfg(test)]
mod tests {
    use super::{PackId, Tombstones};

    #[test]
    fn a_replaced_pack_is_the_last_copy_only_if_no_successor_exists_or_was_deleted() {
        // 1 became 2, which became 3. 4 became 5, which was deleted.
        let gone = [(1, Some(2)), (2, Some(3)), (4, Some(5)), (5, None)];
        let with = |present: &[u128]| {
            let gone = gone.iter().map(|(id, by)| (PackId(*id), by.map(PackId))).collect();
            let tombstones = Tombstones::new(gone, &present.iter().copied().map(PackId).collect());
            let last = present.iter().copied().filter(|id| tombstones.is_last_copy(PackId(*id)));
            (last.collect::<Vec<_>>(), tombstones.missing_successors())
        };
        assert_eq!(with(&[1, 2, 3, 4, 5]), (vec![], 0));
        assert_eq!(with(&[1, 3, 4]), (vec![], 0));
        assert_eq!(with(&[1, 2, 4]), (vec![2], 1));
        assert_eq!(with(&[1]), (vec![1], 1));
    }
}
