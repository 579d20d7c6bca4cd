//! Tests of the audit trail on a whole node.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use grapevine_access::hash::{of_token, token_text};
use grapevine_base::config::Config;
use grapevine_base::disk::Watermark;
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_logql::parse::parse_any_log;
use grapevine_querier::response::result::Value as Answer;
use grapevine_querier::{LogQuery, QueryContext};
use serde_json::{Value, json};
use tempfile::TempDir;
use tower::ServiceExt;

use crate::api::routes::class::Need;
use crate::api::routes::table::{endpoints, example_path};
use crate::api::server::router;
use crate::api::transport::listen::Peer;
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const ADMIN: &str = "Bearer secret-of-root";
const READER: &str = "Bearer secret-of-ada";
const PUSH: &str = "/loki/api/v1/push";
const ALL: &str = r#"{__audit__=~".+"}"#;
/// The routine routes besides pushes. They are listed here too, so that no route leaves the trail by mistake.
const ROUTINE: [&str; 10] = [
    "/alerts/receivers",
    "/alerts/summary",
    "/config/tenant/v1/limits",
    "/hosts",
    "/loki/api/v1/cache/generation_numbers",
    "/loki/api/v1/drilldown-limits",
    "/loki/api/v1/status/buildinfo",
    "/metrics",
    "/page/links",
    "/sites",
];

/// A node on which `root` may do everything, and `ada` may read the tenant `a`.
async fn bed(flags: &[(&str, &str)]) -> (Testbed, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let user = |name: &str, tenant: &str, permissions: &str| {
        let token = token_text(&of_token(&format!("secret-of-{name}")));
        format!("[users.{name}]\ntoken = '{token}'\ntenants = ['{tenant}']\npermissions = [{permissions}]\n")
    };
    let path = dir.path().join("users.toml");
    let users = user("root", "*", "'read', 'write', 'delete', 'admin'") + &user("ada", "a", "'read'");
    std::fs::write(&path, users).unwrap();
    let own = [("http.users", path.to_str().unwrap()), ("tenancy", "header")];
    (Testbed::new(NOW, &[&own, flags].concat()).await, dir)
}

/// A request such as `GET /path` from 192.0.2.7. A body that is not JSON is sent as a form.
fn request(line: &str, authorization: &str, tenant: &str, body: &str) -> Request<Body> {
    let (method, uri) = line.split_once(' ').unwrap();
    let kind = if body.starts_with('{') { "application/json" } else { "application/x-www-form-urlencoded" };
    let mut request = Request::builder()
        .extension(crate::testbed::assets())
        .method(method)
        .uri(uri)
        .extension(Peer([192, 0, 2, 7].into()));
    for (name, value) in [("Authorization", authorization), ("X-Scope-OrgID", tenant), ("Content-Type", kind)]
    {
        if !value.is_empty() {
            request = request.header(name, value);
        }
    }
    request.body(Body::from(body.to_owned())).unwrap()
}

async fn send(bed: &Testbed, line: &str, authorization: &str, tenant: &str, body: &str) -> u16 {
    let request = request(line, authorization, tenant, body);
    router(bed.node.clone()).oneshot(request).await.unwrap().status().as_u16()
}

fn query(text: &str) -> String {
    format!("GET {}", with_params("/loki/api/v1/query_range", &[("query", text), ("since", "1h")]))
}

fn push_body(labels: &[Value], line: &str) -> String {
    let stream = |labels: &Value| json!({"stream": labels, "values": [[(NOW - 1).to_string(), line]]});
    json!({"streams": labels.iter().map(stream).collect::<Vec<_>>()}).to_string()
}

async fn lines(bed: &Testbed, tenant: &str, selector: &str) -> Vec<String> {
    let context = QueryContext::of(&bed.node.limits, &[tenant.into()]);
    let log = parse_any_log(selector).unwrap();
    let query =
        LogQuery { log, start: NOW - DAY, end: NOW + 9 * DAY, limit: 5000, forward: true, interval: 0 };
    let result = bed.node.querier.lines(&context, query).await.unwrap();
    assert!(result.warnings.is_empty(), "{:?}", result.warnings);
    let Answer::Lines(lines) = result.value else { panic!("a log query returns lines") };
    lines.into_iter().map(|line| String::from_utf8(line.line).unwrap()).collect()
}

