//! A complete node in a temporary directory, for tests. Its API is called in process, and its clock is
//! frozen.

pub(crate) mod oidc;
pub(crate) mod sites;
pub(crate) mod tls;

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::{Env, SystemNet, WallClock};
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::ingester::seal::with_sealer;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::pack::Level;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tower::ServiceExt;

use crate::api::server::router;
use crate::api::ui::page::Assets;
use crate::node::{Node, Rounds, begin, open_store};

/// One second in ns.
pub(crate) const SECOND: i64 = 1_000_000_000;

/// A clock that moves when it is told to.
#[derive(Debug, Default)]
pub(crate) struct TestClock(AtomicI64);

impl WallClock for TestClock {
    fn now(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// A node and the folder it lives in.
pub(crate) struct Testbed {
    /// The node.
    pub(crate) node: Arc<Node>,
    pub(crate) clock: Arc<TestClock>,
    routes: OnceLock<Router>,
    working: JoinSet<()>,
    flags: Vec<(String, String)>,
    pub(crate) dir: TempDir,
}

/// An entry to push: stream labels, timestamp, line, structured metadata.
pub(crate) type Entry<'a> = (&'a [(&'a str, &'a str)], i64, String, Vec<(String, String)>);

impl Testbed {
    /// A fresh node whose clock shows `now`; `flags` as in `--set`.
    pub(crate) async fn new(now: i64, flags: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let flags = flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Self::open(dir, now, flags).await
    }

    /// A fresh node in a folder that may hold something already.
    pub(crate) async fn open(dir: TempDir, now: i64, flags: Vec<(String, String)>) -> Self {
        Self::open_over(dir, now, flags, None).await
    }

    /// The same over a chunk store that the test made.
    pub(crate) async fn open_over(
        dir: TempDir,
        now: i64,
        flags: Vec<(String, String)>,
        store: Option<ChunkStore>,
    ) -> Self {
        Self::open_as(env!("CARGO_PKG_VERSION"), dir, now, flags, store).await
    }

    /// The same for a node that gossips another version.
    pub(crate) async fn open_as(
        version: &'static str,
        dir: TempDir,
        now: i64,
        flags: Vec<(String, String)>,
        store: Option<ChunkStore>,
    ) -> Self {
        let file = format!("data_dir = {:?}\n", dir.path().to_str().unwrap());
        let config = Config::load(&file, [], flags.clone()).unwrap();
        let clock = Arc::new(TestClock(AtomicI64::new(now)));
        let env = Env {
            clock: clock.clone(),
            net: Arc::new(SystemNet),
            // Caches and sidecars need free disk space, and no test may depend on how full the real disk is.
            exec: Exec::threads().over_disk(100 << 30),
            data_dir: dir.path().to_owned(),
            seed: 1,
            version,
        };
        let store = store.unwrap_or_else(|| open_store(&config, 1, |_| None).unwrap());
        crate::stores::open::record_stores(&config, &|_| None).unwrap();
        let (node, loops) = Node::open(env, config, store).await.unwrap();
        let working = begin(&node, loops, Rounds::OnDemand).await;
        Testbed { node, clock, routes: OnceLock::new(), working, flags, dir }
    }

    /// Stops the node as a power cut would, and starts it again over the same folder.
    pub(crate) async fn restart(self) -> Self {
        let now = self.clock.now();
        let (dir, flags) = self.stop().await;
        Self::open(dir, now, flags).await
    }

    /// Stops the node as a power cut would; what it leaves behind and what it was told.
    pub(crate) async fn stop(self) -> (TempDir, Vec<(String, String)>) {
        let Testbed { node, routes, mut working, flags, dir, .. } = self;
        if let Some(cluster) = &node.cluster {
            cluster.stop().await;
        }
        working.shutdown().await;
        drop((routes, node));
        (dir, flags)
    }

    /// The node's routes. Building them takes far longer than a request.
    fn routes(&self) -> Router {
        self.routes.get_or_init(|| router(self.node.clone())).clone()
    }

    /// Moves the clock.
    pub(crate) fn set_clock(&self, now: i64) {
        self.clock.0.store(now, Ordering::SeqCst);
    }

    /// One request and its answer's status and body.
    pub(crate) async fn call(&self, method: &str, uri: &str, body: Option<Value>) -> (StatusCode, String) {
        self.call_with(method, uri, &[], body).await
    }

    /// One request with headers, and its answer's status and body.
    pub(crate) async fn call_with(
        &self,
        method: &str,
        uri: &str,
        headers: &[(&str, &str)],
        body: Option<Value>,
    ) -> (StatusCode, String) {
        let body = body.map_or_else(String::new, |body| body.to_string());
        let json = [("Content-Type", "application/json")];
        self.call_text(method, uri, &[&json, headers].concat(), &body).await
    }

