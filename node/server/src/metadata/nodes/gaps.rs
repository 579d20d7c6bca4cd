//! Says which lines a cluster or one of its nodes may lack. It does no I/O.

use std::collections::BTreeSet;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_querier::gaps::{Cause, Days, Gap, Scope};

use super::WaitingCopies;
use super::members::Members;

/// What one node knows. Its own state is newer than its record.
pub(crate) struct Evidence<'a> {
    pub(crate) me: &'a NodeId,
    pub(crate) members: &'a Members,
    pub(crate) has_own_store: bool,
    /// The token ranges of which it is a replica, and those for which pack sync is complete.
    pub(crate) kept: TokenRangeSet,
    pub(crate) synced: TokenRangeSet,
    pub(crate) waiting: WaitingCopies,
    /// The nodes that have dropped out of its ring.
    pub(crate) forgotten: BTreeSet<NodeId>,
    /// Whether it is joining, and lacks the record of a live member.
    pub(crate) awaits_records: bool,
}

/// The gaps that overlap a scope.
pub(crate) fn gaps(evidence: &Evidence<'_>, scope: &Scope<'_>) -> Vec<Gap> {
    let members = evidence.members;
    let mut gaps = missing_copies(evidence);
    if !injected::is("ignores-evictions") {
        gaps.extend(evictions(members));
    }

    let lost = lost_disks(members, scope);
    let awaits_copies = members.awaited_by_others().next().is_some()
        && (lost.is_some() || evidence.has_own_store && members.depends_on(&members.forgotten));
    if awaits_copies || has_only_full_replicas(evidence) {
        gaps.push(Gap::new(Cause::AbsentNodes, Days::ALL));
    } else if members.unconfirmed.iter().any(|node| node != evidence.me)
        && !injected::is("trusts-empty-replicas")
    {
        gaps.push(unreachable_copies(members, scope));
    }
    if evidence.awaits_records {
        gaps.push(Gap::new(Cause::UnknownMembers, Days::ALL));
    }
    if injected::is("ignores-awaited-nodes") {
        gaps.retain(|gap| !matches!(gap.cause, Cause::AbsentNodes | Cause::UnknownMembers));
    }

    gaps.extend([lost, unrestored_nodes(members), forgotten_nodes(evidence)].into_iter().flatten());
    gaps.into_iter().filter_map(|gap| scope.overlap(gap)).collect()
}

/// What single nodes have yet to fetch. Most of these gaps are empty.
fn missing_copies(Evidence { me, members, kept, synced, waiting, .. }: &Evidence<'_>) -> Vec<Gap> {
    let all = TokenRangeSet::all();
    let no_room = |node: &NodeId, waiting: &WaitingCopies| {
        Gap::new(Cause::NoRoom, Days::Listed(waiting.days.clone())).on(node, waiting.ranges())
    };
    let mut gaps = vec![
        Gap::new(Cause::Unsynced, Days::ALL).on(me, kept.without(synced)),
        Gap::new(Cause::NotAReplica, Days::ALL).on(me, all.without(kept)),
        no_room(me, waiting),
    ];

    for (node, record) in &members.records {
        if node != *me {
            gaps.push(no_room(node, &record.waiting));
        }
        if record.is_syncing {
            let stored = TokenRangeSet::of_arcs(record.ranges_or_all());
            gaps.push(Gap::new(Cause::NewRanges, Days::ALL).on(node, all.without(&stored)));
        }
    }
    gaps
}

/// The days that the cluster or a node has only in part. A day that all nodes have evicted is simply gone.
fn evictions(members: &Members) -> Vec<Gap> {
    let mut unacknowledged = BTreeSet::new();
    for (_, record) in members.all() {
        unacknowledged.extend(
            record.evicted_days.difference(&record.acknowledged_days).filter(|day| members.is_stored(**day)),
        );
    }

    // If all replicas have evicted a day, a node that takes their ranges over lacks it too.
    let mut partial: BTreeSet<i32> = unacknowledged.clone();
    partial.retain(|day| !members.is_replicated(*day));

    let mut gaps = Vec::new();
    for (node, record) in &members.records {
        partial.extend(members.returned_days(record));
        partial.extend(record.unfinished_evictions());

        let stored = record.evicted_days.iter().copied().filter(|day| members.is_stored(*day));
        let (open, acknowledged) = stored.partition(|day| unacknowledged.contains(day));
        gaps.push(Gap::new(Cause::Evicted, Days::Listed(open)).on(node, TokenRangeSet::all()));
        gaps.push(
            Gap::new(Cause::AcknowledgedEviction, Days::Listed(acknowledged)).on(node, TokenRangeSet::all()),
        );
    }

    gaps.push(Gap::new(Cause::Evicted, Days::Listed(partial)));
    gaps
}

