//! Finds the days of which no copy may be left, from the days and token ranges in the node records. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use super::members::Members;
use super::{NodeRecord, Shortfall};

/// Which of its token ranges a node lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lack {
    lost: bool,
    current: bool,
    /// Whether `current` leaves out the ranges in which the node only stands in for others.
    without_temporary: bool,
}

type Lacking = BTreeMap<NodeId, Lack>;

/// The results of [`Members::includes_all_replicas`]. Every subquery needs one for each day, and most days have the same.
#[derive(Debug, Default)]
pub(crate) struct OverlapCache(Mutex<BTreeMap<Lacking, bool>>);

impl PartialEq for OverlapCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Members {
    /// The lowest number of copies that a line in these ranges has. A copy that waits in place of a lost or forgotten one is
    /// already counted as missing there.
    pub(crate) fn copies_within(&self, ranges: &TokenRangeSet) -> usize {
        let wanted = self.wanted_copies();

        let is_counted = self.forgotten != self.replaced
            || !self.unconfirmed.is_empty()
            || self.records.values().any(|record| !record.lost_days.is_empty());
        let waiting = self.records.values().filter(|record| !is_counted && !record.waiting.is_empty());

        let mut lacking: Vec<TokenRangeSet> =
            waiting.map(|record| record.waiting.ranges().and(ranges)).collect();

        // A former replica is one more copy, which lacks all other ranges.
        let former = self.records.values().filter(|record| !record.former_ranges.is_empty());
        let possible = wanted + former.clone().count();
        lacking.extend(former.map(|record| ranges.without(&TokenRangeSet::of_arcs(&record.former_ranges))));

        possible.saturating_sub(deepest_overlap(lacking)).min(wanted).max(1)
    }

    /// The number of copies if all nodes have room. A joining node has none before its first sync.
    fn wanted_copies(&self) -> usize {
        let is_new = |node: &NodeId| {
            self.is_in_ring(node)
                && self.records.get(node).is_none_or(|record| {
                    record.ranges.is_none()
                        && (record.is_syncing || !record.has_shared_store && record.stored_days.is_empty())
                })
        };
        let without_copies =
            self.records.keys().chain(&self.unconfirmed).filter(|node| is_new(node)).collect::<BTreeSet<_>>();

        self.replication_factor.min(self.size.saturating_sub(without_copies.len()))
    }

    /// The nodes whose copies wait for room, if there are any.
    pub(crate) fn shortfall(&self) -> Option<Shortfall> {
        let waiting = self.records.iter().filter(|(_, record)| !record.waiting.is_empty());
        let nodes: BTreeMap<String, u64> =
            waiting.map(|(node, record)| (node.to_string(), hash(record.ranges_or_all()))).collect();

        (!nodes.is_empty()).then(|| Shortfall { wanted: self.wanted_copies(), nodes })
    }

    /// The number of copies that a node has recorded. It includes waiting and forgotten nodes if they are counted as lost.
    fn recorded_copies(&self, record: &NodeRecord, lacking: &Lacking) -> Option<usize> {
        let is_counted = |(name, ranges): (&String, &u64)| {
            let node = lacking.iter().find(|(node, lack)| lack.lost && node.as_str() == name);

            node.and_then(|(node, _)| self.records.get(node))
                .is_some_and(|lost| hash(&lost.lost_ranges) == *ranges)
        };

        match &record.shortfall {
            // The number is from before the first loss.
            _ if record.has_lost_again => record.copies.min(Some(self.replication_factor)),
            Some(shortfall) if shortfall.nodes.iter().all(is_counted) => Some(shortfall.wanted),
            Some(_) => record.copies,
            None if injected::is("subtracts-nodes-twice") => record.copies,
            None => {
                let uncounted =
                    lacking.keys().filter(|node| record.absent_at_loss.contains(node.as_str())).count();
                record.copies.map(|copies| (copies + uncounted).min(self.replication_factor).max(copies))
            }
        }
    }

