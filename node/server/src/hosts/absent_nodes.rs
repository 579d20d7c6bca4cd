//! The nodes that this one cannot reach, and the hosts that may be sending to them.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_gossip::membership::State;
use grapevine_pipeline::host_protocol::REPORT_INTERVAL;

use crate::replication::Replication;

/// For how many seconds the silence of such a host raises no alert. The node may also be dead, so this cannot be forever.
const PATIENCE_SECONDS: i64 = 10 * 60;
/// How late a sighting can arrive from another node, in seconds.
const RELAY_SECONDS: i64 = 10;
/// A report interval, and the time that gossip takes to notice an absence, in seconds.
const NOTICE_SECONDS: u64 = 3 * REPORT_INTERVAL.as_secs();

#[derive(Debug, Default)]
pub(super) struct AbsentNodes(BTreeMap<String, Absence>);

#[derive(Debug)]
struct Absence {
    /// The listening time at which it was noticed.
    since: i64,
    /// Whether it began before this node started, and still lasts.
    is_inherited: bool,
    /// This node's uptime when it last noticed it.
    last_noticed: u64,
}

/// Why a host that seems silent may not be.
pub(super) struct AbsentNode<'a> {
    pub(super) node: &'a str,
    /// Whether it is too early for an alert.
    pub(super) is_recent: bool,
}

impl AbsentNodes {
    /// A node that has returned counts as absent until its hosts have reported again.
    pub(super) fn update(
        &mut self,
        absent: BTreeSet<String>,
        uptime: u64,
        listening: i64,
        is_starting: bool,
    ) {
        for (node, absence) in &mut self.0 {
            absence.is_inherited &= absent.contains(node);
        }
        for node in absent {
            let new = Absence { since: listening, is_inherited: is_starting, last_noticed: uptime };
            self.0.entry(node).or_insert(new).last_noticed = uptime;
        }

        self.0.retain(|_, absence| uptime - absence.last_noticed <= 2 * REPORT_INTERVAL.as_secs());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Finds a node that went away after a host's last contact, and before the host counted as silent.
    pub(super) fn possible_cause(
        &self,
        contact: i64,
        silent_after: u64,
        listening: i64,
    ) -> Option<AbsentNode<'_>> {
        let silent_from = contact.saturating_add_unsigned(silent_after.max(NOTICE_SECONDS));
        let explains = |absence: &Absence| {
            contact <= absence.since + RELAY_SECONDS && (absence.is_inherited || absence.since <= silent_from)
        };

        let (node, absence) = self
            .0
            .iter()
            .filter(|(_, absence)| explains(absence))
            .max_by_key(|(_, absence)| absence.since)?;
        let is_recent = absence.since <= silent_from && listening - absence.since < PATIENCE_SECONDS;

        Some(AbsentNode { node, is_recent })
    }
}

/// The members that are unreachable. Those that have dropped out of the ring count only if they are at least half of all.
pub(super) fn unreachable(replication: &Replication) -> BTreeSet<String> {
    let cluster = replication.cluster();
    let mut nodes = cluster.unheard();
    let view = cluster.view();

    if cluster.minority_warning(&view, &nodes).is_some() {
        nodes.extend(cluster.dropped(&view, &[]));
    }
    let dead = view.peers().values().filter(|peer| !peer.live && peer.profile.state != State::Left);

    nodes.iter().chain(dead.map(|peer| &peer.id)).map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::AbsentNodes;

    #[test]
    fn only_hosts_that_vanish_with_a_node_are_attributed_to_it_and_not_forever() {
        let mut absent = AbsentNodes::default();
        absent.update(["b".to_owned()].into(), 1000, 1000, false);
        let absence =
            |contact: i64, now: i64| absent.possible_cause(contact, 90, now).map(|absence| absence.is_recent);

        assert_eq!([absence(960, 1100), absence(960, 1700)], [Some(true), Some(false)]);
        assert_eq!(
            [absence(800, 1100), absence(1030, 1200)],
            [None, None],
            "it was silent before, or heard since"
        );

        absent.update([].into(), 1030, 1030, false);
        assert!(!absent.is_empty(), "the sightings of the returned node may not have arrived");
        absent.update([].into(), 1065, 1065, false);
        assert!(absent.is_empty());

        absent.update(["b".to_owned()].into(), 0, 0, true);
        assert!(!absent.possible_cause(-5000, 90, 100).unwrap().is_recent, "a restart postpones no alert");
        absent.update([].into(), 5, 0, true);
        assert!(absent.possible_cause(-5000, 90, 100).is_none(), "the nodes have merely started together");
    }
}
