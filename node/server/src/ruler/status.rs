//! Collects the alerting state that is not replicated from all nodes: the health of receivers, which only the sending
//! node knows, and which rule groups come from files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::{message, methods};
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ruler::silence::Matcher;
use tokio::time::Instant;

use super::Ruler;
use super::health::QUEUED_MAX;
use super::notifications::alertmanager::name_of;
use super::notifications::history::{Attempt, DeliveryError, RECENT_MAX};
use super::notifications::receivers::Way;
use crate::metadata::rules::kept::Name;

/// How long a node may take to respond. The web UI waits this long for a node that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The [`ReceiverStatus::kind`] of an external Alertmanager.
pub(crate) const ALERTMANAGER: &str = "alertmanager";

/// The state of a receiver or an Alertmanager, for one tenant.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct ReceiverStatus {
    /// `mail`, `webhook` or `alertmanager`.
    pub(crate) kind: String,
    pub(crate) matchers: Vec<Matcher>,
    /// The number of notifications that wait to be sent.
    pub(crate) queued: usize,
    /// The number of recently dropped notifications of all tenants.
    pub(crate) dropped: u64,
    /// Newest first.
    pub(crate) recent: Vec<Attempt>,
    is_delayed: bool,
    /// The error of a delivery that is being retried.
    outage: Option<DeliveryError>,
}

impl ReceiverStatus {
    /// Why the receiver is failing.
    pub(crate) fn error(&self) -> Option<&DeliveryError> {
        self.outage.as_ref().or_else(|| self.recent.first()?.error.as_ref())
    }

    pub(crate) fn health(&self) -> &'static str {
        match self.error() {
            Some(_) => "failing",
            None if self.is_delayed => "delayed",
            None if self.recent.is_empty() => "unknown",
            None => "ok",
        }
    }

    fn merge(&mut self, other: ReceiverStatus) {
        (self.kind, self.matchers) = (other.kind, other.matchers);
        // Queues are replicated, so each node counts the same notifications.
        self.queued = self.queued.max(other.queued);
        self.dropped = self.dropped.saturating_add(other.dropped);
        self.is_delayed |= other.is_delayed;
        self.outage = self.outage.take().or(other.outage);
        self.recent.extend(other.recent);
        self.recent.sort_by_key(|attempt| Reverse(attempt.at));
        // After a failover, two nodes have tried the same notification.
        let mut seen = BTreeSet::new();
        self.recent.retain(|attempt| seen.insert(attempt.id));
        self.recent.truncate(RECENT_MAX);
    }
}

type Statuses = BTreeMap<String, ReceiverStatus>;

/// A request of the method `RULER_STATUS`, for one tenant.
#[derive(Encode, Decode)]
enum StatusRequest {
    Receivers(String),
    FileGroups(String),
}

/// Handles the method `RULER_STATUS`.
pub(crate) struct RulerStatusHandler(pub(crate) Arc<Ruler>);

impl Handler for RulerStatusHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let response = match message::decode::<StatusRequest>(&request.body)? {
                StatusRequest::Receivers(tenant) => message::encode(&self.0.local_receivers(&tenant))?,
                StatusRequest::FileGroups(tenant) => message::encode(&self.0.local_file_groups(&tenant))?,
            };
            Ok(reply.send(response).await?)
        })
    }
}

impl Ruler {
    /// A tenant's receivers by name, and the nodes whose state is missing.
    pub(crate) async fn receiver_statuses(
        &self,
        cluster: Option<&Cluster>,
        tenant: &str,
    ) -> (Statuses, Vec<String>) {
        let (others, missing) =
            call_peers::<Statuses>(cluster, &StatusRequest::Receivers(tenant.into())).await;
        let mut all = Statuses::new();
        for (name, status) in others.into_iter().flatten().chain(self.local_receivers(tenant)) {
            all.entry(name).or_default().merge(status);
        }
        (all, missing)
    }

