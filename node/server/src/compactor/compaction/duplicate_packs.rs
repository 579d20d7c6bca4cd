//! Finds duplicate packs: packs that contain the same pushes.
//!
//! Duplicates arise when two nodes both act as a stream's primary, for example on both sides of a partition,
//! or when a primary fails before it announces its pack. Queries deduplicate the entries, but they take twice
//! the space, and normal compaction waits until a day has many small packs. Duplicate packs are therefore
//! compacted immediately by the stream's primary, which has indexed both, whichever nodes are the packs'
//! primaries. Two nodes that index different streams may both compact them; the results are duplicates again
//! and are compacted in turn.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_storage::index::{Cover, Day, DayIndex, IndexError, KnownCover, PackId, PackState, holds};
use grapevine_storage::push_id::PushSet;
use grapevine_storage::stream::StreamId;

use super::{Batch, Candidate, MERGED_BYTES_MAX, PackCompaction, runs};
use crate::packs::ownership::PackRole;
use crate::packs::storage::fingerprint;

/// Pairs of packs that contain the same pushes, each with the last stream in which they do.
pub(super) type Pairs = BTreeMap<[PackId; 2], StreamId>;
/// The replacements of packs that no longer exist.
type Replacements = BTreeMap<PackId, Vec<PackId>>;

impl PackCompaction {
    /// Finds the duplicate packs of a day that this node must compact.
    pub(super) fn duplicates(
        &self,
        pairs: Pairs,
        day: Day,
        packs: &[Candidate],
        roles: &BTreeMap<PackId, PackRole>,
    ) -> Vec<Batch> {
        // A cold pack is never split, so duplicates of different replica sets would stay. Their primaries take turns, because
        // concurrent results would be duplicates again. The one with the last stream of all never waits.
        if self.storage.store.is_cold(day) && !injected::is("keeps-cold-copies") {
            let usable: Pairs =
                pairs.into_iter().filter(|(pair, _)| pair.iter().all(|id| roles.contains_key(id))).collect();
            if injected::is("merges-cold-packs-at-once") {
                let own = usable.into_iter().filter(|(_, stream)| self.storage.ownership.packs(*stream));
                return batches(packs, own, |_| true);
            }
            let ours = batches(packs, usable.clone().into_iter(), |last| self.storage.ownership.packs(last));

            return if ours.is_empty() {
                batches(packs, self.overdue_pairs(day, usable).into_iter(), |_| true)
            } else {
                ours
            };
        }

        let group = |id: &PackId| roles.get(id)?.group;
        let ownership = &self.storage.ownership;
        let in_one_group =
            pairs.into_iter().filter(|([one, other], _)| group(one).is_some() && group(one) == group(other));
        let (mut ours, theirs): (Pairs, Pairs) =
            in_one_group.partition(|([one, _], stream)| match group(one) {
                Some(0) => ownership.packs(*stream),
                // All packs of a replica set have the same primary.
                _ => roles[one].is_primary,
            });

        ours.extend(self.overdue_pairs(day, if ownership.has_own_store() { theirs } else { Pairs::new() }));
        batches(packs, ours.into_iter(), |_| true)
    }

    /// Those of the pairs in this node's streams, once other nodes have left them unchanged for too long.
    fn overdue_pairs(&self, day: Day, mut pairs: Pairs) -> Pairs {
        let ownership = &self.storage.ownership;
        let reach = ownership.reach().unwrap_or_default();

        pairs.retain(|_, stream| holds(&reach, stream.token()));
        self.overdue.observe(day, (!pairs.is_empty()).then(|| fingerprint((&pairs, ownership.version()))));

        let is_due = self.overdue.is_due(day) == Some(true) && !injected::is("leaves-duplicates-to-primary");
        if is_due { pairs } else { Pairs::new() }
    }
}

/// The combined covers of several packs and the time of the latest one, for the pack that replaces them.
pub(crate) fn covers_of(index: &DayIndex, packs: &[PackId]) -> Result<(i64, Vec<Cover>), IndexError> {
    let (mut latest, mut all) = (0, BTreeMap::<StreamId, PushSet>::new());
    index.read(|snapshot| {
        for id in packs {
            for KnownCover { at, cover, .. } in snapshot.covers(Some(*id))? {
                latest = latest.max(at);
                all.entry(cover.stream).or_default().merge(&cover.pushes);
            }
        }
        Ok(())
    })?;
    Ok((latest, all.into_iter().map(|(stream, pushes)| Cover { stream, pushes }).collect()))
}

