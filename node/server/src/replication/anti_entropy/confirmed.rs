//! Tracks which pushes each other node is known to hold, so that anti-entropy need not check them. It does no
//! I/O.
//!
//! Confirmations come from the node that coordinated a push, or from the replica itself. Each node has a set
//! of push IDs, from which flushed pushes expire. The set is reset when the node returns, because
//! it may have lost its disk, and when its token ranges grow, because it was not sent the new streams.

use std::collections::BTreeMap;

use grapevine_gossip::membership::View;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_querier::read_repair::Moment;
use grapevine_storage::push_id::{PushId, PushRun, PushSet};

use super::recent_pushes::RecentPushes;

/// The confirmed pushes of each node.
#[derive(Debug, Default)]
pub struct Confirmed {
    ring: Option<RingHash>,
    members: BTreeMap<NodeId, Member>,
}

#[derive(Debug, Default)]
struct Member {
    incarnation: u64,
    /// Whether two processes run under its name. One of them may then hold the confirmed pushes while the
    /// other is queried.
    is_cloned: bool,
    pushes: RecentPushes,
    /// The incarnation and turn at which read repair fetched `pushes` from the node.
    moment: Moment,
}

impl Confirmed {
    /// Discards the confirmations that a change of the membership invalidates.
    pub fn on_view(&mut self, ring: RingHash, view: &View) {
        if self.ring.replace(ring) != Some(ring) {
            self.members.clear();
        }
        let is_cloned = |id: &NodeId| view.clones().iter().any(|clone| clone.id == *id);
        self.members.retain(|id, member| {
            view.peer(id).is_some_and(|peer| peer.incarnation == member.incarnation)
                && is_cloned(id) == member.is_cloned
        });
        for peer in view.peers().values() {
            let (incarnation, is_cloned) = (peer.incarnation, is_cloned(&peer.id));
            let member = || Member { incarnation, is_cloned, ..Member::default() };
            self.members.entry(peer.id.clone()).or_insert_with(member);
        }
    }

    /// Discards all confirmations.
    pub fn forget(&mut self) {
        self.members.values_mut().for_each(|member| member.pushes = RecentPushes::default());
    }

    /// Discards what was fetched from a node if it has changed its heads since. Returns whether `moment` is its latest one.
    pub(crate) fn advance_to(&mut self, holder: &NodeId, moment: Moment) -> bool {
        let Some(member) = self.members.get_mut(holder) else { return false };
        if moment > member.moment {
            (member.moment, member.pushes) = (moment, RecentPushes::default());
        }
        moment == member.moment
    }

    /// Whether a node is confirmed to hold its fragments of a push.
    pub fn has(&self, member: &NodeId, push: PushId) -> bool {
        self.members.get(member).is_some_and(|member| member.pushes.contains(push))
    }

    /// Records that a node holds its fragments of these pushes under the given ring; under another ring it
    /// may need more. Unknown nodes are ignored.
    pub fn add(&mut self, ring: RingHash, member: &NodeId, runs: impl IntoIterator<Item = PushRun>) {
        if self.ring != Some(ring) {
            return;
        }
        let Some(member) = self.members.get_mut(member) else { return };
        member.pushes.add(runs);
    }

    /// See [`RecentPushes::expire`].
    pub(crate) fn expire(&mut self, unflushed: &PushSet) {
        self.members.values_mut().for_each(|member| member.pushes.expire(unflushed));
    }
}

/// A run that consists of one push.
pub(crate) fn run_of(push: PushId) -> PushRun {
    PushRun { origin: push.origin, first: push.sequence, more: 0 }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::{Peer, Profile, View};
    use grapevine_gossip::ring::{NodeId, Token};
    use grapevine_storage::push_id::PushId;

    use super::super::recent_pushes::RUNS_MAX;
    use super::{Confirmed, run_of};

    fn view(members: &[(&str, u64, u64)]) -> View {
        let peer = |(name, incarnation, token): &(&str, u64, u64)| Peer {
            id: name.parse().unwrap(),
            incarnation: *incarnation,
            address: ([127, 0, 0, 1], 1).into(),
            profile: Profile { tokens: vec![Token(*token)], ..Profile::default() },
            live: true,
        };
        View::new(members.iter().map(peer))
    }

    fn push(sequence: u64) -> PushId {
        PushId { origin: 1, sequence }
    }

    #[test]
    fn confirmations_are_forgotten_when_a_node_restarts_or_the_ring_changes() {
        let [a, b]: [NodeId; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        let mut confirmed = Confirmed::default();
        let see = |confirmed: &mut Confirmed, members: &[(&str, u64, u64)]| {
            let view = view(members);
            confirmed.on_view(view.ring().hash(), &view);
        };
        see(&mut confirmed, &[("b", 1, 20)]);
        let ring = |members| view(members).ring().hash();
        confirmed.add(ring(&[("b", 1, 20)]), &a, [run_of(push(1))]);
        assert!(!confirmed.has(&a, push(1)), "nobody knows this member");
        see(&mut confirmed, &[("a", 1, 10), ("b", 1, 20)]);
        let both = ring(&[("a", 1, 10), ("b", 1, 20)]);
        confirmed.add(ring(&[("b", 1, 20)]), &a, [run_of(push(1))]);
        assert!(!confirmed.has(&a, push(1)), "it was said by the ring of before");
        confirmed.add(both, &a, [run_of(push(1))]);
        confirmed.add(both, &b, [run_of(push(2))]);
        see(&mut confirmed, &[("a", 1, 10), ("b", 2, 20)]);
        assert!(confirmed.has(&a, push(1)) && !confirmed.has(&b, push(2)));
        see(&mut confirmed, &[("a", 1, 10), ("b", 2, 21)]);
        assert!(!confirmed.has(&a, push(1)));
        let changed = ring(&[("a", 1, 10), ("b", 2, 21)]);
        confirmed.add(changed, &a, [run_of(push(1))]);
        confirmed.forget();
        assert!(!confirmed.has(&a, push(1)));
        confirmed.add(changed, &a, [run_of(push(3))]);
        assert!(confirmed.has(&a, push(3)), "what is said afterwards counts");
    }

    #[test]
    fn a_set_of_too_many_runs_is_forgotten_rather_than_kept() {
        let a: NodeId = "a".parse().unwrap();
        let mut confirmed = Confirmed::default();
        let view = view(&[("a", 1, 10)]);
        confirmed.on_view(view.ring().hash(), &view);
        let ring = view.ring().hash();
        confirmed.add(ring, &a, (0..RUNS_MAX as u64).map(|n| run_of(push(n * 2))));
        assert!(confirmed.has(&a, push(0)));
        confirmed.add(ring, &a, [run_of(push(RUNS_MAX as u64 * 2))]);
        assert!(!confirmed.has(&a, push(0)));
    }
}
