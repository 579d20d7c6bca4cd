//! The subscriptions of a live tail to the other nodes, and the node's side of them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::capabilities::lacks_method;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{CallError, Refusal, RefusalCode, Reply, Request};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::gaps::Gaps;
use super::position::Cursors;
use super::source::LocalTail;
use super::wire::{Batch, CALL_TIMEOUT, CursorResponse, Subscribed, TailRequest, TailResponse};
use crate::Querier;
use crate::frontend::cluster_view::ClusterView;
use crate::read_repair::ReadRepair;

/// How long the other nodes have to confirm the stop promises that this node holds.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to retry subscribing to live nodes that have no subscription.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Querier {
    /// Streams matching entries to another node until it disconnects.
    ///
    /// # Errors
    /// This node cannot parse the query, or the caller has disconnected.
    pub(crate) async fn stream_to_peer(&self, request: &Request, reply: &mut Reply) -> Result<(), Refusal> {
        let has_cursors: bool = request.method == methods::TAIL_FROM;
        let (wanted, from): (TailRequest, _) =
            if has_cursors { decode(&request.body)? } else { (decode(&request.body)?, None) };
        let (log, options) = wanted.query()?;

        // The client's node has already enforced the limit on live tails.
        let mut here = self
            .local_tail(&wanted.tenant.into(), &log, options, usize::MAX)
            .map_err(|error| Refusal::new(RefusalCode::Invalid, error.to_string()))?
            .map_err(|_| Refusal::new(RefusalCode::Busy, "too many live tails"))?;
        here.share = TokenRangeSet::of_arcs(&wanted.ranges);
        let first = match has_cursors {
            true => encode(&here.start_from(self, from).await)?,
            false => encode(&TailResponse::first())?,
        };
        reply.send(first).await?;

        while let Some(mut batch) = here.next().await {
            let _charge = batch.charge.take();
            let messages: Result<Vec<_>, _> = match has_cursors {
                true => batch.into_cursor_responses().iter().map(encode).collect(),
                false => batch.into_responses().iter().map(encode).collect(),
            };
            for message in messages? {
                reply.send(message).await?;
            }
        }
        Err(Refusal::new(RefusalCode::Unavailable, "the node is shutting down"))
    }
}

/// Maintains a tail subscription to every other live node.
pub(super) struct PeerTails {
    neighbours: Arc<dyn ClusterView>,
    read_repair: Option<Arc<dyn ReadRepair>>,
    each: PeerTail,
    views: watch::Receiver<Arc<View>>,
    gaps: Arc<Mutex<Gaps>>,
    /// The current subscriptions, each with the incarnation of its node.
    ears: BTreeMap<NodeId, (AbortHandle, u64)>,
    /// The running calls. Each returns the name of its node when it ends.
    calls: JoinSet<NodeId>,
}

