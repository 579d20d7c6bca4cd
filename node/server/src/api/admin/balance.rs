//! Describes how the data is divided among the nodes' own disks: shares, missing copies, rebalancing and large streams.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_cluster::Cluster;
use grapevine_cluster::doctor::Finding;
use grapevine_cluster::reporting::report::Report;
use grapevine_cluster::reporting::status::statuses;
use grapevine_cluster::token_ranges::TokenRangeSet;
use serde::Serialize;

use super::ring::size;
use crate::node::Node;
use crate::replication::placement::Placement;
use crate::replication::rebalance::status::RebalanceStatus;
use crate::replication::storage_report::{LargestStream, StorageReports};

/// A stream is reported if it has this size and this part of a node's recent data, and the node is this far above its share.
const STREAM_BYTES_MIN: u64 = 1 << 20;
const STREAM_PERCENT_MIN: u64 = 20;
const IMBALANCE_MAX: f64 = 1.2;

/// The response of `GET /ring`.
#[derive(Debug, Serialize)]
pub(super) struct RingReport {
    #[serde(flatten)]
    pub(super) ring: Report,
    /// Absent with a shared chunk store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) storage: Option<Balance>,
    /// The cluster-wide settings that differ, each with the nodes that do not have its most common value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    differing_settings: BTreeMap<String, Vec<String>>,
    /// The members that this node has not seen since it started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unseen_members: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Balance {
    nodes: BTreeMap<String, NodeBalance>,
    /// The fraction of the ring for which too few live nodes confirm that they have all packs.
    under_replicated: f64,
    pub(super) large_streams: Vec<Finding>,
    #[serde(skip)]
    pub(super) unequal_zones: Vec<Finding>,
    /// The same facts as text, which the commands and the web UI show.
    pub(super) notices: Vec<String>,
}

#[derive(Debug, Serialize)]
struct NodeBalance {
    stored_bytes: u64,
    /// What the node would store if the bytes of the responding nodes were divided like the ring.
    share_bytes: u64,
    rebalance: Option<RebalanceStatus>,
}

impl RingReport {
    pub(super) async fn collect(node: &Node, cluster: &Cluster, with_streams: bool) -> Self {
        let reports = async {
            let reporter = node.storage_reporter().filter(|_| cluster.has_own_store())?;
            Some(reporter.collect(cluster, with_streams).await)
        };
        let (statuses, reports) = tokio::join!(statuses(node, cluster), reports);

        // They are read first, so that a node that arrives now is in the view.
        let mut unseen = cluster.unheard();
        let placement = Placement::new(cluster.me().clone(), cluster.replication_factor(), cluster.view());
        unseen.retain(|node| placement.view().peer(node).is_none());

        let ring = Report::new(cluster, placement.view(), &statuses);
        let members = node.records.as_ref().map(|records| records.placements().members()).unwrap_or_default();
        let differences = members.differences().into_iter();
        let differing_settings = differences
            .map(|(name, nodes)| (name.to_owned(), nodes.into_iter().map(str::to_owned).collect()))
            .collect();
        RingReport {
            differing_settings,
            unseen_members: unseen.iter().map(ToString::to_string).collect(),
            storage: reports.map(|reports| Balance::new(&ring, &placement, &reports)),
            ring,
        }
    }
}

impl Balance {
    fn new(ring: &Report, placement: &Placement, reports: &StorageReports) -> Self {
        let (mut balance, mut named) = (Balance::default(), BTreeSet::new());
        balance.count_copies(placement, reports);
        if placement.has_several_replica_sets() {
            balance.unequal_zones = super::zones::findings(ring, reports);
            balance.notices.extend(
                balance
                    .unequal_zones
                    .iter()
                    .map(|Finding { node, problem, mend }| format!("{node}: {problem}; {mend}.")),
            );
        }
        let loads =
            || ring.members.iter().filter_map(|member| Some((member, member.load.as_ref()?.pack_bytes)));
        let owned: f64 = loads().map(|(member, _)| member.owned).sum();
        let total: f64 = loads().map(|(_, bytes)| bytes as f64).sum();
        for (member, stored_bytes) in loads() {
            let (name, report) = (&member.name, reports.get(&member.name));
            let share_bytes = (total * member.owned / owned.max(f64::EPSILON)) as u64;
            let rebalance = report.map(|report| report.rebalance.clone());
            balance.notices.extend(
                rebalance.as_ref().and_then(progress).map(|text| format!("Rebalancing on {name}: {text}.")),
            );
            if let Some(LargestStream { tenant, labels, bytes, percent }) =
                report.and_then(|report| report.largest_stream.as_ref())
                && *bytes >= STREAM_BYTES_MIN
                && *percent >= STREAM_PERCENT_MIN
                && stored_bytes as f64 > IMBALANCE_MAX * share_bytes as f64
                && named.insert((tenant, labels))
            {
                let (stored, share) = (size(stored_bytes), size(share_bytes));
                let problem = format!(
                    "the stream {labels} of tenant `{tenant}` unbalances the disks: it is {percent}% of the recent \
                     data on this node, which stores {stored} for a share of {share}"
                );
                let fix = "add a label that divides the stream";
                balance.notices.push(format!("{name}: {problem}; {fix}."));
                balance.large_streams.push(Finding { node: name.clone(), problem, mend: fix.to_owned() });
            }
            balance.nodes.insert(name.clone(), NodeBalance { stored_bytes, share_bytes, rebalance });
        }
        balance
    }

