//! Tests that `POST /flush` repairs the replicas before it flushes, and names a node that fails.

use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::push_id::PushId;

use super::{STREAMS, Trio, in_heads, in_packs};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_includes_pushes_that_have_not_reached_their_primary() {
    let trio = Trio::new(true).await;
    for n in 0..3 {
        trio.push_to_one(n, n as i64).await;
    }
    let (status, text) = trio.bed(0).call("POST", "/flush", None).await;
    assert_eq!(status.as_u16(), 204, "{text}");
    let packed: Vec<u64> = trio.nodes.iter().flatten().map(|bed| in_packs(&bed.node)).collect();
    assert!(
        packed.contains(&3),
        "the primary has all three in packs as soon as the flush is answered: {packed:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_flushed_if_a_node_cannot_repair_the_others_and_the_error_names_it() {
    let trio = Trio::new(true).await;
    trio.push(0, 1).await;
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    trio.until("all pushes are confirmed", |node| node.metrics.replica_deficit.get() == 0).await;
    // The node stays alive but serves no requests.
    trio.bed(2).node.cluster.as_ref().unwrap().methods().clear();
    let (status, text) = trio.bed(0).call("POST", "/flush", None).await;
    assert_eq!(status.as_u16(), 503, "{text}");
    assert!(text.contains("so nothing was flushed"), "{text}");
    assert!(text.contains("node `n2` failed to repair the other replicas"), "{text}");
    assert!(!text.contains("flush its heads"), "{text}");
    for bed in trio.nodes.iter().flatten() {
        assert_eq!((in_heads(&bed.node), bed.node.metrics.packs_written.get()), (STREAMS as u64, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_rejects_repair_is_named_in_the_error() {
    let trio = Trio::new(true).await;
    trio.bed(2).node.cluster.as_ref().unwrap().methods().clear();
    trio.push_to_one(0, 1).await;
    let [replication, other] = [0, 1].map(|n| trio.bed(n).node.replication.as_ref().unwrap());
    let (push, other) = (PushId { origin: 7, sequence: 1 }, other.placement().me().clone());
    trio.until("the first knows that the other has it", |node| {
        node.env.data_dir != trio.bed(0).node.env.data_dir
            || lock(&replication.owners.confirmed).has(&other, push)
    })
    .await;
    let error = replication.anti_entropy.repair_all(Duration::ZERO).await.unwrap_err().to_string();
    assert_eq!(error, "timed out sending missing pushes to `n2`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_right_after_a_clean_stop_includes_the_streams_of_that_node() {
    let mut trio = Trio::new(true).await;
    trio.bed(2).node.replication.as_ref().unwrap().clean_stop.prepare().await.unwrap();
    trio.stop(2).await;
    trio.push(0, 1).await;

    let (status, text) = trio.bed(0).call("POST", "/flush", None).await;
    assert_eq!(status.as_u16(), 204, "{text}");
    trio.until("all lines are in packs", |node| in_packs(node) == STREAMS as u64).await;
}
