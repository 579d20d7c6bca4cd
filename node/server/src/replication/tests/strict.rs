//! With `cluster.strict_quorum` no push is acknowledged with fewer than `write_acks` copies.

use serde_json::json;

use super::{NOW, Trio, in_heads};
use crate::testbed::Testbed;

const STRICT: (&str, &str) = ("cluster.strict_quorum", "true");

async fn assert_rejected(bed: &Testbed) {
    let stored = in_heads(&bed.node);
    let push = json!({"streams": [{"stream": {"app": "a"}, "values": [[NOW.to_string(), "rejected"]]}]});
    let (status, body) = bed.call("POST", "/loki/api/v1/push", Some(push)).await;
    assert_eq!(status.as_u16(), 503, "{body}");
    assert!(body.to_string().contains("write_acks is 2 and cluster.strict_quorum is set"), "{body}");
    assert_eq!(in_heads(&bed.node), stored, "a rejected push was stored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_survivor_rejects_pushes_until_a_second_node_is_back() {
    let mut trio = Trio::with(true, &[STRICT]).await;
    let second = trio.stop(1).await;
    trio.push(0, 1).await;
    let _third = trio.stop(2).await;
    trio.until("the others are known to be down", |node| node.replication.as_ref().unwrap().living() == 1)
        .await;
    assert_rejected(trio.bed(0)).await;
    trio.start(1, second).await;
    trio.until_active(2).await;
    trio.push(0, 2).await;
    // After a restart a node is alone in its ring.
    let (first, _second) = (trio.stop(0).await, trio.stop(1).await);
    trio.start(0, first).await;
    assert_rejected(trio.bed(0)).await;
}

#[tokio::test]
async fn a_node_without_a_cluster_rejects_pushes() {
    let flags = vec![(STRICT.0.to_owned(), STRICT.1.to_owned())];
    assert_rejected(&Testbed::open(tempfile::tempdir().unwrap(), NOW, flags).await).await;
}
