//! Shard assignment: gives each token range of a query to its first available replica. It does no I/O.
//!
//! Only nodes that serve reads are on this ring, because a joining node does not have its data yet. When a
//! node fails, its shard moves to the next replicas, and the query does not use that node again. If no
//! replica is left, the range goes to the next node on the ring, which also received the new pushes, and the
//! result has a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::ring::{NodeId, Ring, TokenRange};
use grapevine_storage::index::Day;

use crate::gaps::{Cause, Gap};

/// The nodes at the start of a query, and the failures among them since.
#[derive(Clone, Debug)]
pub struct ShardAssigner {
    me: NodeId,
    ring: Arc<Ring>,
    replicas: usize,
    /// The nodes that can be queried.
    live: BTreeSet<NodeId>,
    /// Unreachable nodes that accept writes, whether or not they serve reads. They may hold data that no other node
    /// has.
    silent: BTreeSet<NodeId>,
    /// The nodes that failed during the query, with the reason.
    failed: BTreeMap<NodeId, String>,
    /// The gaps in the time range of the query. A node gets a range that it lacks only if no replica is better.
    pub(crate) gaps: Vec<Gap>,
    /// The running nodes that get only the ranges without a better replica.
    lagging: BTreeMap<NodeId, Lag>,
}

/// Why a node is avoided, the milder reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lag {
    /// It has rejected a subquery of an earlier query.
    Recent,
    /// It has rejected one of this query.
    Current,
}

/// The assignment of shards to nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardAssignment {
    /// The nodes and their shards, which do not overlap.
    pub readers: Vec<(NodeId, TokenRangeSet)>,
    /// The token ranges for which no node is available.
    pub orphaned: TokenRangeSet,
}

/// Whether a node serves queries for its token ranges. A leaving node does not, because it may already have
/// handed off some of its data.
pub fn serves_reads(peer: &Peer) -> bool {
    peer.profile.state == State::Active
}

impl ShardAssigner {
    /// Creates an assigner from the membership view of the local node, `me`.
    pub fn new(me: NodeId, view: &View, replicas: usize) -> Self {
        let live = view.peers().values().filter(|peer| peer.live).map(|peer| peer.id.clone());
        let live: BTreeSet<NodeId> = live.chain([me.clone()]).collect();
        let takes_writes = view.ring().members().iter().map(|member| member.id.clone());
        let silent = takes_writes.filter(|id| !live.contains(id)).collect();
        ShardAssigner { silent, ..Self::of(me, view.ring_where(serves_reads), replicas, live) }
    }

    fn of(me: NodeId, ring: Ring, replicas: usize, live: BTreeSet<NodeId>) -> Self {
        let silent = ring.members().iter().map(|member| member.id.clone()).filter(|id| !live.contains(id));
        let silent = silent.collect();
        ShardAssigner {
            me,
            ring: Arc::new(ring),
            replicas,
            live,
            silent,
            failed: BTreeMap::new(),
            gaps: Vec::new(),
            lagging: BTreeMap::new(),
        }
    }

    /// The ring of the nodes that serve reads.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The replication factor.
    pub fn replicas(&self) -> usize {
        self.replicas
    }

    /// Whether a node can be queried.
    pub fn is_live(&self, node: &NodeId) -> bool {
        self.live.contains(node)
    }

    fn gaps_of(&self, node: &NodeId, cause: Cause) -> impl Iterator<Item = &Gap> {
        self.gaps.iter().filter(move |gap| gap.cause == cause && gap.is_on(node))
    }

    fn lacks(&self, node: &NodeId, cause: Cause, range: TokenRange) -> bool {
        self.gaps_of(node, cause).any(|gap| !gap.ranges.and(&TokenRangeSet::of([range])).is_empty())
    }

