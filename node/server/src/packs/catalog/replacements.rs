//! Follows the chains of replacements that a day's tombstones record.
//!
//! In these functions, `gone` pairs each removed pack with a pack that replaced it, or with `None` if it was deleted.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::index::PackId;

/// Returns the packs that `pack` replaced, directly or through earlier compactions.
pub fn replaced_by(gone: &[(PackId, Option<PackId>)], pack: PackId) -> Vec<PackId> {
    Sources::new(gone).of(pack)
}

/// The tombstones of a day by successor, for callers that look up many packs.
#[derive(Debug)]
pub(crate) struct Sources(BTreeMap<PackId, Vec<PackId>>);

impl Sources {
    pub(crate) fn new(gone: &[(PackId, Option<PackId>)]) -> Self {
        let mut sources: BTreeMap<PackId, Vec<PackId>> = BTreeMap::new();
        for (id, successor) in gone {
            if let Some(successor) = successor {
                sources.entry(*successor).or_default().push(*id);
            }
        }
        Sources(sources)
    }

    /// See [`replaced_by`].
    pub(crate) fn of(&self, pack: PackId) -> Vec<PackId> {
        let mut found = vec![pack];
        let mut seen = BTreeSet::from([pack]);
        let mut at = 0;

        while let Some(successor) = found.get(at).copied() {
            at += 1;
            found.extend(self.0.get(&successor).into_iter().flatten().filter(|id| seen.insert(**id)));
        }
        found.split_off(1)
    }
}

/// Resolves an announcement that `pack` replaces packs which, according to `gone`, have replaced `pack`.
///
/// Two nodes that compact packs with the same contents can each replace one with the other. Applying both replacements
/// would remove both packs, so every node keeps the one with the smaller ID.
///
/// Returns the packs that `pack` may replace, and whether there is such a cycle and `pack` wins it.
pub(crate) fn break_cycle(
    gone: &[(PackId, Option<PackId>)],
    pack: PackId,
    mut replaces: Vec<PackId>,
) -> (Vec<PackId>, bool) {
    let sources = Sources::new(gone);
    let is_successor = |other: &PackId| *other != pack && sources.of(*other).contains(&pack);
    let successors: Vec<PackId> = replaces.iter().copied().filter(is_successor).collect();
    let wins_cycle = !successors.is_empty() && successors.iter().all(|successor| pack < *successor);
    replaces.retain(|id| wins_cycle || !successors.contains(id));
    (replaces, wins_cycle)
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::PackId;

    use super::{break_cycle, replaced_by};

    #[test]
    fn a_pack_replaces_its_sources_and_their_sources() {
        let gone = [(1, Some(3)), (2, Some(3)), (3, Some(5)), (4, Some(5)), (6, None), (7, Some(8))];
        let gone = gone.map(|(id, by)| (PackId(id), by.map(PackId)));
        assert_eq!(replaced_by(&gone, PackId(5)), [3, 4, 1, 2].map(PackId));
        assert_eq!(replaced_by(&gone, PackId(6)), []);
    }

    #[test]
    fn of_two_packs_that_replaced_each_other_the_smaller_id_stays() {
        let check = |gone: &[(u128, u128)], pack: u128, replaces: &[u128], expected: (&[u128], bool)| {
            let gone: Vec<_> = gone.iter().map(|(id, by)| (PackId(*id), Some(PackId(*by)))).collect();
            let replaces = replaces.iter().copied().map(PackId).collect();
            let (left, wins_cycle) = break_cycle(&gone, PackId(pack), replaces);
            assert_eq!((&left.iter().map(|id| id.0).collect::<Vec<_>>()[..], wins_cycle), expected, "{pack}");
        };
        check(&[], 1, &[2, 3], (&[2, 3], false));
        check(&[(2, 1)], 1, &[2, 3], (&[2, 3], false));
        // On this node, 2 has replaced 1 or 5.
        check(&[(1, 2)], 1, &[2, 3], (&[2, 3], true));
        check(&[(5, 2)], 5, &[2, 3], (&[3], false));
        check(&[(5, 4), (4, 2)], 5, &[2, 3], (&[3], false));
        check(&[(1, 4), (4, 2)], 1, &[2], (&[2], true));
    }
}
