//! Exchanges reports between the nodes of a hub, so that each knows where the sites are connected.
//!
//! Each node keeps one streaming RPC open to every other node, which sends its whole report whenever a link changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::future::{join, join_all};
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::message::{compressed, decode, encode};
use grapevine_cluster::rpc::methods::SITE_REPORTS;
use grapevine_gossip::limits::CALL_TIMEOUT_MAX;
use grapevine_gossip::membership::{Peer, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Call, Handler, Reply, Request, Served};
use tokio::time::{Instant, sleep, timeout};

use super::connections::Connections;
use super::message::{NodeReport, NodeUrl, SiteReport};
use super::urls::{NodeTrust, OwnUrls};

/// The shortest and the longest time between two reports.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long a node has to send its first report.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The request for reports, each with a [`NodeTrust`] in JSON. Release 0.7.0 sends less in response to any other.
const WITH_TRUST: &[u8] = &[2];

/// The latest reports of the other nodes.
#[derive(Debug)]
pub(super) struct PeerReports {
    cluster: Arc<Cluster>,
    latest: Mutex<BTreeMap<NodeId, PeerReport>>,
}

#[derive(Debug)]
struct PeerReport {
    incarnation: u64,
    address: SocketAddr,
    /// If the node is unreachable, its report still says when it last saw each site.
    is_reachable: bool,
    report: NodeReport,
    trust: NodeTrust,
}

impl PeerReports {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        PeerReports { cluster, latest: Mutex::default() }
    }

    /// What each node reports about a site.
    pub(super) fn of_site(&self, site: &str) -> Vec<(SocketAddr, SiteReport)> {
        let of_peer = |peer: &PeerReport| {
            let mut report = peer.report.sites.get(site)?.clone();
            if !peer.is_reachable {
                let SiteReport { token_id, last_seen, version, .. } = report;
                report = SiteReport { token_id, last_seen, version, ..SiteReport::default() };
            }
            Some((peer.address, report))
        };
        lock(&self.latest).values().filter_map(of_peer).collect()
    }

    /// The URLs of the other nodes, including those that are down.
    pub(super) fn urls(&self) -> Vec<NodeUrl> {
        lock(&self.latest).values().flat_map(|peer| peer.report.urls.clone()).collect()
    }

    /// How hosts verify the other nodes.
    pub(super) fn trust(&self) -> Vec<NodeTrust> {
        lock(&self.latest).values().map(|peer| peer.trust.clone()).collect()
    }

    /// Fetches a current report from each live node.
    pub(super) async fn refresh(&self) {
        let view = self.cluster.view();
        join_all(self.live(&view).map(|peer| self.subscribe(peer))).await;
    }

    /// Keeps the reports up to date until the future is dropped.
    pub(super) async fn follow_all(&self) {
        let mut views = self.cluster.watch();
        loop {
            let view = views.borrow_and_update().clone();
            lock(&self.latest).retain(|id, latest| {
                latest.is_reachable &= view.peer(id).is_some_and(|peer| peer.live);
                view.peer(id).is_some()
            });
            let following = join_all(self.live(&view).map(|peer| self.follow(peer)));
            tokio::select! {
                biased;
                _ = views.changed() => {}
                _ = join(following, std::future::pending::<()>()) => {}
            }
        }
    }

    fn live<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a Peer> {
        view.peers().values().filter(|peer| peer.live && peer.id != *self.cluster.me())
    }

    async fn follow(&self, peer: &Peer) {
        loop {
            match self.subscribe(peer).await {
                Ok(mut call) => while self.receive(peer, &mut call).await.is_ok() {},
                Err(error) => {
                    tracing::debug!(peer = %peer.id, %error, "failed to get a node's links; retrying")
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Opens the stream of a node's reports, and receives the first.
    async fn subscribe(&self, peer: &Peer) -> Result<Call> {
        let first = Box::pin(async {
            let deadline = Instant::now() + CALL_TIMEOUT_MAX;
            let mut call = self
                .cluster
                .peers()
                .stream(peer.address, SITE_REPORTS, Bytes::from_static(WITH_TRUST), deadline)
                .await?;
            timeout(FIRST_TIMEOUT, self.receive(peer, &mut call)).await??;
            anyhow::Ok(call)
        });
        let call = self.cluster.liveness().while_alive(peer.address, first).await;
        call.unwrap_or_else(|reason| Err(anyhow::Error::msg(reason))).inspect_err(|_| {
            lock(&self.latest).entry(peer.id.clone()).and_modify(|latest| latest.is_reachable = false);
        })
    }

    async fn receive(&self, peer: &Peer, call: &mut Call) -> Result<()> {
        let message = call.next().await?.context("the reports ended")?;
        let ((incarnation, report), trust) = decode::<((u64, NodeReport), String)>(&message)?;
        let trust = serde_json::from_str(&trust)?;

        let mut latest = lock(&self.latest);
        // A refresh and the stream can overtake each other.
        let is_newer =
            |old: &PeerReport| old.incarnation != incarnation || old.report.sequence < report.sequence;
        if latest.get(&peer.id).is_none_or(|old| !old.is_reachable || is_newer(old)) {
            latest.insert(
                peer.id.clone(),
                PeerReport { incarnation, address: peer.address, is_reachable: true, report, trust },
            );
        }
        Ok(())
    }
}

/// Handles the method `SITE_REPORTS`.
pub(super) struct ReportHandler {
    pub(super) incarnation: u64,
    pub(super) connections: Arc<Connections>,
    pub(super) urls: Arc<OwnUrls>,
    pub(super) sequence: Mutex<u64>,
}

impl ReportHandler {
    fn report(&self, urls: Vec<NodeUrl>) -> NodeReport {
        let mut sequence = lock(&self.sequence);
        *sequence += 1;
        NodeReport { sequence: *sequence, urls, sites: self.connections.reports() }
    }
}

impl Handler for ReportHandler {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let mut changes = self.connections.subscribe();
            loop {
                let report = (self.incarnation, self.report(self.urls.get().await));
                let message = encode(&(report, serde_json::json!(self.urls.trust()).to_string()))?;
                reply.send(compressed(message)).await?;
                sleep(INTERVAL_MIN).await;
                let _ = timeout(INTERVAL_MAX, changes.changed()).await;
            }
        })
    }
}
