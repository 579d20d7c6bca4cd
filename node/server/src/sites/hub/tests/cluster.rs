//! Tests of a hub with several nodes.

use futures_util::StreamExt;
use futures_util::future::join_all;
use grapevine_cluster::node_state;
use grapevine_querier::sites::links::{CallKind, SiteError, SiteResponse};
use tokio::time::timeout;

use super::{HubNode, NOW, SOON, member, process, until};
use crate::sites::hub::json::{InviteRequest, SiteState};
use crate::sites::protocol::Status;
use crate::sites::token::Token;
use crate::testbed::Testbed;

async fn pair() -> (HubNode, HubNode) {
    let dir = tempfile::tempdir().unwrap();
    let key = node_state::found(dir.path()).unwrap().expose();
    let listen = ("cluster.peer_listen", "127.0.0.1:0");
    let flags = [listen, ("cluster.name", "n1")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let first = HubNode::serve(Testbed::open(dir, NOW, flags.into()).await).await;
    let join = format!("{key}@{}", first.bed.node.cluster.as_ref().unwrap().address());
    let second = HubNode::new(&[listen, ("cluster.name", "n2"), ("cluster.join", &join)]).await;
    until_they_meet([&first, &second]).await;
    (first, second)
}

async fn until_they_meet(nodes: [&HubNode; 2]) {
    let sees_other =
        |hub: &&HubNode| hub.bed.node.replication.as_ref().unwrap().placement().live_peers().count() == 1;
    until("the nodes see each other", async || nodes.iter().all(sees_other)).await;
}

#[tokio::test]
async fn each_node_tells_hosts_which_names_of_the_others_need_public_cas() {
    let (first, second) = pair().await;
    let (hub, other) = (&first.bed.node.hub, &second.bed.node.hub);
    let private = hub.announcement().await;
    assert_eq!(private.public_ca_names, [""; 0]);

    other.announce_public_names(vec!["*.logs.example".to_owned()]);
    hub.fleet.refresh().await;
    let public = hub.announcement().await;
    let urls = ["https://n2.logs.example:3100", "https://n1.example"].map(str::to_owned);
    assert_eq!(public.public_ca_names, ["*.logs.example"]);
    assert_eq!(hub.public_ca_names_among(&urls), ["n2.logs.example"]);
    assert_ne!(public.version, private.version);

    other.announce_public_names(Vec::new());
    hub.fleet.refresh().await;
    assert_eq!(hub.announcement().await, private);
}

#[tokio::test]
async fn a_site_on_one_node_is_listed_queried_and_revoked_on_another() {
    let (first, second) = pair().await;
    let token = first.invite("shop", &[]).await;
    assert_eq!(token.urls, [first.url(), second.url()]);
    let site = second.connect(&token, process(1)).await.unwrap();
    until("the site is reached", async || first.query("shop").await.as_deref() == Ok("from process 1")).await;
    until("both URLs are announced", async || site.send_status(&Status::default()).await.urls.len() == 2)
        .await;
    site.send_status(&Status { lag_seconds: Some(7), ..Status::default() }).await;
    assert_eq!(first.status("shop").await.lag_seconds, Some(7));
    until("both nodes agree", async || first.status("shop").await == second.status("shop").await).await;
    assert!(first.rejection(&token, process(2)).await.contains("another store"));
    assert!(second.status("shop").await.duplicate);
    for hub in [&first, &second] {
        hub.until_metric(r#"grapevine_problems{kind="site_duplicate"} 1"#).await;
    }
    let findings = first.bed.node.checkup().findings().await;
    let findings = grapevine_cluster::doctor::causes::group(findings);
    assert_eq!(findings.iter().filter(|one| one.finding.problem.contains("site `shop`")).count(), 1);

    let moved = first.connect(&token, process(1)).await.unwrap();
    assert!(site.closed().await.contains("replaced"));
    assert_eq!(second.bed.node.hub.revoke("shop").await.unwrap().warnings, [""; 0]);
    assert_eq!(first.query("shop").await, Err(SiteError::Offline));
    assert!(moved.closed().await.contains("revoked"));

    let request =
        InviteRequest { urls: vec!["https://hub.example.com".to_owned()], ..InviteRequest::default() };
    let remote = first.bed.node.hub.invite("ship", request).await.unwrap();
    assert_eq!(remote.token.parse::<Token>().unwrap().urls, ["https://hub.example.com"]);
    assert!(remote.warnings[0].contains("hub.urls"));
}

#[tokio::test]
async fn more_unread_tails_than_the_rpc_limits_allow_block_no_query_and_can_be_cancelled() {
    let ((first, second), mut sites) = (pair().await, Vec::new());
    let mut tails: Vec<SiteResponse> = Vec::new();
    for name in ["a", "b", "c", "d", "e", "f"] {
        sites.push(second.connect(&first.invite(name, &[]).await, process(1)).await.unwrap());
        assert_eq!(first.status(name).await.state, SiteState::Online);
        tails.extend((0..200).map(|_| first.call(name, CallKind::Tail)));
    }
    let begun = timeout(SOON, join_all(tails.iter_mut().map(StreamExt::next))).await.unwrap();
    assert_eq!(begun.iter().find(|item| **item != Some(Ok("from".into()))), None);
    assert_eq!(first.query("f").await.unwrap(), "from process 1");
    // One tail keeps the session open.
    tails.truncate(1);
    until("the tails are cancelled", async || {
        sites[1..].iter().all(|site| site.handler.tails.try_write().is_ok())
    })
    .await;
    let rest: Vec<_> = tails.remove(0).take(4).collect().await;
    assert_eq!(rest.last(), Some(&Ok("1".into())));
    until("the last tail is cancelled", async || sites[0].handler.tails.try_write().is_ok()).await;
}

#[tokio::test]
async fn calls_avoid_a_stopped_node_which_learns_of_a_revocation_when_it_returns() {
    let (first, second) = pair().await;
    let token = first.invite("shop", &[]).await;
    let _far = second.connect(&token, member(1, 1)).await.unwrap();
    let _near = first.connect(&token, member(2, 2)).await.unwrap();
    assert_eq!(first.status("shop").await.links, 2);
    let mut tail = first.call("shop", CallKind::Tail).skip(4);
    assert_eq!(tail.next().await, Some(Ok("1".into())));

    let (dir, flags) = second.stop_serving().await.stop().await;
    assert_eq!(first.query("shop").await.unwrap(), "from process 2");
    assert_eq!(timeout(SOON, tail.next()).await.unwrap(), Some(Err(SiteError::Offline)));
    assert_eq!(first.status("shop").await.links, 1);
    assert!(
        first.bed.node.hub.revoke("shop").await.unwrap().warnings[0].starts_with("only 1 of the hub's 2")
    );

    let second = HubNode::serve(Testbed::open(dir, NOW, flags).await).await;
    until_they_meet([&first, &second]).await;
    assert!(second.rejection(&token, member(1, 1)).await.contains("was revoked"));
}
