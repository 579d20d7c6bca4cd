//! Refuses a decommission before it begins if the other nodes' own disks cannot take the data.

use anyhow::{Result, bail, ensure};
use grapevine_cluster::capacity::members;
use grapevine_cluster::reporting::status::Holds;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::{NodeId, Ring};
use grapevine_querier::gaps::{Cause, Scope};
use grapevine_storage::index::TimeRange;

use super::ring::size;
use crate::node::Node;
use crate::replication::storage_report::of_peers;

/// Fails if a node has less room than it would receive, assuming that the packs are spread evenly over the ranges.
pub(super) async fn ensure_room(node: &Node) -> Result<()> {
    let Some((cluster, replication)) = node.cluster.as_deref().zip(node.replication.as_ref()) else {
        return Ok(());
    };
    let placement = replication.placement();
    let (before, me) = (placement.ring(), cluster.me());

    let gaps = Vec::from_iter(
        node.records.iter().flat_map(|records| records.placements().gaps(&Scope::of(TimeRange::ALL))),
    );
    let mut others = placement.live_peers().map(|peer| &peer.id);
    if let Some(id) = others.find(|id| gaps.iter().any(|gap| gap.cause == Cause::NoRoom && gap.is_on(id))) {
        bail!(
            "node `{id}` has no room for the copies that it should have; add a node or free disk space first"
        );
    }
    if !cluster.has_own_store() || !placement.has_several_replica_sets() || before.member(me).is_none() {
        return Ok(());
    }
    let (stored, disks) = (node.load().await?.pack_bytes, members(node, Some(cluster)).await);
    let reports = of_peers(cluster, false).await;
    let after = Ring::new(before.members().iter().filter(|member| member.id != *me).cloned());
    let ranges =
        |ring: &Ring, id: &NodeId| TokenRangeSet::of(ring.ranges_of(id, cluster.replication_factor()));
    let whole_ring_bytes = stored as f64 / placement.kept().fraction().max(f64::EPSILON);
    for id in after.members().iter().map(|member| &member.id) {
        let disk = disks.iter().find(|disk| disk.name == id.as_str());
        let reported = reports.get(id.as_str()).and_then(|report| report.room);
        let Some(room) = reported.or_else(|| disk?.growth.as_ref()?.room) else { continue };
        let needed = (whole_ring_bytes * ranges(&after, id).without(&ranges(before, id)).fraction()) as u64;
        ensure!(
            needed <= room,
            "node `{id}` would receive about {}, but has space for {}; add a node or free disk space first",
            size(needed),
            size(room)
        );
    }
    Ok(())
}