    /// The token ranges in which any copies wait for room.
    pub(crate) fn waiting_ranges(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&Vec::from_iter(
            self.records.values().flat_map(|record| &record.waiting.ranges).copied(),
        ))
    }

    /// The days that a node has seen gone from all nodes, and of which some node has lines again.
    pub(crate) fn returned_days<'a>(&'a self, record: &'a NodeRecord) -> impl Iterator<Item = i32> {
        self.records.values().flat_map(|other| record.gone_days.intersection(&other.stored_days)).copied()
    }

    /// Whether no token range lacks a day on all its replicas.
    pub(crate) fn is_replicated(&self, day: i32) -> bool {
        !self.includes_all_replicas(self.lacking(day))
    }

    /// Whether every line of a day is sure to have a copy on a live node.
    pub(crate) fn has_copy_of(&self, day: i32) -> bool {
        let mut lacking = self.lacking(day);
        for node in &self.unconfirmed {
            lacking.entry(node.clone()).or_default().current = true;
        }
        !self.includes_all_replicas(lacking)
    }

    /// The days that some nodes have evicted, and whose remaining copies may all be on nodes that are down.
    pub(crate) fn unreachable_evicted_days(&self) -> BTreeSet<i32> {
        let mut days: BTreeSet<i32> = BTreeSet::new();
        days.extend(self.records.values().flat_map(|record| &record.evicted_days));

        days.retain(|day| self.is_stored(*day) && self.is_replicated(*day) && !self.has_copy_of(*day));
        days
    }

    /// Whether some streams may have no copy outside these absent nodes.
    pub(crate) fn depends_on(&self, nodes: &BTreeSet<NodeId>) -> bool {
        if nodes.len() >= self.replication_factor {
            return self.may_have_had_all_copies(nodes);
        }

        // A ring with fewer nodes than replicas has fewer copies, also until a joining node has fetched its own.
        nodes.difference(&self.replaced).filter_map(|node| self.records.get(node)).any(|record| {
            let counted = nodes.iter().filter(|node| !record.stands_in_for.contains(node.as_str())).count();

            record.shortfall.is_none()
                && !injected::is("assumes-full-replication")
                && !record.stored_days.is_empty()
                && record.copies.is_some_and(|copies| counted >= copies)
        })
    }

    /// Whether some streams of the `absent` nodes may have no other copy outside the `unusable` nodes.
    pub(super) fn depends_on_any(&self, absent: &BTreeSet<NodeId>, unusable: &BTreeSet<NodeId>) -> bool {
        let both = absent | unusable;
        if !self.depends_on(unusable) {
            return self.depends_on(&both);
        }

        // The ranges that only the unusable nodes share must not count.
        let unknown = NodeRecord::default();
        let arcs = |node: &NodeId| self.records.get(node).unwrap_or(&unknown).held_ranges();
        let affected = TokenRangeSet::of_arcs(&Vec::from_iter(absent.iter().flat_map(arcs)));
        let lacking = both.iter().map(|node| TokenRangeSet::of_arcs(&arcs(node)).and(&affected));

        deepest_overlap(lacking.collect()) >= self.copies_within(&affected)
    }

    /// Whether these nodes may have had all copies of some token range.
    fn may_have_had_all_copies(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let nodes = nodes - &self.replaced;
        let was_replicated = |node: &NodeId| {
            self.records
                .get(node)
                .is_some_and(|record| record.copies >= Some(self.replication_factor) && !record.is_syncing)
        };
        let overlap_except = |absent: &BTreeSet<String>, without_temporary: bool| {
            let present = nodes.iter().filter(|node| !absent.contains(node.as_str()));
            let lack = Lack { lost: false, current: true, without_temporary };
            self.includes_all_replicas(present.map(|node| (node.clone(), lack)).collect())
        };
        let mut substitutes = nodes
            .iter()
            .filter_map(|node| self.records.get(node))
            .filter(|record| !record.temporary_ranges.is_empty());

        // A node and its substitute are not two replicas of a range. Each former ring is therefore checked separately.
        !nodes.iter().all(was_replicated)
            || overlap_except(&BTreeSet::new(), true)
            || substitutes.any(|record| overlap_except(&record.stands_in_for, false))
    }

    /// Whether every line of the forgotten nodes had another copy, and is on its new replicas now.
    pub(crate) fn has_replaced_forgotten(&self) -> bool {
        let is_done = |record: &NodeRecord| {
            record.waiting.is_empty()
                && self.forgotten.iter().all(|node| record.stands_in_for.contains(node.as_str()))
        };
        let is_settled = |(node, record): (&NodeId, &NodeRecord)| {
            self.replaced.contains(node)
                || (!record.is_syncing && !record.lacks_days() && (!self.is_in_ring(node) || is_done(record)))
        };
        if self.forgotten == self.replaced || !self.unconfirmed.is_empty() || !self.all().all(is_settled) {
            return false;
        }

        let mut copies = self.replication_factor;
        let mut lacking = Vec::new();
        for node in self.forgotten.difference(&self.replaced) {
            let Some(record) = self.records.get(node) else { return false };
            copies = copies.min(record.copies.unwrap_or(0));
            lacking.push(TokenRangeSet::of_arcs(&record.held_ranges()));
        }
        deepest_overlap(lacking) < copies
    }

    /// Whether a live member is still fetching token ranges that it has taken over.
    pub(crate) fn is_syncing(&self) -> bool {
        self.records.iter().any(|(node, record)| {
            record.is_syncing && self.is_in_ring(node) && !self.unconfirmed.contains(node)
        })
    }

    /// Whether all replicas of some token range may be among these nodes.
    fn includes_all_replicas(&self, nodes: Lacking) -> bool {
        nodes.keys().filter(|node| self.is_in_ring(node)).count() >= self.size
            || *lock(&self.overlaps.0).entry(nodes).or_insert_with_key(|nodes| self.share_a_token(nodes))
    }

    /// Whether as many of these nodes lack one token as it had copies.
    fn share_a_token(&self, nodes: &Lacking) -> bool {
        let unknown = NodeRecord::default();
        let mut copies = usize::MAX;
        let mut lacking = Vec::new();
        for (node, lack) in nodes {
            let record = self.records.get(node).or(self.departed.get(node)).unwrap_or(&unknown);
            let mut ranges: Vec<(u64, u64)> = Vec::new();
            if lack.current {
                ranges.extend(record.held_ranges());
                copies = copies.min(self.replication_factor);
            }
            if lack.lost {
                ranges.extend(&record.lost_ranges);
                copies = copies.min(self.recorded_copies(record, nodes).unwrap_or(self.replication_factor));
            }
            let excluded = if lack.without_temporary { &record.temporary_ranges[..] } else { &[] };
            lacking.push(TokenRangeSet::of_arcs(&ranges).without(&TokenRangeSet::of_arcs(excluded)));
        }
        deepest_overlap(lacking) >= copies.max(1)
    }

    fn is_in_ring(&self, node: &NodeId) -> bool {
        !self.forgotten.contains(node) && !self.departed.contains_key(node)
    }

    /// Whether any node may still have lines of a day.
    pub(crate) fn is_stored(&self, day: i32) -> bool {
        self.records.values().any(|record| record.has_shared_store || record.stored_days.contains(&day))
    }

    pub(super) fn lacking(&self, day: i32) -> Lacking {
        let lack = |(node, record): (&NodeId, &NodeRecord)| {
            let lost = record.lost_days.contains(&day);
            let current = record.evicted_days.contains(&day)
                || self.forgotten.contains(node)
                    && !self.replaced.contains(node)
                    && record.stored_days.contains(&day);
            (lost || current).then(|| (node.clone(), Lack { lost, current, ..Lack::default() }))
        };
        self.all().filter_map(lack).collect()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&NodeId, &NodeRecord)> {
        self.records.iter().chain(&self.departed)
    }
}

