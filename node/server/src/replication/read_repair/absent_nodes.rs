//! Warns about the absent nodes that only other members know.
//!
//! Replicas leave the warning about an absent node to the node that runs the query. After a power cut, gossip has only the
//! nodes that have booted, so a node with a new disk learns of the others from the records of the members.

use grapevine_base::planted;
use grapevine_querier::response::warnings::Warnings;
use grapevine_storage::index::TimeRange;

use crate::replication::replicas::ReplicaState;

pub(super) fn warnings(replicas: &ReplicaState, range: TimeRange) -> Warnings {
    let mut warnings = Warnings::default();
    if planted::is("ignores-awaited-nodes") {
        return warnings;
    }

    if replicas.placements.awaits_records() {
        warnings.add("this node does not know all members yet; results may be missing entries".to_owned());
    }

    let members = replicas.placements.members();
    let absent = Vec::from_iter(members.awaited_by_others());
    if absent.is_empty() {
        return warnings;
    }

    absent.into_iter().for_each(|node| warnings.add_unreachable(node));

    let had_all_copies = replicas.cluster.has_own_store() && members.depends_on(&members.forgotten);
    if had_all_copies || members.loss_warning(range).is_some() {
        warnings.add(
            "the absent nodes may have all copies of some streams; results may be missing them".to_owned(),
        );
    }
    warnings
}