    /// The groups of a tenant that a reachable node loads from its `rules.directory`.
    pub(crate) async fn file_groups(&self, cluster: Option<&Cluster>, tenant: &str) -> BTreeSet<Name> {
        let (others, _) = call_peers::<Vec<Name>>(cluster, &StatusRequest::FileGroups(tenant.into())).await;
        others.into_iter().flatten().chain(self.local_file_groups(tenant)).collect()
    }

    fn local_file_groups(&self, tenant: &str) -> Vec<Name> {
        lock(&self.from_files).iter().flatten().filter(|name| name.tenant == tenant).cloned().collect()
    }

    fn local_receivers(&self, tenant: &str) -> Statuses {
        let (mut statuses, receivers) = (Statuses::new(), self.receivers());
        let queued = self.queued(tenant);
        let now = self.parts.env.clock.now();
        let mut add = |receiver: &str, destination: &str, kind: &str, matchers: &[Matcher]| {
            let status = statuses.entry(receiver.to_owned()).or_default();
            (status.kind, status.matchers) = (kind.to_owned(), matchers.to_vec());
            for at in queued.get(destination).into_iter().flatten() {
                status.queued += 1;
                status.is_delayed |= now.saturating_sub(*at) >= QUEUED_MAX;
            }
            let sending = lock(&self.sending);
            status.dropped += sending.dropped.get(destination).map_or(0, |(count, _)| *count);
            if let Some(outage) = sending.outages.get(destination) {
                status.outage = Some(outage.error.clone());
            }
        };
        for to in receivers.destinations().iter().filter(|to| to.wants(tenant)) {
            let kind = if matches!(to.receiver.way, Way::Mail(..)) { "mail" } else { "webhook" };
            add(to.receiver_name, &to.name, kind, &to.receiver.wish.when);
        }
        for name in self.parts.config.alertmanagers().unwrap_or_default().iter().map(name_of) {
            add(&name, &name, ALERTMANAGER, &[]);
        }
        for (receiver, attempt) in lock(&self.history).of_tenant(tenant) {
            if let Some(status) = statuses.get_mut(receiver) {
                status.recent.push(attempt.clone());
            }
        }
        statuses
    }

    /// When each of a tenant's waiting notifications was queued, by destination.
    fn queued(&self, tenant: &str) -> BTreeMap<String, Vec<i64>> {
        self.parts.alerts.look(|facts| {
            let mut all = BTreeMap::<String, Vec<i64>>::new();
            for (id, queue) in facts.queues().filter(|(id, _)| id.tenant == tenant) {
                let times = queue.notifications.iter().map(|queued| queued.queued_at);
                all.entry(id.destination.to_owned()).or_default().extend(times);
            }
            all
        })
    }
}

/// The responses of the other nodes, and the names of those that are unreachable or run an older release.
async fn call_peers<T: Decode<()>>(
    cluster: Option<&Cluster>,
    request: &StatusRequest,
) -> (Vec<T>, Vec<String>) {
    let (mut responses, mut missing) = (Vec::new(), Vec::new());
    let Some(cluster) = cluster else { return (responses, missing) };
    let view = cluster.view();
    let is_other = |peer: &&Peer| peer.id != *cluster.me() && peer.profile.state != State::Left;
    let peers: Vec<&Peer> = view.peers().values().filter(is_other).collect();
    let calls: Vec<_> = peers.iter().map(|peer| call::<T>(cluster, peer, request)).collect();
    for (response, peer) in join_all(calls).await.into_iter().zip(peers) {
        match response {
            Some(response) => responses.push(response),
            None => missing.push(peer.id.to_string()),
        }
    }
    (responses, missing)
}

async fn call<T: Decode<()>>(cluster: &Cluster, peer: &Peer, request: &StatusRequest) -> Option<T> {
    if !peer.live {
        return None;
    }
    let (body, deadline) = (message::encode(request).ok()?, Instant::now() + CALL_TIMEOUT);
    let response = cluster.peers().call(peer.address, methods::RULER_STATUS, body, deadline).await.ok()?;
    message::decode(&response).ok()
}