    /// Whether a node has no room for a range, and the last day that it has evicted. The best replica has the lowest value.
    fn deficit(&self, node: &NodeId, range: TokenRange) -> (bool, Option<Day>) {
        let evicted =
            self.gaps_of(node, Cause::Evicted).chain(self.gaps_of(node, Cause::AcknowledgedEviction));

        (self.lacks(node, Cause::NoRoom, range), evicted.filter_map(|gap| gap.days.bounds()[1]).max())
    }

    /// Reassigns the shard of a node that has rejected it. A range whose replicas have all done so goes to the best of them.
    pub(crate) fn handle_lag(&mut self, node: &NodeId, share: &TokenRangeSet) -> ShardAssignment {
        if !self.failed.contains_key(node) {
            self.lagging.insert(node.clone(), Lag::Current);
        }
        self.assign(share)
    }

    /// Whether a node has rejected a subquery, so that it must respond to the next one with what it has.
    pub(crate) fn is_last_resort(&self, node: &NodeId) -> bool {
        self.lagging.get(node) == Some(&Lag::Current)
    }

    /// The part of its shard of which a node may lack lines that other nodes have, for example because it is no replica.
    pub(crate) fn lacking_ranges(&self, node: &NodeId, share: &TokenRangeSet) -> Option<TokenRangeSet> {
        if self.is_last_resort(node) {
            return Some(share.clone());
        }

        let ranges = self
            .ring
            .owned_ranges(self.replicas)
            .filter(|(_, owners)| !owners.contains(node))
            .map(|(range, _)| range);
        let foreign = TokenRangeSet::of(ranges);
        let waiting = self.gaps_of(node, Cause::NoRoom).flat_map(|gap| gap.ranges.arcs());

        let lacking = TokenRangeSet::of_arcs(&Vec::from_iter(waiting.chain(foreign.arcs())));
        Some(lacking.and(share)).filter(|ranges| !ranges.is_empty())
    }

    /// Gives each running node those of the ranges that other nodes have read only in part.
    pub(crate) fn assign_to_others(
        &self,
        partial: &[(NodeId, TokenRangeSet)],
    ) -> Vec<(NodeId, TokenRangeSet)> {
        let running: BTreeSet<&NodeId> = self.live.iter().chain(self.lagging.keys()).collect();
        let with_share = |node: &NodeId| {
            let of_others = partial.iter().filter(|(reader, _)| reader != node);
            let arcs: Vec<(u64, u64)> = of_others.flat_map(|(_, share)| share.arcs()).collect();

            (!arcs.is_empty()).then(|| (node.clone(), TokenRangeSet::of_arcs(&arcs)))
        };

        running.into_iter().filter_map(with_share).collect()
    }

    /// Assigns the ranges of a shard to nodes.
    pub fn assign(&self, share: &TokenRangeSet) -> ShardAssignment {
        if self.ring.is_empty() {
            return self.alone(share);
        }
        let mut of_reader: BTreeMap<&NodeId, Vec<TokenRange>> = BTreeMap::new();
        let mut orphaned = Vec::new();
        for (range, owners) in self.ring.owned_ranges(self.replicas) {
            // Shards consist of whole ranges of this ring.
            if !share.holds_token(range.last.0) {
                continue;
            }
            let owner = owners
                .iter()
                .filter(|member| self.is_live(&member.id) || self.lagging.contains_key(&member.id))
                .min_by_key(|member| {
                    (
                        self.deficit(&member.id, range),
                        self.lagging.get(&member.id),
                        self.lacks(&member.id, Cause::NewRanges, range),
                    )
                });
            let stand_in = || {
                let mut order = self.ring.preference(range.last, self.replicas);
                order.find(|member| self.is_live(&member.id))
            };
            if injected::is("reads-twice")
                && let Some(second) = owners.iter().nth(1)
            {
                of_reader.entry(&second.id).or_default().push(range);
            }
            match owner.or_else(stand_in) {
                Some(reader) => of_reader.entry(&reader.id).or_default().push(range),
                None => orphaned.push(range),
            }
        }
        let readers = of_reader.into_iter().map(|(node, ranges)| (node.clone(), TokenRangeSet::of(ranges)));
        ShardAssignment { readers: readers.collect(), orphaned: TokenRangeSet::of(orphaned) }
    }

