//! Stream placement as one node sees it: the replicas according to the ring, and fallback replicas for those
//! that are down.
//!
//! A placement is a pure function of a membership view. Nodes with different views may place a stream
//! differently for a few seconds; anti-entropy then moves the entries to their replicas.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{Peer, State, View};
use grapevine_gossip::ring::{Member, NodeId, Ring, RingHash, Token};
use grapevine_querier::shard_assignment::serves_reads;
use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of fallback candidates for a stream, so that a write does not try every node of a large
/// cluster.
const SPARES_MAX: usize = 5;

/// The assignment of streams to nodes.
#[derive(Clone, Debug)]
pub struct Placement {
    me: NodeId,
    replication_factor: usize,
    view: Arc<View>,
    /// The nodes, dead or alive, that are not leaving. A leaving node has no token ranges.
    ring: Ring,
    /// Those that serve reads. Until a joining node does, the previous replicas keep its streams.
    reading: Ring,
    kept: OnceLock<TokenRangeSet>,
    unserved: OnceLock<TokenRangeSet>,
}

impl Placement {
    /// The placement for this view, as seen by the node `me`.
    pub fn new(me: NodeId, replication_factor: usize, view: Arc<View>) -> Self {
        let ring = view.ring_where(|peer| peer.profile.state <= State::Active);
        let reading = view.ring_where(serves_reads);
        Placement {
            me,
            replication_factor,
            view,
            ring,
            reading,
            kept: OnceLock::new(),
            unserved: OnceLock::new(),
        }
    }

    /// The underlying membership view.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The local node.
    pub fn me(&self) -> &NodeId {
        &self.me
    }

    /// The number of replicas of a stream, if the cluster has enough nodes.
    pub fn replication_factor(&self) -> usize {
        self.replication_factor
    }

    /// The ring that determines the replicas. It excludes leaving nodes.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The stream's replicas in order, dead or alive.
    pub fn owners(&self, stream: StreamId) -> impl Iterator<Item = &NodeId> {
        self.ring.owners(token(stream), self.replication_factor).iter().map(|member| &member.id)
    }

    /// Whether a node is a replica of the stream.
    pub(crate) fn owns(&self, member: &NodeId, stream: StreamId) -> bool {
        self.ring.owners(token(stream), self.replication_factor).contains(member)
    }

    /// Identifies the stream's replicas, whatever their order.
    pub(crate) fn replica_set(&self, stream: StreamId) -> u64 {
        self.owners(stream).fold(0, |set, owner| set ^ xxh3_64(owner.as_str().as_bytes()))
    }

    /// Whether these streams belong to more than one replica set.
    pub(crate) fn is_mixed(&self, streams: &[StreamId]) -> bool {
        let mut sets = streams.iter().map(|stream| self.replica_set(*stream));
        sets.next().is_some_and(|first| sets.any(|set| set != first))
    }

    /// Whether the ring has more nodes than a stream has replicas.
    pub(crate) fn has_several_replica_sets(&self) -> bool {
        self.ring.members().len() > self.replication_factor
    }

    /// A hash that is equal on nodes that agree on the placement.
    pub fn hash(&self) -> RingHash {
        RingHash(self.ring.hash().0 ^ self.reading.hash().0.rotate_left(1))
    }

    /// Identifies the placement across restarts and changes of settings.
    pub(crate) fn identity(&self) -> (u64, usize, &str) {
        (self.hash().0, self.replication_factor, self.me.as_str())
    }

    /// The nodes whose index and heads must have the stream: its replicas, and its replicas on the ring of
    /// nodes that serve reads.
    pub(crate) fn required_nodes(&self, stream: StreamId) -> impl Iterator<Item = &NodeId> {
        let readers = self.reading.owners(token(stream), self.replication_factor);
        self.owners(stream).chain(readers.iter().map(|member| &member.id))
    }

    /// Whether a node must have the stream.
    pub fn keeps(&self, member: &NodeId, stream: StreamId) -> bool {
        self.owns(member, stream)
            || self.reading.owners(token(stream), self.replication_factor).contains(member)
    }

    /// The token ranges of the streams that this node keeps.
    pub fn kept(&self) -> &TokenRangeSet {
        self.kept.get_or_init(|| self.kept_by(&self.me))
    }

