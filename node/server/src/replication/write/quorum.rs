//! The write quorum: decides which nodes receive a push, which replace those that fail, and when the push is
//! acknowledged. It does no I/O.
//!
//! The streams of a push that have the same candidate nodes form a group. Each group is sent to as many
//! candidates as the replication factor, and a failed one is replaced by the next. A group has its quorum
//! when `write_acks` nodes have stored it durably, or all live nodes if there are fewer and the quorum is not
//! strict.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::ring::NodeId;
use grapevine_storage::stream::StreamId;

/// The streams of a push that have the same candidates.
#[derive(Clone, Debug)]
struct Group {
    streams: BTreeSet<StreamId>,
    /// The live nodes, in the order in which they are tried.
    candidates: Vec<NodeId>,
    /// The nodes that were sent the group and have not failed.
    asked: BTreeSet<NodeId>,
    held: BTreeSet<NodeId>,
}

/// The quorum state of one push.
#[derive(Clone, Debug)]
pub struct Quorum {
    replicas: usize,
    write_acks: usize,
    /// The minimum known size of the cluster, including nodes that appear to be down.
    members: usize,
    /// Whether `write_acks` copies are required however few nodes are alive.
    is_strict: bool,
    groups: Vec<Group>,
    failed: BTreeSet<NodeId>,
}

/// The streams to send to each node.
pub(crate) type Sends = BTreeMap<NodeId, BTreeSet<StreamId>>;

impl Quorum {
    /// Starts a push of these streams. `candidates` returns the live nodes that may store a stream, in order.
    pub fn new(
        replicas: usize,
        write_acks: usize,
        streams: impl IntoIterator<Item = StreamId>,
        candidates: impl Fn(StreamId) -> Vec<NodeId>,
    ) -> Self {
        let mut groups: BTreeMap<Vec<NodeId>, BTreeSet<StreamId>> = BTreeMap::new();
        for stream in streams {
            groups.entry(candidates(stream)).or_default().insert(stream);
        }
        let group = |(candidates, streams)| Group {
            streams,
            candidates,
            asked: BTreeSet::new(),
            held: BTreeSet::new(),
        };
        let groups = groups.into_iter().map(group).collect();
        Quorum { replicas, write_acks, members: 1, is_strict: false, groups, failed: BTreeSet::new() }
    }

    /// The writes to start now, up to the replication factor and excluding nodes that were already tried.
    pub(crate) fn poll_sends(&mut self) -> Sends {
        let mut sends = Sends::new();
        for group in &mut self.groups {
            let fresh = group.candidates.iter().filter(|id| !self.failed.contains(id));
            for member in fresh.take(self.replicas) {
                if group.asked.insert(member.clone()) {
                    sends.entry(member.clone()).or_default().extend(&group.streams);
                }
            }
        }
        sends
    }

    /// A node has stored everything that it was sent.
    pub(crate) fn on_held(&mut self, member: &NodeId) {
        for group in self.groups.iter_mut().filter(|group| group.asked.contains(member)) {
            group.held.insert(member.clone());
        }
    }

    /// A node is unreachable or rejected the write.
    pub(crate) fn on_failed(&mut self, member: &NodeId) {
        self.failed.insert(member.clone());
        for group in &mut self.groups {
            group.asked.remove(member);
        }
    }

    /// A node may be down. The next candidate is tried as well, and either acknowledgement counts.
    pub(crate) fn on_overdue(&mut self, member: &NodeId) {
        self.failed.insert(member.clone());
    }

    /// Handles a change of the live nodes: failed nodes may be retried, and those that are gone are no longer
    /// awaited.
    pub(crate) fn on_candidates(&mut self, candidates: impl Fn(StreamId) -> Vec<NodeId>) {
        for group in &mut self.groups {
            if let Some(stream) = group.streams.first() {
                group.candidates = candidates(*stream);
            }
            group.asked.retain(|id| group.candidates.contains(id));
        }
    }

    /// Sets the minimum size of the cluster. Nodes that appear to be down are then waited for.
    pub(crate) fn on_members(&mut self, members: usize) {
        self.members = members;
    }

    /// Requires `write_acks` copies however few nodes are alive.
    pub(crate) fn make_strict(&mut self) {
        self.is_strict = !injected::is("ignores-strict-quorum");
    }

    /// The number of live candidates, if the quorum is strict and they are too few to reach it.
    pub(crate) fn too_few_candidates(&self) -> Option<usize> {
        let short = self.groups.iter().filter(|group| group.candidates.len() < self.wanted(group));
        short.map(|group| group.candidates.len()).min().filter(|_| self.is_strict)
    }

    /// How many nodes must store a group.
    fn wanted(&self, group: &Group) -> usize {
        let available = if self.is_strict { usize::MAX } else { group.candidates.len().max(self.members) };
        self.write_acks.min(available).min(self.replicas).max(1)
    }

