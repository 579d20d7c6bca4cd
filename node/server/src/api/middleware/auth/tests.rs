//! Tests of permissions and tenant isolation on every route of the table.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use grapevine_access::hash::{of_token, token_text};
use serde_json::json;

use crate::api::routes::class::Need;
use crate::api::routes::table::{endpoints, example_path};
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
/// A string in labels, lines and metadata that only tenant `a` may see.
const SECRET: &str = "classified";
const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];
/// The paths that need no login. They are listed here too, so that no route becomes public by mistake.
const PUBLIC: [&str; 13] = [
    "/",
    "/auth/callback",
    "/auth/login",
    "/auth/logout",
    "/auth/session",
    "/host/join",
    "/page/manual",
    "/page/manual/{name}",
    "/page/{name}",
    "/ready",
    "/services/collector/health",
    "/services/collector/health/1.0",
    "/sites/connect",
];

fn user(name: &str, tenants: &str, may: &str) -> String {
    let token = token_text(&of_token(name));
    format!("[users.{name}]\ntoken = '{token}'\ntenants = [{tenants}]\nmay = [{may}]\n")
}

/// A node with lines of tenant `a`, and with users whose tokens equal their names.
async fn bed() -> (Testbed, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users.toml");
    let all = "'read', 'write', 'delete'";
    let users = [
        user("a", "'a'", all),
        user("b", "'b'", all),
        user("both", "'a', 'b'", all),
        user("reader", "'*'", "'read'"),
        user("writer", "'*'", "'write'"),
        user("pusher", "'a'", "'push'"),
        user("scraper", "'b'", "'metrics'"),
        user("admin", "'b'", "'admin'"),
    ];
    std::fs::write(&path, users.concat()).unwrap();
    let flags = [("http.users", path.to_str().unwrap()), ("tenancy", "header")];
    let bed = Testbed::new(NOW, &flags).await;
    for line in ["one classified", "two classified level=error"] {
        let (status, body) = push(&bed, "a", Some("a"), line).await;
        assert_eq!(status, StatusCode::NO_CONTENT, "{body}");
    }
    let delete = with_params(
        "/loki/api/v1/delete",
        &[("query", r#"{app="classified"} |= "x""#), ("start", "0000000000")],
    );
    assert_eq!(send_request(&bed, "POST", &delete, "a", Some("a")).await.0, StatusCode::NO_CONTENT);
    let rule = json!({"alert": SECRET, "expr": r#"count_over_time({app="classified"}[1m]) > 1"#});
    let group = Some(json!({"name": SECRET, "rules": [rule]}));
    let (status, body) = call(&bed, "POST", "/loki/api/v1/rules/namespace", "a", Some("a"), group).await;
    assert_eq!(status, StatusCode::ACCEPTED, "{body}");
    let matchers = json!([{"name": "app", "value": SECRET, "isRegex": false}]);
    let silence =
        json!({"matchers": matchers, "startsAt": "2023-11-14T00:00:00Z", "endsAt": "2023-11-16T00:00:00Z"});
    for (method, path, body) in [
        ("POST", "/alertmanager/api/v2/silences", silence),
        ("PUT", "/searches/classified", json!({"search": "q=x"})),
        ("PUT", "/dashboards/classified", json!({"panels": []})),
    ] {
        let (status, body) = call(&bed, method, path, "a", Some("a"), Some(body)).await;
        assert!(status.is_success(), "{path}: {body}");
    }
    (bed, dir)
}

async fn push(bed: &Testbed, token: &str, tenant: Option<&str>, line: &str) -> (StatusCode, String) {
    let values = json!([[(NOW - SECOND).to_string(), line, {"id": SECRET}]]);
    let body = json!({"streams": [{"stream": {"app": SECRET}, "values": values}]});
    call(bed, "POST", "/loki/api/v1/push", token, tenant, Some(body)).await
}

async fn send_request(
    bed: &Testbed,
    method: &str,
    uri: &str,
    token: &str,
    tenant: Option<&str>,
) -> (StatusCode, String) {
    call(bed, method, uri, token, tenant, None).await
}

async fn call(
    bed: &Testbed,
    method: &str,
    uri: &str,
    token: &str,
    tenant: Option<&str>,
    body: Option<serde_json::Value>,
) -> (StatusCode, String) {
    let bearer = format!("Bearer {token}");
    let mut headers = vec![("Authorization", bearer.as_str())];
    headers.extend(tenant.map(|tenant| ("X-Scope-OrgID", tenant)));
    bed.call_with(method, uri, &headers, body).await
}

/// A URL for a route, with common parameters. A response may echo the request, so they do not contain the secret.
fn uri(pattern: &str) -> String {
    let params = [("query", r#"{app=~".+"}"#), ("match[]", r#"{app=~".+"}"#), ("limit", "10")];
    with_params(&example_path(pattern), &params)
}

/// A URL for every path of the route table that is not public, and for some unknown paths.
fn paths() -> Vec<String> {
    let mut patterns: BTreeSet<&str> = endpoints().into_iter().map(|(_, pattern, _)| pattern).collect();
    patterns.extend(["/nowhere", "/loki/api/v1/nowhere", "/loki/api/v2/query"]);
    patterns.into_iter().filter(|pattern| !PUBLIC.contains(pattern)).map(uri).collect()
}

#[tokio::test]
async fn no_endpoint_exposes_a_tenant_to_an_unauthorized_user() {
    let (bed, _dir) = bed().await;
    for path in &paths() {
        for method in METHODS {
            for tenant in [Some("a"), Some("a|b"), Some("b|a"), Some("A|a"), None, Some("b")] {
                let (status, body) = send_request(&bed, method, path, "b", tenant).await;
                let label = format!("{method} {path} {tenant:?}: {status} {body}");
                assert!(!body.contains(SECRET), "{label}");
                if tenant.is_some_and(|tenant| tenant.contains('a')) {
                    assert_eq!(status, StatusCode::FORBIDDEN, "{label}");
                }
            }
        }
    }
    let (status, body) = send_request(&bed, "GET", &lines(), "a", None).await;
    assert!(status == StatusCode::OK && body.contains(SECRET), "its own user still sees it: {body}");
    let (_, body) = send_request(&bed, "GET", &lines(), "both", Some("a|b")).await;
    assert!(body.contains(SECRET), "{body}");
}

fn lines() -> String {
    let start = (NOW - 60 * SECOND).to_string();
    with_params("/loki/api/v1/query_range", &[("query", r#"{app="classified"}"#), ("start", &start)])
}

#[tokio::test]
async fn no_endpoint_shows_logs_to_a_user_who_may_only_write() {
    let (bed, _users) = bed().await;
    let expr = r#"sum by (line) (count_over_time({app=~".+"} | label_format line="{{__line__}}" [1h])) > 0"#;
    let group = json!({"name": "g", "rules": [{"alert": "A", "expr": expr}]});
    let backtest = "/loki/api/v1/rules/y?since=1h";
    let (status, body) = call(&bed, "POST", backtest, "a", Some("a"), Some(group.clone())).await;
    assert!(status == StatusCode::ACCEPTED && body.contains(SECRET), "{status} {body}");
    let (status, body) = call(&bed, "POST", backtest, "writer", Some("a"), Some(group.clone())).await;
    assert!(status == StatusCode::ACCEPTED && body.contains("needs the `read` permission"), "{body}");
    for path in paths() {
        let uri = format!("{path}{}since=1h", if path.contains('?') { '&' } else { '?' });
        for (method, sent) in
            METHODS.iter().flat_map(|m| [(m, group.clone()), (m, json!({"groups": [group]}))])
        {
            let (status, body) = call(&bed, method, &uri, "writer", Some("a"), Some(sent)).await;
            assert!(!body.contains(SECRET), "{method} {uri}: {status} {body}");
        }
    }
}

#[tokio::test]
async fn only_public_routes_are_available_without_a_login() {
    let (bed, _dir) = bed().await;
    for path in paths() {
        for method in METHODS {
            for shown in [None, Some("Bearer nobody"), Some("Basic a"), Some("a")] {
                let mut headers = vec![("X-Scope-OrgID", "a")];
                headers.extend(shown.map(|shown| ("Authorization", shown)));
                let (status, body) = bed.call_with(method, &path, &headers, None).await;
                assert_eq!(status, StatusCode::UNAUTHORIZED, "{method} {path} {shown:?}: {status} {body}");
            }
        }
    }
}

#[tokio::test]
async fn the_web_ui_is_public_and_prompts_for_the_login_itself() {
    let (bed, _dir) = bed().await;
    for path in ["/", "/page/app.js", "/page/manual"] {
        let (status, body) = bed.call_with("GET", path, &[("Accept", "text/html")], None).await;
        assert_eq!(status, StatusCode::OK, "{path}: {body}");
        assert_eq!(bed.call_with("POST", path, &[], None).await.0, StatusCode::UNAUTHORIZED, "{path}");
    }
    let challenge = bed.header(&lines(), "www-authenticate").await.unwrap();
    assert!(challenge.starts_with("Basic "), "{challenge}");
}

#[tokio::test]
async fn an_unknown_user_is_rejected_with_401() {
    let (bed, _dir) = bed().await;
    let (status, _) = bed.call_with("GET", &lines(), &[("Authorization", "Basic YTpub2JvZHk=")], None).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn users_have_exactly_the_permissions_in_the_users_file() {
    let (bed, _dir) = bed().await;
    let delete = "/loki/api/v1/delete";
    for (method, path, token, tenant, allowed) in [
        ("GET", lines().as_str(), "reader", Some("a"), true),
        ("GET", lines().as_str(), "writer", Some("a"), false),
        ("GET", delete, "reader", Some("a"), true),
        ("POST", delete, "reader", Some("a"), false),
        ("POST", delete, "writer", Some("a"), false),
        ("DELETE", delete, "writer", Some("a"), false),
        ("POST", "/flush", "both", Some("a"), false),
        ("POST", "/flush", "admin", None, true),
        ("GET", "/metrics", "reader", None, false),
        ("GET", "/config", "admin", None, true),
        ("GET", lines().as_str(), "admin", Some("b"), false),
    ] {
        let (status, body) = send_request(&bed, method, path, token, tenant).await;
        assert_eq!(status != StatusCode::FORBIDDEN, allowed, "{method} {path} {token}: {status} {body}");
    }
    assert_eq!(push(&bed, "writer", Some("c"), "x").await.0, StatusCode::NO_CONTENT);
    assert_eq!(push(&bed, "reader", Some("c"), "x").await.0, StatusCode::FORBIDDEN);
    assert_eq!(push(&bed, "b", Some("a"), "x").await.0, StatusCode::FORBIDDEN);
    assert_eq!(push(&bed, "reader", None, "x").await.0, StatusCode::FORBIDDEN);
    assert_eq!(push(&bed, "writer", None, "x").await.0, StatusCode::UNAUTHORIZED, "of all tenants, which?");
    let (_, config) = send_request(&bed, "GET", "/config", "admin", None).await;
    assert!(config.contains("users = ") && !config.contains("sha256$"), "{config}");
}

#[tokio::test]
async fn public_routes_need_no_login_and_show_no_tenant() {
    let (bed, _dir) = bed().await;
    for (method, pattern, class) in endpoints() {
        assert_eq!(
            class.need == Need::Nothing,
            PUBLIC.contains(&pattern) || method == "OPTIONS",
            "{pattern}"
        );
        if class.need == Need::Nothing {
            let (_, body) = bed.call_with(method, &uri(pattern), &[("X-Scope-OrgID", "a")], None).await;
            assert!(!body.contains("authentication required") && !body.contains(SECRET), "{pattern}: {body}");
        }
    }
}

#[tokio::test]
async fn push_and_metrics_allow_nothing_else_and_are_part_of_write_and_admin() {
    let (bed, _dir) = bed().await;
    let protocols = [
        "push",
        "Push",
        "/v1/logs",
        "/Export",
        "/gelf",
        "/upload",
        "jsonl",
        "elastic",
        "collector",
        "/host/leave",
        "/host/report",
    ];
    for (method, pattern, _) in endpoints().into_iter().filter(|(.., class)| class.need != Need::Nothing) {
        let is_allowed = async |user: &str| {
            send_request(&bed, method, &uri(pattern), user, Some("a")).await.0 != StatusCode::FORBIDDEN
        };
        let is_push = protocols.iter().any(|part| pattern.contains(part));
        assert_eq!(is_allowed("pusher").await, is_push, "{method} {pattern}");
        assert_eq!(is_allowed("scraper").await, pattern == "/metrics", "{method} {pattern}");
        assert!(!is_push || is_allowed("writer").await, "{method} {pattern}");
    }
    for user in ["scraper", "admin"] {
        assert_eq!(send_request(&bed, "GET", "/metrics", user, None).await.0, StatusCode::OK);
    }
    assert_eq!(push(&bed, "pusher", None, "x").await.0, StatusCode::NO_CONTENT);
    assert_eq!(push(&bed, "pusher", Some("b"), "x").await.0, StatusCode::FORBIDDEN);
}
