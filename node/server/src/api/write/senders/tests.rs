//! Tests of the endpoints, with the requests that real clients make.

use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_access::hash::{of_token, token_text};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::api::middleware::starting::Door;
use crate::api::server::router;
use crate::testbed::{SECOND, Testbed};

pub(super) const NOW: i64 = 1_700_000_000 * SECOND;
pub(super) const BULK: &str = "/elasticsearch/_bulk";
pub(super) const HEC: &str = "/services/collector/event";
const RSYSLOG: (&str, &str) = ("Content-Type", "application/json; charset=utf-8");
/// Limits under which a stream can send a short line, but not a long one.
pub(super) const SLOW: [(&str, &str); 3] = [
    ("limits.per_stream_rate_limit", "100B"),
    ("limits.per_stream_rate_limit_burst", "100B"),
    ("limits.max_line_size", "500B"),
];

async fn send(routes: axum::Router, request: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let (method, uri) = request.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(uri);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    routes.oneshot(request.body(Body::from(body.to_owned())).unwrap()).await.unwrap()
}

pub(super) async fn call(bed: &Testbed, request: &str, headers: &[(&str, &str)], body: &str) -> (u16, Value) {
    let response = send(router(bed.node.clone()), request, headers, body).await;
    let is_elasticsearch = request.contains("/elasticsearch");
    assert_eq!(response.headers().contains_key("X-Elastic-Product"), is_elasticsearch, "{request}");
    parse(response).await
}

async fn parse(response: Response) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_default())
}

pub(super) async fn lines(bed: &Testbed, query: &str) -> Vec<String> {
    bed.lines(query, NOW - 60 * SECOND, NOW + SECOND).await
}

pub(super) fn bulk(documents: &[Value]) -> String {
    documents
        .iter()
        .map(|document| format!("{{\"create\":{{\"_index\":\"winlogbeat-9.1.2\"}}}}\n{document}\n"))
        .collect()
}

pub(super) fn statuses(response: &Value) -> Vec<Value> {
    response["items"].as_array().unwrap().iter().map(|item| item["create"]["status"].clone()).collect()
}

/// A short, a rate-limited and an invalid document under [`SLOW`], in streams that are not in the order of the request.
fn mixed() -> Vec<Value> {
    let document =
        |(host, len): (&str, usize)| json!({"host": host, "message": "x".repeat(len), "ts": NOW - 1});
    [("a", 1), ("b", 200), ("a", 600), ("c", 2)].map(document).into()
}

/// A node on which the stream of the second document of [`mixed`] has used up its burst.
async fn rate_limited() -> Testbed {
    let bed = Testbed::new(NOW, &SLOW).await;
    let mut earlier = mixed()[1].clone();
    earlier["time"] = "2020-01-01T00:00:00Z".into();
    for path in ["/ingest/jsonl", "/services/collector/raw"] {
        assert!(call(&bed, &format!("POST {path}"), &[], &earlier.to_string()).await.0 < 300);
    }
    assert_eq!(call(&bed, &format!("POST {BULK}"), &[], &bulk(&[earlier])).await.0, 200);
    bed
}

