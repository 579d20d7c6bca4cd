//! Requests to a node with a small memory budget.

use std::io::Write;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::api::server::router;
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
const RANGE: &str = "/loki/api/v1/query_range";

/// A node on which one query may use 6 MB, with 6,000 lines of 3,000 users in the last hour.
async fn bed() -> Testbed {
    let bed = Testbed::new(NOW, &[("memory.budget", "16MB")]).await;
    let line = |n: i64| json!([(NOW - n * SECOND / 2).to_string(), format!("user=u{} took={n}", n % 3000)]);
    push(&bed, json!([{"stream": {"app": "a"}, "values": (1..=6000).map(line).collect::<Vec<_>>()}])).await;
    bed.flush().await;
    bed
}

async fn push(bed: &Testbed, streams: Value) {
    let (status, body) = bed.call("POST", "/loki/api/v1/push", Some(json!({"streams": streams}))).await;
    assert_eq!(status, StatusCode::NO_CONTENT, "{body}");
}

fn uri(path: &str, params: &[(&str, &str)]) -> String {
    let (start, end) = ((NOW - 3600 * SECOND).to_string(), NOW.to_string());
    with_params(path, &[&[("start", start.as_str()), ("end", end.as_str())], params].concat())
}

async fn assert_too_large(bed: &Testbed, path: &str, params: &[(&str, &str)]) {
    let (status, body) = bed.call("GET", &uri(path, params), None).await;
    let body = &body[..body.len().min(300)];
    assert!(
        status == StatusCode::BAD_REQUEST && body.contains("`memory.budget`"),
        "{path} {params:?}: {body}"
    );
}

#[tokio::test]
async fn twenty_queries_of_which_only_one_fits_all_return_the_same_result() {
    let bed = bed().await;
    let query = r#"topk(3, sum by (user) (count_over_time({app="a"} | logfmt [5m])))"#;
    let uri = uri(RANGE, &[("query", query), ("step", "300")]);
    let result = async || {
        let (status, body) = bed.call("GET", &uri, None).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["data"]["result"].take()
    };
    let alone = result().await;
    assert!(alone.as_array().unwrap().len() >= 3 && bed.node.metrics.memory_restarts.get() == 0);
    assert!(join_all((0..20).map(|_| result())).await.iter().all(|result| *result == alone));
    assert!(bed.node.metrics.memory_restarts.get() > 0);
    assert_eq!(bed.node.metrics.memory_reserved_queries.get(), 0);
}

