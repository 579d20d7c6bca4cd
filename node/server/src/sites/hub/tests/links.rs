//! Tests of which links are accepted, and which of them a call uses.

use futures_util::{FutureExt, StreamExt};
use grapevine_querier::sites::links::{CallKind, SiteError};

use super::{HubNode, NOW, member, process, until};
use crate::sites::hub::connections::LINKS_MAX;
use crate::sites::hub::json::SiteState;
use crate::sites::identity::{Identity, Member};
use crate::sites::link::Link;
use crate::sites::protocol::Status;
use crate::testbed::SECOND;

#[tokio::test]
async fn a_call_moves_past_silent_links_and_a_silent_site_costs_one_wait() {
    let hub = HubNode::new(&[("hub.site_timeout", "1s")]).await;
    let (token, mut nodes) = (hub.invite("shop", &[]).await, Vec::new());
    for n in 1..=4 {
        nodes.push(hub.connect(&token, member(n, n)).await.unwrap());
    }
    nodes[0].is_paused.send_replace(true);
    nodes[1].is_paused.send_replace(true);
    assert!(matches!(hub.query("shop").await.unwrap().as_str(), "from process 3" | "from process 4"));
    nodes[2].is_paused.send_replace(true);
    nodes[3].is_paused.send_replace(true);
    assert_eq!(hub.query("shop").await, Err(SiteError::Silent));
    assert_eq!(hub.call("shop", CallKind::Query).next().now_or_never(), Some(Some(Err(SiteError::Silent))));
    assert_eq!(hub.status("shop").await.state, SiteState::Silent);
    nodes[1].is_paused.send_replace(false);
    until("the site is heard again", async || hub.query("shop").await.as_deref() == Ok("from process 2"))
        .await;
}

#[tokio::test]
async fn a_clone_is_rejected_and_a_restarted_node_replaces_its_stale_link() {
    let hub = HubNode::new(&[]).await;
    let token = hub.invite("shop", &[]).await;
    let earlier = hub.connect(&token, member(5, 1)).await.unwrap();
    let founder = Identity { member: Some(Member { cluster: 1, node: 1, has_peers: false }), ..process(5) };
    let original = hub.connect(&token, founder).await.unwrap();
    assert!(earlier.closed().await.contains("replaced"));
    let alone = Member { cluster: 1, node: 2, has_peers: false };
    let of_other_cluster = Member { cluster: 2, node: 2, has_peers: true };
    for member in [member(2, 1).member, Some(alone), Some(of_other_cluster), None] {
        assert!(hub.rejection(&token, Identity { member, ..process(2) }).await.contains("another store"));
    }
    assert_eq!(hub.query("shop").await.unwrap(), "from process 5");
    hub.until_metric(r#"grapevine_problems{kind="site_duplicate"} 1"#).await;

    original.is_paused.send_replace(true);
    let _restarted = hub.connect(&token, member(6, 1)).await.unwrap();
    assert_eq!(hub.status("shop").await.links, 1);
    assert_eq!(hub.query("shop").await.unwrap(), "from process 6");
}

#[tokio::test]
async fn one_of_two_clones_that_were_admitted_together_is_disconnected() {
    let hub = HubNode::new(&[]).await;
    let site = hub.connect(&hub.invite("shop", &[]).await, process(1)).await.unwrap();
    let fleet = &hub.bed.node.hub.fleet;
    let (clone, link) = Link::pair(site.handler.clone(), site.handler.clone());
    let token_id = fleet.registry.get("shop").unwrap().token_id().unwrap();
    assert!(fleet.connections.add("shop", token_id, 0, process(2), link));
    until("the clone is disconnected", async || clone.is_closed()).await;
    assert!(!site.link.is_closed());
}

#[tokio::test]
async fn trial_links_are_limited_and_do_not_count_as_joining() {
    let hub = HubNode::new(&[]).await;
    let (token, trial) = (hub.invite("shop", &[]).await, Identity { is_trial: true, ..process(1) });
    let mut nodes = Vec::new();
    for _ in 0..LINKS_MAX {
        nodes.push(hub.connect(&token, trial.clone()).await.unwrap());
    }
    assert!(hub.rejection(&token, trial).await.contains("already has 32 links"));
    assert_eq!(hub.status("shop").await.state, SiteState::Invited);
    assert_eq!(hub.query("shop").await, Err(SiteError::Offline));
}

#[tokio::test]
async fn a_status_is_limited_and_stripped_of_control_characters() {
    let hub = HubNode::new(&[]).await;
    let site = hub.connect(&hub.invite("shop", &[]).await, process(1)).await.unwrap();
    let text = format!("\x1b<1\n{}", "é0".repeat(1000));
    let sent = Status {
        version: text.clone(),
        lag_seconds: Some(u64::MAX),
        forward_error: Some(text),
        ..Status::default()
    };
    site.send_status(&sent).await;
    let status = hub.status("shop").await;
    assert_eq!(status.version, format!("1{}", "0".repeat(39)));
    assert!(status.forward_error.is_some_and(|error| error.starts_with(" <1 é") && error.len() < 510));
    assert!(status.received_bytes > 6000 && status.sent_bytes < 1000);
    hub.until_metric(r#"grapevine_hub_site_lag_seconds{site="shop"} 3153600000"#).await;
    hub.until_metric(r#"grapevine_problems{kind="site_lagging"} 1"#).await;
}

#[tokio::test]
async fn a_clock_difference_is_reported_until_either_clock_is_corrected() {
    let hub = HubNode::new(&[]).await;
    let site = hub.connect(&hub.invite("shop", &[]).await, process(1)).await.unwrap();
    for (time, hours) in [(i64::MIN, Some(-876_000)), (NOW / SECOND, None), (NOW / SECOND + 7200, Some(2))] {
        site.send_status(&Status { time: Some(time), ..Status::default() }).await;
        assert_eq!(hub.status("shop").await.clock_skew_seconds.map(|skew| skew / 3600), hours);
    }
    hub.until_metric(r#"grapevine_problems{kind="site_clock"} 1"#).await;
    hub.bed.set_clock(NOW + 7200 * SECOND);
    assert_eq!(hub.status("shop").await.clock_skew_seconds, None);
}

#[tokio::test]
async fn a_site_that_is_more_than_one_release_behind_stays_connected_but_gets_no_query() {
    let hub = HubNode::new(&[]).await;
    let site = hub.connect(&hub.invite("shop", &[]).await, process(1)).await.unwrap();
    let status = |version: &str| Status { version: version.to_owned(), ..Status::default() };

    site.send_status(&status("0.6.0")).await;
    let response = hub.query("shop").await;
    assert!(
        matches!(&response, Err(SiteError::Failed(why)) if why.contains("version 0.6.0")),
        "{response:?}"
    );
    assert_eq!(hub.queried_sites("fake"), "shop", "queries warn about it");

    site.send_status(&status(env!("CARGO_PKG_VERSION"))).await;
    assert_eq!(hub.query("shop").await.unwrap(), "from process 1");
}