#[tokio::test]
async fn winlogbeat_completes_its_setup_and_only_a_retry_of_equal_events_is_stored_again() {
    let bed = Testbed::new(NOW, &[]).await;
    let agent = [("User-Agent", "Elastic-winlogbeat/9.1.2 (windows; amd64)")];
    for root in ["GET /elasticsearch", "GET /elasticsearch/"] {
        assert_eq!(call(&bed, root, &agent, "").await.1["version"]["number"], "9.1.2");
    }
    let other = call(&bed, "GET /elasticsearch/", &[("User-Agent", "curl/7.88.1")], "").await;
    assert_eq!(other.1["version"]["number"], "8.19.0");
    let license = call(&bed, "GET /elasticsearch/_license?human=false", &agent, "").await;
    assert_eq!(license.1["license"]["status"], "active");
    for request in [
        "HEAD /",
        "GET /_xpack",
        "GET /_ilm/policy/winlogbeat",
        "PUT /_ilm/policy/winlogbeat",
        "HEAD /_index_template/winlogbeat-9.1.2",
        "PUT /_index_template/winlogbeat-9.1.2",
        "GET /_data_stream/winlogbeat-9.1.2",
        "PUT /_ingest/pipeline/winlogbeat-9.1.2-routing",
        "GET /_cat/templates/winlogbeat-7.17.0",
        "HEAD /_alias/winlogbeat-7.17.0",
        "PUT /%3Cwinlogbeat-7.17.0-%7Bnow%2Fd%7D-000001%3E",
        "GET /_nodes/http",
        "GET /_cluster/health",
        "GET /_cat/health",
    ] {
        let request = request.replacen(' ', " /elasticsearch", 1);
        assert_eq!(call(&bed, &request, &agent, "{}").await.0, 200, "{request}");
    }
    let event = json!({
        "@timestamp": "2023-11-14T22:13:19.007Z", "message": "An account failed to log on.", "host": {"name": "wec"},
        "log": {"level": "information"},
        "winlog": {"channel": "Security", "computer_name": "dc1", "event_id": "4625", "event_data": {"TargetUserName": "ada"}},
    });
    let equal = [event.clone(), event.clone()];
    let numbered = [7, 8].map(|number| {
        let mut event = event.clone();
        event["winlog"]["record_id"] = number.into();
        event
    });
    for events in [&equal, &equal, &numbered, &numbered] {
        let (status, response) = call(&bed, &format!("POST {BULK}"), &agent, &bulk(events)).await;
        assert_eq!(
            (status, &response["errors"], statuses(&response)),
            (200, &json!(false), vec![json!(201); 2])
        );
    }
    let bed = bed.restart().await;
    let query = r#"{job="elasticsearch", index="winlogbeat", host="dc1", channel="Security"}
        | event_id="4625" | winlog_event_data_TargetUserName="ada" | detected_level="info""#;
    for (filter, count) in [(r#"winlog_record_id="""#, 4), (r#"winlog_record_id!="""#, 2)] {
        assert_eq!(
            lines(&bed, &format!("{query} | {filter}")).await,
            vec!["An account failed to log on."; count]
        );
    }
}

#[tokio::test]
async fn documents_are_accepted_on_all_paths_and_other_apis_are_explained() {
    let bed = Testbed::new(NOW, &[]).await;
    let paths = [
        "POST /a/_doc",
        "PUT /a/_doc/1",
        "PUT /a/_create/2",
        "POST /a/events",
        "PUT /a/_bulk",
        "POST /a/t/_bulk",
    ];
    for (n, path) in (0..).zip(paths) {
        let (action, status) = if path.ends_with("_bulk") { ("{\"index\":{}}\n", 200) } else { ("", 201) };
        let body = format!("{action}{}", json!({"message": path, "ts": NOW + n}));
        assert_eq!(
            call(&bed, &path.replacen(' ', " /elasticsearch", 1), &[], &body).await.0,
            status,
            "{path}"
        );
    }
    for path in ["POST /a/_search", "GET /a/_doc/1", "POST /a/_update/1", "POST /a", "POST /a/_doc"] {
        let body = if path.ends_with("_doc") { "" } else { "{}" };
        let (status, response) = call(&bed, &path.replacen(' ', " /elasticsearch", 1), &[], body).await;
        assert!(status == 400 && response["error"]["reason"].is_string(), "{path}: {response}");
    }
    assert_eq!(lines(&bed, r#"{index="a"}"#).await, paths);
}

#[tokio::test]
async fn a_bulk_response_has_the_status_of_each_document() {
    let bed = rate_limited().await;
    let (status, response) = call(&bed, &format!("POST {BULK}"), &[], &bulk(&mixed())).await;
    assert_eq!((status, &response["errors"]), (200, &json!(true)));
    assert_eq!(statuses(&response), [201, 429, 400, 201]);
    assert!(
        response["items"][2]["create"]["error"]["reason"].as_str().unwrap().contains("600"),
        "{response}"
    );
    assert_eq!(lines(&bed, r#"{job="elasticsearch"}"#).await, ["x", "xx"]);
    assert_eq!(call(&bed, &format!("POST {BULK}"), &[], &bulk(&mixed()[1..2])).await.0, 429);
}

#[tokio::test]
async fn a_rate_limit_is_retryable_even_if_other_records_are_invalid() {
    let bed = rate_limited().await;
    let documents: String = mixed().iter().map(Value::to_string).collect();
    assert_eq!(call(&bed, "POST /ingest/jsonl", &[], &documents).await.0, 429);
    let (status, response) = call(&bed, "POST /services/collector/raw", &[], &documents).await;
    assert_eq!((status, &response["code"]), (503, &json!(9)));
    let response = send(router(bed.node.clone()), &format!("POST {BULK}"), &[RSYSLOG], &bulk(&mixed())).await;
    assert!(response.status() == 429 && response.into_body().collect().await.is_err());
}

#[tokio::test]
async fn a_full_disk_is_retryable_in_each_protocol() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.node.disk.set(grapevine_base::disk::Watermark::Refuse, "the disk is full".to_owned());
    for (path, status) in [("/ingest/jsonl", 429), (BULK, 429), (HEC, 503)] {
        assert_eq!(call(&bed, &format!("POST {path}"), &[], r#"{"event":"a"}"#).await.0, status, "{path}");
    }
}

#[tokio::test]
async fn malformed_events_are_reported_to_a_splunk_sender() {
    let (bed, request) = (Testbed::new(NOW, &[]).await, format!("POST {HEC}"));
    for (body, code) in [("", 5), ("{bad", 6), (r#"{"host":"a"}"#, 6), (r#"{"event":""}"#, 6)] {
        let (status, response) = call(&bed, &request, &[], body).await;
        assert_eq!((status, &response["code"]), (400, &json!(code)), "{body}");
    }
    let (status, response) = call(&bed, &request, &[], r#"{"event":"ok"}{"event":"#).await;
    assert_eq!((status, &response["invalid"]), (200, &json!(1)));
    assert_eq!(lines(&bed, r#"{job="splunk"}"#).await, ["ok", r#"{"event":"#]);
    assert!(bed.call("GET", "/metrics", None).await.1.contains("reason=\"invalid_event\"} 1\n"));
}

#[tokio::test]
async fn an_invalid_record_does_not_reject_its_batch() {
    let bed = Testbed::new(NOW, &SLOW).await;
    let (long, both) = ("x".repeat(600), format!("{}\nshort", "x".repeat(600)));
    assert_eq!(call(&bed, "POST /ingest/jsonl", &[], &both).await.0, 400);
    let (status, response) = call(&bed, "POST /services/collector/raw", &[], &both).await;
    assert_eq!((status, &response["code"], &response["rejected"]), (200, &json!(0), &json!(1)));
    let (status, response) = call(&bed, "POST /services/collector/raw", &[], &long).await;
    assert_eq!((status, &response["code"]), (400, &json!(6)));
    assert_eq!(lines(&bed, r#"{job=~"jsonl|splunk"}"#).await, ["short"; 2]);
}

#[tokio::test]
async fn equal_lines_of_simultaneous_requests_are_all_stored_and_acknowledged_with_different_ids() {
    let bed = Testbed::new(NOW, &[]).await;
    let (routes, mut ids) = (router(bed.node.clone()), Vec::new());
    for _ in 0..2 {
        let channel = [("X-Splunk-Request-Channel", "c")];
        let (_, response) =
            parse(send(routes.clone(), &format!("POST {HEC}"), &channel, r#"{"event":"a"}"#).await).await;
        ids.push(response["ackId"].as_u64().unwrap());
    }
    let (_, response) =
        call(&bed, "POST /services/collector/ack", &[], &json!({"acks": ids}).to_string()).await;
    assert_eq!(response, json!({"acks": {ids[0].to_string(): true, (ids[0] + 1).to_string(): true}}));
    assert_eq!(lines(&bed, r#"{job="splunk"}"#).await, ["a"; 2]);
}

#[tokio::test]
async fn each_protocol_carries_a_token_and_reports_a_wrong_one_in_its_own_format() {
    let dir = tempfile::tempdir().unwrap();
    let user = |name: &str, permission: &str| {
        let token = token_text(&of_token(name));
        format!("[users.{name}]\ntoken = '{token}'\ntenants = ['a']\npermissions = ['{permission}']\n")
    };
    let path = dir.path().join("users.toml");
    std::fs::write(&path, user("gv_w", "write") + &user("gv_r", "read")).unwrap();
    let bed = Testbed::new(NOW, &[("http.users", path.to_str().unwrap()), ("tenancy", "header")]).await;
    let (hec, doc) = (format!("POST {HEC}"), "POST /elasticsearch/a/_doc");
    let with = async |request: &str, authorization: &str| {
        call(&bed, request, &[("Authorization", authorization)], r#"{"event":"a"}"#).await
    };
    assert_eq!(with(&hec, "Splunk gv_w").await, (200, json!({"text": "Success", "code": 0})));
    assert_eq!(with(doc, "ApiKey gv_w").await.0, 201);
    assert_eq!(with(doc, &format!("ApiKey {}", STANDARD.encode("any:gv_w"))).await.0, 201);
    assert_eq!(with("POST /ingest/jsonl", "Bearer gv_w").await.0, 204);
    for (credentials, expected) in
        [("any:gv_w", 201), (":gv_w", 201), ("gv_w:gv_r", 403), ("gv_w:wrong", 401)]
    {
        assert_eq!(with(doc, &format!("Basic {}", STANDARD.encode(credentials))).await.0, expected);
    }
    for (token, expected) in [("wrong", 401), ("gv_r", 403)] {
        let (status, response) = with(&hec, &format!("Splunk {token}")).await;
        assert_eq!((status, &response["code"]), (expected, &json!(4)));
        let (status, response) = with("GET /elasticsearch/", &format!("ApiKey {token}")).await;
        assert_eq!((status, &response["error"]["type"]), (expected, &json!("security_exception")));
        assert_eq!(with("POST /ingest/jsonl", &format!("Bearer {token}")).await.0, expected);
    }
    let foreign = [("Authorization", "Splunk gv_w"), ("X-Scope-OrgID", "b")];
    assert_eq!(call(&bed, &hec, &foreign, "a").await.0, 403);
    assert_eq!(call(&bed, &format!("OPTIONS {HEC}"), &[], "").await.0, 200);
    assert_eq!(call(&bed, "GET /services/collector/health", &[], "").await.1["code"], 17);
    assert_eq!(call(&bed, "POST /services/collector/ack", &[], r#"{"acks":[]}"#).await.0, 401);
}

#[tokio::test]
async fn a_form_of_another_site_cannot_push() {
    let bed = Testbed::new(NOW, &[]).await;
    for path in ["/ingest/jsonl", BULK, HEC] {
        let headers = [("Content-Type", "text/plain"), ("Sec-Fetch-Site", "cross-site")];
        assert_eq!(call(&bed, &format!("POST {path}"), &headers, "a").await.0, 403, "{path}");
    }
}

#[tokio::test]
async fn a_starting_node_responds_in_the_format_of_the_protocol() {
    let routes = Door::default().routes();
    let (status, response) = parse(send(routes.clone(), &format!("POST /logs{HEC}"), &[], "").await).await;
    assert_eq!((status, &response["code"]), (503, &json!(9)));
    let (status, response) = parse(send(routes.clone(), &format!("POST {BULK}"), &[], "").await).await;
    assert_eq!((status, &response["status"]), (503, &json!(503)));
    let response = send(routes, &format!("POST {BULK}"), &[RSYSLOG], "").await;
    assert!(response.headers().contains_key("Retry-After") && response.into_body().collect().await.is_err());
}