#[tokio::test]
async fn metric_and_log_queries_that_can_never_fit_are_rejected() {
    let bed = bed().await;
    let by_user = r#"sum by (user) (count_over_time({app="a"} | logfmt [1h]))"#;
    let copies = "$1".repeat(5000);
    for (query, step) in [
        (
            r#"max(quantile_over_time(0.9, {app="a"} | logfmt | label_format x=`{{repeat 500 .took}}` | unwrap took [1h]))"#
                .into(),
            "60",
        ),
        (r#"sum by (user) (count_over_time({app="a"} | logfmt | took > 5600 [1h]))"#.into(), "0.5"),
        (format!(r#"count(label_replace({by_user}, "x", "{copies}", "user", "(.*)"))"#), "1"),
        (r#"{app="a"} | line_format `{{repeat 9000 "x"}}`"#.into(), "60"),
        (format!(r#"{{app="a"}}{}"#, r" !~ `\pL{20}`".repeat(5)), "60"),
    ] {
        assert_too_large(&bed, RANGE, &[("query", &query), ("step", step), ("limit", "5000")]).await;
    }
    assert!(
        bed.node.metrics.text().contains(r#"grapevine_memory_rejected_queries_total{reason="too_large"} 5"#)
    );
    assert_eq!(bed.lines(r#"{app="a"} |= "took=77""#, NOW - 3600 * SECOND, NOW).await.len(), 11);
}

#[tokio::test]
async fn label_series_and_volume_queries_that_can_never_fit_are_rejected() {
    let bed = Testbed::new(NOW, &[("memory.budget", "16MB")]).await;
    let stream = |n: i64| {
        json!({
            "stream": {"app": "a", "id": format!("{n:02000}")},
            "values": [[(NOW - SECOND).to_string(), "x"]]
        })
    };
    for batch in 0..4 {
        push(&bed, (0..1000).map(|n| stream(1000 * batch + n)).collect()).await;
        bed.flush().await;
    }
    for path in ["series", "label/id/values", "detected_labels", "index/volume", "index/volume_range"] {
        let params = [("query", r#"{app="a"}"#), ("targetLabels", "id")];
        assert_too_large(&bed, &format!("/loki/api/v1/{path}"), &params).await;
    }
    assert_eq!(bed.get("/loki/api/v1/label/app/values", &[]).await["data"], json!(["a"]));
}

#[tokio::test]
async fn a_large_response_is_charged_until_it_is_read_and_others_get_503_meanwhile() {
    let bed = Testbed::new(NOW, &[("memory.budget", "16MB"), ("limits.query_timeout", "3s")]).await;
    let line = |n: i64| json!([(NOW - n * SECOND).to_string(), "x".repeat(10_000)]);
    push(&bed, json!([{"stream": {"app": "a"}, "values": (1..=150).map(line).collect::<Vec<_>>()}])).await;
    bed.flush().await;
    let uri = uri(RANGE, &[("query", r#"{app="a"}"#), ("limit", "1000")]);
    let get = || router(bed.node.clone()).oneshot(Request::get(&uri).body(Body::empty()).unwrap());
    let mut unread = Vec::new();
    let rejected = loop {
        let response = get().await.unwrap();
        if response.status() != StatusCode::OK || unread.len() == 10 {
            break response;
        }
        unread.push(response);
    };
    assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(rejected.headers().contains_key("retry-after") && !unread.is_empty());
    for response in unread {
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let result: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(result["data"]["result"][0]["values"].as_array().unwrap().len(), 150);
    }
    assert_eq!(bed.node.metrics.memory_reserved_queries.get(), 0);
}

#[tokio::test]
async fn a_rule_test_reports_each_rule_that_is_too_large_and_tests_the_others() {
    let bed = bed().await;
    let by_user = r#"topk(50, sum by (user) (count_over_time({app="a"} |= "user=u11" | logfmt [1m])))"#;
    let groups = json!({"groups": [
        {"name": "often", "interval": "1s", "rules": [{"alert": "A", "expr": "vector(1)"}]},
        {"name": "wordy", "interval": "1m", "rules": [
            {"alert": "B", "expr": by_user, "annotations": {"text": "x".repeat(100_000)}},
            {"alert": "C", "expr": r#"sum(count_over_time({app="a"} [5m])) > 0"#},
        ]},
    ]});
    let (status, body) = bed.call("POST", "/prometheus/api/v1/rules/test?since=13d", Some(groups)).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    let rules = serde_json::from_str::<Value>(&body).unwrap()["rules"].take();
    let error = |n: usize| rules[n]["error"].as_str().unwrap();
    assert!(error(0).contains("shorten `since`") && error(1).contains("`memory.budget`"), "{body}");
    assert_eq!((error(2), &rules[2]["times"]), ("", &json!(1)));
}

#[tokio::test]
async fn a_push_that_decompresses_beyond_the_budget_is_rejected() {
    let bed = Testbed::new(NOW, &[("memory.budget", "256MB")]).await;
    for (megabytes, expected) in [(15, StatusCode::NO_CONTENT), (17, StatusCode::PAYLOAD_TOO_LARGE)] {
        let push = json!({"streams": [{"stream": {"app": "a"}, "values": [[NOW.to_string(), "x"]]}]});
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        write!(gzip, "{push}{}", " ".repeat(megabytes << 20)).unwrap();
        let request = Request::post("/loki/api/v1/push").header("Content-Type", "application/json");
        let request = request.header("Content-Encoding", "gzip").body(gzip.finish().unwrap().into());
        let request: Request<Body> = request.unwrap();
        assert_eq!(router(bed.node.clone()).oneshot(request).await.unwrap().status(), expected);
    }
}
