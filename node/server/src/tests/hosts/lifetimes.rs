//! Tests of labels, of hosts that are meant to go away, and of the room in the list.

use grapevine_base::runtime::env::WallClock;
use serde_json::{Value, json};

use super::{HOUR, NONE, NOW, Server};
use crate::testbed::{SECOND, Testbed};

impl Server {
    async fn join_as(&self, name: &str, invitation: Value) -> String {
        self.join_with(&self.invite(invitation).await, name, 0).await.unwrap()
    }

    /// Lets time pass, and waits for the retirements that are due.
    async fn pass_and_retire(&mut self, seconds: u64) {
        self.pass(seconds).await;
        self.monitor.finish_updates().await;
    }

    async fn push_at(&self, token: &str, labels: &Value, lines: &[(i64, &str)]) {
        let values =
            Vec::from_iter(lines.iter().map(|(at, text)| json!([(NOW + at * SECOND).to_string(), text])));
        let body = json!({"streams": [{"stream": labels, "values": values}]});

        let (status, response) = self.call(token, "POST /loki/api/v1/push", body).await;
        assert_eq!(status, 204, "{response}");
    }

    /// Each line with its label `role`.
    async fn roles(&self) -> Vec<String> {
        let range = format!("start={}&end={}", NOW - 60 * SECOND, NOW + 60 * SECOND);
        let path = format!("GET /loki/api/v1/query_range?query=%7Bhost%3D~%22.%2B%22%7D&{range}");
        let response = self.admin(&path, Value::Null).await;

        let mut lines: Vec<String> = Vec::new();
        for stream in response["data"]["result"].as_array().unwrap() {
            let role = stream["stream"]["role"].as_str().unwrap_or("-");
            let values = stream["values"].as_array().unwrap().iter();
            lines.extend(values.map(|value| format!("{} {role}", value[1].as_str().unwrap())));
        }
        lines.sort();
        lines
    }

    async fn push_names(&self, tenant: &str, prefix: &str, count: i64) {
        let now = self.bed.clock.now();
        let line = |n: i64| json!([(now - n).to_string(), "a", {"host_name": format!("{prefix}{n}")}]);
        let body =
            json!({"streams": [{"stream": {"app": "a"}, "values": Vec::from_iter((0..count).map(line))}]});

        let headers = [("X-Scope-OrgID", tenant)];
        assert_eq!(self.bed.call_with("POST", "/loki/api/v1/push", &headers, Some(body)).await.0, 204);
    }

    async fn without_users(flags: &[(&str, &str)]) -> Self {
        Self::of(Box::pin(Testbed::new(NOW, flags)).await, tempfile::tempdir().unwrap().into())
    }
}

#[tokio::test]
async fn labels_replace_those_of_the_host_and_a_retry_after_a_change_is_stored_once() {
    let server = Server::with_pipeline("{logfmt: {mapping: {role: role}}}, {labels: {role: role}}").await;
    let web = server.join_as("web", json!({"labels": {"role": "web"}})).await;
    let forged = json!({"role": "db"});
    server.push_at(&web, &forged, &[(-30, "history"), (0, "role=db")]).await;

    server.bed.set_clock(NOW + SECOND / 2);
    server.admin("POST /hosts/web/profile", json!({"labels": {"role": "cache"}})).await;
    server.bed.set_clock(NOW + 10 * SECOND);
    server.push_at(&web, &forged, &[(-30, "history"), (2, "new"), (0, "role=db")]).await;
    server.admin("POST /hosts/web/profile", json!({"labels": {"role": ""}})).await;
    server.push_at(&web, &json!({"app": "a"}), &[(20, "removed")]).await;

    let expected = ["history web", "new cache", "removed -", "role=db web"];
    assert_eq!(server.roles().await, expected);
    assert_eq!(server.restart_after(0).await.roles().await, expected);
}

