//! Live tail across the cluster.
//!
//! The tail subscribes to every live node. Each node applies the query's pipeline to the entries that it
//! ingests and sends the matches. An acknowledged push has reached several replicas, so the failure of one
//! loses nothing and needs no failover. Duplicates are removed by entry ID. Entries that a replica receives
//! late, through anti-entropy or read repair, are not sent. The tail warns while a node is unreachable, unless
//! that node was stopped cleanly.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_base::policy::selects_audit;
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Method, Refusal, RefusalCode, Reply};
use grapevine_ingest::ingester::subscribers::{Missed, Subscription, TooMany};
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::tenant::AUDIT_TENANT;
use grapevine_logql::ast::LogExpr;
use grapevine_logql::pipeline::Options;
use grapevine_macros::compile_once;
use grapevine_storage::stream::StreamId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::dedup::SentLines;
use super::gaps::Gaps;
use super::local::TailFilter;
use super::sites::SiteTail;
use super::wire::{Batch, CALL_TIMEOUT, MISSED_MAX};
pub use super::wire::{TailRequest, TailResponse};
use crate::Querier;
use crate::frontend::cluster_view::ClusterView;
use crate::read_repair::ReadRepair;
use crate::response::error::QueryError;
use crate::response::result::LogLine;
use crate::response::warnings::Warning;
use crate::view::site_label::SiteLabel;

/// How long a new tail waits for the other nodes to confirm their subscriptions.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a tail on a node that has just started waits for it to find the other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other nodes have to confirm the stop promises that this node holds.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to retry subscribing to live nodes that have no subscription.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of queued batches of one tail. Further entries wait at their source, which eventually drops
/// them.
const QUEUED_BATCHES_MAX: usize = 16;

/// An event of a live tail.
#[derive(Debug)]
pub enum TailEvent {
    /// A push that this node received.
    Push(Arc<PushBatch>),
    /// Lines that have passed the pipeline, and dropped entries.
    Lines(Vec<LogLine>, Vec<Missed>),
}

/// The subscription of a live tail. Dropping it unsubscribes on all nodes.
#[derive(Debug)]
pub enum TailSubscription {
    /// On a single node, which receives all pushes.
    Alone(Subscription),
    /// In a cluster, where each entry arrives from all its replicas, on a hub, or for a request that sees only some streams.
    Shared(ClusterTail),
}

/// Merges the tail entries of all nodes.
#[derive(Debug)]
pub struct ClusterTail {
    incoming: mpsc::Receiver<Batch>,
    sent_lines: SentLines,
    gaps: Arc<Mutex<Gaps>>,
    /// The subscriptions, which end when this is dropped.
    tasks: JoinSet<()>,
}

impl ClusterTail {
    /// Returns the next lines that have not been sent yet.
    async fn next(&mut self) -> Option<TailEvent> {
        loop {
            let Batch { mut lines, mut missed, is_deduplicated } = self.incoming.recv().await?;
            lines.retain(|(id, _)| is_deduplicated || self.sent_lines.is_new(*id));
            missed.retain(|missed| self.sent_lines.is_newly_missed(missed));
            if !lines.is_empty() || !missed.is_empty() {
                return Some(TailEvent::Lines(lines.into_iter().map(|(_, line)| line).collect(), missed));
            }
        }
    }
}

impl TailSubscription {
    /// Returns the next event, or `None` when the node shuts down.
    pub async fn next(&mut self) -> Option<TailEvent> {
        match self {
            TailSubscription::Alone(subscription) => subscription.next().await.map(TailEvent::Push),
            TailSubscription::Shared(ears) => ears.next().await,
        }
    }

    /// Takes the warnings about nodes that became unreachable or reachable since the last call.
    pub fn take_warnings(&self) -> Vec<Warning> {
        match self {
            TailSubscription::Alone(_) => Vec::new(),
            TailSubscription::Shared(ears) => lock(&ears.gaps).take_warnings(),
        }
    }

    /// Takes the entries that were dropped since the last call, and the number of further ones that are not listed.
    pub fn take_missed(&self) -> (Vec<Missed>, u64) {
        match self {
            TailSubscription::Alone(subscription) => subscription.take_missed(),
            TailSubscription::Shared(_) => (Vec::new(), 0),
        }
    }
}