fn hash(ranges: &[(u64, u64)]) -> u64 {
    let tokens = TokenRangeSet::of_arcs(ranges).arcs().into_iter().flat_map(<[u64; 2]>::from);

    xxh3_64(&Vec::from_iter(tokens.flat_map(u64::to_le_bytes)))
}

/// The highest number of the sets that have one token.
fn deepest_overlap(sets: Vec<TokenRangeSet>) -> usize {
    // How the number of covering sets changes at each token.
    let mut changes: BTreeMap<u128, isize> = BTreeMap::new();
    for (first, last) in sets.iter().flat_map(TokenRangeSet::arcs) {
        *changes.entry(u128::from(first)).or_default() += 1;
        *changes.entry(u128::from(last) + 1).or_default() -= 1;
    }

    let mut covering: usize = 0;
    let depths = changes.into_values().map(|change| {
        covering = covering.saturating_add_signed(change);
        covering
    });
    depths.max().unwrap_or(0)
}

#[cfg(test)]
pub(super) mod tests {
    use grapevine_querier::gaps::Cause;
    use grapevine_storage::index::TimeRange;

    use super::{Members, NodeId, NodeRecord, TokenRangeSet};
    use crate::metadata::nodes::gaps::tests::found;

    pub(crate) fn name(n: u64) -> NodeId {
        format!("n{n}").parse().unwrap()
    }