    /// While no node serves reads yet, a node reads its own data.
    fn alone(&self, share: &TokenRangeSet) -> ShardAssignment {
        match self.is_live(&self.me) {
            true => ShardAssignment {
                readers: vec![(self.me.clone(), share.clone())],
                orphaned: TokenRangeSet::of([]),
            },
            false => ShardAssignment { readers: Vec::new(), orphaned: share.clone() },
        }
    }

    /// Marks a node as failed and reassigns its shard.
    pub fn handle_failure(
        &mut self,
        node: &NodeId,
        share: &TokenRangeSet,
        why: impl Into<String>,
    ) -> ShardAssignment {
        self.live.remove(node);
        self.lagging.remove(node);
        self.failed.entry(node.clone()).or_insert_with(|| why.into());
        self.assign(share)
    }

    /// Reassigns the shard of a busy node. Returns `None` if other live replicas do not cover the whole shard. The
    /// busy node has already reported the data that only it holds, so the result stays complete.
    pub(crate) fn pass_over(&mut self, node: &NodeId, share: &TokenRangeSet) -> Option<ShardAssignment> {
        let others = |id: &NodeId, range: TokenRange| {
            id != node && self.is_live(id) && self.deficit(id, range) <= self.deficit(node, range)
        };
        let ranges = self.ring.owned_ranges(self.replicas);
        let mut wanted = ranges.filter(|(range, _)| share.holds_token(range.last.0));
        if self.ring.is_empty()
            || !wanted.all(|(range, owners)| owners.iter().any(|member| others(&member.id, range)))
        {
            return None;
        }
        if self.live.remove(node) {
            self.lagging.insert(node.clone(), Lag::Recent);
        }
        Some(self.assign(share))
    }

    /// Whether each token range has a running replica, even if `unheard` nodes outside the ring were among its replicas.
    pub fn has_replica_of_each_range(&self, unheard: usize) -> bool {
        let is_running = |node: &NodeId| self.is_live(node) || self.lagging.contains_key(node);
        let is_read = self
            .ring
            .owned_ranges(self.replicas)
            .all(|(_, owners)| owners.iter().any(|member| is_running(&member.id)));

        is_read
            && !self.ring.is_empty()
            && (unheard == 0 || unheard + self.unreachable().count() < self.replicas)
    }

    /// The nodes that own token ranges and cannot be queried, with the reason if it is known.
    pub fn unreachable(&self) -> impl Iterator<Item = (&NodeId, Option<&str>)> {
        let dead = self.silent.iter().filter(|id| !self.failed.contains_key(*id));
        let failed = self.failed.iter().map(|(id, why)| (id, Some(why.as_str())));
        dead.map(|id| (id, None)).chain(failed)
    }
}

#[cfg(test)]
mod tests {
    use crate::gaps::{Cause, Days, Gap};
    use std::collections::BTreeSet;

