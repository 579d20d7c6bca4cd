//! Tests what queries cost the other nodes, and that a replica declines a query for which it cannot catch up.

use std::future::pending;

use grapevine_gossip::endpoint::Event;
use grapevine_querier::read_repair::{Unconfirmed, UnconfirmedItem};
use grapevine_storage::push_id::PushId;

use super::{NOW, Trio};
use crate::testbed::SECOND;

/// The fewest calls that the other nodes serve for `/errors`, which leaves out background work, and the samples of its rows.
async fn list_errors(trio: &Trio) -> (u64, Vec<String>) {
    let [start, end] = [NOW - 60 * SECOND, NOW + SECOND].map(|time| time.to_string());
    let served =
        |n: usize| trio.bed(n).node.cluster.as_ref().unwrap().peers().counters().get(Event::Answered);
    let (mut fewest, mut samples) = (u64::MAX, Vec::new());

    for _ in 0..10 {
        let before = served(1) + served(2);
        let response = trio.bed(0).get("/errors", &[("start", &start), ("end", &end)]).await;

        fewest = fewest.min(served(1) + served(2) - before);
        let rows = response["data"]["errors"].as_array().unwrap().iter();
        samples = rows.map(|row| format!("{}: {}", row["service"], row["sample"])).collect();
    }
    samples.sort();
    (fewest, samples)
}

#[tokio::test(flavor = "multi_thread")]
async fn thirty_rows_of_errors_get_their_samples_with_no_more_calls_than_one() {
    let trio = Trio::new(false).await;
    let push = async |number: i64| {
        let (name, line) = (format!("pump{number}"), format!("ERROR valve {number} is stuck"));
        trio.bed(0).push(&[(&[("service_name", &name)], NOW - number, line.clone(), Vec::new())]).await;

        format!("{name:?}: {line:?}")
    };

    let mut expected = vec![push(10).await];
    let (for_one, _) = list_errors(&trio).await;
    for number in 11..40 {
        expected.push(push(number).await);
    }
    let (for_all, samples) = list_errors(&trio).await;

    assert_eq!(samples, expected);
    assert!(for_all <= 2 * for_one, "{for_all} calls instead of {for_one}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_declines_only_if_it_needs_a_node_that_it_cannot_reach() {
    let trio = Trio::new(false).await;
    let [holder, reader] = [0, 1].map(|n| trio.bed(n).node.cluster.clone().unwrap());
    let behind = |name: &str| {
        let item = UnconfirmedItem::Push(PushId { origin: 7, sequence: 1 });
        let catch_up = &trio.bed(1).node.replication.as_ref().unwrap().catch_up;

        catch_up.behind(&[Unconfirmed { item, holder: name.parse().unwrap() }])
    };
    assert_eq!(behind("n0"), None);

    holder.methods().clear();
    reader.liveness().while_alive(holder.address(), pending::<()>()).await.unwrap_err();

    assert!(behind("n0").unwrap().contains("cannot reach node `n0`"));
    assert_eq!(behind("n2"), None);
}