    fn count_copies(&mut self, placement: &Placement, reports: &StorageReports) {
        let (ring, factor) = (placement.ring(), placement.replication_factor());
        let synced = reports.values().map(|report| TokenRangeSet::of_arcs(&report.synced));
        let wanted = factor.min(ring.members().len()).max(1);
        let at_most = at_most_copies(wanted, synced);
        if !at_most[wanted - 1].is_empty() {
            self.under_replicated = at_most[wanted - 1].fraction();
            let [few, none] =
                [wanted - 1, 0].map(|copies| (1000.0 * at_most[copies].fraction()).abs().ceil() / 10.0);
            self.notices.push(format!(
                "Too few copies: {few}% of the ring has fewer than {wanted} complete copies on reachable \
                 nodes, and {none}% has none."
            ));
        }
    }
}

/// For each number below `wanted`, the token ranges that at most that many of the nodes have.
fn at_most_copies(wanted: usize, nodes: impl Iterator<Item = TokenRangeSet>) -> Vec<TokenRangeSet> {
    let mut at_most = vec![TokenRangeSet::all(); wanted];
    for synced in nodes {
        let mut fewer = TokenRangeSet::of([]);
        for ranges in &mut at_most {
            let remaining = ranges.without(&synced.without(&fewer));
            fewer = std::mem::replace(ranges, remaining);
        }
    }
    at_most
}

/// Describes a node's rebalancing, unless it has nothing to do.
fn progress(status: &RebalanceStatus) -> Option<String> {
    let left = status.bytes_to_split.saturating_add(status.bytes_to_release);
    if left == 0 {
        return (!status.is_synced).then(|| "fetching the packs of its token ranges".to_owned());
    }
    let outlook = match (&status.obstacle, left.saturating_mul(status.seconds).checked_div(status.bytes_done))
    {
        (Some(obstacle), _) => format!("blocked: {obstacle}"),
        (None, Some(seconds)) => format!("about {} min left", seconds.div_ceil(60).max(1)),
        (None, None) => "no estimate yet".to_owned(),
    };
    let [done, split, release] =
        [status.bytes_done, status.bytes_to_split, status.bytes_to_release].map(size);
    Some(format!("{done} done, {split} to split, {release} to release; {outlook}"))
}

#[cfg(test)]
mod tests {
    use super::{RebalanceStatus, TokenRangeSet, at_most_copies, progress};

    #[test]
    fn copies_are_counted_for_each_range() {
        let from = |first: u64| TokenRangeSet::of_arcs(&[(first, u64::MAX)]);
        let at_most = at_most_copies(3, [30, 10, 40, 20].map(from).into_iter());
        assert_eq!(at_most, [9, 19, 29].map(|last| TokenRangeSet::of_arcs(&[(0, last)])));
    }

    #[test]
    fn progress_has_an_estimate_or_an_obstacle() {
        let idle = RebalanceStatus { is_synced: true, ..RebalanceStatus::default() };
        assert_eq!(progress(&idle), None);
        let busy = RebalanceStatus { bytes_done: 100, bytes_to_split: 300, seconds: 120, ..idle };
        assert!(progress(&busy).unwrap().ends_with("about 6 min left"));
        let blocked = RebalanceStatus { obstacle: Some("paused".to_owned()), ..busy };
        assert!(progress(&blocked).unwrap().ends_with("blocked: paused"));
    }
}