    /// The token ranges of the streams that a node keeps.
    pub(crate) fn kept_by(&self, node: &NodeId) -> TokenRangeSet {
        let of = |ring: &Ring| ring.ranges_of(node, self.replication_factor);
        TokenRangeSet::of(of(&self.ring).into_iter().chain(of(&self.reading)))
    }

    /// The token ranges whose replicas are all down.
    pub(crate) fn unserved(&self) -> &TokenRangeSet {
        self.unserved.get_or_init(|| {
            let ranges = self.reading.owned_ranges(self.replication_factor);
            let unserved = ranges.filter(|(_, owners)| !owners.iter().any(|owner| self.is_live(&owner.id)));

            TokenRangeSet::of(unserved.map(|(range, _)| range))
        })
    }

    /// The nodes that may store the stream, in order: its replicas, then fallback replicas. It lists only
    /// nodes that this node considers alive, with enough spares in case some are not.
    pub fn candidates(&self, stream: StreamId) -> Vec<&NodeId> {
        let all = self.ring.preference(token(stream), self.replication_factor);
        let live = all.map(|member: &Member| &member.id).filter(|id| self.is_live(id));
        live.take(self.replication_factor + SPARES_MAX).collect()
    }

    /// The nodes that should store the stream now: its replicas, and a fallback replica for each that is
    /// down.
    pub fn holders(&self, stream: StreamId) -> Vec<&NodeId> {
        let owners = self.ring.owners(token(stream), self.replication_factor);
        if owners.iter().all(|owner| self.is_live(&owner.id)) {
            return owners.iter().map(|owner| &owner.id).collect();
        }
        let mut candidates = self.candidates(stream);
        candidates.truncate(self.replication_factor);
        candidates
    }

    /// The node that flushes the stream: its first live, active replica. A node that is joining or has just
    /// returned may hold entries that others have flushed meanwhile.
    pub fn primary(&self, stream: StreamId) -> Option<&NodeId> {
        let owners = self.ring.owners(token(stream), self.replication_factor);
        let live = || owners.iter().map(|owner| &owner.id).filter(|id| self.is_live(id));
        let active = live().find(|id| self.is_active(id));
        active.or_else(|| live().next()).or_else(|| self.candidates(stream).first().copied())
    }

    /// Whether this node flushes the stream.
    pub(crate) fn is_primary(&self, stream: StreamId) -> bool {
        self.primary(stream) == Some(&self.me)
    }

    /// Whether this node considers a node alive. That is always true of itself.
    pub fn is_live(&self, member: &NodeId) -> bool {
        *member == self.me || self.view.peer(member).is_some_and(|peer| peer.live)
    }

    /// Whether a node has completed pack sync and is not leaving.
    pub fn is_active(&self, member: &NodeId) -> bool {
        self.view.peer(member).is_some_and(|peer| peer.profile.state == State::Active)
    }

    /// The node at an address. Gossip may also remember a node that had the address before.
    pub(crate) fn peer_at(&self, address: SocketAddr) -> Option<&Peer> {
        let mut peers = self.view.peers().values().filter(|peer| peer.address == address);
        if injected::is("trusts-addresses") {
            return peers.next();
        }
        peers.max_by_key(|peer| (peer.live, peer.profile.state != State::Left))
    }

    /// All other live nodes.
    pub(crate) fn live_peers(&self) -> impl Iterator<Item = &Peer> {
        self.others().filter(|peer| peer.live)
    }

    /// The live nodes, and those whose tokens were never seen. A node that was partitioned while it joined
    /// accepts pushes, although it is in no ring here.
    pub(crate) fn live_or_unplaced_peers(&self) -> impl Iterator<Item = &Peer> {
        self.others().filter(|peer| peer.live || peer.profile.tokens.is_empty())
    }

    /// Whether other nodes exist and none of them is reachable.
    pub fn is_cut_off(&self) -> bool {
        self.others().next().is_some() && self.live_peers().next().is_none()
    }

    /// Whether a node that has not left is unreachable.
    pub(crate) fn is_any_away(&self) -> bool {
        self.others().any(|peer| !peer.live)
    }

    /// Whether another node is handing off its data.
    pub(crate) fn is_any_leaving(&self) -> bool {
        self.others().any(|peer| peer.live && peer.profile.state > State::Active)
    }

    fn others(&self) -> impl Iterator<Item = &Peer> {
        self.view.peers().values().filter(|peer| peer.id != self.me && peer.profile.state != State::Left)
    }
}