    /// Nine nodes that store day 0. Any three neighbors share one token.
    pub(crate) fn nine() -> Members {
        let record = |n: u64| NodeRecord {
            stored_days: [0].into(),
            ranges: Some((n..n + 3).map(|token| (token % 9, token % 9)).collect()),
            ..NodeRecord::default()
        };
        Members {
            records: (0..9).map(|n| (name(n), record(n))).collect(),
            size: 9,
            replication_factor: 3,
            ..Members::default()
        }
    }

    #[test]
    fn a_day_is_reported_exactly_if_all_replicas_of_a_token_lack_it_for_any_reason() {
        for subset in (1..512_u64).step_by(2) {
            let has = |n: u64| (subset >> (n % 9)) & 1 == 1;
            let mut members = nine();
            for n in (0..9).filter(|n| has(*n)) {
                let record = members.records.get_mut(&name(n)).unwrap();
                match n % 4 {
                    0 => {
                        record.on_empty_disk();
                        // The first node of a zone to return gets all ranges.
                        record.set_ranges(&TokenRangeSet::all());
                    }
                    1 => members.forgotten.extend([name(n)]),
                    _ => record.evicted_days.extend([0]),
                }
                members.size -= usize::from(n % 2 == 1);
                if n % 4 == 3 {
                    members.departed.extend(members.records.remove_entry(&name(n)));
                }
            }
            let is_lost = (0..9).any(|n| (n..n + 3).all(has));
            assert_eq!(
                (!found(&members, Cause::LostDisks, TimeRange::ALL).is_empty(), members.has_copy_of(0)),
                (is_lost, !is_lost),
                "{subset:b}"
            );
        }
    }

    #[test]
    fn a_forgotten_node_and_its_substitute_count_as_one_replica() {
        let mut members = nine();
        members.records.values_mut().for_each(|record| record.copies = Some(3));

        // Token 2 belongs to the nodes 0, 1 and 2.
        let substitute = members.records.get_mut(&name(5)).unwrap();
        substitute.ranges = Some(vec![(2, 2), (5, 7)]);
        substitute.temporary_ranges = vec![(2, 2)];
        substitute.stands_in_for = ["n0".to_owned()].into();
        let is_lost =
            |nodes: &[u64]| members.may_have_had_all_copies(&nodes.iter().copied().map(name).collect());

        assert!(!is_lost(&[0, 1, 5]));
        assert!(is_lost(&[0, 1, 2]));
        assert!(is_lost(&[1, 2, 5]), "node 0 has returned without the newer lines");
    }

    #[test]
    fn a_former_replica_counts_in_place_of_one_that_waits_for_room() {
        let mut members = nine();
        let waiting = &mut members.records.get_mut(&name(0)).unwrap().waiting;
        waiting.days = [0].into();
        waiting.ranges = vec![(1, 2)];
        members.records.get_mut(&name(5)).unwrap().former_ranges = vec![(2, 2)];

        assert_eq!(members.copies_within(&TokenRangeSet::of_arcs(&[(2, 4)])), 3);
        assert_eq!(members.copies_within(&TokenRangeSet::of_arcs(&[(1, 3)])), 2);

        for (n, has_copy) in [(1, true), (2, true), (5, false)] {
            members.records.get_mut(&name(n)).unwrap().on_empty_disk();
            assert_eq!(members.has_copy_of(0), has_copy, "{n}");
        }
    }

