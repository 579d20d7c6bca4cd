//! Finds the nodes to which the zones give more than they should store, or more than they have room for.
//!
//! Each zone gets a copy of every line before any gets a second one, and all nodes without a zone count as one.

use grapevine_cluster::doctor::Finding;
use grapevine_cluster::reporting::report::Report;

use super::ring::size;
use crate::replication::storage_report::StorageReports;

/// A node is reported only if its share is this far above the average, and above what its weight gives it.
const IMBALANCE_MAX: f64 = 1.2;

/// The share of a node follows from the ring, so it is known before the copies have arrived.
pub(super) fn findings(ring: &Report, reports: &StorageReports) -> Vec<Finding> {
    let members = || ring.members.iter().filter(|member| member.owned > 0.0);
    let has_several_zones = members().zip(members().skip(1)).any(|(one, next)| one.zone != next.zone);
    if !has_several_zones || injected::is("hides-zone-imbalance") {
        return Vec::new();
    }

    let loads = || members().filter_map(|member| Some((member, member.load.as_ref()?.pack_bytes)));
    let owned: f64 = loads().map(|(member, _)| member.owned).sum();
    let total: f64 = loads().map(|(_, bytes)| bytes as f64).sum();
    let average = members().map(|member| member.owned).sum::<f64>() / members().count() as f64;
    let per_weight = members().map(|member| member.owned).sum::<f64>()
        / members().map(|member| f64::from(member.weight)).sum::<f64>();
    let is_partly_labeled = members().any(|member| member.zone.is_empty());

    let mut found = Vec::new();
    for (member, stored) in loads().filter(|(member, _)| member.owned > IMBALANCE_MAX * average) {
        if member.owned <= IMBALANCE_MAX * per_weight * f64::from(member.weight) {
            continue;
        }

        let needed = ((total * member.owned / owned) as u64).saturating_sub(stored);
        let consequence = match reports.get(&member.name) {
            // The estimate assumes streams of equal size.
            Some(report) if !report.has_whole_share && report.room.is_some_and(|room| room < needed) => {
                format!("and it has no room for {} more", size(needed))
            }
            _ if is_partly_labeled => "because only some nodes have a zone".to_owned(),
            _ => continue,
        };
        let factor = member.owned / average;
        found.push(Finding {
            node: member.name.clone(),
            problem: format!("the zones give this node {factor:.1} times the average share, {consequence}"),
            mend: "set `cluster.zone` on all nodes, and give all zones about the same capacity".to_owned(),
        });
    }
    found
}