    /// One request with a text, and its answer's status and body.
    pub(crate) async fn call_text(
        &self,
        method: &str,
        uri: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (StatusCode, String) {
        let request = Request::builder().extension(assets()).method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let body = Body::from(body.to_owned());
        let response = self.routes().oneshot(request.body(body).unwrap()).await.unwrap();
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    /// One header of the answer to a `GET`.
    pub(crate) async fn header(&self, uri: &str, name: &str) -> Option<String> {
        let request = Request::builder().extension(assets()).uri(uri).body(Body::empty()).unwrap();
        let response = self.routes().oneshot(request).await.unwrap();
        response.headers().get(name).map(|value| value.to_str().unwrap().to_owned())
    }

    /// Deletes every uploaded pack without notifying the node.
    pub(crate) fn lose_packs(&self) {
        std::fs::remove_dir_all(self.dir.path().join("packs")).unwrap();
    }

    /// A `GET` with parameters, which must succeed with JSON.
    pub(crate) async fn get(&self, path: &str, params: &[(&str, &str)]) -> Value {
        let (status, body) = self.call("GET", &with_params(path, params), None).await;
        assert!(status.is_success(), "{path} {params:?}: {status} {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Pushes entries; all of them must be taken.
    pub(crate) async fn push(&self, entries: &[Entry<'_>]) {
        let streams: Vec<Value> = entries
            .iter()
            .map(|(labels, timestamp, line, metadata)| {
                let map = |pairs: &[(&str, &str)]| -> Value {
                    pairs
                        .iter()
                        .map(|(n, v)| ((*n).to_owned(), json!(v)))
                        .collect::<serde_json::Map<_, _>>()
                        .into()
                };
                let metadata: Vec<(&str, &str)> =
                    metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
                json!({"stream": map(labels), "values": [[timestamp.to_string(), line, map(&metadata)]]})
            })
            .collect();
        let (status, body) = self.call("POST", "/loki/api/v1/push", Some(json!({"streams": streams}))).await;
        assert_eq!(status, StatusCode::NO_CONTENT, "{body}");
    }

    /// Seals every open block where it is.
    pub(crate) fn seal(&self) {
        for (_, head) in self.node.ingester.heads().all() {
            head.close_open();
            with_sealer(Level::default(), |sealer| head.seal_waiting(sealer));
        }
    }

    /// Compresses the full blocks, which otherwise happens in the background at some time after a push.
    pub(crate) fn seal_full_blocks(&self) {
        for (_, head) in self.node.ingester.heads().all() {
            with_sealer(Level::default(), |sealer| head.seal_waiting(sealer));
        }
    }

    /// Packs and ships everything.
    pub(crate) async fn flush(&self) {
        self.node.ingester.flush_all().await.unwrap();
    }

    /// The texts of the lines of a `query_range` answer, in the order of time.
    pub(crate) async fn lines(&self, query: &str, start: i64, end: i64) -> Vec<String> {
        let (start, end) = (start.to_string(), end.to_string());
        let params =
            [("query", query), ("start", &start), ("end", &end), ("limit", "5000"), ("direction", "forward")];
        let answer = self.get("/loki/api/v1/query_range", &params).await;
        let mut lines: Vec<(i64, String)> = Vec::new();
        for stream in answer["data"]["result"].as_array().unwrap() {
            for value in stream["values"].as_array().unwrap() {
                let text = |n: usize| value[n].as_str().unwrap().to_owned();
                lines.push((text(0).parse().unwrap(), text(1)));
            }
        }
        lines.sort();
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

/// A path and its parameters.
pub(crate) fn with_params(path: &str, params: &[(&str, &str)]) -> String {
    let query: String = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(params).finish();
    format!("{path}?{query}")
}

/// The web UI and the manual. They are read at run time, so that editing them does not recompile the tests.
pub(crate) fn assets() -> &'static Assets {
    const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    static ASSETS: OnceLock<Assets> = OnceLock::new();
    ASSETS.get_or_init(|| {
        let files = std::fs::read_dir(format!("{NODE}/page/built")).unwrap().map(Result::unwrap);
        let files = files.map(|file| {
            (&*file.file_name().into_string().unwrap().leak(), &*std::fs::read(file.path()).unwrap().leak())
        });
        let page = |topic: &str| std::fs::read_to_string(format!("{NODE}/manual/{topic}.md")).ok();
        Assets::new(&files.collect::<Vec<_>>(), vec!["page"], page)
    })
}
