//! A joined host and mock nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use grapevine_pipeline::host_protocol::{Announcement, PUSH_PATH, Report, ReportResponse};
use grapevine_tls::host::Anchor;
use reqwest::header::HeaderValue;
use ring::hmac;
use tempfile::TempDir;

use super::trust::GRACE_SECONDS;
use crate::config::{Client, Config};
use crate::exec::Exec;
use crate::flags::Flags;
use crate::metrics::Metrics;
use crate::send::{Answer, Joined, Store, Stores};

const JOINED: &str = "bearer_token: gvhost~a";

/// Nodes, by their base URLs.
#[derive(Debug, Default)]
struct Cluster {
    up: BTreeSet<String>,
    isolated: BTreeSet<String>,
    announcement: Announcement,
    opened: BTreeMap<String, Joined>,
    /// The nodes that have a certificate from a public CA.
    public: BTreeSet<String>,
    /// The node that took the last push.
    pushed: String,
    /// The version in the last report.
    held: Option<u32>,
}

/// The connection to one node.
#[derive(Clone, Debug, Default)]
struct Node(Arc<Mutex<Cluster>>, String);

impl Stores for Node {
    fn open(&self, client: &Client, _: &Metrics) -> anyhow::Result<Arc<dyn Store>> {
        Ok(Arc::new(Node(self.0.clone(), client.urls[0].as_str().replace(PUSH_PATH, ""))))
    }

    fn open_joined(
        &self,
        client: &Client,
        joined: &Joined,
        metrics: &Metrics,
    ) -> anyhow::Result<Arc<dyn Store>> {
        let (url, mut cluster) = (client.urls[0].as_str().replace(PUSH_PATH, ""), self.0.lock().unwrap());
        joined.trust.used.set(if cluster.public.contains(&url) {
            Anchor::PublicCa
        } else {
            Anchor::Certificate(vec![1])
        });

        cluster.opened.insert(url, joined.clone());
        self.open(client, metrics)
    }
}

#[async_trait::async_trait]
impl Store for Node {
    async fn push(&self, _: Option<&str>, _: Bytes) -> Answer {
        let mut cluster = self.0.lock().unwrap();
        if !cluster.up.contains(&self.1) {
            return Answer::Later("down".into());
        }

        cluster.pushed.clone_from(&self.1);
        Answer::Taken
    }

    async fn time(&self) -> Option<i64> {
        self.0.lock().unwrap().up.contains(&self.1).then_some(0)
    }

    async fn report(&self, _: Option<&str>, report: &Report) -> Result<Option<ReportResponse>, String> {
        let mut cluster = self.0.lock().unwrap();
        if !cluster.up.contains(&self.1) {
            return Err("down".into());
        }

        cluster.held = report.announcement_version;
        Ok(Some(ReportResponse {
            is_isolated: cluster.isolated.contains(&self.1),
            announcement: Some(cluster.announcement.clone()),
            ..ReportResponse::default()
        }))
    }
}

struct Host {
    dir: TempDir,
    nodes: Node,
}

impl Host {
    fn new() -> Host {
        let host = Host { dir: TempDir::new().unwrap(), nodes: Node::default() };
        fs::create_dir(host.state()).unwrap();

        host
    }

    fn state(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.nodes.0.lock().unwrap()
    }

    fn start(&self, url: &str, client: &str) -> Arc<dyn Store> {
        let text = format!(
            "positions: {{filename: {}/positions.yaml}}\nclients: [{{name: a, url: '{url}{PUSH_PATH}', {client}}}]\n\
             scrape_configs: [{{job_name: a, journal: {{}}}}]",
            self.state().display()
        );
        let (config, _) = Config::parse(&text, &Flags::default()).unwrap();
        let stores: Arc<dyn Stores> = Arc::new(self.nodes.clone());

        super::open(&config.clients[0], &config, &stores, Exec::Inline, &Metrics::default()).unwrap()
    }

    /// Makes the nodes announce some URLs, and sends a report.
    async fn learn(&self, store: &Arc<dyn Store>, up: &str, urls: &str) {
        self.cluster().up = [up.to_owned()].into();
        self.cluster().announcement.urls = urls.split(' ').map(str::to_owned).collect();
        self.cluster().announcement.version += 1;

        report(store).await;
    }

    /// The number of the attempt that reaches the only node that is up.
    async fn attempts(&self, store: &Arc<dyn Store>, up: &str) -> Option<u32> {
        self.cluster().up = [up.to_owned()].into();
        for attempt in 1..50 {
            if store.push(None, Bytes::new()).await == Answer::Taken {
                return Some(attempt);
            }
        }
        None
    }

