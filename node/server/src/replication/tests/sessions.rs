//! Tests that logins and logouts apply on all nodes.

use serde_json::json;

use super::{NOW, Trio};
use crate::testbed::oidc::{TestProvider, browse, read_with, session_cookie};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_and_logouts_apply_on_every_node_including_one_that_was_down() {
    let provider = TestProvider::start(NOW).await;
    let mut trio = Trio::with(true, &provider.settings()).await;
    let first = session_cookie(&provider.log_in(trio.bed(0), trio.bed(1), &json!({})).await);
    for n in 0..3 {
        let sessions = trio.bed(n).node.access.as_ref().unwrap().oidc().unwrap().sessions.all();
        assert_eq!(sessions.len(), 1, "node {n} has the session when the callback returns");
        assert_eq!(read_with(trio.bed(n), &first).await, 200);
    }
    let left = trio.stop(2).await;
    assert_eq!(browse(trio.bed(0), "POST", "/auth/logout", &[("Cookie", &first)]).await.status(), 204);
    assert_eq!(read_with(trio.bed(1), &first).await, 401);
    let second = session_cookie(&provider.log_in(trio.bed(1), trio.bed(0), &json!({})).await);
    trio.start(2, left).await;
    trio.until_active(3).await;
    for n in [2, 1, 0] {
        assert_eq!(read_with(trio.bed(n), &first).await, 401, "node {n}");
        assert_eq!(read_with(trio.bed(n), &second).await, 200, "node {n}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_openid_connect_joins_and_does_not_fail_the_sync() {
    let provider = TestProvider::start(NOW).await;
    let mut trio = Trio::with(true, &provider.settings()).await;
    trio.joining.retain(|(key, _)| !key.starts_with("oidc."));
    let plain = trio.join().await;
    let cookie = session_cookie(&provider.log_in(trio.bed(0), trio.bed(0), &json!({})).await);
    assert_eq!(read_with(trio.bed(plain), &cookie).await, 401);
    let replication = trio.bed(0).node.replication.as_ref().unwrap();
    let (placement, sync) = (replication.placement(), &replication.exchange);
    for peer in placement.live_peers() {
        sync.sync_set(&**sync.sessions.get().unwrap(), peer).await.unwrap();
    }
}
