//! Tests with senders that send a backlog, many host names or binary data.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use grapevine_base::telemetry::problems::Problem;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::tests::{BULK, HEC, NOW, SLOW, bulk, call, lines, statuses};
use crate::api::server::router;
use crate::hosts::monitor::Monitor;
use crate::testbed::Testbed;

async fn fluent_bit(bed: &Testbed, documents: &[Value]) -> (u16, Value) {
    call(bed, &format!("POST {BULK}"), &[("User-Agent", "Fluent-Bit")], &bulk(documents)).await
}

async fn post(bed: &Testbed, path: &str, count: usize, record: impl Fn(usize) -> Value) {
    let body: String = (0..count).map(|at| record(at).to_string() + "\n").collect();
    let (status, response) = call(bed, &format!("POST {path}"), &[], &body).await;

    assert!(status < 300, "{path}: {response}");
}

fn problems(bed: &Testbed) -> BTreeMap<String, Problem> {
    bed.node.metrics.problems.all().remove("too_many_host_names").unwrap_or_default()
}

#[tokio::test]
async fn fluent_bit_can_read_the_response_to_any_request() {
    let bed = Testbed::new(NOW, &[("limits.max_line_size", "500B")]).await;
    let mut documents: Vec<Value> = vec![json!({"log": "a"}); 20_000];
    assert_eq!(
        fluent_bit(&bed, &documents[..3]).await,
        (200, json!({"took": 0, "errors": false, "items": []}))
    );

    documents[1] = json!({"log": "b".repeat(600)});
    let (status, response) = fluent_bit(&bed, &documents[..12_000]).await;
    assert!(status == 200 && response["errors"] == true && response.to_string().len() < 500_000);
    assert_eq!(statuses(&response).len(), 12_000);
    assert_eq!(statuses(&response)[..3], [201, 400, 201]);
    assert!(response["items"][1]["create"]["error"]["reason"].is_string());

    let (status, response) = fluent_bit(&bed, &documents).await;
    assert_eq!((status, &response["errors"], &response["rejected"]), (200, &json!(false), &json!(1)));
    assert!(response["reason"].is_string() && statuses(&response).is_empty());
}

#[tokio::test]
async fn fluent_bit_retries_a_whole_request_without_duplicates() {
    let bed = Testbed::new(NOW, &SLOW).await;
    let documents: [Value; 2] =
        [json!({"log": "a", "host": "a"}), json!({"log": "b".repeat(200), "host": "b"})];

    assert_eq!(fluent_bit(&bed, &documents[1..]).await.0, 200);
    assert_eq!(fluent_bit(&bed, &documents).await.0, 429);
    assert!(lines(&bed, r#"{host="a"}"#).await.is_empty());
}

#[tokio::test]
async fn a_sender_with_too_many_host_names_keeps_its_fields_and_is_reported_until_it_stops() {
    let bed = Testbed::new(NOW, &[]).await;
    let visit = |at: usize| json!({"message": "a", "host": format!("visitor-{at}.example"), "method": "GET"});

    post(&bed, "/ingest/jsonl", 1000, visit).await;
    post(&bed, "/ingest/jsonl", 1100, |at| json!({"message": "b", "host": format!("pc{at:05}")})).await;
    assert_eq!(lines(&bed, r#"{job="jsonl", host="pc01099"}"#).await, ["b"]);
    assert!(problems(&bed).is_empty());

    post(&bed, HEC, 3, |at| json!({"event": visit(999 + at)})).await;
    assert_eq!(lines(&bed, r#"{job="splunk", host="visitor-999.example"}"#).await.len(), 1);
    assert_eq!(lines(&bed, r#"{job="splunk", host=""} | host=~"visitor-100..example""#).await.len(), 2);
    assert!(problems(&bed)["fake/0.0.0.0"].description.contains("in the field `host`"));

    tokio::time::pause();
    let mut monitor: Monitor = Monitor::new(bed.node.hosts.clone(), bed.node.metrics.clone());
    for expected in [1, 0] {
        tokio::time::advance(Duration::from_secs(6 * 60)).await;
        monitor.check(Duration::ZERO);
        assert_eq!(problems(&bed).len(), expected);
    }
}

#[tokio::test]
async fn a_gelf_relay_is_reported_unless_the_limit_is_raised() {
    for (limit, expected) in [("1000", 1), ("2000", 0)] {
        let bed = Testbed::new(NOW, &[("syslog.max_hosts_per_sender", limit)]).await;

        post(&bed, "/gelf", 1, |_| json!({"short_message": "a", "host": "-"})).await;
        assert_eq!(lines(&bed, r#"{host="0.0.0.0"} | original_host="-""#).await, ["a"]);
        assert!(problems(&bed).is_empty());

        // Names that look like IDs get a fifth of the limit.
        post(&bed, "/gelf", 201, |at| json!({"short_message": "b", "host": format!("pc{at:05}")})).await;
        assert_eq!(problems(&bed).len(), expected);
    }
}

#[tokio::test]
async fn messagepack_gets_an_error_that_names_the_setting() {
    let bed = Testbed::new(NOW, &[]).await;

    for path in ["/ingest/jsonl", BULK, HEC, "/services/collector/raw", "/gelf", "/loki/api/v1/push"] {
        let request = Request::post(path).header("Content-Type", "application/msgpack");
        let request = request.body(Body::from(b"\x81\xa3log\xa4paid".to_vec())).unwrap();
        let response = router(bed.node.clone()).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 400, "{path}");

        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains("`format json_lines`"), "{path}: {body:?}");
    }
}