/// The days of lost disks that so many nodes lack that no copy may be left.
fn lost_disks(members: &Members, scope: &Scope<'_>) -> Option<Gap> {
    let mut days = BTreeSet::new();
    days.extend(
        members.all().flat_map(|(_, record)| &record.lost_days).filter(|day| scope.days().contains(*day)),
    );
    days.retain(|day: &i32| !members.is_replicated(*day) && !injected::is("ignores-lost-disks"));

    let nodes: BTreeSet<NodeId> = days.iter().flat_map(|day| members.lacking(*day).into_keys()).collect();
    scope.overlap(Gap::new(Cause::LostDisks, Days::Listed(days)).naming(nodes))
}

/// The days of lost disks and forgotten nodes whose other replicas are down. Pack sync has completed without those.
fn unreachable_copies(members: &Members, scope: &Scope<'_>) -> Gap {
    let mut days: BTreeSet<i32> = BTreeSet::new();
    days.extend(members.all().flat_map(|(_, record)| &record.lost_days));
    if members.depends_on(&(&members.forgotten | &members.unconfirmed)) {
        let forgotten =
            members.forgotten.difference(&members.replaced).filter_map(|node| members.records.get(node));
        days.extend(forgotten.flat_map(|record| &record.stored_days));
    }

    days.retain(|day| scope.days().contains(day) && !members.has_copy_of(*day));
    Gap::new(Cause::AbsentNodes, Days::Listed(days))
}

/// Whether some streams have a replica that is down, and no other with room. A full one has missed the pushes of any day.
fn has_only_full_replicas(Evidence { me, members, .. }: &Evidence<'_>) -> bool {
    let mut down = members.unconfirmed.clone();
    down.remove(*me);

    let mut full: BTreeSet<NodeId> = BTreeSet::new();
    full.extend(members.records.iter().filter(|(_, record)| record.is_full).map(|(node, _)| node.clone()));
    full.retain(|node| !down.contains(node) && !members.forgotten.contains(node));

    !down.is_empty() && !full.is_empty() && members.depends_on_any(&down, &full)
}

fn unrestored_nodes(members: &Members) -> Option<Gap> {
    let nodes = members.unrestored();
    if nodes.is_empty() {
        return None;
    }

    let restored = members.records.values().filter(|record| !record.awaited_restores.is_empty());
    Some(
        Gap::new(Cause::UnrestoredNodes, up_to_last(restored.map(|record| record.restored_until)))
            .naming(nodes),
    )
}

fn forgotten_nodes(Evidence { members, forgotten, has_own_store, .. }: &Evidence<'_>) -> Option<Gap> {
    let last_stored = |node: &NodeId| members.records.get(node)?.stored_days.last().copied();

    // During a move to a shared store, nodes still have packs on their own disks.
    let mut nodes = forgotten.clone();
    nodes.retain(|node| *has_own_store || last_stored(node).is_some());
    let is_counted = injected::is("counts-forgotten-nodes") && nodes.len() >= members.replication_factor;
    if nodes.is_empty() || !(members.depends_on(&nodes) || is_counted) {
        return None;
    }

    // No record lists the days of unflushed lines, so every day counts until the node dropped out.
    let last_day = |node: &NodeId| {
        let noted =
            members.records.values().filter_map(|record| record.forgotten_on.get(node.as_str())).max()?;
        last_stored(node).max(Some(*noted))
    };
    Some(Gap::new(Cause::ForgottenNodes, up_to_last(nodes.iter().map(last_day))).naming(&nodes))
}

/// All days up to the last of these. An unknown day, as in the record of an older release, leaves the end open.
fn up_to_last(mut days: impl Iterator<Item = Option<i32>>) -> Days {
    Days::Span(None, days.try_fold(i32::MIN, |last, day| Some(last.max(day?))))
}

#[cfg(test)]
pub(crate) mod tests {
    use grapevine_storage::index::{Day, TimeRange};

    use super::{Cause, Evidence, Gap, Members, Scope, TokenRangeSet, WaitingCopies, gaps};
    use crate::metadata::nodes::copies::tests::{name, nine};

    /// The gaps with a cause, as a node sees them that has all its copies.
    pub(crate) fn found(members: &Members, cause: Cause, time: TimeRange) -> Vec<Gap> {
        let evidence = Evidence {
            me: &name(8),
            members,
            has_own_store: true,
            kept: TokenRangeSet::all(),
            synced: TokenRangeSet::all(),
            waiting: WaitingCopies::default(),
            forgotten: members.forgotten.clone(),
            awaits_records: false,
        };

        gaps(&evidence, &Scope::of(time)).into_iter().filter(|gap| gap.cause == cause).collect()
    }

