//! Tests of what a restricted user may push, delete, save and silence, and of the listings of those.

use grapevine_ruler::rfc3339;
use serde_json::{Value as Json, json};

use super::{NOW, Site, stream};
use crate::testbed::{SECOND, with_params};

/// Read routes that list rules, alerts, silences or delete requests.
pub(super) const LISTINGS: [&str; 15] = [
    "/alerts/history",
    "/alerts/rules",
    "/loki/api/v1/rules",
    "/loki/api/v1/rules/{namespace}",
    "/loki/api/v1/rules/{namespace}/{group}",
    "/api/prom/rules",
    "/api/prom/rules/{namespace}",
    "/api/prom/rules/{namespace}/{group}",
    "/prometheus/api/v1/rules",
    "/prometheus/api/v1/alerts",
    "/alertmanager/api/v2/alerts",
    "/alertmanager/api/v2/alerts/groups",
    "/alertmanager/api/v2/silences",
    "/alertmanager/api/v2/silence/{id}",
    "/loki/api/v1/delete",
];

/// Read routes that count alerts or list notifications.
pub(super) const ALERT_STATUS: [&str; 2] = ["/alerts/summary", "/alerts/receivers"];

impl Site {
    async fn save(&self, user: &str, group: &str, rule: Json) -> u16 {
        let body = json!({"name": group, "rules": [rule]}).to_string();
        self.call(user, "POST", "/loki/api/v1/rules/n", &body).await.0
    }

    async fn silence(&self, user: &str, name: &str, value: &str) -> (u16, String) {
        let matchers = json!([{"name": name, "value": value, "isRegex": false}]);
        let body = json!({
            "matchers": matchers,
            "startsAt": rfc3339(NOW + 3600 * SECOND),
            "endsAt": rfc3339(NOW + 7200 * SECOND)
        });
        let (status, text) =
            self.call(user, "POST", "/alertmanager/api/v2/silences", &body.to_string()).await;
        let id = serde_json::from_str::<Json>(&text).unwrap_or_default()["silenceID"].clone();
        (status, id.as_str().unwrap_or_default().to_owned())
    }

    async fn delete(&self, user: &str, query: &str) -> u16 {
        let uri = with_params("/loki/api/v1/delete", &[("query", query), ("start", "0000000000")]);
        self.call(user, "POST", &uri, "").await.0
    }
}

fn alert(name: &str, selector: &str) -> Json {
    json!({"alert": name, "expr": format!("count_over_time({selector}[5m]) > 0")})
}