impl Querier {
    /// Subscribes to the new lines that match a query.
    ///
    /// # Errors
    /// A matcher or a stage does not compile. The inner error means that the tenant has too many live tails.
    #[compile_once]
    pub async fn follow(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: Options,
        most: usize,
    ) -> Result<Result<TailSubscription, TooMany>, QueryError> {
        match self.for_audit(std::slice::from_ref(tenant)).filter(|_| selects_audit(&log.selector)) {
            Some(querier) => querier.subscribe(&AUDIT_TENANT.into(), log, options, most).await,
            None => self.subscribe(tenant, log, options, most).await,
        }
    }

    async fn subscribe(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: Options,
        most: usize,
    ) -> Result<Result<TailSubscription, TooMany>, QueryError> {
        let here = match self.local_tail(tenant, log, options.clone(), most)? {
            Ok(here) => here,
            Err(many) => return Ok(Err(many)),
        };
        let sites = self.targets(std::slice::from_ref(tenant), std::slice::from_ref(&log.selector))?;
        let neighbours = self.neighbours.get().cloned();
        // Whole pushes, which may contain any stream, are passed on only without a restriction.
        if neighbours.is_none() && sites.is_empty() && here.visible.is_open() && self.view.is_stored() {
            return Ok(Ok(TailSubscription::Alone(here.subscription)));
        }
        let (sender, incoming) = mpsc::channel(QUEUED_BATCHES_MAX);
        let mut tail = ClusterTail {
            incoming,
            sent_lines: SentLines::default(),
            gaps: Arc::default(),
            tasks: JoinSet::new(),
        };

        let mut confirmations = Vec::new();
        let mut confirmation = || {
            let (ready, confirmed) = oneshot::channel();
            confirmations.push(confirmed);
            ready
        };
        let shared_log = Arc::new(log.clone());
        for target in sites {
            let (exec, label) = (self.env.exec.clone(), SiteLabel::after(&log.stages));
            let site = SiteTail {
                target,
                log: shared_log.clone(),
                options: options.clone(),
                label,
                exec,
                sender: sender.downgrade(),
                gaps: tail.gaps.clone(),
            };
            tail.tasks.spawn(site.run(confirmation()));
        }
        if let Some(neighbours) = neighbours {
            let peers = PeerTails {
                views: neighbours.changes(),
                neighbours,
                read_repair: self.freshness.get().cloned(),
                request: self.tail_request(tenant, log, &options)?,
                sender,
                gaps: tail.gaps.clone(),
                ears: BTreeMap::new(),
                calls: JoinSet::new(),
            };
            peers.review_stopped_nodes().await;
            tail.tasks.spawn(peers.run(here, confirmation()));
        } else {
            tail.tasks.spawn(here.forward(sender));
        }
        let _ = timeout(READY_TIMEOUT, join_all(confirmations)).await;

        self.freshness().await_start(Instant::now() + START_TIMEOUT).await;
        lock(&tail.gaps).on_begun();
        Ok(Ok(TailSubscription::Shared(tail)))
    }

    /// The method and the body of a subscription to another node.
    fn tail_request(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: &Options,
    ) -> Result<(Method, Bytes), QueryError> {
        encode(&TailRequest::new(tenant, log, options))
            .and_then(|body| self.restrict_request(std::slice::from_ref(tenant), methods::TAIL, body))
            .map_err(|error| QueryError::Bad(error.to_string()))
    }

    /// Subscribes to the entries that this node receives.
    fn local_tail(
        &self,
        tenant: &Arc<str>,
        log: &LogExpr,
        options: Options,
        most: usize,
    ) -> Result<Result<LocalTail, TooMany>, QueryError> {
        let sieve = TailFilter::with_view(log, options, self.view.clone())?;
        let subscribed = self.ingester.followers().subscribe(tenant, sieve.matchers.clone(), most);
        let (visible, share) = (self.visible(tenant), TokenRangeSet::all());
        Ok(subscribed.map(|subscription| LocalTail {
            tenant: tenant.clone(),
            sieve,
            visible,
            subscription,
            share,
        }))
    }

