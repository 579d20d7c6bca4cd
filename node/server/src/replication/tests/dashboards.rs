//! Tests that dashboards reach every node, and that concurrent edits on two nodes both survive.

use std::time::Duration;

use serde_json::json;

use super::Trio;
use crate::metadata::dashboards::Precondition;
use crate::metadata::saved::{Entry, Name};
use crate::node::Node;

fn has(node: &Node, text: &str) -> bool {
    node.dashboards.known().values().filter_map(Entry::content).any(|content| content.contains(text))
}

/// Saves a dashboard without sending it, as during a partition.
async fn save_locally(node: &Node, text: &str) {
    let name = Name { tenant: "fake".into(), name: "d".into() };
    node.dashboards.write(name, Some(json!(text).to_string()), Precondition::Any).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_edits_both_reach_a_node_that_had_no_dashboards() {
    let mut trio = Trio::new(true).await;
    let stopped = trio.stop(2).await;
    trio.bed(0).call("PUT", "/dashboards/d", Some(json!({"panels": [{"title": "base"}]}))).await;
    assert!(has(&trio.bed(1).node, "base"), "live nodes have it before the response");
    save_locally(&trio.bed(0).node, "left").await;
    save_locally(&trio.bed(1).node, "right").await;
    trio.start(2, stopped).await;
    trio.until("every node has a dashboard", |node| !node.dashboards.known().is_empty()).await;
    // This replaces the wait for the periodic sync.
    let replication = trio.bed(2).node.replication.as_ref().unwrap();
    let placement = replication.placement();
    for peer in placement.live_peers().chain(placement.live_peers()) {
        replication.exchange.sync_all_sets(peer).await.unwrap();
    }
    trio.until("every node has both edits", |node| {
        has(node, "left") && has(node, "right") && !has(node, "base")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decommissioned_node_hands_off_dashboards_that_only_it_has() {
    let trio = Trio::new(true).await;
    let leaving = &trio.bed(0).node;
    save_locally(leaving, "only").await;
    leaving.replication.as_ref().unwrap().hand_over(Duration::from_secs(120), |_| ()).await.unwrap();
    assert!(has(&trio.bed(1).node, "only") && has(&trio.bed(2).node, "only"));
}