/// The records that match a selector, after all pending ones are stored.
async fn records(bed: &Testbed, selector: &str) -> Vec<Value> {
    bed.node.audit.as_ref().unwrap().flush().await.unwrap();
    lines(bed, AUDIT_TENANT, selector).await.iter().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Asserts that exactly one record matches, and that it has these fields.
async fn assert_record(bed: &Testbed, selector: &str, expected: Value) {
    let found = records(bed, selector).await;
    assert_eq!(found.len(), 1, "{selector}: {found:?} of {:#?}", records(bed, ALL).await);
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[0][name], value, "{name} of {}", found[0]);
    }
}

#[tokio::test]
async fn queries_are_stored_in_the_background_whatever_the_limits_are() {
    let limits = [("limits.max_line_size", "8"), ("limits.block_ingestion_until", "2100-01-01T00:00:00Z")];
    let (bed, _dir) = bed(&limits).await;
    for _ in 0..2 {
        assert_eq!(send(&bed, &query(r#"{app="x"}"#), READER, "", "").await, 200);
    }
    let stored = async {
        while lines(&bed, AUDIT_TENANT, r#"{__audit__="query", tenant="a"}"#).await.len() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), Box::pin(stored)).await.unwrap();

    let form = "query=%7Bapp%3D%22form%22%7D&limit=7&token=hush";
    assert_eq!(send(&bed, "POST /loki/api/v1/query_range?query=decoy", ADMIN, "b|c", form).await, 200);
    let expected = json!({
        "user": "root", "login": "token", "address": "192.0.2.7", "method": "POST", "status": 200, "token": null,
        "route": "/loki/api/v1/query_range", "query": r#"{app="form"}"#, "limit": "7", "outcome": "success",
    });
    for tenant in ["b", "c"] {
        assert_record(&bed, &format!(r#"{{outcome="success", tenant="{tenant}"}}"#), expected.clone()).await;
    }
    assert_eq!(lines(&bed, "a", ALL).await, [""; 0]);
    assert!(!bed.node.metrics.text().contains(AUDIT_TENANT));
}

#[tokio::test]
async fn each_kind_of_action_is_recorded_with_its_subject() {
    let (bed, _dir) = bed(&[]).await;
    let rule =
        json!({"alert": "A", "expr": "vector(1)", "annotations": {"link": "https://u:hush@example.com"}});
    let group = json!({"name": "g", "rules": [rule]});
    let silence = json!({
        "matchers": [{"name": "alertname", "value": "A", "isRegex": false}],
        "startsAt": "2023-11-14T00:00:00Z", "endsAt": "2023-11-16T00:00:00Z",
    });
    let export = query(r#"{app="x"}"#) + "&cursor=start&limit=5000";
    let delete = "POST /loki/api/v1/delete?query=%7Ba%3D%22b%22%7D%7C%3D%22secret%22&start=1600000000";
    let cancel = "DELETE /loki/api/v1/delete?request_id=7";
    let rules = json!({"path": "/loki/api/v1/rules/n s", "group": "g", "rules": "A: vector(1)"});
    let (test, groups) = ("POST /prometheus/api/v1/rules/test?since=1m", json!({"groups": [group]}));
    for (line, body, labels, expected) in [
        (export.as_str(), Value::Null, r#""export", tenant="a""#, json!({"status": 200})),
        (delete, Value::Null, r#""delete", outcome="success""#, json!({"query": r#"{a="b"}"#})),
        (cancel, Value::Null, r#""delete", outcome="error""#, json!({"request_id": "7", "status": 404})),
        ("POST /loki/api/v1/rules/n%20s", group.clone(), r#""rules""#, rules),
        (test, groups, r#""query""#, json!({"group": "g", "status": 200})),
        ("POST /alertmanager/api/v2/silences", silence, r#""silence""#, json!({"status": 200})),
        ("PUT /searches/s", json!({"search": "q=x"}), r#""search""#, json!({"path": "/searches/s"})),
        ("PUT /dashboards/d", json!({"panels": []}), r#""dashboard""#, json!({"path": "/dashboards/d"})),
        ("POST /flush", Value::Null, r#""admin", tenant="", outcome="success""#, json!({"route": "/flush"})),
        ("GET /hush?query=hush", Value::Null, r#""admin", outcome="error""#, json!({"route": "other"})),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send(&bed, line, ADMIN, "a", &body).await;
        assert_record(&bed, &format!("{{__audit__={labels}}}"), expected).await;
    }
    send(&bed, "GET /loki/api/v1/export?query=%7Ba%3D%22c%22%7D", ADMIN, "a", "").await;
    assert_record(&bed, r#"{__audit__="export"} |= "v1/export""#, json!({"query": r#"{a="c"}"#})).await;
    assert_eq!(records(&bed, r#"{__audit__="silence"} | json | matchers=~".*alertname.*""#).await.len(), 1);
    assert_eq!(send(&bed, &query(r#"{app="x"}"#), READER, "b", "").await, 403);
    assert_record(&bed, r#"{outcome="denied", tenant="b"}"#, json!({"user": "ada", "status": 403})).await;
    let all = json!(records(&bed, ALL).await).to_string();
    assert!(!all.contains("hush") && !all.contains("secret-of"), "{all}");
}

#[tokio::test]
async fn only_routine_requests_are_not_recorded() {
    let (bed, _dir) = bed(&[]).await;
    assert_eq!(
        send(&bed, &format!("POST {PUSH}"), ADMIN, "a", &push_body(&[json!({"a": "b"})], "x")).await,
        204
    );
    for line in ["GET /ready", "GET /metrics", "GET /page/app.js"] {
        assert_eq!(send(&bed, line, ADMIN, "a", "").await, 200);
    }
    assert_eq!(send(&bed, &query("{}"), "", "a", "").await, 401);
    assert_eq!(records(&bed, ALL).await, [Value::Null; 0]);

    let mut endpoints = endpoints();
    endpoints.retain(|(.., class)| class.need != Need::Nothing);
    for (method, pattern, _) in &endpoints {
        send(&bed, &format!("{method} {}", example_path(pattern)), ADMIN, "a", "").await;
    }
    for (method, pattern, class) in endpoints {
        let (kind, tenant) = (class.audit.label(), if class.has_tenants() { "a" } else { "" });
        let found = records(&bed, &format!(r#"{{__audit__="{kind}", tenant="{tenant}"}}"#)).await;
        let count =
            found.iter().filter(|record| record["method"] == method && record["route"] == pattern).count();
        let is_routine = class.need == Need::Push && pattern != "/host/leave" || ROUTINE.contains(&pattern);
        assert_eq!(count, usize::from(!is_routine), "{method} {pattern}");
    }
}

#[tokio::test]
async fn a_denied_request_is_recorded_on_every_route() {
    let (bed, _dir) = bed(&[]).await;
    let guarded = endpoints().into_iter().filter(|(.., class)| class.need != Need::Nothing);
    for (earlier, (method, pattern, _)) in guarded.enumerate() {
        let line = format!("{method} {}", example_path(pattern));
        assert_eq!(send(&bed, &line, READER, "b", "").await, 403, "{line}");
        assert_eq!(records(&bed, r#"{outcome="denied"}"#).await.len(), earlier + 1, "{line}");
    }
}

#[tokio::test]
async fn repeated_reads_of_the_web_ui_are_combined_but_changes_and_exports_are_not() {
    let (bed, _dir) = bed(&[]).await;
    let routes = router(bed.node.clone());
    for second in 0..20 {
        let end = NOW - second * SECOND;
        let page = |app: &str, limit: u32| {
            let query = query(&format!(r#"{{app="{app}"}}"#));
            format!("{query}&start={}&end={end}&cursor=start&limit={limit}", end - SECOND)
        };
        let others = ["GET /alerts/rules", "GET /ring", "DELETE /searches/s"].map(str::to_owned);
        for line in [page("x", 1000), page("y", 1000), page("x", 5000)].into_iter().chain(others) {
            let mut request = request(&line, ADMIN, "a", "");
            request.headers_mut().insert("X-Requested-With", "XMLHttpRequest".parse().unwrap());
            routes.clone().oneshot(request).await.unwrap();
        }
    }
    for (kind, expected) in [("query", 4), ("read", 2), ("admin", 2), ("export", 20), ("search", 20)] {
        assert_eq!(records(&bed, &format!(r#"{{__audit__="{kind}"}}"#)).await.len(), expected, "{kind}");
    }
    let (start, end) = ((NOW - 20 * SECOND).to_string(), (NOW - SECOND).to_string());
    let summary = r#"{__audit__="query"} | json | query=~".*y.*" | count="19""#;
    assert_record(&bed, summary, json!({"user": "root", "start": start, "end": end})).await;
}

#[tokio::test]
async fn a_logout_from_the_web_ui_is_not_a_failed_login() {
    let (bed, _dir) = bed(&[]).await;
    let logged_out = format!("Basic {}", STANDARD.encode("logged-out:logged-out"));
    for _ in 0..20 {
        assert_eq!(send(&bed, "GET /searches", &logged_out, "a", "").await, 401);
        assert_eq!(send(&bed, "GET /auth/session", &logged_out, "a", "").await, 200);
    }
    assert_eq!(records(&bed, ALL).await, [Value::Null; 0]);
}

#[tokio::test]
async fn a_request_whose_client_disconnects_is_recorded() {
    let (bed, _dir) = bed(&[]).await;
    let stalled = futures_util::stream::pending::<std::io::Result<Vec<u8>>>();
    let request = request("POST /loki/api/v1/rules/n", ADMIN, "a", "").map(|_| Body::from_stream(stalled));
    assert!(router(bed.node.clone()).oneshot(request).now_or_never().is_none());
    let expected = json!({"user": "root", "status": null});
    assert_record(&bed, r#"{__audit__="rules", outcome="canceled", tenant="a"}"#, expected).await;
}

#[tokio::test]
async fn failed_logins_are_throttled_and_summarized_without_secrets() {
    let (bed, _dir) = bed(&[]).await;
    for name in ["ada", "secret-of-root"] {
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:hush")));
        assert_eq!(send(&bed, &query("hush"), &basic, "a", "").await, 401);
    }
    let expected = json!({"address": "192.0.2.7", "status": 401, "count": 1});
    assert_record(&bed, r#"{__audit__="login", tenant=""} | json | user="ada""#, expected.clone()).await;
    assert_record(&bed, r#"{__audit__="login"} | json | user="" | user_hash!="""#, expected).await;

    let routes = router(bed.node.clone());
    let guess = || routes.clone().oneshot(request("GET /ring", "Bearer hush", "", ""));
    let mut throttled = 0;
    for _ in 0..200 {
        let response = guess().await.unwrap();
        let has_retry = response.headers().contains_key("retry-after");
        assert_eq!(has_retry, response.status() == StatusCode::TOO_MANY_REQUESTS);
        throttled += u64::from(has_retry);
    }
    assert_eq!(send(&bed, "GET /metrics", ADMIN, "", "").await, 200);
    let count = |records: &[Value]| records.iter().map(|r| r["count"].as_u64().unwrap()).sum::<u64>();
    let all = records(&bed, ALL).await;
    assert!(count(&all) == 202 && all.len() < 50 && throttled > 0, "{all:?}");
    assert_eq!(count(&records(&bed, r#"{outcome="throttled"}"#).await), throttled);
    let all = json!(all).to_string();
    assert!(!all.contains("hush") && !all.contains("secret-of"), "{all}");
}

#[tokio::test]
async fn the_preview_of_a_deletion_is_recorded_without_its_filters_if_its_user_may_delete() {
    let search = r#"{app="x"} |= "hush""#;

    for (user, expected) in [(ADMIN, r#"{app="x"}"#), (READER, search)] {
        let (bed, _dir) = bed(&[]).await;
        assert_eq!(send(&bed, &(query(search) + "&purpose=delete"), user, "a", "").await, 200);
        assert_record(&bed, ALL, json!({"query": expected, "purpose": "delete"})).await;
    }
}

#[tokio::test]
async fn nobody_can_push_into_the_trail_or_delete_from_it() {
    let (bed, _dir) = bed(&[]).await;
    let (post, ordinary) = (format!("POST {PUSH}"), json!({"app": "x"}));
    let mixed = push_body(&[json!({"__audit__": "login", "app": "x"}), ordinary.clone()], "forged");
    let plain = push_body(&[ordinary], "forged");
    assert_eq!(send(&bed, &post, ADMIN, "a", &mixed).await, 400);
    let labels = vec![("__audit__".to_owned(), "login".to_owned())];
    let stream = StreamLines { labels, lines: vec![Line { timestamp: NOW, ..Line::default() }] };
    for (tenant, expected) in [("a", "reserved label __audit__"), (AUDIT_TENANT, "reserved for the audit")] {
        let error = bed.node.distributor.take(tenant.into(), vec![stream.clone()]).await.unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
    let delete = |selector: &str| {
        format!(
            "POST {}",
            with_params("/loki/api/v1/delete", &[("query", selector), ("start", "1600000000")])
        )
    };
    assert_eq!(send(&bed, &delete(ALL), ADMIN, "a", "").await, 403);
    for (line, body) in
        [(post, plain.as_str()), (delete(r#"{tenant="a"}"#), ""), (query(r#"{tenant="a"}"#), "")]
    {
        assert_eq!(send(&bed, &line, ADMIN, AUDIT_TENANT, body).await, 400, "{line}");
    }
    let bed = bed.restart().await;
    assert_eq!(lines(&bed, "a", r#"{app="x"}"#).await, ["forged"], "the other stream of the push is stored");
    assert_eq!(lines(&bed, "a", ALL).await, [""; 0]);
    assert_eq!(lines(&bed, AUDIT_TENANT, r#"{app="x"}"#).await, [""; 0]);

    let open = Testbed::new(NOW, &[]).await;
    assert_eq!(open.call_text("POST", PUSH, &[("Content-Type", "application/json")], &mixed).await.0, 204);
    assert!(open.node.audit.is_none());
}

#[tokio::test]
async fn records_wait_for_a_full_disk_and_those_that_do_not_fit_are_reported() {
    let (bed, _dir) = bed(&[]).await;
    bed.node.disk.set(Watermark::Refuse, "full".into());
    // Each control character takes six bytes in JSON.
    let line = format!("GET /loki/api/v1/format_query?query={}", "%01".repeat(17_000));
    for _ in 0..200 {
        assert_eq!(send(&bed, &line, READER, "", "").await, 400);
    }
    bed.node.audit.as_ref().unwrap().flush().await.unwrap_err();
    let dropped = bed.node.metrics.audit_dropped.get();
    assert!(dropped > 0 && bed.node.metrics.problems.find("audit_trail", "dropped").is_some());
    bed.node.disk.set(Watermark::Free, String::new());
    assert_record(&bed, r#"{__audit__="gap"}"#, json!({"count": dropped})).await;
    let kept = lines(&bed, AUDIT_TENANT, r#"{__audit__="query"} |= `"truncated":true`"#).await;
    assert_eq!(kept.len() as u64 + dropped, 200);
}

/// Pushes a line and makes a record, and flushes both.
async fn fill_day(bed: &Testbed, time: i64, line: &str) {
    bed.set_clock(time);
    let labels = vec![("app".to_owned(), "x".to_owned())];
    let lines = vec![Line { timestamp: time, text: line.into(), metadata: Vec::new() }];
    bed.node.distributor.take("a".into(), vec![StreamLines { labels, lines }]).await.unwrap();
    send(bed, "GET /config", ADMIN, "", "").await;
    records(bed, ALL).await;
    bed.flush().await;
}

/// The number of log lines and of audit records.
async fn counts(bed: &Testbed) -> (usize, usize) {
    (lines(bed, "a", r#"{app="x"}"#).await.len(), records(bed, ALL).await.len())
}

#[tokio::test]
async fn the_trail_and_the_logs_expire_independently() {
    for (logs, audit, after_three_days) in [("1d", "5d", (0, 2)), ("5d", "1d", (2, 0))] {
        let (bed, _dir) = bed(&[("limits.retention_period", logs), ("audit.retention_period", audit)]).await;
        fill_day(&bed, NOW, "one").await;
        fill_day(&bed, NOW + 1, "two").await;
        for (days, expected) in [(0, (2, 2)), (3, after_three_days), (7, (0, 0))] {
            bed.set_clock(NOW + days * DAY);
            bed.node.compactor.expire().await.unwrap();
            bed.node.compactor.compact().await.unwrap();
            assert_eq!(counts(&bed).await, expected, "{logs} {audit} {days}");
        }
    }
    for file in ["[audit]\nretention_period = '1h'", "[tenants.__audit__.limits]\nretention_period = '1d'"] {
        assert!(Config::load(file, [], []).unwrap_err().to_string().contains("audit"), "{file}");
    }
}

#[tokio::test]
async fn eviction_spares_the_trail_unless_it_takes_much_of_the_space() {
    let incompressible = |n: u64| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let large: String = (0..10_000).map(incompressible).collect();
    for (today, expected) in [(large.as_str(), (1, 3)), ("small", (1, 1))] {
        let (bed, _dir) = bed(&[("disk.size_max", "1B")]).await;
        for (day, line) in [(0, "old"), (1, "old"), (2, today)] {
            fill_day(&bed, NOW + day * DAY, line).await;
        }
        for _ in 0..6 {
            bed.node.compactor.evict_if_full().await.unwrap();
        }
        assert_eq!(counts(&bed).await, expected);
    }
}