    /// Those of the first six days on which a node warns.
    fn warned(members: &Members, cause: Cause, reader: u64) -> Vec<i32> {
        let warns = |day: &i32| {
            let (first, last) = Day(*day).timestamps().into_inner();
            found(members, cause, TimeRange { first, last })
                .iter()
                .any(|gap| gap.is_reported_by(&name(reader)))
        };

        (0..6).filter(warns).collect()
    }

    #[test]
    fn a_restore_without_a_node_affects_no_later_day() {
        let mut members = nine();
        for (n, restored_until, days) in [(0, Some(1), 2), (1, Some(3), 4), (2, None, 6)] {
            let record = members.records.get_mut(&name(n)).unwrap();
            record.awaited_restores = [("n5".to_owned(), 0)].into();
            record.restored_until = restored_until;

            assert_eq!(warned(&members, Cause::UnrestoredNodes, 8), Vec::from_iter(0..days));
        }
    }

    #[test]
    fn forgotten_nodes_affect_the_days_until_the_last_one_dropped_out() {
        let mut members = Members { forgotten: (0..3).map(name).collect(), size: 6, ..nine() };
        for (node, day, days) in [("n0", 1, 6), ("n1", 2, 6), ("n2", 1, 3)] {
            members.records.get_mut(&name(8)).unwrap().forgotten_on.insert(node.to_owned(), day);
            assert_eq!(warned(&members, Cause::ForgottenNodes, 8), Vec::from_iter(0..days));
        }

        members.records.get_mut(&name(0)).unwrap().stored_days.insert(4);
        assert_eq!(warned(&members, Cause::ForgottenNodes, 8).len(), 5, "the clock was behind");
    }

    #[test]
    fn a_new_replica_is_no_copy_while_all_others_are_down() {
        let mut emptied = nine();
        emptied.records.get_mut(&name(0)).unwrap().on_empty_disk();

        for mut members in [emptied, Members { forgotten: [name(0)].into(), size: 8, ..nine() }] {
            for (down, days) in [(1, 0), (5, 0), (2, 1)] {
                members.unconfirmed.insert(name(down));
                assert_eq!(warned(&members, Cause::AbsentNodes, 8), Vec::from_iter(0..days));
            }
        }
    }

    #[test]
    fn a_full_replica_is_no_copy_while_all_others_are_down() {
        let mut members = nine();
        members.records.values_mut().for_each(|record| record.copies = Some(3));
        members.records.get_mut(&name(0)).unwrap().is_full = true;

        for (down, days) in [(1, 0), (5, 0), (2, 6)] {
            members.unconfirmed.insert(name(down));
            assert_eq!(warned(&members, Cause::AbsentNodes, 0).len(), days);
        }
    }

    #[test]
    fn a_full_node_is_no_copy_before_it_has_published_its_record() {
        let mut members = Members { unconfirmed: [name(8)].into(), ..nine() };
        members.records.values_mut().for_each(|record| record.copies = Some(3));
        members.records.get_mut(&name(8)).unwrap().is_full = true;

        for (down, days) in [(7, 0), (6, 6)] {
            members.unconfirmed.insert(name(down));
            assert_eq!(warned(&members, Cause::AbsentNodes, 8).len(), days);
        }
    }

    #[test]
    fn full_replicas_cause_a_gap_only_if_a_replica_of_the_same_streams_is_down() {
        // Token 2 belongs to the nodes 0, 1 and 2, and token 3 to the nodes 1, 2 and 3.
        for (down, days) in [(5, 0), (4, 0), (3, 6), (2, 6)] {
            let mut members = Members { unconfirmed: [name(down)].into(), ..nine() };
            for (n, record) in members.records.values_mut().enumerate() {
                record.copies = Some(3);
                record.is_full = n < 3;
            }

            assert_eq!(warned(&members, Cause::AbsentNodes, 0).len(), days, "{down}");
        }
    }

    #[test]
    fn only_the_node_that_has_evicted_a_day_warns_while_a_replica_has_it() {
        let mut members = nine();
        for (n, others_warn) in [(0, false), (1, false), (2, true)] {
            members.records.get_mut(&name(n)).unwrap().evicted_days = [0, 1].into();

            assert_eq!(warned(&members, Cause::Evicted, n), [0], "no node has day 1");
            assert_eq!(warned(&members, Cause::Evicted, 8) == [0], others_warn);
        }

        members
            .records
            .values_mut()
            .for_each(|record| record.acknowledged_days = record.evicted_days.clone());
        assert_eq!(found(&members, Cause::Evicted, TimeRange::ALL), []);
        assert_eq!(found(&members, Cause::AcknowledgedEviction, TimeRange::ALL).len(), 3);
        assert!(warned(&members, Cause::AcknowledgedEviction, 0).is_empty());
    }
}
