//! The `site` label, absent sites, tails and alert rules at a hub.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::lines::{ALL, COPIES, Tail, complete, partial, push, wait_for_lines};
use super::setup::{LINK_DOWN, TORN_WAL, assert_fails, invited, node, start_site, wait_for_state};
use crate::harness::client::Client;
use crate::harness::daemon::Listener;
use crate::harness::http::Request;
use crate::harness::until;

const FORWARD_ALL: &str = r#"['{app=~".+"}']"#;

#[test]
fn a_site_cannot_forge_its_label() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let a = start_site(&hub, "a", &invited(&hub, dir.path(), "a").set("site.forward", FORWARD_ALL));
    let b = start_site(&hub, "b", &invited(&hub, dir.path(), "b"));
    let now = a.now_ns().to_string();
    let forged = json!({"streams": [
        {"stream": {"app": "label", "site": "b"}, "values": [[now, "label"]]},
        {"stream": {"app": "metadata"}, "values": [[now, "metadata", {"site": "b"}]]},
        {"stream": {"app": "field"}, "values": [[now, "site=b"]]},
    ]});
    let request = Request::post("/loki/api/v1/push", forged.to_string());
    a.send(request.header("Content-Type", "application/json")).unwrap().expect(204);
    push(&b, "pos", "genuine");
    push(&hub, "pos", "own");
    wait_for_lines(&hub, COPIES, 3);

    let of_a = ["a: label", "a: metadata", "a: site=b"];
    assert_eq!(complete(&hub, r#"{site="a"} | logfmt"#), of_a);
    assert_eq!(complete(&hub, &format!("{COPIES} | logfmt")), of_a);
    assert_eq!(complete(&hub, r#"{site="b"}"#), ["b: genuine"]);
    assert_eq!(complete(&hub, &format!(r#"{ALL} | logfmt | site="b""#)), ["b: genuine"]);
    assert_eq!(complete(&hub, r#"{exported_site="b"}"#), ["a: label"]);
    assert_eq!(complete(&hub, r#"{app="pos", site=""}"#), ["-: own"]);
    assert_eq!(hub.get("/loki/api/v1/labels").json()["data"], json!(["app", "exported_site", "site"]));
}

#[test]
fn silent_and_offline_sites_are_named_in_warnings() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").set("hub.site_timeout", "1s").start();
    let site = start_site(&hub, "a", &invited(&hub, dir.path(), "a").listing(LINK_DOWN));
    push(&site, "pos", "remote");
    push(&hub, "pos", "own");

    site.pause();
    assert_eq!(partial(&hub, ALL, "site `a` is not responding"), ["-: own"]);
    wait_for_state(&hub, "a", "silent");
    site.resume();
    wait_for_lines(&hub, ALL, 2);

    site.kill();
    wait_for_state(&hub, "a", "offline");
    assert_eq!(partial(&hub, ALL, "site `a` is offline"), ["-: own"]);
    assert_eq!(complete(&hub, r#"{app="pos", site!="a"}"#), ["-: own"]);
    for command in [&["query", ALL][..], &["labels"], &["labels", "app"], &["series", ALL]] {
        assert_fails(&hub.run(command), 5, "site `a` is offline");
    }
    let rate = format!("rate({ALL}[5m])");
    for (path, parameter) in [
        ("query", ("query", rate.as_str())),
        ("labels", ("since", "1h")),
        ("label/app/values", ("since", "1h")),
        ("series", ("match[]", ALL)),
        ("index/volume", ("query", ALL)),
        ("index/stats", ("query", ALL)),
        ("query_range", ("query", ALL)),
        ("detected_fields", ("query", ALL)),
        ("patterns", ("query", ALL)),
    ] {
        let response = hub.ask(&format!("/loki/api/v1/{path}"), &[parameter]).expect(200).json();
        assert!(response["warnings"].to_string().contains("site `a` is offline"), "{path}: {response}");
        let typed = &response["siteWarnings"][0];
        assert!(
            typed["site"] == "a" && typed["kind"] == "offline" && typed["lastSeen"].is_string(),
            "{path}: {response}"
        );
        assert_eq!(typed["warning"], response["warnings"][0], "{path}");
    }
}

#[test]
fn a_tail_shows_each_line_once_and_resumes_when_a_site_returns() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let a = start_site(&hub, "a", &invited(&hub, dir.path(), "a").set("site.forward", FORWARD_ALL));
    let serve_b = invited(&hub, dir.path(), "b").listing(TORN_WAL);
    let b = start_site(&hub, "b", &serve_b);
    push(&a, "pos", "stored");
    let tail = Tail::start(&hub, r#"{app="pos"} != "debug""#);
    tail.wait_for("a: stored");
    for (site, name) in [(&a, "a"), (&b, "b")] {
        push(site, "pos", "debug");
        push(site, "pos", "live");
        tail.wait_for(&format!("{name}: live"));
    }
    wait_for_lines(&hub, COPIES, 3);

    b.kill();
    tail.wait_for("last seen");
    let b = start_site(&hub, "b", &serve_b);
    tail.wait_for("site `b` is connected again");
    push(&b, "pos", "resumed");
    tail.wait_for("b: resumed");
    assert_eq!(tail.finish(), ["a: live", "a: stored", "b: live", "b: resumed"]);
}

/// The sites for which the only rule fires.
fn firing(hub: &Client) -> Vec<Value> {
    let response = hub.get("/prometheus/api/v1/rules").expect(200).json();
    let alerts = response["data"]["groups"][0]["rules"][0]["alerts"].as_array().into_iter().flatten();
    let mut sites: Vec<Value> = alerts
        .filter(|alert| alert["state"] == "firing")
        .map(|alert| alert["labels"]["site"].clone())
        .collect();
    sites.sort_by_key(Value::to_string);
    sites
}

#[test]
fn a_rule_fires_for_each_site_and_keeps_the_alert_of_an_offline_one() {
    let (dir, webhook) = (TempDir::new().unwrap(), Listener::start());
    let receivers = dir.path().join("receivers.toml");
    std::fs::write(&receivers, format!("[receivers.phone]\nwebhook = '{}'\n", webhook.url("/"))).unwrap();
    let serve = node(dir.path(), "hub").set("rules.receivers", receivers.to_str().unwrap());
    let hub = serve.listing("site `a`").start();
    let [a, b] = ["a", "b"].map(|name| start_site(&hub, name, &invited(&hub, dir.path(), name)));
    push(&a, "pos", "error: out of paper");
    let rule = json!({"alert": "Errors", "expr": r#"sum by (site) (count_over_time({app="pos"} |= "error" [1h])) > 0"#});
    let group = json!({"name": "g", "interval": "1s", "rules": [rule]});
    hub.send(Request::post("/loki/api/v1/rules/n", group.to_string())).unwrap().expect(202);
    let notification = until("a notification", || webhook.posts("/").pop());
    assert!(
        notification.contains(r#""site":"a""#) && notification.contains("out of paper"),
        "{notification}"
    );

    a.kill();
    wait_for_state(&hub, "a", "offline");
    push(&b, "pos", "error: drawer stuck");
    until("the alert of the other site", || firing(&hub).contains(&json!("b")).then_some(()));
    assert_eq!(firing(&hub), ["a", "b"]);
}