#[tokio::test]
async fn a_push_stores_only_permitted_streams_and_reports_the_others() {
    let site = Site::new(&[]).await;
    let [shop, bank] = ["shop", "bank"].map(|app| stream(json!({"app": app}), NOW - SECOND, "line"));
    assert_eq!(site.push("shop", std::slice::from_ref(&bank)).await.0, 403);
    let (status, text) = site.push("shop", &[bank, shop]).await;
    assert!(status == 400 && text.contains(r#"app="bank""#), "{status} {text}");
    let attribute = json!({"key": "service.name", "value": {"stringValue": "bank"}});
    let record = json!({"timeUnixNano": NOW.to_string(), "body": {"stringValue": "line"}});
    let otlp = json!({"resourceLogs": [{"resource": {"attributes": [attribute]}, "scopeLogs": [{"logRecords": [record]}]}]});
    assert_eq!(site.call("shop", "POST", "/otlp/v1/logs", &otlp.to_string()).await.0, 403);
    let journal = format!("__REALTIME_TIMESTAMP={}\n_HOSTNAME=bank\nMESSAGE=line\n\n", NOW / 1000);
    let headers = [("Authorization", "Bearer shop"), ("Content-Type", "application/vnd.fdo.journal")];
    assert_eq!(site.bed.call_text("POST", "/upload", &headers, &journal).await.0.as_u16(), 403);
    for path in ["/ingest/jsonl", "/elasticsearch/logs/_doc", "/services/collector/raw"] {
        let (path, document) = (format!("{path}?labels=app"), r#"{"app":"bank"}"#);
        assert_eq!(site.call("shop", "POST", &path, document).await.0, 403, "{path}");
    }
    let site = Site { bed: site.bed.restart().await, ..site };
    let (_, series) = site.call("root", "GET", "/loki/api/v1/series", "").await;
    assert!(series.contains("shop") && !series.contains("bank"), "{series}");
}

#[tokio::test]
async fn deletes_rules_and_silences_must_be_limited_to_permitted_streams() {
    let site = Site::new(&[]).await;
    for (selector, is_allowed) in [
        (r#"{app="shop", host="a"}"#, true),
        (r#"{env="dev", team="web"}"#, true),
        (r#"{env="dev"}"#, false),
        (r#"{app=~"shop|bank"}"#, false),
    ] {
        let found =
            (site.delete("shop", selector).await, site.save("shop", "g", alert("Own", selector)).await);
        assert_eq!(found, if is_allowed { (204, 202) } else { (403, 403) }, "{selector}");
    }
    let own = r#"sum(count_over_time({app="shop"}[5m]))"#;
    let absent = format!(r#"{own} unless absent_over_time({{app="bank"}}[5m])"#);
    assert_eq!(site.save("shop", "h", json!({"alert": "A", "expr": absent})).await, 403);
    assert_eq!(site.save("shop", "h", json!({"record": "r", "expr": own})).await, 403);
    assert_eq!(
        site.save("shop", "h", json!({"record": "r", "expr": own, "labels": {"app": "shop"}})).await,
        202
    );
    for (name, value, status) in [("app", "shop", 200), ("alertname", "Own", 403), ("app", "bank", 403)] {
        assert_eq!(site.silence("shop", name, value).await.0, status, "{name}={value}");
    }
}

#[tokio::test]
async fn alert_counts_notifications_and_rule_edits_are_limited_to_permitted_streams() {
    let site = Site::new(&[]).await;
    let (shop, bank) = (r#"{app="shop"}"#, r#"{app="bank"}"#);
    let streams = ["shop", "bank"].map(|app| stream(json!({"app": app}), NOW - SECOND, "line"));
    assert_eq!(site.push("root", &streams).await.0, 204);
    for (user, group, rule, status) in [
        ("root", "bank", alert("Bank", bank), 204),
        ("shop", "shop", alert("Shop", shop), 204),
        ("shop", "bank", alert("Other", shop), 403),
        ("shop", "shop", alert("Other", bank), 403),
    ] {
        let uri = format!("/alerts/rules?namespace=n&group={group}");
        assert_eq!(site.call(user, "POST", &uri, &rule.to_string()).await.0, status, "{group}: {rule}");
    }
    site.bed.node.ruler.evaluate_all(NOW).await;
    site.bed.node.ruler.notify_test_receiver().await;
    for (user, firing, sees_bank) in [("root", 2, true), ("shop", 1, false)] {
        let (_, summary) = site.call(user, "GET", ALERT_STATUS[0], "").await;
        assert_eq!(summary, json!({"firing": firing, "silenced": 0}).to_string());
        let (_, receivers) = site.call(user, "GET", ALERT_STATUS[1], "").await;
        assert_eq!(
            (receivers.contains("Shop"), receivers.contains("Bank")),
            (true, sees_bank),
            "{receivers}"
        );
    }
}

#[tokio::test]
async fn objects_about_other_streams_can_be_neither_listed_nor_changed() {
    let site = Site::new(&[]).await;
    let streams =
        ["shop", "bank"].map(|app| stream(json!({"app": app}), NOW - SECOND, &format!("{app} line")));
    assert_eq!(site.push("root", &streams).await.0, 204);
    let mut silences = Vec::new();
    for (app, selector) in [("shop", r#"{app="shop"}"#), ("bank", r#"{app=~"bank|shop"}"#)] {
        assert_eq!(site.save("root", app, alert(app, selector)).await, 202);
        assert_eq!(site.delete("root", &format!(r#"{selector} |= "nothing""#)).await, 204);
        silences.push(site.silence("root", "app", app).await.1);
    }
    site.bed.node.ruler.evaluate_all(NOW).await;
    for route in LISTINGS {
        let list = async |user: &str, group: &str, id: &str| {
            let uri = route.replace("{namespace}", "n").replace("{group}", group).replace("{id}", id);
            site.call(user, "GET", &uri, "").await.1
        };
        assert!(list("root", "bank", &silences[1]).await.contains("bank"), "{route}");
        let (own, foreign) =
            (list("shop", "shop", &silences[0]).await, list("shop", "bank", &silences[1]).await);
        assert!(
            own.contains("shop") && !own.contains("bank") && !foreign.contains("bank"),
            "{route}: {own} {foreign}"
        );
    }
    assert_eq!(site.save("shop", "bank", alert("A", r#"{app="shop"}"#)).await, 403);
    let requests = site.bed.node.deletes.list("fake");
    let request = requests.iter().find(|request| request.query.contains("bank")).unwrap();
    for (uri, status) in [
        ("/loki/api/v1/rules/n".to_owned(), 403),
        ("/loki/api/v1/rules/n/bank".to_owned(), 403),
        (format!("/alertmanager/api/v2/silence/{}", silences[1]), 404),
        (format!("/loki/api/v1/delete?request_id={}", request.id), 404),
        ("/loki/api/v1/rules/n/shop".to_owned(), 202),
    ] {
        assert_eq!(site.call("shop", "DELETE", &uri, "").await.0, status, "{uri}");
    }
}

#[tokio::test]
async fn only_an_auditor_saves_and_sees_alerts_on_the_audit_trail() {
    let site = Site::new(&[]).await;
    let rule = alert("Changes", r#"{__audit__="rules"}"#);
    assert_eq!(site.save("root", "g", rule.clone()).await, 403);
    assert_eq!(site.save("auditor", "g", rule).await, 202);
    let alerts = async |user: &str| site.call(user, "GET", "/prometheus/api/v1/alerts", "").await.1;
    let fired = async {
        let mut at = NOW;
        while !alerts("auditor").await.contains("Changes") {
            site.bed.node.audit.as_ref().unwrap().flush().await.unwrap();
            at += 1_000_000;
            site.bed.node.ruler.evaluate_all(at).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), fired).await.unwrap();
    assert!(!alerts("root").await.contains("Changes"));
}

#[tokio::test]
async fn ended_alerts_are_limited_to_permitted_streams_and_are_not_in_the_audit_trail() {
    let site = Site::new(&[]).await;
    let streams =
        ["shop", "bank"].map(|app| stream(json!({"app": app}), NOW - SECOND, &format!("{app} line")));
    assert_eq!(site.push("root", &streams).await.0, 204);
    for (name, selector) in
        [("shop", r#"{app="shop"}"#), ("bank", r#"{app="bank"}"#), ("Trail", r#"{__audit__="rules"}"#)]
    {
        assert_eq!(site.save("auditor", name, alert(name, selector)).await, 202);
    }
    site.bed.node.audit.as_ref().unwrap().flush().await.unwrap();

    for now in [NOW + SECOND, NOW + 600 * SECOND] {
        site.bed.set_clock(now);
        site.bed.node.ruler.evaluate_all(now).await;
    }
    site.bed.node.ruler.finish_ended_alerts().await;

    for (user, expected) in
        [("shop", [true, false, false]), ("root", [true, true, false]), ("auditor", [true; 3])]
    {
        let (_, history) = site.call(user, "GET", "/alerts/history", "").await;
        assert_eq!(
            ["shop line", "bank", "Trail"].map(|text| history.contains(text)),
            expected,
            "{user}: {history}"
        );
        assert!(!history.contains("firing"), "{history}");
    }
    let trail = with_params("/loki/api/v1/query_range", &[("query", r#"{__audit__="alert"}"#)]);
    assert!(site.call("auditor", "GET", &trail, "").await.1.contains(r#""result":[]"#));
}
