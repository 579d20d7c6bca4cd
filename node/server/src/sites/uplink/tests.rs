//! Tests of a site's node against a real hub on a loopback port.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::StreamExt;
use grapevine_base::config::Config;
use grapevine_cluster::node_state;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::health::PROBLEM;
use super::json::UplinkState;
use crate::api::server::router;
use crate::api::transport::listen::serve;
use crate::sites::token::Token;
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_795_694_400 * SECOND;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A hub that has invited the site `shop`.
struct TestHub {
    bed: Testbed,
    token: Token,
    _server: JoinSet<()>,
}

impl TestHub {
    async fn new() -> Self {
        let bed = Testbed::new(NOW, &[]).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = json!({"urls": [format!("http://{}", listener.local_addr().unwrap())]});
        let mut server = JoinSet::new();
        server.spawn(serve(router(bed.node.clone()), listener, Default::default(), std::future::pending()));
        let (_, body) = bed.call("POST", "/sites/shop/invite", Some(request)).await;
        let token = serde_json::from_str::<Value>(&body).unwrap()["token"].as_str().unwrap().parse().unwrap();
        TestHub { bed, token, _server: server }
    }

    async fn lines(&self) -> Vec<String> {
        self.bed.lines(r#"{site="shop"}"#, NOW - SECOND, NOW + SECOND).await
    }
}

async fn join(site: &Testbed, token: &Token) -> (StatusCode, String) {
    site.call("POST", "/site/join", Some(json!({"token": token.expose()}))).await
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, waiting).await.expect(what);
}

async fn until_state(site: &Testbed, state: UplinkState) {
    until(&format!("{state:?}"), async || site.node.uplink.report().state == state).await;
}

fn reload(site: &Testbed, settings: &str) -> anyhow::Result<()> {
    site.node.reload(&Config::load(&format!("[site]\n{settings}"), [], [])?).map(drop)
}

/// Pushes one line to a private and then one to a public stream.
async fn push(site: &Testbed, at: i64, text: &str) {
    site.push(&[(&[("app", "hr")], at, format!("private {text}"), Vec::new())]).await;
    site.push(&[(&[("app", "pos")], at + 1, format!("public {text}"), Vec::new())]).await;
}