impl PeerTails {
    pub(super) fn new(each: PeerTail) -> Self {
        PeerTails {
            neighbours: each.neighbours.clone(),
            read_repair: each.querier.freshness.get().cloned(),
            views: each.neighbours.changes(),
            gaps: each.gaps.clone(),
            each,
            ears: BTreeMap::new(),
            calls: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self, here: LocalTail, ready: oneshot::Sender<()>) {
        let listening = join_all(self.listen());
        let ready = async move {
            listening.await;
            let _ = ready.send(());
        };
        let tell_own = here.forward(self.neighbours.me().to_string(), self.each.sender.clone());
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
    pub(super) async fn review_stopped_nodes(&self) {
        let Some(read_repair) = self.read_repair.as_ref().filter(|_| !injected::is("warns-of-clean-stops"))
        else {
            return;
        };

        let asked_at = Instant::now();
        let confirmed = read_repair.stopped(asked_at + CONFIRM_TIMEOUT).await;
        let view = self.neighbours.view();
        lock(&self.gaps).on_stopped(&confirmed, |node| is_member(&view, node), asked_at);
    }

    /// Removes the cursors of nodes that will not return.
    fn forget_former_members(&self, view: &View, me: &NodeId) {
        let Some(cursors) = &self.each.cursors else { return };
        let unheard = self.neighbours.unheard();

        lock(cursors).retain(|name| {
            let is_kept = |node: NodeId| node == *me || is_member(view, &node) || unheard.contains(&node);
            let is_kept: bool = name.parse().is_ok_and(is_kept);
            if !is_kept {
                lock(&self.gaps).on_not_resumed(name);
            }
            is_kept
        });
    }

    /// Subscribes to the live nodes that have no subscription. Returns a receiver for the confirmation of each.
    fn listen(&mut self) -> Vec<oneshot::Receiver<()>> {
        let (view, me) = (self.neighbours.view(), self.neighbours.me());
        self.ears.retain(|node, _| view.peer(node).is_some());
        self.forget_former_members(&view, &me);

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

            let (ready, listens) = oneshot::channel();
            let (each, address, called) = (self.each.clone(), peer.address, peer.id.clone());
            let call = self.calls.spawn(async move {
                each.listen(&called, address, ready).await;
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

/// What the subscriptions of a tail to all nodes share.
#[derive(Clone)]
pub(super) struct PeerTail {
    pub(super) querier: Arc<Querier>,
    pub(super) neighbours: Arc<dyn ClusterView>,
    pub(super) request: TailRequest,
    pub(super) sender: mpsc::Sender<Batch>,
    pub(super) gaps: Arc<Mutex<Gaps>>,
    /// `None` for a tail without positions.
    pub(super) cursors: Option<Arc<Mutex<Cursors>>>,
}

/// Why a subscription has ended.
enum Ended {
    Call(CallError),
    Invalid(String),
}

impl Ended {
    fn invalid(error: impl ToString) -> Self {
        Ended::Invalid(error.to_string())
    }
}

impl PeerTail {
    async fn listen(self, node: &NodeId, address: SocketAddr, ready: oneshot::Sender<()>) {
        let mut ready = Some(ready);
        let mut ended = self.call(node, address, self.cursors.as_deref(), &mut ready).await;

        // Release 0.7.0 has no cursors.
        if self.cursors.is_some() && matches!(&ended, Err(Ended::Call(error)) if lacks_method(error)) {
            ended = self.call(node, address, None, &mut ready).await;
        }
        match ended {
            Ok(()) => {}
            Err(Ended::Call(error)) => tracing::debug!(%node, %error, "a live tail call ended"),
            Err(Ended::Invalid(error)) => tracing::debug!(%node, error, "a live tail call ended"),
        }
    }

    async fn call(
        &self,
        node: &NodeId,
        address: SocketAddr,
        cursors: Option<&Mutex<Cursors>>,
        ready: &mut Option<oneshot::Sender<()>>,
    ) -> Result<(), Ended> {
        let (method, body) = match cursors.map(|cursors| lock(cursors).resumable(node.as_str())) {
            Some(from) => (methods::TAIL_FROM, encode(&(&self.request, from))),
            None => (methods::TAIL, encode(&self.request)),
        };
        let tenants = [self.request.tenant.as_str().into()];
        let request = body.and_then(|body| self.querier.restrict_request(&tenants, method, body));
        let (method, body) = request.map_err(Ended::invalid)?;

        let call = self.neighbours.peers().stream(address, method, body, Instant::now() + CALL_TIMEOUT).await;
        let mut call = call.map_err(Ended::Call)?;
        let Some(first) = call.next().await.map_err(Ended::Call)? else { return Ok(()) };
        self.on_subscribed(node, cursors.map(|_| decode(&first)).transpose().map_err(Ended::invalid)?);
        drop(ready.take());

        let memory = self.querier.tail_memory();
        while let Some(bytes) = call.next().await.map_err(Ended::Call)? {
            let batch = match cursors {
                Some(_) => decode::<CursorResponse>(&bytes).map_err(Ended::invalid)?.into_batch(),
                None => decode::<TailResponse>(&bytes).map_err(Ended::invalid)?.into_batch(),
            };
            let batch = Batch { node: node.to_string(), ..batch.map_err(Ended::Invalid)?.charged(&memory) };
            if self.sender.send(batch).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    fn on_subscribed(&self, node: &NodeId, subscribed: Option<Subscribed>) {
        if subscribed.is_some_and(|subscribed| subscribed.has_resumed) {
            return lock(&self.gaps).on_resumed(node);
        }

        lock(&self.gaps).on_subscribed(node);
        let Some(mut cursors) = self.cursors.as_deref().map(lock) else { return };
        match subscribed {
            Some(Subscribed { latest, .. }) => cursors.set(node.as_str(), latest),
            None => cursors.retain(|other| other != node.as_str()),
        }
    }
}
