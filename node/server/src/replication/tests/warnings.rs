//! Tests the kinds and subjects of warnings in responses.

use serde_json::{Value, json};

use super::{NOW, STREAMS, Trio, in_heads};
use crate::stores::tests::query;
use crate::testbed::sites::TestLinks;
use crate::testbed::{SECOND, Testbed, with_params};

/// The kinds and subjects that each type of response has.
async fn details(trio: &Trio) -> Vec<Vec<Value>> {
    let [start, end] = [NOW - SECOND, NOW + SECOND].map(|time| time.to_string());
    let mut found = Vec::new();

    for (route, name) in [("query_range", "query"), ("series", "match[]"), ("labels", "query")] {
        let parameters = [(name, r#"{app=~".+"}"#), ("start", &start), ("end", &end)];
        let response = trio.bed(0).get(&format!("/loki/api/v1/{route}"), &parameters).await;
        let [texts, details] =
            ["warnings", "warningDetails"].map(|name| response[name].as_array().cloned().unwrap_or_default());

        assert!(details.iter().map(|detail| &detail["warning"]).eq(&texts), "{response}");
        found.push(details.iter().map(|detail| json!([detail["kind"], detail["subject"]])).collect());
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_can_tell_an_unreachable_node_from_ranges_without_a_replica() {
    let trio = Trio::with(false, &[("cluster.replication_factor", "2")]).await;
    let fail = |n: usize| trio.bed(n).node.cluster.as_ref().unwrap().methods().clear();
    trio.push(0, 0).await;
    trio.until("pack sync", |node| node.replication.as_ref().unwrap().owners.placements.is_up_to_date())
        .await;

    fail(2);
    for found in details(&trio).await {
        assert!(found.contains(&json!(["node_unreachable", "n2"])), "{found:?}");
        assert!(found.iter().all(|detail| detail[0] != "ranges_unavailable"), "{found:?}");
    }

    fail(1);
    for found in details(&trio).await {
        assert!(found.contains(&json!(["ranges_unavailable", "n2"])), "{found:?}");
        assert!(found.iter().all(|detail| detail[0] != "node_unreachable"), "{found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_unreadable_lines_only_if_a_node_of_each_zone_is_down() {
    let mut trio = Trio::with(false, &[("cluster.replication_factor", "2"), ("cluster.zone", "a")]).await;
    trio.joining.push(("cluster.zone".to_owned(), "b".to_owned()));
    trio.join().await;

    for (stopped, living, is_unreadable) in [(&[1, 2][..], 2, false), (&[3], 1, true)] {
        for n in stopped {
            trio.stop(*n).await;
        }
        trio.until("the outage", |node| node.replication.as_ref().unwrap().living() == living).await;

        let (_, findings) = trio.bed(0).call("POST", "/doctor", None).await;
        assert_eq!(findings.contains("all_replicas_down"), is_unreadable, "{findings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subject_of_unreadable_data_is_the_node_that_reports_it() {
    let trio = Trio::with(false, &[("cluster.replication_factor", "1"), ("cluster.write_acks", "1")]).await;
    trio.push(0, 0).await;
    trio.bed(0).node.replication.as_ref().unwrap().flush_everywhere().await.unwrap();
    trio.until("the flush", |node| in_heads(node) == 0).await;

    trio.bed(1).call("POST", "/workers/reconcile/pause", None).await;
    trio.bed(1).node.index.want_search().unwrap();
    for found in details(&trio).await {
        assert!(found.contains(&json!(["incomplete", "n1"])), "{found:?}");
    }
    assert_eq!(
        trio.bed(0).get("/loki/api/v1/labels", &[]).await["warningDetails"][0]["cause"],
        "unscanned_store"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_query_after_a_start_without_the_other_nodes_has_the_lines() {
    let mut trio = Trio::new(false).await;
    trio.push(0, 0).await;
    trio.until("replication", |node| in_heads(node) == STREAMS as u64).await;
    let [first, ..] = [trio.stop(0).await, trio.stop(1).await, trio.stop(2).await];
    trio.start(0, first).await;

    let (lines, warnings) = query(trio.bed(0), NOW - SECOND).await;
    assert_eq!(lines, STREAMS, "{warnings}");
    assert!(
        warnings.contains("`n1` is unreachable") && !warnings.contains("`n0` is unreachable"),
        "{warnings}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_warns_without_failing_strict_mode_or_grafanas_alerts_also_at_its_hub() {
    let trio = Trio::with(true, &[("strict", "true")]).await;
    let hub = Testbed::new(NOW, &[("strict", "true")]).await;
    TestLinks::of(&hub).connect("shop", trio.bed(0));
    trio.push(0, 0).await;
    trio.until("pack sync", |node| node.replication.as_ref().unwrap().owners.placements.is_up_to_date())
        .await;

    let cluster = trio.bed(0).node.cluster.as_ref().unwrap();
    let lost = ["a", "b", "c", "d"].map(|name| name.parse().unwrap());
    cluster.adopt_forgotten(lost.to_vec()).await.unwrap();
    for found in details(&trio).await {
        assert_eq!(found, [json!(["minority", "n0"])]);
    }

    let uri = with_params("/loki/api/v1/query", &[("query", r#"count_over_time({app=~".+"}[1m])"#)]);
    for bed in [trio.bed(0), &hub] {
        let (status, body) = bed.call_with("GET", &uri, &[("FromAlert", "true")], None).await;
        assert!(status.is_success() && body.contains("4 of the cluster's 7 nodes"), "{status}: {body}");
    }

    cluster.dismiss(&lost[0]).await.unwrap();
    let (status, body) = trio.bed(0).call_with("GET", &uri, &[("FromAlert", "true")], None).await;
    assert!(status.is_success() && body.contains("3 of the cluster's 6 nodes"), "{status}: {body}");

    cluster.dismiss(&lost[1]).await.unwrap();
    for bed in [trio.bed(0), &hub] {
        let (status, body) = bed.call_with("GET", &uri, &[("FromAlert", "true")], None).await;
        assert!(status.is_success() && body.contains("node `c` has been missing"), "{status}: {body}");
    }

    cluster.dismiss(&lost[2]).await.unwrap();
    cluster.dismiss(&lost[3]).await.unwrap();
    assert!(details(&trio).await.iter().all(Vec::is_empty));
}
