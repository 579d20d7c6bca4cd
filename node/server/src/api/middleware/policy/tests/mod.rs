//! Tests of access by label. A restricted user's responses are compared with those of a node that has only their streams.

mod changes;
mod missing;
mod pushes;

use std::collections::BTreeSet;

use axum::http::StatusCode;
use futures_util::StreamExt;
use grapevine_access::hash::{of_token, token_text};
use grapevine_access::principal::Privilege;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value as Json, json};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::api::routes::table::endpoints;
use crate::api::server::router;
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const SELECTORS: [&str; 2] = [r#"{app="shop"}"#, r#"{env=~"test|dev", team!="pay"}"#];

/// Read routes whose responses do not depend on streams.
const WITHOUT_STREAMS: [&str; 11] = [
    "/alertmanager/api/v2/status",
    "/config/tenant/v1/limits",
    "/dashboards",
    "/dashboards/{name}",
    "/formats",
    "/loki/api/v1/cache/generation_numbers",
    "/loki/api/v1/drilldown-limits",
    "/loki/api/v1/format_query",
    "/loki/api/v1/status/buildinfo",
    "/page/links",
    "/searches",
];
const TAILS: [&str; 2] = ["/loki/api/v1/tail", "/api/prom/tail"];
/// It is tested in `sites/hub/tests/access.rs`.
const SITES: &str = "/sites";
/// It is tested in `tests/hosts.rs`.
const HOSTS: &str = "/hosts";
const RULE_TEST: &str = "/prometheus/api/v1/rules/test";

/// A node with users whose tokens equal their names.
struct Site {
    bed: Testbed,
    _dir: tempfile::TempDir,
}

impl Site {
    async fn new(flags: &[(&str, &str)]) -> Site {
        let user = |name: &str, rest: &str| {
            format!("[users.{name}]\ntoken = '{}'\n{rest}\n", token_text(&of_token(name)))
        };
        let all = "tenants = ['*']\npermissions = ['read', 'write', 'delete']";
        let users = [
            user("root", all),
            user("shop", &format!("{all}\nselectors = {}", json!(SELECTORS))),
            user("agent", "tenants = ['*']\npermissions = ['push']"),
            user("shop-agent", "tenants = ['*']\npermissions = ['push']\nselectors = ['{app=\"shop\"}']"),
            user("auditor", "tenants = ['*']\npermissions = ['read', 'write', 'audit']"),
            user("auditor-of-a", "tenants = ['a']\npermissions = ['audit']"),
        ];
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.toml");
        std::fs::write(&path, users.concat()).unwrap();
        let flags = [flags, &[("http.users", path.to_str().unwrap())]].concat();
        Site { bed: Testbed::new(NOW, &flags).await, _dir: dir }
    }

    async fn call(&self, user: &str, method: &str, uri: &str, body: &str) -> (u16, String) {
        self.call_with(user, method, uri, &[], body).await
    }

    async fn call_with(
        &self,
        user: &str,
        method: &str,
        uri: &str,
        more: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let token = format!("Bearer {user}");
        let headers =
            [&[("Authorization", token.as_str()), ("Content-Type", "application/json")], more].concat();
        let (status, text) = self.bed.call_text(method, uri, &headers, body).await;
        (status.as_u16(), text)
    }

    async fn push(&self, user: &str, streams: &[Json]) -> (u16, String) {
        self.call(user, "POST", "/loki/api/v1/push", &json!({"streams": streams}).to_string()).await
    }
}

fn stream(labels: Json, at: i64, line: &str) -> Json {
    json!({"stream": labels, "values": [[at.to_string(), line]]})
}

fn header_for(tenant: &str, selectors: &[&str]) -> String {
    let policy = |selector: &&str| format!("{tenant}:{}", utf8_percent_encode(selector, NON_ALPHANUMERIC));
    selectors.iter().map(policy).collect::<Vec<_>>().join(",")
}

/// Random streams with lines shortly before `at`, each with whether [`SELECTORS`] match it.
fn random_streams(random: &mut StdRng, at: i64) -> Vec<(Json, bool)> {
    let mut pick = |values: &[&'static str]| values[random.random_range(0..values.len())];
    let streams = (0..16).map(|n: i64| {
        let app = pick(&["shop", "cart", "bank"]);
        let (env, team) = (pick(&["prod", "test", "dev", ""]), pick(&["pay", "web", ""]));
        let is_visible = app == "shop" || ["test", "dev"].contains(&env) && team != "pay";
        let (word, level) = if is_visible { ("open", "error") } else { ("hidden", "critical") };
        let mut labels = json!({"app": app, "env": env, "team": team, (format!("{word}_label")): word});
        labels.as_object_mut().unwrap().retain(|_, value| value != "");
        let line = |k: i64| {
            let text = format!(r#"{{"level":"{level}","{word}_field":"{word}","bytes":{}}}"#, n * 10 + k);
            json!([(at - (100 * k + n) * SECOND).to_string(), text, {(format!("{word}_id")): format!("{word}{n}")}])
        };
        (json!({"stream": labels, "values": (1..5).map(line).collect::<Vec<_>>()}), is_visible)
    });
    streams.collect()
}

/// The requests with which a route is compared, as its value of `{name}`, its query and further parameters.
fn requests(route: &str) -> Option<Vec<String>> {
    let selectors = [r#"{app=~".+"}"#, r#"{app="bank"}"#, r#"{hidden_label="hidden"}"#];
    let logs =
        [&selectors[..], &[r#"{app=~".+"} |= "hidden""#, r#"{app=~".+"} | json | bytes > 50"#]].concat();
    let metrics = [
        r#"sum by (app, env) (count_over_time({app=~".+"}[3d]))"#,
        r#"sum(sum_over_time({app=~".+"} | json | unwrap bytes [3d]))"#,
        r#"absent_over_time({hidden_label="hidden"}[3d])"#,
        r#"sum(bytes_over_time({app="bank"}[3d])) / sum(bytes_over_time({app=~".+"}[3d]))"#,
    ];
    let optional = [&selectors[..], &[""]].concat();
    let (key, queries, extras): (&str, Vec<&str>, &[(&str, &str)]) = match route
        .trim_start_matches("/loki/api/v1")
    {
        "/query_range" => {
            ("query", [&logs[..], &metrics].concat(), &[("explain", "true"), ("limit", "7"), ("cursor", "")])
        }
        "/query" => ("query", metrics.to_vec(), &[("explain", "true")]),
        "/search_notes" => {
            let searches = vec![
                r#"{app=~".+"} | __search__="app:ban hidden_labe:x hidden_fiel:x level:error""#,
                r#"{app=~".+"} | __search__="hidden_label:x hidden_field:x""#,
                r#"{app=~".+"} | __search__="bank error""#,
                r#"{app=~".+"} | __search__="error hidden|unheard""#,
                r#"{app=~".+"} | __search__="error hid.*field""#,
            ];
            ("query", searches, &[])
        }
        "/problems" | "/summary" => ("query", vec![""], &[]),
        "/changes" => ("query", logs, &[("baseline", "week")]),
        "/api/prom/query"
        | "/export"
        | "/patterns"
        | "/messages"
        | "/errors"
        | "/detected_fields"
        | "/detected_field/{name}/values" => ("query", logs, &[]),
        "/labels" | "/label" | "/label/{name}/values" | "/detected_labels" => ("query", optional, &[]),
        "/api/prom/label" | "/api/prom/label/{name}/values" => ("query", optional, &[]),
        "/series" | "/api/prom/series" => ("match[]", optional, &[]),
        "/index/stats" | "/index/shards" => ("query", selectors.to_vec(), &[]),
        "/index/volume" | "/index/volume_range" => {
            ("query", selectors.to_vec(), &[("aggregateBy", "labels"), ("targetLabels", "env,hidden_label")])
        }
        _ => return None,
    };
    let names: &[&str] =
        if route.contains("{name}") { &["app", "hidden_label", "hidden_field", "bytes"] } else { &[""] };
    let (start, end) = ((NOW - 3 * DAY).to_string(), NOW.to_string());
    let mut uris = Vec::new();
    for (name, query) in names.iter().flat_map(|name| queries.iter().map(move |query| (name, query))) {
        for extra in extras.iter().copied().map(Some).chain([None]) {
            let mut params = vec![
                ("start", start.as_str()),
                ("end", &end),
                ("step", "6h"),
                ("targetBytesPerShard", "1MB"),
            ];
            params.extend((!query.is_empty()).then_some((key, *query)).into_iter().chain(extra));
            uris.push(with_params(&route.replace("{name}", name), &params));
        }
    }
    Some(uris)
}

/// A response without its timings. A query that reaches its limit has no comparable statistics at all, because its
/// threads read ahead.
fn comparable((status, text): (u16, String), reaches_limit: bool) -> (u16, Json) {
    fn strip(json: &mut Json) {
        match json {
            Json::Object(fields) => {
                fields.retain(|name, _| !name.ends_with("Time") && !name.ends_with("PerSecond"));
                fields.values_mut().for_each(strip);
            }
            Json::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let mut json = serde_json::from_str(&text).unwrap_or(Json::String(text));
    strip(&mut json);
    if reaches_limit {
        json["data"]["stats"].take();
    }
    (status, json)
}

fn read_routes() -> BTreeSet<String> {
    let reads = endpoints().into_iter().filter(|(.., class)| class.need.privilege() == Some(Privilege::Read));
    reads.map(|(_, pattern, _)| pattern.to_owned()).collect()
}

#[test]
fn every_read_route_has_a_test_of_access_by_label() {
    for route in read_routes() {
        let others = [
            &WITHOUT_STREAMS[..],
            &TAILS,
            &[RULE_TEST, SITES, HOSTS],
            &changes::LISTINGS,
            &changes::ALERT_STATUS,
        ]
        .concat();
        assert!(requests(&route).is_some() || others.contains(&route.as_str()), "add {route} to these tests");
    }
}

#[tokio::test]
async fn a_restricted_user_gets_the_responses_of_a_node_that_has_only_their_streams() {
    let (full, part) = (Site::new(&[]).await, Site::new(&[]).await);
    let mut random = StdRng::seed_from_u64(1);
    // The oldest day has only hidden streams, and the newest lines stay in the heads.
    for at in [NOW - 2 * DAY, NOW - DAY, NOW - 3600 * SECOND, NOW] {
        for (stream, is_visible) in random_streams(&mut random, at) {
            let sites: &[&Site] = match is_visible {
                true if at == NOW - 2 * DAY => &[],
                true => &[&full, &part],
                false => &[&full],
            };
            for site in sites {
                assert_eq!(site.push("root", std::slice::from_ref(&stream)).await.0, 204);
            }
        }
        for site in [&full, &part].into_iter().filter(|_| at != NOW) {
            site.bed.flush().await;
        }
    }
    let header = header_for("fake", &SELECTORS);
    let rule = json!({"alert": "A", "expr": r#"sum by (app) (count_over_time({app=~".+"}[1h])) > 0"#});
    let rules = json!({"groups": [{"name": "g", "interval": "10m", "rules": [rule]}]}).to_string();
    let mut differences = Vec::new();
    for route in read_routes() {
        let (method, uris, body) = match requests(&route) {
            Some(uris) => ("GET", uris, ""),
            None if route == RULE_TEST => ("POST", vec![format!("{route}?since=2h")], rules.as_str()),
            None => continue,
        };
        let mut has_hidden_data = false;
        for uri in uris {
            // The first request to each node fills its caches, which changes the statistics of later ones.
            let comparable = |response| comparable(response, uri.contains("limit=7"));
            part.call("root", method, &uri, body).await;
            let unrestricted = comparable(full.call("root", method, &uri, body).await);
            let expected = comparable(part.call("root", method, &uri, body).await);
            has_hidden_data |= unrestricted.0 == 200 && unrestricted.1 != expected.1;
            let by_user = full.call("shop", method, &uri, body).await;
            let by_header =
                full.call_with("root", method, &uri, &[("X-Prom-Label-Policy", &header)], body).await;
            for found in [by_user, by_header].map(comparable).into_iter().filter(|found| *found != expected) {
                differences.push(format!("{uri}\n   found {found:?}\nexpected {expected:?}"));
            }
        }
        if !has_hidden_data {
            differences.push(format!("no request to {route} could reveal a hidden stream"));
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
}

#[tokio::test]
async fn a_tail_shows_only_permitted_lines_of_the_past_and_of_mixed_pushes() {
    let site = Site::new(&[]).await;
    let mixed = |at: i64, text: &str| {
        [stream(json!({"app": "bank"}), at - 1, "hidden"), stream(json!({"app": "shop"}), at, text)]
    };
    assert_eq!(site.push("root", &mixed(NOW - SECOND, "past")).await.0, 204);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(crate::api::transport::listen::serve(
        router(site.bed.node.clone()),
        listener,
        Default::default(),
        std::future::pending(),
    ));
    for (n, path) in (0..).zip(TAILS) {
        let uri = with_params(path, &[("query", r#"{app=~".+"}"#)]);
        let mut request = format!("ws://{address}{uri}").into_client_request().unwrap();
        request.headers_mut().insert("Authorization", "Bearer shop".parse().unwrap());
        let (mut socket, _) = tokio_tungstenite::connect_async(request).await.unwrap();
        let (mut frames, live) = (String::new(), format!("live{n}"));
        for awaited in ["past", &live] {
            while !frames.contains(awaited) {
                let next = tokio::time::timeout(std::time::Duration::from_secs(60), socket.next()).await;
                if let Message::Text(text) = next.unwrap().unwrap().unwrap() {
                    frames += &text;
                }
            }
            assert_eq!(site.push("root", &mixed(NOW + 10 * n, &live)).await.0, 204);
        }
        assert!(!frames.contains("hidden") && !frames.contains("bank"), "{frames}");
    }
}

#[tokio::test]
async fn the_header_only_narrows_and_is_never_ignored() {
    let site = Site::new(&[]).await;
    let streams = ["shop", "bank"].map(|app| stream(json!({"app": app}), NOW - SECOND, "line"));
    assert_eq!(site.push("root", &streams).await.0, 204);
    let apps = async |user: &str, header: &str| {
        let headers = [("X-Prom-Label-Policy", header)];
        let (status, text) = site.call_with(user, "GET", "/loki/api/v1/label/app/values", &headers, "").await;
        (status, serde_json::from_str::<Json>(&text).unwrap_or_default()["data"].clone())
    };
    assert_eq!(apps("shop", &header_for("fake", &[r#"{app=~".+"}"#])).await, (200, json!(["shop"])));
    assert_eq!(apps("shop", &header_for("fake", &[r#"{app="bank"}"#])).await, (200, Json::Null));
    assert_eq!(apps("root", "fake:%7Bapp%3D~%22b.+%22%7D").await, (200, json!(["bank"])));
    assert_eq!(apps("root", "fake:%7Bapp%3D%22bank%22%2C+env%3D%22%22%7D").await, (200, json!(["bank"])));
    let too_many = header_for("fake", &[r#"{app="x"}"#; 101]);
    for invalid in
        ["", "fake", "fake:", ":%7B%7D", "fake:%7B", "fake:%FF", "other:%7Bapp%3D%22x%22%7D", &too_many]
    {
        assert_eq!(apps("root", invalid).await.0, 400, "{invalid}");
    }
}

#[tokio::test]
async fn a_node_without_users_enforces_the_header_for_each_tenant() {
    let bed = Testbed::new(NOW, &[("tenancy", "header")]).await;
    for (tenant, app) in [("a", "shop"), ("a", "bank"), ("b", "cart")] {
        let body = json!({"streams": [stream(json!({"app": app}), NOW - SECOND, "line")]});
        let pushed =
            bed.call_with("POST", "/loki/api/v1/push", &[("X-Scope-OrgID", tenant)], Some(body)).await;
        assert_eq!(pushed.0, StatusCode::NO_CONTENT);
    }
    let headers = [("X-Scope-OrgID", "a|b"), ("X-Prom-Label-Policy", &header_for("a", &SELECTORS))];
    let (_, text) = bed.call_text("GET", "/loki/api/v1/label/app/values", &headers, "").await;
    assert_eq!(serde_json::from_str::<Json>(&text).unwrap()["data"], json!(["cart", "shop"]));
}

#[tokio::test]
async fn only_auditors_see_the_audit_trail_and_only_that_of_their_tenants() {
    let site = Site::new(&[("tenancy", "header")]).await;
    let query = async |user: &str, tenant: &str, query: &str| {
        let uri = with_params(
            "/loki/api/v1/query_range",
            &[("query", query), ("end", &(NOW + SECOND).to_string())],
        );
        site.call_with(user, "GET", &uri, &[("X-Scope-OrgID", tenant)], "").await
    };
    let body = json!({"streams": [stream(json!({"app": "shop"}), NOW - SECOND, "ordinary")]}).to_string();
    assert_eq!(
        site.call_with("root", "POST", "/loki/api/v1/push", &[("X-Scope-OrgID", "a")], &body).await.0,
        204
    );
    query("root", "no/name", r#"{app="asked_elsewhere"}"#).await;
    query("root", "a", r#"{app="asked_in_a"}"#).await;
    query("root", "b", r#"{app="asked_in_b"}"#).await;
    let trail = r#"{__audit__="query"}"#;
    let recorded = async {
        while !query("auditor", "b", trail).await.1.contains("asked_in_b") {
            site.bed.node.audit.as_ref().unwrap().flush().await.unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), recorded).await.unwrap();
    assert!(query("auditor", "a", trail).await.1.contains("asked_elsewhere"));
    let (status, text) = query("auditor-of-a", "a", trail).await;
    assert!(!text.contains("asked_elsewhere"), "{text}");
    assert!(status == 200 && text.contains("asked_in_a") && !text.contains("asked_in_b"), "{text}");
    assert_eq!(query("auditor-of-a", "b", trail).await.0, 403);
    for (user, selector) in
        [("root", trail), ("auditor", r#"{outcome=~".+"}"#), ("auditor-of-a", r#"{app="shop"}"#)]
    {
        let (status, text) = query(user, "a", selector).await;
        assert!(status == 200 && text.contains(r#""result":[]"#), "{user} {selector}: {text}");
    }
    let mixed = format!(r#"count_over_time({trail}[1m]) or count_over_time({{app="shop"}}[1m])"#);
    assert_eq!(query("auditor", "a", &mixed).await.0, 400);
}