    fn file(&self) -> PathBuf {
        fs::read_dir(self.state()).unwrap().next().unwrap().unwrap().path()
    }
}

async fn report(store: &Arc<dyn Store>) {
    store.report(None, &Report::default()).await.unwrap();
}

#[tokio::test]
async fn a_host_follows_while_all_nodes_are_replaced_and_writes_only_changes() {
    let host = Host::new();
    for (old, new) in [("https://a", "https://b"), ("https://b", "https://c"), ("https://c", "https://d")] {
        let store = host.start("https://a", JOINED);
        assert_eq!(host.attempts(&store, old).await, Some(1));

        host.learn(&store, old, &format!("{old} {new}")).await;
        assert_eq!(host.attempts(&store, new).await, Some(2));
        report(&store).await;
    }

    let store = host.start("https://a", JOINED);
    fs::remove_file(host.file()).unwrap();
    report(&store).await;
    assert_eq!(host.cluster().held, Some(3));
    assert_eq!(fs::read_dir(host.state()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_receipt_is_saved_with_the_next_report_and_is_marked_after_a_restart() {
    let host = Host::new();
    let receipt = || host.cluster().opened["https://a"].receipt.clone();
    let store = host.start("https://a", JOINED);
    *receipt().lock().unwrap() = Some(HeaderValue::from_static("17"));
    assert_eq!(host.attempts(&store, "https://a").await, Some(1));
    assert_eq!(fs::read_dir(host.state()).unwrap().count(), 0);

    host.cluster().up.clear();
    assert!(store.report(None, &Report::default()).await.is_err());
    let restarted = host.start("https://a", JOINED);
    assert_eq!(receipt().lock().unwrap().clone(), Some(HeaderValue::from_static("17+")));

    fs::remove_file(host.file()).unwrap();
    host.cluster().up.insert("https://a".to_owned());
    report(&store).await;
    report(&restarted).await;
    assert_eq!(fs::read_dir(host.state()).unwrap().count(), 0);
}

#[tokio::test]
async fn wrong_urls_strand_no_host_and_public_cas_do_not_vouch_for_former_ones() {
    let host = Host::new();
    let store = host.start("https://a", JOINED);
    host.cluster().announcement.certificates = vec!["AQ==".into()];
    host.cluster().announcement.public_ca_names = ["a", "b", "wrong"].map(str::to_owned).into();
    host.learn(&store, "https://a", "https://a https://b").await;
    host.cluster().announcement.certificates.clear();
    host.learn(&store, "https://a", "https://wrong").await;

    let store = host.start("https://a", JOINED);
    assert_eq!(host.attempts(&store, "https://a").await, Some(1));
    assert_eq!(host.attempts(&store, "https://b").await, Some(4));
    let cluster = host.cluster();
    let trust = Vec::from_iter(cluster.opened.values().map(|joined| joined.trust.trusts_public_cas));
    assert_eq!(trust, [true, false, true]);
    assert!(cluster.opened.values().all(|joined| joined.trust.learned == [[1]]));
}

#[tokio::test]
async fn after_an_upgrade_public_cas_stay_only_for_the_names_that_need_them() {
    let host = Host::new();
    let urls = ["a", "b", "c", "d"].map(|name| format!("https://{name}"));
    host.learn(&host.start("https://a", JOINED), "https://a", &urls.join(" ")).await;
    let is_public = async |store: &Arc<dyn Store>| {
        host.attempts(store, "none").await;
        urls.each_ref().map(|url| host.cluster().opened[url].trust.trusts_public_cas)
    };
    assert_eq!(is_public(&host.start("https://a", JOINED)).await, [false; 4]);

    // The file as release 0.6.0 writes it.
    let text = fs::read_to_string(host.file()).unwrap();
    let mut known: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(text.lines().next().unwrap()).unwrap();
    known.retain(|name, _| {
        ["version", "working", "announced", "former", "certificates", "receipt"].contains(&name.as_str())
    });
    let json = serde_json::to_string(&known).unwrap();
    let key = hmac::Key::new(hmac::HMAC_SHA256, format!("https://a{PUSH_PATH} gvhost~a").as_bytes());
    fs::write(host.file(), format!("{json}\n{}\n", STANDARD.encode(hmac::sign(&key, json.as_bytes()))))
        .unwrap();

    host.cluster().public = ["https://a", "https://c", "https://d"].map(str::to_owned).into();
    let store = host.start("https://a", JOINED);
    assert_eq!(is_public(&store).await, [true; 4]);
    assert!(host.cluster().opened["https://a"].is_learned, "the server must first show that it is a node");

    host.cluster().up = urls[..3].iter().cloned().collect();
    report(&store).await;
    assert_eq!(host.cluster().held, Some(0));
    assert_eq!(is_public(&host.start("https://a", JOINED)).await, [true, false, true, false]);
    assert!(!host.cluster().opened["https://a"].is_learned);

    // The real server returns with its private CA.
    host.cluster().public.remove("https://a");
    host.cluster().up = ["https://a".to_owned()].into();
    let store = host.start("https://a", JOINED);
    report(&store).await;
    assert_eq!(is_public(&store).await, [false, false, true, false]);
}

#[tokio::test]
async fn an_isolated_node_ends_no_ca() {
    let host = Host::new();
    let store = host.start("https://a", JOINED);
    for certificate in ["Ag==", "AQ=="] {
        host.cluster().announcement.certificates = vec![certificate.into()];
        host.learn(&store, "https://a", "https://a").await;
    }
    let later = Report { time: Some(GRACE_SECONDS), ..Report::default() };

    for (isolated, expected) in [("https://a", 2), ("none", 1)] {
        host.cluster().isolated = [isolated.to_owned()].into();
        store.report(None, &later).await.unwrap();
        store.push(None, Bytes::new()).await;

        assert_eq!(host.cluster().opened["https://a"].trust.learned.len(), expected);
    }
}

#[tokio::test]
async fn the_credential_goes_only_to_urls_that_can_be_verified() {
    for (url, client, announced, is_used) in [
        ("https://a", JOINED, "https://b", true),
        ("https://a", JOINED, "http://b", false),
        ("https://a", JOINED, "https://localhost:2", false),
        ("https://localhost:1", JOINED, "https://localhost:2", true),
        ("https://localhost:1", JOINED, "http://localhost:1 http://localhost:2", false),
        ("http://localhost:1", JOINED, "http://localhost:1 http://localhost:2", true),
        ("http://localhost:9", JOINED, "http://localhost:1 http://localhost:2", false),
        ("http://a", JOINED, "https://b", false),
        ("https://a", "bearer_token: shared", "https://b", false),
        ("https://a", "bearer_token: gvhost~a, follow_server: false", "https://b", false),
        ("https://a", "bearer_token: gvhost~a, tls_config: {insecure_skip_verify: true}", "https://b", false),
    ] {
        let host = Host::new();
        let store = host.start(url, client);
        host.learn(&store, url, announced).await;

        let attempts = host.attempts(&store, announced.rsplit(' ').next().unwrap()).await;
        assert_eq!(attempts.is_some(), is_used, "{url} {client} {announced}");
    }
}

#[tokio::test]
async fn the_file_is_void_with_another_credential_other_urls_or_an_edit() {
    let host = Host::new();
    host.learn(&host.start("https://a", JOINED), "https://a", "https://b").await;

    assert_eq!(host.attempts(&host.start("https://a", JOINED), "https://b").await, Some(2));
    assert_eq!(host.attempts(&host.start("https://a", "bearer_token: gvhost~b"), "https://b").await, None);
    assert_eq!(host.attempts(&host.start("https://c", JOINED), "https://b").await, None);

    fs::write(host.file(), fs::read_to_string(host.file()).unwrap().replace("//b/", "//c/")).unwrap();
    assert_eq!(host.attempts(&host.start("https://a", JOINED), "https://c").await, None);
}

#[tokio::test]
async fn an_announcement_is_confirmed_only_after_it_is_saved() {
    let host = Host::new();
    let store = host.start("https://a", JOINED);
    fs::remove_dir(host.state()).unwrap();
    host.learn(&store, "https://a", "https://b").await;
    assert_eq!(host.attempts(&store, "https://b").await, Some(2));

    fs::create_dir(host.state()).unwrap();
    for expected in [0, 1] {
        report(&store).await;
        assert_eq!(host.cluster().held, Some(expected));
    }
}

#[tokio::test]
async fn a_host_leaves_an_isolated_node_only_for_one_that_is_not() {
    let host = Host::new();
    let store = host.start("https://a", JOINED);
    host.learn(&store, "https://a", "https://a https://b https://c https://d").await;
    host.cluster().isolated = ["https://a", "https://b"].map(str::to_owned).into();

    for (up, expected) in [("https://b", "https://a"), ("https://d", "https://d")] {
        host.cluster().up.insert(up.to_owned());
        report(&store).await;
        store.push(None, Bytes::new()).await;

        assert_eq!(host.cluster().pushed, expected);
    }
}