/// A restore also produces duplicates, and so do nodes that split a pack under different rings. They may have no covers, so
/// the chunks are compared too.
pub(super) fn duplicate_pairs(
    index: &DayIndex,
    live: &BTreeSet<PackId>,
    with_restored: bool,
) -> Result<Pairs, IndexError> {
    let mut gone = Replacements::new();
    for (id, by) in index.gone()? {
        gone.entry(id).or_default().extend(by);
    }
    let equal = index.read(|snapshot| snapshot.packs_with_equal_chunks())?;
    let restored = if with_restored && live.len() > 1 && !injected::is("ignores-restored-duplicates") {
        restored_pairs(index)?
    } else {
        Pairs::new()
    };

    let mut all = pairs(index.read(|snapshot| snapshot.covers(None))?, &gone, live);
    for (pair, stream) in equal.into_iter().chain(restored) {
        all.entry(pair).and_modify(|last| *last = stream.max(*last)).or_insert(stream);
    }
    Ok(all)
}

/// Finds restored packs whose chunks may have been merged into larger ones since the backup. Unlike the packs of late lines,
/// they have no covers. Only cold days need this, because other packs are split and then compacted with their replica set.
fn restored_pairs(index: &DayIndex) -> Result<Pairs, IndexError> {
    index.read(|snapshot| {
        let mut pairs = Pairs::new();
        for ([inner, outer], stream) in snapshot.packs_with_enclosed_chunks()? {
            let mut has_covers = false;
            snapshot.covers_of(inner, |_, _| has_covers = true)?;
            pairs.extend((!has_covers).then_some(([inner, outer], stream)));
        }
        Ok(pairs)
    })
}

/// Finds the duplicate pairs among the live packs.
fn pairs(covers: Vec<KnownCover>, gone: &Replacements, live: &BTreeSet<PackId>) -> Pairs {
    let mut by_stream: BTreeMap<StreamId, BTreeMap<PackId, PushSet>> = BTreeMap::new();
    for KnownCover { pack, cover, .. } in covers {
        for pack in successors(pack, gone, live) {
            let packs = by_stream.entry(cover.stream).or_default();
            packs.entry(pack).or_default().merge(&cover.pushes);
        }
    }
    let mut pairs = Pairs::new();
    for (stream, packs) in by_stream {
        let mut before: Vec<(PackId, PushSet)> = Vec::with_capacity(packs.len());
        for (pack, pushes) in packs {
            for (other, _) in before.iter().filter(|(_, others)| others.intersects(&pushes)) {
                pairs.insert([*other, pack], stream);
            }
            before.push((pack, pushes));
        }
    }
    pairs
}

/// The live packs that now hold the entries of a pack.
fn successors(pack: PackId, gone: &Replacements, live: &BTreeSet<PackId>) -> BTreeSet<PackId> {
    // Replacements that different nodes announce may form a cycle.
    let (mut seen, mut next) = (BTreeSet::new(), vec![pack]);
    while let Some(at) = next.pop() {
        if seen.insert(at) && !live.contains(&at) {
            next.extend(gone.get(&at).into_iter().flatten());
        }
    }
    seen.retain(|id| live.contains(id));
    seen
}