/// The token of a stream.
pub fn token(stream: StreamId) -> Token {
    Token(stream.token())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_gossip::membership::{Peer, Profile, State, View};
    use grapevine_gossip::ring::Token;
    use grapevine_storage::stream::StreamId;

    use super::Placement;

    /// Nodes `a`, `b`, … with one token each, at 100, 200, …
    fn placement(members: &[(&str, State, bool)], rf: usize) -> Placement {
        let peer = |(n, (name, state, live)): (usize, &(&str, State, bool))| Peer {
            id: name.parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], 1).into(),
            profile: Profile {
                state: *state,
                tokens: vec![Token((n as u64 + 1) * 100)],
                ..Profile::default()
            },
            live: *live,
        };
        let view = View::new(members.iter().enumerate().map(peer));
        Placement::new("a".parse().unwrap(), rf, Arc::new(view))
    }

    fn stream(token: u64) -> StreamId {
        StreamId(u128::from(token) << 64)
    }

    fn check(members: &[(&str, State, bool)], owners: &str, holders: &str) {
        let placement = placement(members, 2);
        let names =
            |ids: Vec<&grapevine_gossip::ring::NodeId>| ids.iter().map(|id| id.as_str()).collect::<String>();
        assert_eq!(names(placement.owners(stream(150)).collect()), owners);
        assert_eq!(names(placement.holders(stream(150))), holders);
        assert_eq!(placement.primary(stream(150)).map(|id| id.as_str()), holders.get(..1));
    }

    #[test]
    fn a_reused_address_belongs_to_the_node_that_runs() {
        let nodes = [("a", State::Left, true), ("b", State::Joining, true), ("c", State::Active, false)];
        assert_eq!(placement(&nodes, 3).peer_at(([127, 0, 0, 1], 1).into()).unwrap().id.as_str(), "b");
    }

    #[test]
    fn the_next_live_node_is_the_fallback_for_a_replica_that_is_down() {
        use State::{Active, Joining};
        check(
            &[("a", Active, true), ("b", Active, true), ("c", Joining, true), ("d", Active, true)],
            "bc",
            "bc",
        );
        check(
            &[("a", Active, true), ("b", Active, false), ("c", Active, true), ("d", Active, true)],
            "bc",
            "cd",
        );
        check(
            &[("a", Active, true), ("b", Active, false), ("c", Active, false), ("d", Active, true)],
            "bc",
            "da",
        );
        check(
            &[("a", Active, true), ("b", Active, false), ("c", Active, false), ("d", Active, false)],
            "bc",
            "a",
        );
    }

    #[test]
    fn a_joining_node_is_not_primary_while_another_replica_is_active() {
        use State::{Active, Joining};
        let primary = |b, c| {
            let members = [("a", Active, true), ("b", b, true), ("c", c, true)];
            placement(&members, 2).primary(stream(150)).unwrap().as_str().to_owned()
        };
        assert_eq!(primary(Active, Active), "b");
        assert_eq!(primary(Joining, Active), "c");
        assert_eq!(primary(Joining, Joining), "b");
    }

    #[test]
    fn an_active_node_keeps_the_ranges_of_joining_nodes_until_they_are_active() {
        use State::{Active, Joining};
        let (a, to_come) = (("a", Active, true), [("b", Joining, true), ("c", Joining, true)]);
        let keeps = |placement: &Placement| placement.keeps(placement.me(), stream(150));
        let joining = placement(&[a, to_come[0], to_come[1]], 2);
        assert!(keeps(&joining) && !joining.owns(joining.me(), stream(150)));
        assert!(joining.kept().is_all());
        let joined = placement(&[a, ("b", Active, true), ("c", Active, true)], 2);
        assert!(!keeps(&joined) && !joined.kept().holds(stream(150)) && joined.kept().holds(stream(250)));
        assert_eq!(joining.ring().hash(), joined.ring().hash());
        assert_ne!(joining.hash(), joined.hash());
    }

    #[test]
    fn a_leaving_node_owns_no_ranges() {
        use State::{Active, Leaving, Left};
        check(
            &[("a", Active, true), ("b", Leaving, true), ("c", Active, true), ("d", Active, true)],
            "cd",
            "cd",
        );
        check(
            &[("a", Active, true), ("b", Left, true), ("c", Active, true), ("d", Active, false)],
            "cd",
            "ca",
        );
    }
}