#[tokio::test]
async fn a_host_that_joins_again_gets_the_settings_of_the_token_for_its_new_lines() {
    let server = Server::new().await;
    let labels = Value::from_iter((0..14).map(|n| (format!("l{n}"), "a")));
    let old = server.join("web").await;
    server.admin("POST /hosts/web/settings", json!({"silent_after_seconds": 5, "budget": 9000})).await;
    server.push_at(&old, &labels, &[(-1, "old")]).await;

    server.bed.set_clock(NOW + SECOND);
    let invitation = json!({"name": "web", "labels": {"role": "web"}, "silent_after_seconds": 70});
    let new = server.join_with(&server.invite(invitation).await, "web", 1).await.unwrap();
    server.push_at(&new, &labels, &[(-1, "old"), (5, "with all the labels that the limit allows")]).await;
    assert_eq!(server.roles().await, ["old -", "with all the labels that the limit allows web"]);

    server.join_with(&server.invite(json!({"name": "web"})).await, "web", 2).await.unwrap();
    let host = server.admin("GET /hosts", Value::Null).await["hosts"][0].take();
    assert_eq!(
        json!([host["labels"], host["silent_after_seconds"], host["budget"]]),
        json!([{"role": "web"}, 70, 9000])
    );
}

#[tokio::test]
async fn invalid_labels_are_rejected() {
    let server = Server::new().await;
    server.join("web").await;
    server.push("admin", json!({"host": "switch"}), "a").await;

    let many = Value::from_iter((0..9).map(|n| (format!("l{n}"), "a")));
    let names = ["host", "__audit__", "severity", "a-b", ""].map(|name| json!({name: "a"}));
    for labels in names.into_iter().chain([many, json!({"a": "\n"}), json!({"a": "x".repeat(400)})]) {
        let body = json!({"labels": labels});
        assert_eq!(server.call("admin", "POST /hosts/web/profile", body).await.0, 400, "{labels}");
    }
    assert_eq!(
        server.call("admin", "POST /hosts/switch/profile", json!({"labels": {"a": "b"}})).await.0,
        409
    );
}

