//! `POST /doctor`: runs the diagnostic checks on all nodes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use grapevine_cluster::doctor::Doctor;

use super::balance::RingReport;
use crate::api::codec::respond;
use crate::node::Node;

/// Returns what [`examine`] finds, and the problems that the nodes themselves have detected.
pub(crate) async fn diagnose(State(node): State<Arc<Node>>, headers: HeaderMap) -> Response {
    let (doctor, checkup, cluster) = (node.doctor(), node.checkup(), node.cluster.as_deref());
    let imbalances = async {
        let cluster = cluster
            .filter(|cluster| cluster.has_own_store() && cluster.size() > cluster.replication_factor())?;
        let balance = Box::pin(RingReport::collect(&node, cluster, true)).await.storage?;
        Some([balance.large_streams, balance.unequal_zones].concat())
    };
    let (of_hosts, of_nodes, of_disks) =
        tokio::join!(doctor.examine(cluster), checkup.findings(cluster), imbalances);
    respond::json(&node.env.exec, &headers, &[of_hosts, of_nodes, of_disks.unwrap_or_default()].concat())
        .await
}

/// Looks at all members of the cluster. It puts a small object into a shared chunk store, and deletes it.
pub async fn examine(
    State(doctor): State<Doctor>,
    State(cluster): State<Option<Arc<Cluster>>>,
    State(env): State<Env>,
    headers: HeaderMap,
) -> Response {
    let found = doctor.examine(cluster.as_deref()).await;
    respond::json(&env.exec, &headers, &found).await
}

#[cfg(test)]
mod tests {
    use crate::testbed::{SECOND, Testbed};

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
