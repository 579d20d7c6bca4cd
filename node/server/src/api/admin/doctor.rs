//! `POST /doctor`: runs the diagnostic checks on all nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::telemetry::problem_kinds::is_information;
use grapevine_cluster::doctor::causes::{Observation, group};
use grapevine_cluster::doctor::outage::outage;
use grapevine_cluster::doctor::{Finding, host_name};

use super::balance::RingReport;
use crate::api::codec::request::UrlParams;
use crate::api::codec::respond;
use crate::node::Node;
use crate::node::absent_copies::absent_copies;
use crate::ruler::certificates::EXPIRY;

/// Returns the problems of the hosts, and those that the nodes themselves have detected, grouped by cause. It puts a small object
/// into a shared chunk store, and deletes it.
pub(crate) async fn diagnose(
    State(node): State<Arc<Node>>,
    headers: HeaderMap,
    UrlParams(params): UrlParams,
) -> Response {
    let mut found: Vec<Observation> =
        match node.env.exec.health().unless_stuck(Box::pin(examine(&node))).await {
            Ok(found) => found,
            Err(_) => Box::pin(node.surveyor().survey()).await.observations,
        };

    // A script may take every element for a problem.
    found.retain(|one| params.get("information") == Some("true") || !is_information(&one.kind));
    respond::json(&node.env.exec, &headers, &group(found)).await
}

/// Runs the checks, most of which need the disk.
async fn examine(node: &Arc<Node>) -> Vec<Observation> {
    let (doctor, checkup, cluster) = (node.doctor(), node.checkup(), node.cluster.as_deref());
    let imbalances = async {
        let cluster = cluster
            .filter(|cluster| cluster.has_own_store() && cluster.size() > cluster.replication_factor())?;
        let balance = Box::pin(RingReport::collect(node, cluster, true)).await.storage?;
        let streams = balance.large_streams.into_iter().map(|one| Observation::new("large_stream", "", one));
        let zones = balance.unequal_zones.into_iter().map(|one| Observation::new("unequal_zones", "", one));
        Some(Vec::from_iter(streams.chain(zones)))
    };
    let (mut of_hosts, of_nodes, of_disks, of_selectors) =
        tokio::join!(doctor.observations(cluster), checkup.findings(), imbalances, Box::pin(selectors(node)));

    // A node reports the certificate that it serves, and its facts have the one in the file.
    let served =
        Vec::from_iter(of_nodes.iter().filter(|one| one.kind == EXPIRY.id && one.subject.is_empty()));
    of_hosts.retain(|one| {
        one.kind != EXPIRY.id || served.iter().all(|other| other.finding.node != one.finding.node)
    });

    let mut found = [of_hosts, of_nodes, of_disks.unwrap_or_default(), of_selectors].concat();
    found.extend(absent_copies(node));
    found.extend(cluster.and_then(|cluster| outage(cluster, &found)));
    found
}

async fn selectors(node: &Node) -> Vec<Observation> {
    let name = node.cluster.as_ref().map_or_else(host_name, |cluster| cluster.me().to_string());
    let found = node.check_selectors().await.into_iter();

    found
        .map(|(kind, subject, problem)| {
            Observation::new(kind, &subject, Finding::new(&name, problem.description, problem.fix))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use grapevine_base::telemetry::problems::Problem;

    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn information_is_returned_only_on_request_and_is_not_counted() {
        let bed = Testbed::new(SECOND, &[]).await;
        bed.node.metrics.problems.report(
            "evicted_days",
            "",
            Problem { description: String::new(), fix: String::new() },
        );

        assert!(bed.call("POST", "/doctor?information=true", None).await.1.contains("evicted_days"));
        assert!(!bed.call("POST", "/doctor", None).await.1.contains("evicted_days"));
        assert!(!bed.node.metrics.text().contains("kind=\"evicted_days"));
    }

    #[tokio::test]
    async fn the_doctor_leaves_no_probe_object_in_the_chunk_store() {
        let store = tempfile::tempdir().unwrap();
        let bed = Testbed::new(SECOND, &[("chunk_store", store.path().to_str().unwrap())]).await;
        let (status, found) = bed.call("POST", "/doctor", None).await;
        assert_eq!(status.as_u16(), 200, "{found}");
        assert!(!found.contains("not the same storage"), "{found}");
        assert_eq!(std::fs::read_dir(store.path()).unwrap().count(), 0);
    }
}