    /// Retries the nodes that failed.
    pub fn retry(&mut self) {
        self.failed.clear();
    }

    /// Whether the push can be acknowledged: every group is on the required number of live nodes.
    pub fn is_safe(&self) -> bool {
        if injected::is("answers-unheld") {
            return true;
        }
        self.groups.iter().all(|group| group.held.len() >= self.wanted(group))
    }

    /// The number of copies of the least replicated group, and the required number.
    pub fn shortest(&self) -> (usize, usize) {
        let of = |group: &Group| (group.held.len(), self.wanted(group));
        self.groups.iter().map(of).min().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::ring::NodeId;
    use grapevine_storage::stream::StreamId;

    use super::{Quorum, Sends};

    fn ids(names: &str) -> Vec<NodeId> {
        names.chars().map(|name| name.to_string().parse().unwrap()).collect()
    }

    fn id(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    /// Stream 1 may go to the first, stream 2 to the second.
    fn quorum(first: &'static str, second: &'static str) -> Quorum {
        let candidates = move |stream: StreamId| ids(if stream.0 == 1 { first } else { second });
        Quorum::new(3, 2, [1, 2].map(StreamId), candidates)
    }

    fn text(sends: &Sends) -> String {
        let streams = |streams: &std::collections::BTreeSet<StreamId>| {
            streams.iter().map(|stream| stream.0.to_string()).collect::<String>()
        };
        sends.iter().map(|(member, sent)| format!("{member}{} ", streams(sent))).collect()
    }

    #[test]
    fn each_replica_gets_its_streams_and_two_acks_make_a_quorum() {
        let mut quorum = quorum("abcd", "bcda");
        assert_eq!(text(&quorum.poll_sends()), "a1 b12 c12 d2 ");
        assert_eq!(text(&quorum.poll_sends()), "");
        quorum.on_held(&id("b"));
        assert!(!quorum.is_safe());
        quorum.on_held(&id("a"));
        assert!(!quorum.is_safe(), "stream 2 lies with one member only");
        quorum.on_held(&id("d"));
        assert!(quorum.is_safe());
    }

    #[test]
    fn the_next_candidate_replaces_a_failed_replica() {
        let mut quorum = quorum("abcd", "abcd");
        quorum.poll_sends();
        quorum.on_failed(&id("b"));
        assert_eq!(text(&quorum.poll_sends()), "d12 ");
        quorum.on_held(&id("a"));
        assert!(!quorum.is_safe());
        quorum.on_held(&id("d"));
        assert!(quorum.is_safe());
    }

    #[test]
    fn one_copy_is_not_a_quorum_while_other_replicas_are_considered_alive() {
        let mut quorum = quorum("abc", "abc");
        quorum.poll_sends();
        quorum.on_held(&id("a"));
        quorum.on_failed(&id("b"));
        quorum.on_failed(&id("c"));
        assert_eq!(text(&quorum.poll_sends()), "");
        assert!(!quorum.is_safe());
        quorum.retry();
        assert_eq!(text(&quorum.poll_sends()), "b12 c12 ");
        // Gossip notices that they are gone: the survivor alone is all there can be.
        quorum.on_candidates(|_| ids("a"));
        assert!(quorum.is_safe());
    }

    #[test]
    fn one_copy_is_not_a_quorum_while_other_nodes_are_still_expected() {
        let mut quorum = quorum("a", "a");
        quorum.on_members(3);
        quorum.poll_sends();
        quorum.on_held(&id("a"));
        assert!(!quorum.is_safe());
        assert_eq!(quorum.shortest(), (1, 2));
        quorum.on_members(1);
        assert!(quorum.is_safe());
    }

    #[test]
    fn a_strict_quorum_is_not_lowered_when_the_other_nodes_turn_out_to_be_gone() {
        let mut quorum = quorum("abc", "abc");
        quorum.make_strict();
        assert_eq!(quorum.too_few_candidates(), None);
        quorum.poll_sends();
        quorum.on_held(&id("a"));
        quorum.on_candidates(|_| ids("a"));
        assert!(!quorum.is_safe());
        assert_eq!((quorum.shortest(), quorum.too_few_candidates()), ((1, 2), Some(1)));
        quorum.on_candidates(|_| ids("ac"));
        assert_eq!(text(&quorum.poll_sends()), "c12 ");
        quorum.on_held(&id("c"));
        assert!(quorum.is_safe());
    }

    #[test]
    fn a_push_that_no_node_stored_never_reaches_quorum() {
        let mut quorum = quorum("", "");
        assert_eq!(text(&quorum.poll_sends()), "");
        assert!(!quorum.is_safe());
    }
}