    use grapevine_gossip::membership::{Peer, Profile, State, View};
    use grapevine_gossip::ring::placement::{Joiner, place_all};
    use grapevine_gossip::ring::{Member, NodeId, Ring, Token, Weight, Zone};
    use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, proptest};

    use super::{ShardAssigner, ShardAssignment, TokenRangeSet};

    fn id(n: usize) -> NodeId {
        format!("n{n}").parse().unwrap()
    }

    fn member(n: usize, tokens: &[u64]) -> Member {
        let tokens = tokens.iter().map(|token| Token(*token)).collect();
        Member { id: id(n), zone: Zone::default(), weight: Weight::default(), tokens }
    }

    fn spread(members: &[Vec<u64>], replicas: usize, live: &[usize]) -> ShardAssigner {
        let ring = Ring::new(members.iter().enumerate().map(|(n, tokens)| member(n, tokens)));
        ShardAssigner::of(id(0), ring, replicas, live.iter().map(|n| id(*n)).collect())
    }

    fn read_by(assigned: &ShardAssignment, token: u64) -> Vec<NodeId> {
        let holding = assigned.readers.iter().filter(|(_, share)| share.holds_token(token));
        holding.map(|(node, _)| node.clone()).collect()
    }

    const QUARTER: u64 = 1 << 62;

    #[test]
    fn a_range_whose_replicas_all_lag_goes_to_one_that_had_it_before() {
        let members = [vec![QUARTER], vec![2 * QUARTER], vec![3 * QUARTER]];
        let mut spread = spread(&members, 3, &[0, 1, 2]);
        let all = TokenRangeSet::all();
        spread.gaps = vec![Gap::new(Cause::NewRanges, Days::ALL).on(&id(0), all.clone())];
        spread.pass_over(&id(1), &all).unwrap();

        for (lagging, next, is_last_resort) in [(2, 0, false), (0, 1, false), (1, 1, true)] {
            assert_eq!(read_by(&spread.handle_lag(&id(lagging), &all), QUARTER), [id(next)]);
            assert_eq!(spread.is_last_resort(&id(next)), is_last_resort);
        }
    }

    #[test]
    fn a_range_is_assigned_to_its_first_live_replica_and_fails_over_to_the_next() {
        let members = [vec![QUARTER], vec![2 * QUARTER], vec![3 * QUARTER]];
        let mut spread = spread(&members, 2, &[0, 1, 2]);
        let all = spread.assign(&TokenRangeSet::all());
        assert_eq!(all.readers.len(), 3);
        assert_eq!(read_by(&all, QUARTER + 1), [id(1)]);
        let share = all.readers.iter().find(|(node, _)| *node == id(1)).unwrap().1.clone();
        let next = spread.handle_failure(&id(1), &share, "gone");
        assert_eq!(next.readers, [(id(2), share.clone())]);
        let unreachable: Vec<_> = spread.unreachable().collect();
        assert_eq!(unreachable, [(&id(1), Some("gone"))]);
        // Both replicas are down. The next node on the ring may have the newer writes.
        let last = spread.handle_failure(&id(2), &share, "gone too");
        assert_eq!(last.readers, [(id(0), share.clone())]);
        assert_eq!(spread.handle_failure(&id(0), &share, "all").orphaned, share);
        assert_eq!(spread.unreachable().count(), 3);
    }

    #[test]
    fn three_nodes_with_three_replicas_read_a_third_each() {
        let joiner = |n| Joiner { id: id(n), zone: Zone::default(), weight: Weight::default() };
        let members = place_all(&Ring::new([]), &[joiner(0), joiner(1), joiner(2)], 3);
        let spread = ShardAssigner::of(id(0), Ring::new(members), 3, (0..3).map(id).collect());
        for (node, share) in spread.assign(&TokenRangeSet::all()).readers {
            assert!((share.fraction() - 1.0 / 3.0).abs() < 0.03, "{node}: {}", share.fraction());
        }
    }

    #[test]
    fn a_busy_node_is_skipped_if_another_replica_is_alive_and_is_not_reported_missing() {
        let mut spread = spread(&[vec![QUARTER], vec![2 * QUARTER], vec![3 * QUARTER]], 2, &[0, 1, 2]);
        let share =
            |of: &ShardAssignment, n| of.readers.iter().find(|(node, _)| *node == id(n)).unwrap().1.clone();
        let all = spread.assign(&TokenRangeSet::all());
        let next = spread.pass_over(&id(0), &share(&all, 0)).unwrap();
        assert_eq!(next.readers, [(id(1), share(&all, 0))]);
        assert_eq!(spread.unreachable().count(), 0);
        // Part of this shard is stored only on those two nodes.
        assert_eq!(spread.pass_over(&id(1), &TokenRangeSet::all()), None);
        assert!(spread.is_live(&id(1)));
    }

    fn peer(n: usize, state: State, token: u64, live: bool) -> Peer {
        let profile = Profile { state, tokens: vec![Token(token)], ..Profile::default() };
        Peer { id: id(n), incarnation: 1, address: ([127, 0, 0, 1], 1).into(), profile, live }
    }

    #[test]
    fn joining_and_leaving_nodes_are_not_queried_and_dead_ones_are_reported() {
        let view = View::new([
            peer(0, State::Active, QUARTER, false),
            peer(1, State::Joining, 2 * QUARTER, true),
            peer(2, State::Leaving, 3 * QUARTER, true),
            peer(3, State::Active, 1, false),
            peer(4, State::Joining, 2, false),
        ]);
        let spread = ShardAssigner::new(id(0), &view, 1);
        let all = spread.assign(&TokenRangeSet::all());
        // The local node is live regardless of gossip. The dead node's ranges go to the next node.
        assert_eq!(read_by(&all, 0), [id(0)]);
        assert_eq!(read_by(&all, 2 * QUARTER), [id(0)]);
        // A joining node has accepted writes.
        assert_eq!(spread.unreachable().collect::<Vec<_>>(), [(&id(3), None), (&id(4), None)]);
    }

    #[test]
    fn a_node_reads_locally_while_no_node_serves_reads() {
        let spread = ShardAssigner::new(id(0), &View::default(), 3);
        assert_eq!(spread.assign(&TokenRangeSet::all()).readers, [(id(0), TokenRangeSet::all())]);
    }

    fn tokens() -> impl Strategy<Value = Vec<Vec<u64>>> {
        prop::collection::vec(prop::collection::vec(any::<u64>(), 1..6), 1..6)
    }

    proptest! {
        #[test]
        fn every_token_is_read_by_one_node_or_named_as_missing(
            members in tokens(), replicas in 1usize..4, dead in prop::collection::btree_set(0usize..6, 0..4),
            failing in prop::collection::vec(0usize..6, 0..6), probes in prop::collection::vec(any::<u64>(), 1..20),
        ) {
            let live: Vec<usize> = (0..members.len()).filter(|n| !dead.contains(n)).collect();
            let mut spread = spread(&members, replicas, &live);
            let mut assigned = spread.assign(&TokenRangeSet::all());
            let mut orphaned = vec![assigned.orphaned.clone()];
            let mut failed = BTreeSet::new();
            for n in failing.iter().map(|n| id(*n)) {
                let Some(at) = assigned.readers.iter().position(|(node, _)| *node == n) else { continue };
                failed.insert(n.clone());
                // Reassign each shard of the failed node in turn.
                let mut at = Some(at);
                while let Some(found) = at {
                    let (node, share) = assigned.readers.remove(found);
                    let next = spread.handle_failure(&node, &share, "");
                    assigned.readers.extend(next.readers);
                    orphaned.push(next.orphaned);
                    at = assigned.readers.iter().position(|(node, _)| *node == n);
                }
            }
            for token in probes.into_iter().chain(members.iter().flatten().copied()) {
                let missing = orphaned.iter().filter(|share| share.holds_token(token)).count();
                prop_assert_eq!(read_by(&assigned, token).len() + missing, 1, "{:x}", token);
                let owners: Vec<NodeId> =
                    spread.ring().owners(Token(token), replicas).iter().map(|m| m.id.clone()).collect();
                let best = owners.iter().find(|owner| spread.is_live(owner));
                if let (Some(best), [reader]) = (best, &read_by(&assigned, token)[..]) {
                    prop_assert_eq!(best, reader);
                }
            }
            for (node, share) in &assigned.readers {
                prop_assert!(!failed.contains(node) && !share.is_empty());
            }
        }
    }
}