    #[test]
    fn a_lost_replica_that_waited_for_room_is_subtracted_once() {
        for (lost, has_copy) in [(&[0, 1][..], true), (&[1, 2], false), (&[0, 1, 2], false)] {
            let mut members = nine();
            let waiting = &mut members.records.get_mut(&name(0)).unwrap().waiting;
            waiting.days = [0].into();
            waiting.ranges = vec![(2, 2)];
            let copies = members.copies_within(&TokenRangeSet::all());
            let shortfall = members.shortfall();

            for n in lost {
                let record = members.records.get_mut(&name(*n)).unwrap();
                record.copies = Some(copies);
                record.shortfall.clone_from(&shortfall);
                record.on_empty_disk();
            }

            assert_eq!(members.has_copy_of(0), has_copy, "{lost:?}");
        }
    }

    #[test]
    fn a_loss_is_judged_by_the_replication_factor_of_its_time() {
        for (copies, has_copy) in [([3, 3], true), ([3, 2], false)] {
            let mut members = Members { replication_factor: 2, ..nine() };
            for (record, copies) in members.records.values_mut().zip(copies) {
                record.copies = Some(copies);
                record.on_empty_disk();
            }

            assert_eq!(members.has_copy_of(0), has_copy, "{copies:?}");
        }
    }

    #[test]
    fn a_second_loss_is_judged_by_the_current_replication_factor() {
        let mut members = Members { replication_factor: 2, ..nine() };
        for record in members.records.values_mut().take(2) {
            record.copies = Some(3);
            record.on_empty_disk();
            record.stored_days = [1].into();
            record.on_empty_disk();
        }

        assert!(!members.has_copy_of(1));
    }

    #[test]
    fn forgotten_nodes_are_replaced_only_if_a_copy_was_left_and_all_members_have_theirs() {
        let is_replaced = |count: u64, change: fn(&mut NodeRecord)| {
            let mut members = Members { forgotten: (0..count).map(name).collect(), ..nine() };
            for record in members.records.values_mut() {
                record.copies = Some(3);
                record.stands_in_for = members.forgotten.iter().map(ToString::to_string).collect();
            }
            change(members.records.get_mut(&name(5)).unwrap());
            members.has_replaced_forgotten()
        };

        assert!(is_replaced(2, |_| ()));
        assert!(!is_replaced(3, |_| ()));
        assert!(!is_replaced(2, |record| record.stands_in_for.clear()));
        assert!(!is_replaced(2, |record| record.is_syncing = true));
        assert!(!is_replaced(2, |record| record.waiting.days = [0].into()));
        assert!(!is_replaced(2, NodeRecord::on_empty_disk));
    }

    #[test]
    fn a_joining_node_is_no_copy_before_its_first_sync() {
        let mut members = Members { size: 2, ..nine() };
        members.records.retain(|node, _| *node <= name(1));
        assert_eq!(members.copies_within(&TokenRangeSet::all()), 2);

        members.records.insert(name(1), NodeRecord { is_syncing: true, ..NodeRecord::default() });
        assert_eq!(members.copies_within(&TokenRangeSet::all()), 1);
    }

    #[test]
    fn a_loss_in_a_ring_of_two_stays_reported_after_it_has_grown() {
        let mut members = nine();
        let record = members.records.get_mut(&name(0)).unwrap();
        record.copies = Some(2);
        record.on_empty_disk();
        assert!(members.has_copy_of(0));
        members.forgotten.insert(name(1));
        assert!(!members.has_copy_of(0));
    }

    #[test]
    fn a_partly_evicted_day_stays_reported_after_a_move_to_a_shared_store() {
        let mut members = nine();
        for (n, record) in members.records.values_mut().enumerate() {
            (record.has_shared_store, record.stored_days) = (true, [].into());
            record.evicted_days.extend((n < 3).then_some(0));
        }
        assert!(found(&members, Cause::Evicted, TimeRange::ALL).iter().any(|gap| gap.node.is_none()));
    }

    #[test]
    fn a_node_keeps_its_former_ranges_while_it_has_an_evicted_day() {
        let mut record =
            NodeRecord { evicted_days: [0].into(), ranges: Some(vec![(1, 2)]), ..NodeRecord::default() };
        let new = TokenRangeSet::of_arcs(&[(5, 6)]);
        record.set_ranges(&new);
        assert_eq!(record.ranges, Some(vec![(1, 2), (5, 6)]));
        record.evicted_days.clear();
        record.set_ranges(&new);
        assert_eq!(record.ranges, Some(vec![(5, 6)]));
    }
}