/// Groups the uploaded packs that are connected by duplicate pairs into batches. `is_ours` gets the last stream of a group.
fn batches(
    packs: &[Candidate],
    pairs: impl Iterator<Item = ([PackId; 2], StreamId)>,
    is_ours: impl Fn(StreamId) -> bool,
) -> Vec<Batch> {
    let mut groups: Vec<(BTreeSet<PackId>, StreamId)> = Vec::new();
    for (pair, mut last) in pairs {
        let mut joined = BTreeSet::from(pair);
        for (group, stream) in
            groups.extract_if(.., |(group, _)| pair.iter().any(|pack| group.contains(pack)))
        {
            joined.extend(group);
            last = last.max(stream);
        }
        groups.push((joined, last));
    }
    groups.retain(|(_, last)| is_ours(*last));

    let is_ready = |pack: &&Candidate| pack.record.state == PackState::Shipped;
    let of =
        |group: BTreeSet<PackId>| packs.iter().filter(is_ready).filter(move |pack| group.contains(&pack.id));
    groups.into_iter().flat_map(|(group, _)| runs(of(group).cloned().collect(), MERGED_BYTES_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use grapevine_storage::index::{Cover, KnownCover, PackId, PackState};
    use grapevine_storage::push_id::PushId;
    use grapevine_storage::stream::StreamId;

    use super::{Replacements, batches, pairs};
    use crate::compactor::compaction::tests::pack;

    /// Takes covers as (pack, stream, pushes) and replacements as (old, new). Packs numbered 10 and above are gone.
    fn check(covers: &[(u128, u128, &[u64])], gone: &[(u128, u128)], expected: &[([u128; 2], u128)]) {
        let known = |(pack, stream, pushes): &(u128, u128, &[u64])| KnownCover {
            pack: PackId(*pack),
            at: 0,
            tenant: "t".into(),
            cover: Cover {
                stream: StreamId(*stream),
                pushes: pushes.iter().map(|sequence| PushId { origin: 1, sequence: *sequence }).collect(),
            },
        };
        let mut successors = Replacements::new();
        gone.iter().for_each(|(id, by)| successors.entry(PackId(*id)).or_default().push(PackId(*by)));
        let live = (0..10).map(PackId).collect::<BTreeSet<_>>();
        let found = pairs(covers.iter().map(known).collect(), &successors, &live).into_iter();
        let found: Vec<_> = found.map(|(pair, stream)| (pair.map(|id| id.0), stream.0)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn packs_that_cover_the_same_push_are_paired_under_their_last_shared_stream() {
        check(&[(1, 1, &[1, 2]), (2, 1, &[3]), (3, 2, &[1, 2])], &[], &[]);
        check(&[(1, 7, &[1, 2]), (2, 7, &[2, 3]), (1, 8, &[9]), (2, 8, &[9])], &[], &[([1, 2], 8)]);
        let all_three: &[_] = &[([1, 2], 1), ([1, 3], 1), ([2, 3], 1)];
        check(&[(1, 1, &[5]), (2, 1, &[5]), (3, 1, &[4, 5])], &[], all_three);
    }

    #[test]
    fn a_replacement_pack_inherits_the_pushes_that_its_source_covered() {
        check(&[(10, 1, &[1]), (2, 1, &[1])], &[(10, 11), (11, 3)], &[([2, 3], 1)]);
        // Two packs replaced the same pack, and neither has covers of its own.
        check(&[(10, 1, &[1])], &[(10, 2), (10, 3)], &[([2, 3], 1)]);
        // A pack paired with itself, a pack without a replacement, and a cycle.
        check(&[(10, 1, &[1]), (2, 1, &[1])], &[(10, 2)], &[]);
        check(&[(10, 1, &[1]), (2, 1, &[1])], &[], &[]);
        check(&[(10, 1, &[1]), (2, 1, &[1])], &[(10, 11), (11, 10)], &[]);
    }

    #[test]
    fn connected_packs_are_left_to_the_primary_of_their_last_stream() {
        let packs: Vec<_> = (1..=4).map(|id| pack(id, "t", 1)).collect();
        let pairs = [([1, 2], 7), ([3, 4], 9), ([2, 3], 8)]
            .map(|(pair, stream)| (pair.map(PackId), StreamId(stream)));
        let compacted = |own| batches(&packs, pairs.into_iter(), |last| last.0 == own).concat().len();

        assert_eq!([7, 8, 9].map(compacted), [0, 0, 4]);
    }

    #[test]
    fn connected_duplicate_packs_are_compacted_together_once_uploaded() {
        let mut packs: Vec<_> = (1..=6).map(|id| pack(id, "t", 1)).collect();
        let ids = |packs: &[_], pairs: &[[u128; 2]]| {
            let found = batches(packs, pairs.iter().map(|pair| (pair.map(PackId), StreamId(0))), |_| true)
                .into_iter();
            found.map(|batch| batch.iter().map(|pack| pack.id.0).collect()).collect::<Vec<Vec<_>>>()
        };
        assert_eq!(ids(&packs, &[[1, 4], [2, 3], [3, 4], [5, 6]]), [vec![1, 2, 3, 4], vec![5, 6]]);
        packs[4].record.state = PackState::Spooled;
        assert_eq!(ids(&packs, &[[1, 4], [5, 6]]), [[1, 4]]);
    }
}
