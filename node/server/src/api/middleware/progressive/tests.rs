//! Tests of the streamed response, with queries that report scripted progress.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use flate2::write::GzDecoder;
use futures_util::StreamExt;
use grapevine_querier::response::result::LogLine;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Encoding, NDJSON, PROGRESS, Progress, SNAPSHOT_BYTES_MAX, respond};
use crate::testbed::{SECOND, Testbed, with_params};

const SUCCESS: &str = r#"{"status":"success"}"#;
const MINUTE: Duration = Duration::from_secs(60);

/// Reports progress, and then lets 10 ms pass.
async fn report(texts: &[&str], pending: &[&str]) {
    let line = |text: &&str| LogLine { timestamp: 1, line: text.as_bytes().to_vec(), labels: Arc::default() };
    let lines = texts.iter().map(line).collect();
    PROGRESS
        .get()
        .send_replace(Progress { lines, pending: pending.iter().copied().map(Arc::from).collect() });
    sleep(Duration::from_millis(10)).await;
}

async fn objects(query: impl Future<Output = Response> + Send + 'static) -> Vec<Value> {
    let response = respond(query, Encoding::default()).await;
    assert_eq!(response.headers()["content-type"], NDJSON);
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    str::from_utf8(&body).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_progress_yields_its_first_and_last_snapshot() {
    let objects = objects(async {
        report(&[], &["a", "b", "c"]).await;
        report(&["one"], &["b", "c"]).await;
        report(&["one", "two\nrows"], &["c"]).await;
        sleep(MINUTE).await;
        report(&["one", "two\nrows", "three"], &[]).await;
        SUCCESS.into_response()
    })
    .await;
    let summary = |one: &Value| json!([one["status"], one["pending"], one["data"]["result"][0]["values"]]);
    let expected = json!([
        ["pending", ["a", "b", "c"], null],
        ["pending", ["c"], [["1", "one"], ["1", "two\nrows"]]],
        ["success", null, null],
    ]);
    assert_eq!(objects.iter().map(summary).collect::<Value>(), expected);
}

#[tokio::test(start_paused = true)]
async fn an_error_keeps_its_status_before_and_after_the_first_snapshot() {
    let error = || (StatusCode::GATEWAY_TIMEOUT, "too slow\n").into_response();
    assert_eq!(
        respond(async move { error() }, Encoding::default()).await.status(),
        StatusCode::GATEWAY_TIMEOUT
    );
    let objects = objects(async move {
        report(&[], &["a"]).await;
        error()
    })
    .await;
    assert_eq!(objects[1..], [json!({"status": "error", "code": 504, "error": "too slow"})]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_only_the_lines_that_fit() {
    let objects = objects(async {
        let long = "x".repeat(SNAPSHOT_BYTES_MAX / 3);
        report(&[long.as_str(); 5], &["a"]).await;
        SUCCESS.into_response()
    })
    .await;
    assert_eq!(objects[0]["data"]["result"][0]["values"].as_array().unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_query_finishes_if_the_client_stalls_and_is_cancelled_if_it_leaves() {
    for stays in [true, false] {
        let (finish, finished) = oneshot::channel();
        let query = async move {
            report(&["one"], &["a"]).await;
            finish.send(()).unwrap();
            SUCCESS.into_response()
        };
        let _unread = stays.then_some(respond(query, Encoding::default()).await);
        assert_eq!(timeout(MINUTE, finished).await.unwrap().is_ok(), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_compressed_snapshot_can_be_read_before_the_query_ends() {
    let query = async {
        report(&["one"], &["a"]).await;
        sleep(2 * MINUTE).await;
        SUCCESS.into_response()
    };
    let response = respond(query, Encoding { categorize: false, gzip: true }).await;
    let (mut pieces, mut decoder) = (response.into_body().into_data_stream(), GzDecoder::new(Vec::new()));
    while let Ok(Some(piece)) = timeout(MINUTE, pieces.next()).await {
        decoder.write_all(&piece.unwrap()).unwrap();
    }
    decoder.flush().unwrap();
    assert!(decoder.get_ref().ends_with(b"\"one\"]]}]}}\n"));
    while let Some(piece) = pieces.next().await {
        decoder.write_all(&piece.unwrap()).unwrap();
    }
    assert!(decoder.finish().unwrap().ends_with(format!("\n{SUCCESS}\n").as_bytes()));
}

#[tokio::test]
async fn a_node_without_sites_sends_the_ordinary_response() {
    let bed = Testbed::new(1_700_000_000 * SECOND, &[]).await;
    let uri = with_params("/loki/api/v1/query_range", &[("query", r#"{app="a"}"#)]);
    let (_, body) = bed.call_with("GET", &uri, &[("Accept", NDJSON)], None).await;
    assert!(body.starts_with(r#"{"status":"success""#) && body.ends_with('}'), "{body}");
}
