//! Tests of invitations, revocations and what the hub remembers.

use grapevine_querier::sites::links::SiteError;
use serde_json::json;

use super::{HubNode, NOW, process, until};
use crate::metadata::saved::sites::{LastSeen, Registration};
use crate::sites::hub::json::SiteState;
use crate::sites::hub::last_seen::{Urgency, save};
use crate::sites::protocol::Status;
use crate::testbed::SECOND;

const DAY: i64 = 86_400 * SECOND;

#[tokio::test]
async fn an_invalid_invitation_is_explained_and_stores_nothing() {
    let hub = HubNode::new(&[("tenancy", "header")]).await;
    for (name, body, expected) in [
        ("a%60b", json!({"urls": [hub.url()]}), "invalid site name"),
        ("connect", json!({"urls": [hub.url()]}), "is reserved"),
        ("shop", json!({}), "URLs"),
        ("shop", json!({"urls": ["http://hub.example.com"]}), "hub.example.com"),
        ("shop", json!({"urls": [hub.url()], "tenants": ["__audit__"]}), "reserved for the audit trail"),
        ("shop", json!({"urls": [hub.url()], "tenants": ["a|b"]}), "unsupported character"),
        ("shop", json!({"urls": [hub.url()], "tenant": "a"}), "unknown field"),
    ] {
        let (status, text) = hub.bed.call("POST", &format!("/sites/{name}/invite"), Some(body)).await;
        assert!(status == 400 && text.contains(expected), "{status} {text}");
    }
    assert_eq!(hub.bed.call("DELETE", "/sites/shop", None).await.0, 404);
    hub.bed.node.hub.finish().await;
    assert!(!hub.bed.dir.path().join("sites.json").exists());
}

#[tokio::test]
async fn the_token_of_a_joined_site_is_replaced_only_on_request() {
    let hub = HubNode::new(&[]).await;
    let old = hub.invite("shop", &[]).await;
    assert_eq!(
        (hub.status("shop").await.state, hub.queried_sites("fake").as_str()),
        (SiteState::Invited, "")
    );
    assert!(!std::fs::read_to_string(hub.bed.dir.path().join("sites.json")).unwrap().contains(&old.secret));
    let site = hub.connect(&old, process(1)).await.unwrap();
    assert_eq!(hub.bed.call("POST", "/sites/shop/invite", Some(json!({"urls": [hub.url()]}))).await.0, 409);
    assert_eq!(hub.query("shop").await.unwrap(), "from process 1");

    let new = hub.invite("shop", &[]).await;
    assert_eq!(
        (hub.query("shop").await, hub.queried_sites("fake").as_str()),
        (Err(SiteError::Offline), "shop")
    );
    assert!(site.closed().await.contains("replaced"));
    assert!(hub.rejection(&old, process(1)).await.contains("was replaced"));
    let _site = hub.connect(&new, process(2)).await.unwrap();
    assert_eq!(hub.query("shop").await.unwrap(), "from process 2");
}

#[tokio::test]
async fn a_revocation_outlasts_a_wrong_clock_and_a_stale_update() {
    let hub = HubNode::new(&[]).await;
    let (token, registry) = (hub.invite("shop", &[]).await, &hub.bed.node.hub.fleet.registry);
    let _site = hub.connect(&token, process(1)).await.unwrap();
    hub.until_metric(r#"grapevine_hub_site_up{site="shop"} 1"#).await;
    let seen = Some(LastSeen { revision: u64::MAX, time: i64::MAX, version: String::new() });
    let stale = Registration { seen, ..registry.get("shop").unwrap() };
    hub.bed.set_clock(NOW - 400 * DAY);
    assert_eq!(hub.bed.call("DELETE", "/sites/shop", None).await.0, 200);
    hub.bed.set_clock(NOW + 400 * DAY);
    hub.invite("other", &[]).await;
    registry.merge(vec![(Registration::key("shop"), stale)]).await.unwrap();
    assert!(hub.rejection(&token, process(1)).await.contains("was revoked"));
    assert_eq!(
        (hub.status("shop").await.state, hub.queried_sites("fake").as_str()),
        (SiteState::Revoked, "")
    );
    until("the metrics are removed", async || !hub.bed.node.metrics.text().contains(r#"site="shop""#)).await;
}

#[tokio::test]
async fn an_offline_site_is_reported_after_a_crash_without_a_write_for_each_contact() {
    let hub = HubNode::new(&[]).await;
    let site = hub.connect(&hub.invite("shop", &[]).await, process(1)).await.unwrap();
    site.send_status(&Status { version: "9.1.0".to_owned(), ..Status::default() }).await;
    let saved = || hub.bed.node.hub.fleet.registry.get("shop").unwrap().seen.unwrap_or_default();
    until("the first contact is saved", async || saved().version == "9.1.0").await;
    for (minutes, is_written) in [(5, false), (15, true)] {
        let before = saved();
        hub.bed.set_clock(NOW + minutes * 60 * SECOND);
        assert!(save(&hub.bed.node.hub.fleet, Urgency::Normal).await);
        assert_eq!(saved() != before, is_written, "after {minutes} minutes");
    }

    let hub = HubNode::serve(hub.stop_serving().await.restart().await).await;
    let status = hub.status("shop").await;
    assert_eq!((status.state, status.version.as_str()), (SiteState::Offline, "9.1.0"));
    assert!(status.last_seen.unwrap().starts_with("2026-11-26T12:1"));
    assert_eq!(hub.queried_sites("fake"), "shop");
    hub.until_metric(r#"grapevine_problems{kind="site_offline"} 0"#).await;
    hub.bed.set_clock(NOW + DAY);
    hub.until_metric(r#"grapevine_problems{kind="site_offline"} 1"#).await;
}

#[tokio::test]
async fn a_time_from_a_clock_that_was_ahead_is_replaced() {
    let hub = HubNode::new(&[]).await;
    let (token, fleet) = (hub.invite("shop", &[]).await, &hub.bed.node.hub.fleet);
    let _site = hub.connect(&token, process(1)).await.unwrap();
    for now in [NOW + 400 * DAY, NOW] {
        hub.bed.set_clock(now);
        until("the time is saved", async || {
            save(fleet, Urgency::Normal).await;
            fleet.registry.get("shop").unwrap().seen.unwrap().time.abs_diff(now / SECOND) < 100
        })
        .await;
    }
}

#[tokio::test]
async fn the_registry_holds_ten_thousand_sites() {
    let hub = HubNode::new(&[]).await;
    hub.invite("first", &[]).await;
    let registry = &hub.bed.node.hub.fleet.registry;
    let entries =
        (2..10_000).map(|n| (Registration::key(&format!("{n:063}")), registry.get("first").unwrap()));
    registry.merge(entries.collect()).await.unwrap();
    hub.invite("last", &[]).await;
    assert_eq!(hub.bed.node.hub.list().await.len(), 10_000);
}
