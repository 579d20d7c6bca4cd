//! Tests that the other nodes enforce the restriction of a query or a tail.

use std::sync::Arc;

use grapevine_base::policy::Policy;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_logql::parse::{parse_log, parse_matchers};
use grapevine_logql::pipeline::Options;
use grapevine_querier::tail::cluster::TailEvent;
use serde_json::{Value as Json, json};

use super::{NOW, SOON, Trio};
use crate::testbed::{SECOND, with_params};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restriction_applies_to_streams_that_only_other_nodes_have() {
    let trio = Trio::with(true, &[("cluster.replication_factor", "1"), ("cluster.write_acks", "1")]).await;
    let (mut policy, mut filter) = (Policy::default(), StreamFilter::default());
    filter.narrow(vec![parse_matchers(r#"{app="s3"}"#).unwrap()]).unwrap();
    policy.allow("fake".into(), filter);
    let policy = Arc::new(policy);
    let mut tails = Vec::new();
    for n in 0..3 {
        let (querier, log) =
            (trio.bed(n).node.querier.restricted(policy.clone()), parse_log(r#"{app=~".+"}"#).unwrap());
        tails.push(
            querier
                .follow(&"fake".into(), &log, Options { levels: None, now: NOW }, 9, None)
                .await
                .unwrap()
                .unwrap(),
        );
    }
    // A subscription on another node may begin later than the tail, so lines are pushed until each tail has some.
    let mut rounds = 0;
    for tail in &mut tails {
        let (mut heard, began) = (0, tokio::time::Instant::now());
        while heard < 2 {
            assert!(began.elapsed() < SOON, "the tail received no lines");
            rounds += 1;
            trio.push(0, rounds).await;
            while let Ok(event) = tokio::time::timeout(SOON / 300, tail.next()).await {
                let Some(TailEvent { lines, .. }) = event else { panic!("the tail ended") };
                assert!(lines.iter().all(|line| line.line.ends_with(b" of 3")), "{lines:?}");
                heard += lines.len();
            }
        }
    }
    let (start, end) = (NOW.to_string(), (NOW + SECOND).to_string());
    for n in 0..3 {
        let get = async |path: &str, query: &str| -> Json {
            let uri =
                with_params(path, &[("query", query), ("start", &start), ("end", &end), ("time", &end)]);
            let header = [("X-Prom-Label-Policy", "fake:%7Bapp%3D%22s3%22%7D")];
            serde_json::from_str(&trio.bed(n).call_text("GET", &uri, &header, "").await.1).unwrap()
        };
        assert_eq!(get("/loki/api/v1/label/app/values", r#"{app=~".+"}"#).await["data"], json!(["s3"]));
        let lines = get("/loki/api/v1/query_range", r#"{app=~".+"}"#).await;
        assert_eq!(lines["data"]["result"].as_array().unwrap().len(), 1, "{lines}");
        let count = get("/loki/api/v1/query", r#"sum(count_over_time({app=~".+"}[1m]))"#).await;
        assert_eq!(count["data"]["result"][0]["value"][1], rounds.to_string(), "{count}");
    }
}
