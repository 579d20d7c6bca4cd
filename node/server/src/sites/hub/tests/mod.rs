//! Tests of the hub, with real nodes and links, and with sites that only send back their process number.

mod access;
mod cluster;
mod links;
mod registry;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::TryStreamExt;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_querier::sites::links::{CallKind, SiteError, SiteResponse};
use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{RwLock, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::json::{InviteRequest, SiteStatus};
use crate::api::server;
use crate::api::transport::listen;
use crate::sites::identity::{Identity, Member};
use crate::sites::link::{DialError, DialOptions, Link, LinkHandler, Service, dial};
use crate::sites::protocol::{Status, StatusResponse};
use crate::sites::token::Token;
use crate::testbed::{SECOND, Testbed};

/// 2026-11-26, noon.
const NOW: i64 = 1_795_694_400 * SECOND;
/// The timeout of every wait.
const SOON: Duration = Duration::from_secs(60);

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + SOON;
    while !holds().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn basic(token: &Token) -> String {
    format!("Basic {}", STANDARD.encode(format!("{}:{}", token.name, token.secret)))
}

fn process(process: u64) -> Identity {
    Identity { process, member: None, is_trial: false }
}

fn member(process: u64, node: u64) -> Identity {
    Identity { process, member: Some(Member { cluster: 1, node, has_peers: true }), is_trial: false }
}

/// A node of a hub that listens on a port.
struct HubNode {
    bed: Testbed,
    address: SocketAddr,
    server: JoinSet<()>,
}

impl HubNode {
    async fn new(flags: &[(&str, &str)]) -> Self {
        Self::serve(Testbed::new(NOW, flags).await).await
    }

    async fn serve(bed: Testbed) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut server) = (listener.local_addr().unwrap(), JoinSet::new());
        bed.node.hub.listens_on(address);
        server.spawn(listen::serve(
            server::router(bed.node.clone()),
            listener,
            Default::default(),
            pending(),
        ));
        HubNode { bed, address, server }
    }

    async fn stop_serving(mut self) -> Testbed {
        self.server.shutdown().await;
        self.bed
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    async fn invite(&self, site: &str, tenants: &[&str]) -> Token {
        let request = json!({"urls": [self.url()], "tenants": tenants, "replace": true});
        let request: InviteRequest = serde_json::from_value(request).unwrap();
        self.bed.node.hub.invite(site, request).await.unwrap().token.parse().unwrap()
    }

    /// Connects through a TCP proxy that can be paused.
    async fn connect(&self, token: &Token, identity: Identity) -> Result<SiteNode, DialError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("http://{}{}", listener.local_addr().unwrap(), self.bed.node.config.http.path_prefix);
        let (is_paused, mut proxy) = (watch::Sender::new(false), JoinSet::new());
        proxy.spawn(run_proxy(listener, self.address, is_paused.subscribe()));
        let mut options = DialOptions::default();
        options.headers.insert("authorization", basic(token).parse().unwrap());
        identity.add_to(&mut options.headers);
        let handler = Arc::new(Responder { process: identity.process, tails: RwLock::default() });
        let link =
            Box::pin(dial(&self.bed.node.env, &url.parse().unwrap(), &options, handler.clone())).await?;
        Ok(SiteNode { link, handler, is_paused, _proxy: proxy })
    }

    async fn rejection(&self, token: &Token, identity: Identity) -> String {
        self.connect(token, identity).await.map(drop).unwrap_err().to_string()
    }

    fn call(&self, site: &str, kind: CallKind) -> SiteResponse {
        self.bed.node.hub.links().call(site, kind, Bytes::from_static(b"from"))
    }

    async fn query(&self, site: &str) -> Result<String, SiteError> {
        let items: Vec<Bytes> =
            timeout(SOON, self.call(site, CallKind::Query).try_collect()).await.unwrap()?;
        Ok(String::from_utf8(items.concat()).unwrap())
    }

    fn queried_sites(&self, tenant: &str) -> String {
        self.bed.node.hub.links().sites(tenant).join(" ")
    }

    async fn status(&self, site: &str) -> SiteStatus {
        self.bed.node.hub.list().await.into_iter().find(|status| status.name == site).unwrap()
    }

    async fn until_metric(&self, line: &str) {
        until(line, async || self.bed.node.metrics.text().lines().any(|found| found == line)).await;
    }
}

async fn run_proxy(listener: TcpListener, target: SocketAddr, mut is_paused: watch::Receiver<bool>) {
    let (mut near, mut far) = (listener.accept().await.unwrap().0, TcpStream::connect(target).await.unwrap());
    let mut copying = Box::pin(copy_bidirectional(&mut near, &mut far));
    while is_paused.wait_for(|is_paused| !is_paused).await.is_ok() {
        tokio::select! {
            biased;
            _ = is_paused.changed() => {}
            _ = &mut copying => return,
        }
    }
}

/// The site's end of a link.
struct SiteNode {
    link: Link,
    handler: Arc<Responder>,
    is_paused: watch::Sender<bool>,
    _proxy: JoinSet<()>,
}

impl SiteNode {
    async fn send_status(&self, status: &Status) -> StatusResponse {
        let response =
            self.link.request(Service::Status, serde_json::to_vec(status).unwrap().into(), None).await;
        serde_json::from_slice(&response.unwrap()).unwrap()
    }

    async fn closed(&self) -> String {
        timeout(SOON, self.link.closed()).await.unwrap()
    }
}

struct Responder {
    process: u64,
    /// Each tail holds a read lock.
    tails: RwLock<()>,
}

#[async_trait]
impl LinkHandler for Responder {
    async fn serve(&self, service: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        if service == Service::Status {
            return Err(Refusal::new(RefusalCode::UnknownMethod, "not a hub"));
        }
        let _open = self.tails.read().await;
        for item in [body, " ".into(), "process".into(), " ".into(), self.process.to_string().into()] {
            let _ = reply.send(item).await;
        }
        if service == Service::Tail { pending().await } else { Ok(()) }
    }
}