    /// Streams matching entries to another node until it disconnects.
    ///
    /// # Errors
    /// This node cannot parse the query, or the caller has disconnected.
    pub(crate) async fn stream_to_peer(&self, wanted: TailRequest, reply: &mut Reply) -> Result<(), Refusal> {
        let (log, options) = wanted.query()?;
        // The client's node has already enforced the limit on live tails.
        let mut here = self
            .local_tail(&wanted.tenant.into(), &log, options, usize::MAX)
            .map_err(|error| Refusal::new(RefusalCode::Invalid, error.to_string()))?
            .map_err(|_| Refusal::new(RefusalCode::Busy, "too many live tails"))?;
        here.share = TokenRangeSet::of_arcs(&wanted.ranges);
        reply.send(encode(&TailResponse::first())?).await?;
        while let Some(batch) = here.next().await {
            for response in batch.into_responses() {
                reply.send(encode(&response)?).await?;
            }
        }
        Err(Refusal::new(RefusalCode::Unavailable, "the node is shutting down"))
    }
}

/// Tails the entries of a shard that this node receives.
struct LocalTail {
    tenant: Arc<str>,
    sieve: TailFilter,
    visible: StreamFilter,
    subscription: Subscription,
    share: TokenRangeSet,
}

impl LocalTail {
    /// Returns the matches of the next push, which may be empty, or `None` when the node shuts down.
    async fn next(&mut self) -> Option<Batch> {
        let batch = self.subscription.next().await?;
        let mut lines = Vec::new();
        self.sieve.each(&batch, &self.share, |stream, name, line| {
            if self.visible.allows(stream.labels()) {
                lines.push((name, line));
            }
        });
        lines.sort_by_key(|(_, line)| line.timestamp);
        let (mut missed, untold) = self.subscription.take_missed();
        missed.retain(|missed| {
            self.share.holds(StreamId::of(&self.tenant, &missed.labels))
                && self.visible.allows(&missed.labels)
        });
        if missed.len() > MISSED_MAX || untold > 0 {
            missed.truncate(MISSED_MAX);
            tracing::warn!("a live tail is too slow; it dropped more entries than can be reported");
        }
        missed.iter_mut().for_each(|missed| missed.labels = self.sieve.view.labels(&missed.labels));
        Some(Batch { lines, missed, is_deduplicated: false })
    }

    /// Sends the matches until the client disconnects or the node shuts down.
    async fn forward(mut self, sender: mpsc::Sender<Batch>) {
        while let Some(batch) = self.next().await {
            let is_empty = batch.lines.is_empty() && batch.missed.is_empty();
            if !is_empty && sender.send(batch).await.is_err() {
                return;
            }
        }
    }
}

/// Maintains a tail subscription to every other live node.
struct PeerTails {
    neighbours: Arc<dyn ClusterView>,
    read_repair: Option<Arc<dyn ReadRepair>>,
    /// The method and the body of a subscription call.
    request: (Method, Bytes),
    sender: mpsc::Sender<Batch>,
    views: watch::Receiver<Arc<View>>,
    gaps: Arc<Mutex<Gaps>>,
    /// The current subscriptions, each with the incarnation of its node.
    ears: BTreeMap<NodeId, (AbortHandle, u64)>,
    /// The running calls. Each returns the name of its node when it ends.
    calls: JoinSet<NodeId>,
}