#[tokio::test]
async fn a_join_survives_failed_joins_and_a_restart_until_the_site_leaves() {
    let (hub, site) = (TestHub::new().await, Testbed::new(NOW, &[]).await);
    push(&site, NOW, "line").await;
    let (_, report) = join(&site, &hub.token).await;
    assert!(report.contains(r#""state":"online""#), "{report}");
    let file = site.dir.path().join("site-token.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let (status, text) = join(&site, &Token { secret: "wrong".to_owned(), ..hub.token.clone() }).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("the hub rejected"), "{status} {text}");
    let urls = vec![format!("{}/elsewhere", hub.token.urls[0])];
    assert_eq!(join(&site, &Token { urls, ..hub.token.clone() }).await.0, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(hub.lines().await, ["private line", "public line"]);

    let site = site.restart().await;
    until_state(&site, UplinkState::Online).await;
    assert!(site.call("POST", "/site/leave", None).await.1.contains("not_joined"));
    assert_eq!(hub.lines().await.len(), 0);
    assert!(!std::fs::read_to_string(file).unwrap().contains("gvsite"));
}

#[tokio::test]
async fn a_hub_cannot_join_itself() {
    let hub = TestHub::new().await;
    let (status, text) = join(&hub.bed, &hub.token).await;
    assert!(status == StatusCode::CONFLICT && text.contains("is the hub"), "{status} {text}");
}

#[tokio::test]
async fn a_site_continues_past_urls_that_reject_it_or_never_respond() {
    let (hub, stranger) = (TestHub::new().await, TestHub::new().await);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut token = hub.token.clone();
    token
        .urls
        .splice(0..0, [stranger.token.urls[0].clone(), format!("http://{}", silent.local_addr().unwrap())]);
    let site = Testbed::new(NOW, &[("site.join", &token.expose())]).await;
    until_state(&site, UplinkState::Online).await;
    assert_eq!(site.node.uplink.report().hub.as_ref(), hub.token.urls.first());
}

#[tokio::test]
async fn a_revoked_site_has_a_problem_until_its_setting_is_removed() {
    let (hub, site) = (TestHub::new().await, Testbed::new(NOW, &[]).await);
    let metrics = async || site.call("GET", "/metrics", None).await.1;
    reload(&site, &format!("join = '{}'", hub.token.expose())).unwrap();
    until_state(&site, UplinkState::Online).await;
    assert!(metrics().await.contains("grapevine_hub_link_up{site=\"shop\"} 1"));

    hub.bed.call("DELETE", "/sites/shop", None).await;
    until_state(&site, UplinkState::Rejected).await;
    assert!(site.node.metrics.problems.find(PROBLEM, "").unwrap().description.contains("revoked"));
    assert!(metrics().await.contains("grapevine_hub_link_up{site=\"shop\"} 0"));

    assert_eq!(site.call("POST", "/site/leave", None).await.0, StatusCode::CONFLICT);
    reload(&site, "").unwrap();
    until_state(&site, UplinkState::NotJoined).await;
    assert_eq!(site.node.metrics.problems.find(PROBLEM, ""), None);
    assert!(!metrics().await.contains("grapevine_hub_link_up{"));
}

#[tokio::test]
async fn a_reload_narrows_queries_and_running_tails() {
    let (hub, site) = (TestHub::new().await, Testbed::new(NOW, &[]).await);
    join(&site, &hub.token).await;
    let path = with_params("/loki/api/v1/tail", &[("query", r#"{site="shop"}"#)]);
    let url = format!("{}{path}", hub.token.urls[0].replace("http", "ws"));
    let (mut tail, _) = Box::pin(tokio_tungstenite::connect_async(url)).await.unwrap();
    let mut at = NOW;
    // Pushes until the tail has delivered live lines in several messages, and returns all of them.
    let mut tailed = async |text: &str| {
        let mut messages: Vec<String> = Vec::new();
        while messages.iter().filter(|message| message.contains(&format!("public {text}"))).count() < 3 {
            at += 2;
            push(&site, at, text).await;
            if let Ok(message) = timeout(Duration::from_millis(200), tail.next()).await {
                messages.push(message.unwrap().unwrap().to_string());
            }
        }
        messages.concat()
    };
    assert!(timeout(TIMEOUT, tailed("before")).await.unwrap().contains("private before"));

    reload(&site, r#"selectors = ['{app="pos"}']"#).unwrap();
    reload(&site, "selectors = ['{app=']").unwrap_err();
    let lines = hub.lines().await;
    assert!(!lines.is_empty() && lines.iter().all(|line| line == "public before"), "{lines:?}");
    assert!(!timeout(TIMEOUT, tailed("after")).await.unwrap().contains("private after"));
}

#[tokio::test]
async fn a_join_and_a_leave_reach_all_nodes_of_a_site() {
    let (hub, dir) = (TestHub::new().await, tempfile::tempdir().unwrap());
    let key = node_state::found(dir.path()).unwrap().expose();
    let flags = [("cluster.peer_listen", "127.0.0.1:0"), ("cluster.name", "first")];
    let first =
        Testbed::open(dir, NOW, flags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()).await;
    join(&first, &hub.token).await;

    // The second node is added after the join, and its clock is behind.
    let seed = format!("{key}@{}", first.node.cluster.as_ref().unwrap().address());
    let second =
        Testbed::new(NOW - SECOND, &[flags[0], ("cluster.name", "second"), ("cluster.join", &seed)]).await;
    until_state(&second, UplinkState::Online).await;
    until("two links", async || hub.bed.get("/sites", &[]).await["sites"][0]["links"] == 2).await;

    second.call("POST", "/site/leave", None).await;
    until_state(&first, UplinkState::NotJoined).await;
}