#[tokio::test]
async fn a_temporary_host_alerts_only_after_a_crash_and_is_retired_until_it_returns() {
    let mut server = Server::new().await;
    let temporary = json!({"labels": {"role": "web"}, "retire_after_seconds": HOUR, "is_reusable": true});
    let token = server.invite(temporary).await;
    let mut credentials: Vec<String> = Vec::new();
    for name in ["crashed", "stolen", "stopped"] {
        credentials.push(server.join_with(&token, name, 0).await.unwrap());
        server.report(credentials.last().unwrap(), json!({"is_stopping": name != "crashed"})).await;
    }
    server.report(&server.join("permanent").await, json!({"is_stopping": true})).await;

    server.pass_and_retire(HOUR - 100).await;
    assert_eq!(server.alerts("admin").await, ["HostSilent crashed", "HostSilent permanent"]);
    let alerts = server.admin("GET /alertmanager/api/v2/alerts", Value::Null).await.to_string();
    assert_eq!(alerts.matches(r#""role":"web""#).count(), 1, "{alerts}");

    // Neither an outage of the node nor its clock counts.
    server = server.restart_after(365 * 24 * HOUR).await;
    server.pass_and_retire(65).await;
    assert_eq!(server.list("admin").await.len(), 4);
    server.pass_and_retire(100).await;
    server = server.restart_after(0).await;
    server.pass_and_retire(65).await;
    assert_eq!(server.list("admin").await, ["permanent silent silent"]);

    server.admin("POST /hosts/stolen/revoke", Value::Null).await;
    assert_eq!(server.report(&credentials[1], json!({})).await, 401);
    assert_eq!(server.report(&format!("{}x", credentials[0]), json!({})).await, 401);
    assert_eq!(server.push(&credentials[2], json!({"app": "a"}), "back").await, 204);
    assert_eq!(server.list("admin").await, ["permanent silent silent", "stopped healthy"]);
    assert_eq!(server.values("role").await, json!(["web"]));
}

#[tokio::test]
async fn a_successor_inherits_nothing_and_old_expired_credentials_are_deleted() {
    let mut server = Server::new().await;
    let plain = server.invite(json!({"is_reusable": true})).await;
    let temporary = json!({"labels": {"role": "web"}, "retire_after_seconds": 1});
    let [reused, old] =
        [server.join_as("reused", temporary.clone()).await, server.join_as("old", temporary).await];
    server.report(&old, json!({})).await;
    server.pass_and_retire(35).await;
    assert_eq!(server.list("admin").await.len(), 2, "no report is overdue");
    server.pass_and_retire(35).await;
    assert_eq!(server.list("admin").await, NONE);

    server.join_with(&plain, "reused", 1).await.unwrap();
    assert_eq!(server.report(&reused, json!({})).await, 401);
    let host = server.admin("GET /hosts", Value::Null).await["hosts"][0].take();
    assert_eq!(json!([host["labels"], host["retire_after_seconds"]]), json!([{}, null]));

    server.bed.node.hosts.delete_expired(0).await.unwrap();
    assert_eq!(server.report(&old, json!({})).await, 401);
    assert_eq!(server.list("admin").await, ["old silent unknown_credential", "reused healthy"]);
    server.join_with(&plain, "old", 1).await.unwrap();
}

#[tokio::test]
async fn no_host_is_retired_for_the_time_in_which_no_agent_reached_the_node() {
    let mut server = Server::new().await;
    for number in 0..6 {
        server.report("admin", json!({"name": number.to_string()})).await;
        server.admin(&format!("POST /hosts/{number}/profile"), json!({"retire_after_seconds": 100})).await;
    }
    server.pass_and_retire(HOUR).await;

    for expected in [6, 6, 6, 1] {
        server.report("admin", json!({"name": "0"})).await;
        server.pass_and_retire(30).await;
        assert_eq!(server.list("admin").await.len(), expected);
    }
}

#[tokio::test]
async fn without_alerts_a_silent_host_is_listed_but_no_problem_of_the_node() {
    for alerts in [true, false] {
        let mut server = Server::without_users(&[("hosts.alerts", &alerts.to_string())]).await;
        server.report("", json!({"name": "web"})).await;
        server.pass(100).await;

        assert_eq!(server.list("").await, ["web silent silent"]);
        assert_eq!(server.bed.node.metrics.problems.find("host_silent", "web").is_some(), alerts);
    }
}

#[tokio::test]
async fn full_tenants_affect_no_other_and_their_abandoned_names_make_room() {
    let mut server = Server::without_users(&[("tenancy", "header")]).await;
    server.push("admin", json!({"host": "watched"}), "a").await;
    server.admin("POST /hosts/watched/settings", json!({"silent_after_seconds": 5})).await;
    for (tenant, count) in [("a", 10_001), ("b", 10_001), ("c", 3)] {
        server.push_names(tenant, "old", count).await;
    }
    let list = |server: &Server, tenant: &str| {
        let list = server.bed.node.hosts.list(Some(tenant)).unwrap();
        (list.hosts.len(), list.warnings.len())
    };
    assert_eq!(["a", "b", "c"].map(|tenant| list(&server, tenant)), [(10_000, 1), (10_000, 1), (3, 0)]);

    server.pass(24 * HOUR).await;
    assert_eq!(list(&server, "a").0, 10_000);
    server.pass(2 * HOUR).await;
    server.push_names("a", "new", 500).await;
    assert_eq!([list(&server, "a").1, list(&server, "c").0], [0, 3]);
    let names = server.list("admin").await;
    assert!(
        names.contains(&"watched silent silent".to_owned()) && names.contains(&"new499 healthy".to_owned())
    );
}

#[tokio::test]
async fn the_list_is_charged_to_the_memory_of_queries() {
    let server = Server::without_users(&[("memory.budget", "16MB")]).await;

    for (count, status) in [(100, 200), (9_000, 400)] {
        server.push_names("a", &"x".repeat(200), count).await;
        assert_eq!(server.call("", "GET /hosts", Value::Null).await.0, status);
    }
}

#[tokio::test]
async fn a_join_adds_the_labels_of_its_token_within_the_limits() {
    let server = Server::new().await;
    server.join_as("web", json!({"labels": {"role": "web", "team": "a"}})).await;

    server.bed.set_clock(NOW + 10 * SECOND);
    let token = server.invite(json!({"name": "web", "labels": {"role": "db"}})).await;
    let credential = server.join_with(&token, "web", 1).await.unwrap();

    server.bed.set_clock(NOW + 20 * SECOND);
    let many = Value::from_iter((0..7).map(|n| (format!("l{n}"), "a")));
    let token = server.invite(json!({"name": "web", "labels": many})).await;
    assert_eq!(server.join_with(&token, "web", 2).await, Err(400));

    assert_eq!(server.push(&credential, json!({"app": "a"}), "still joined").await, 204);
    let host = server.admin("GET /hosts", Value::Null).await["hosts"][0].take();
    assert_eq!(host["labels"], json!({"role": "db", "team": "a"}));
}