impl PeerTails {
    async fn run(mut self, here: LocalTail, ready: oneshot::Sender<()>) {
        let listening = join_all(self.listen());
        let ready = async move {
            listening.await;
            let _ = ready.send(());
        };
        let tell_own = here.forward(self.sender.clone());
        let keep = async move {
            let mut retry = interval(RETRY_INTERVAL);
            retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    changed = self.views.changed() => if changed.is_err() { return },
                    Some(ended) = self.calls.join_next_with_id() => {
                        let Ok((call, node)) = ended else { continue };
                        if self.ears.get(&node).is_some_and(|(ear, _)| ear.id() == call) {
                            tracing::info!(%node, "lost the live tail stream from a node; reconnecting");
                            self.ears.remove(&node);
                            self.review_stopped_nodes().await;
                            self.on_call_ended(&node);
                        }
                        // Retry at the next tick, because the node may reject every attempt immediately.
                        continue;
                    }
                    _ = retry.tick() => {}
                }
                self.review_stopped_nodes().await;
                self.listen();
            }
        };
        // Either one ends the tail: the client has disconnected, or the node is shutting down.
        let keep = async { tokio::join!(ready, keep) };
        tokio::select! {
            () = tell_own => {}
            _ = keep => {}
        }
    }

    fn on_call_ended(&self, node: &NodeId) {
        if !is_member(&self.neighbours.view(), node) {
            return;
        }

        match self.neighbours.holds_stop_promise(node) && !injected::is("warns-of-clean-stops") {
            true => lock(&self.gaps).on_stopping(node, Instant::now()),
            false => lock(&self.gaps).on_lost(node),
        }
    }

    /// Finds out which nodes are stopped cleanly. It calls other nodes only while this one holds a stop promise.
    async fn review_stopped_nodes(&self) {
        let Some(read_repair) = self.read_repair.as_ref().filter(|_| !injected::is("warns-of-clean-stops"))
        else {
            return;
        };

        let asked_at = Instant::now();
        let confirmed = read_repair.stopped(asked_at + CONFIRM_TIMEOUT).await;
        let view = self.neighbours.view();
        lock(&self.gaps).on_stopped(&confirmed, |node| is_member(&view, node), asked_at);
    }

    /// Subscribes to the live nodes that have no subscription. Returns a receiver for the confirmation of each.
    fn listen(&mut self) -> Vec<oneshot::Receiver<()>> {
        let (view, me) = (self.neighbours.view(), self.neighbours.me());
        self.ears.retain(|node, _| view.peer(node).is_some());
        let mut listening = Vec::new();
        self.neighbours.unheard().iter().for_each(|member| lock(&self.gaps).on_lost(member));
        for peer in view.peers().values().filter(|peer| peer.id != me) {
            // A call that was made while the node was stopped could take until its timeout.
            if let Some((call, incarnation)) = self.ears.get(&peer.id)
                && *incarnation < peer.incarnation
                && lock(&self.gaps).is_stopped(&peer.id)
            {
                call.abort();
                self.ears.remove(&peer.id);
            }
            if self.ears.contains_key(&peer.id) || peer.profile.state == State::Left {
                continue;
            }
            if !peer.live {
                lock(&self.gaps).on_lost(&peer.id);
                continue;
            }

            let request = self.request.clone();
            let (ready, listens) = oneshot::channel();
            let (neighbours, sender) = (self.neighbours.clone(), self.sender.clone());
            let ear = PeerTail { neighbours, sender, gaps: self.gaps.clone() };
            let (address, called) = (peer.address, peer.id.clone());
            let call = self.calls.spawn(async move {
                if let Err(why) = ear.listen(&called, address, request, ready).await {
                    tracing::debug!(node = %called, why, "a live tail call ended");
                }
                called
            });
            self.ears.insert(peer.id.clone(), (call, peer.incarnation));
            listening.push(listens);
        }
        listening
    }
}

fn is_member(view: &View, node: &NodeId) -> bool {
    view.peer(node).is_some_and(|peer| peer.profile.state != State::Left)
}

/// The tail subscription to one node.
struct PeerTail {
    neighbours: Arc<dyn ClusterView>,
    sender: mpsc::Sender<Batch>,
    gaps: Arc<Mutex<Gaps>>,
}

impl PeerTail {
    async fn listen(
        self,
        member: &NodeId,
        address: std::net::SocketAddr,
        (method, body): (Method, Bytes),
        ready: oneshot::Sender<()>,
    ) -> Result<(), String> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let call = self.neighbours.peers().stream(address, method, body, deadline).await;
        let mut call = call.map_err(|error| error.to_string())?;
        let mut ready = Some(ready);
        while let Some(bytes) = call.next().await.map_err(|error| error.to_string())? {
            let told = decode::<TailResponse>(&bytes).map_err(|error| error.to_string())?;
            if let Some(ready) = ready.take() {
                lock(&self.gaps).on_subscribed(member);
                let _ = ready.send(());
                continue;
            }
            if self.sender.send(told.into_batch()?).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }
}
