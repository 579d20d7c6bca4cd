//! Tests of a cluster with a member that is more than one release behind.

use serde_json::{Value, json};

use super::{NOW, STREAMS, Trio, in_heads};
use crate::testbed::{SECOND, Testbed};

impl Trio {
    /// Restarts a node as one that gossips the version 0.6.0, and waits until all nodes know that.
    async fn downgrade(&mut self, n: usize) {
        let (dir, flags) = self.stop(n).await;

        self.nodes[n] = Some(Testbed::open_as("0.6.0", dir, NOW, flags, None).await);
        self.until("the old version is known", |node| {
            node.cluster.as_ref().unwrap().view().peers().values().any(|peer| peer.profile.build == "0.6.0")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_and_doctor_name_an_old_node_and_its_lines_return_with_its_upgrade() {
    let mut trio = Trio::new(true).await;
    trio.downgrade(2).await;
    trio.push(0, 1).await;
    trio.push_to_one(2, 0).await;

    let [start, end] = [NOW, NOW + SECOND].map(|time| time.to_string());
    let query = [("query", r#"{app=~".+"}"#), ("start", &start), ("end", &end)];
    let response = trio.bed(0).get("/loki/api/v1/query_range", &query).await;
    let names_it = |detail: &Value| detail["kind"] == "node_unreachable" && detail["subject"] == "n2";
    assert!(response["warningDetails"].as_array().unwrap().iter().any(names_it), "{response}");
    assert_eq!(in_heads(&trio.bed(2).node), 1, "it gets no push");

    let findings: Vec<Value> =
        serde_json::from_str(&trio.bed(0).call("POST", "/doctor", None).await.1).unwrap();
    let position =
        |kind: &str| findings.iter().position(|one| one["kind"] == kind && one["node"] == "n2").expect(kind);
    assert_eq!(findings[position("node_down")]["cause"], json!(position("old_version")));

    let left = trio.stop(2).await;
    trio.start(2, left).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64 + 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packs_stay_divided_while_an_old_node_is_down() {
    let mut trio = Trio::with(false, &[("cluster.replication_factor", "2")]).await;
    trio.downgrade(2).await;
    trio.stop(2).await;

    let placements = &trio.bed(0).node.replication.as_ref().unwrap().owners.placements;
    assert!(placements.divides_packs(&placements.now()));
}
