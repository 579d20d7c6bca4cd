//! The write coordinator: sends a push to the replicas of its streams and waits for the write quorum.
//!
//! The push is acknowledged as soon as the quorum is reached, and the remaining replicas receive it in the
//! background. The data in flight is limited for each node, so a slow replica blocks nothing: it is skipped,
//! and repaired later by anti-entropy. So are the remaining replicas of a push if too many pushes are in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::NO_QUORUM;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::rpc::methods::REPLICATE;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_gossip::rpc::{CallError, RefusalCode};
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::body::pool::Pool;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_ingest::push::wal::WalPayload;
use grapevine_storage::push_id::PushId;
use grapevine_storage::stream::StreamId;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::quorum::{Quorum, Sends};
use super::replica::{IncomingPush, ReplicaWriter, is_full};
use crate::replication::message::Replicate;
use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

/// How long a client waits for the write quorum. It is longer than gossip takes to detect a failure.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node that has just started or was paused waits for the nodes that it has not seen yet. If they
/// are all down, pushes are delayed by this long.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The timeout of one replica write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often failed nodes are retried while a push has no quorum.
const RETRY: Duration = Duration::from_millis(500);

/// The maximum bytes of pushes in flight to one node. Beyond it the node counts as failed for new pushes, so
/// that a slow node does not delay the others. Anti-entropy repairs it later.
pub(crate) const LAG_BYTES_MAX: usize = 64 << 20;
/// The unit in which lag is counted, so that it fits in a semaphore's permits.
pub(crate) const LAG_UNIT: usize = 1024;

/// A node's response to a replica write.
struct ReplicaResponse {
    member: NodeId,
    /// The attempt that it belongs to.
    turn: u32,
    held: Result<(), WriteFailure>,
}

type PendingWrite = BoxFuture<'static, ReplicaResponse>;

/// Why a node did not store a push.
#[derive(Clone, Debug)]
struct WriteFailure {
    /// Its disk is full.
    full: bool,
    reason: String,
}

/// A push in progress.
struct Delivery {
    write_coordinator: Arc<WriteCoordinator>,
    push: PushId,
    tenant: Arc<str>,
    streams: BTreeSet<StreamId>,
    whole: WalPayload,
    quorum: Quorum,
    /// The ring by which the push was split, or `None` if the ring has changed since.
    ring: Option<RingHash>,
    turns: BTreeMap<NodeId, Turn>,
    sending: FuturesUnordered<PendingWrite>,
    last: Option<WriteFailure>,
}

/// The delivery state for one node. After a failure, everything that it was sent before is sent again.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    number: u32,
    /// The number of messages without a response.
    open: usize,
    /// Whether it was sent anything. The first message has all of its own streams; later ones make it a
    /// fallback for others.
    begun: bool,
    /// The memory of the messages without a response.
    bytes: usize,
}

impl Turn {
    /// The state for the next attempt after a failure.
    fn next(self) -> Self {
        Turn { number: self.number + 1, ..Turn::default() }
    }
}

/// Replicates the pushes that clients send to this node.
#[derive(Debug)]
pub(crate) struct WriteCoordinator {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    /// Writes this node's own part.
    pub(crate) replica_writer: Arc<ReplicaWriter>,
    pub(crate) metrics: Arc<Metrics>,
    /// The origin in the IDs of this process's pushes.
    pub(crate) origin: u64,
    pub(crate) next: AtomicU64,
    /// Limits the bytes in flight to each node.
    pub(crate) lag: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// The memory for pushes whose clients have their response or are gone, and so no longer pay for them.
    pub(crate) unattended: Pool,
}

impl WriteCoordinator {
    /// See [`crate::replication::Replication::push`].
    pub(crate) async fn push(self: &Arc<Self>, tenant: Arc<str>, batch: PushBatch) -> Result<(), PushError> {
        self.ensure_in_cluster()?;
        let push = self.next_push();
        let placement = self.owners.placement();
        let streams: BTreeSet<StreamId> = batch.streams().iter().map(|stream| stream.id()).collect();
        let cluster = &self.owners.cluster;
        let (replicas, acks) = (cluster.replication_factor(), cluster.write_acks());
        let mut quorum = Quorum::new(replicas, acks, streams.iter().copied(), candidates(&placement));
        quorum.on_members(self.members());
        if cluster.has_strict_quorum() {
            quorum.make_strict();
        }
        // Check before anything is written, or each retry by the client would leave another copy on this node.
        if let Some(live) = quorum.too_few_candidates() {
            return Err(no_quorum(live, acks));
        }
        let exec = &self.env.exec;
        let (whole, batch) = exec.run(Lane::Decode, move || (batch.to_wal(), batch)).await;
        let mut delivery = Delivery {
            write_coordinator: self.clone(),
            push,
            tenant,
            streams,
            whole,
            quorum,
            ring: Some(placement.ring().hash()),
            turns: BTreeMap::new(),
            sending: FuturesUnordered::new(),
            last: None,
        };
        delivery.begin(Some(batch)).await;
        let (done, answer) = oneshot::channel();
        tokio::spawn(delivery.run(done));
        answer
            .await
            .unwrap_or_else(|_| Err(PushError::new(ErrorCode::Unavailable, "the node is shutting down")))?;
        // The attempt to reach the other replicas may have revealed it just now.
        self.ensure_in_cluster()
    }

    /// Fails if the cluster has locked this node out or was not found. No other node could read what it stores.
    fn ensure_in_cluster(&self) -> Result<(), PushError> {
        self.owners
            .cluster
            .push_rejection()
            .map_or(Ok(()), |why| Err(PushError::new(ErrorCode::Unavailable, why)))
    }

    fn next_push(&self) -> PushId {
        PushId { origin: self.origin, sequence: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    pub(crate) fn lag_of(&self, member: &NodeId) -> Arc<Semaphore> {
        // Twice the largest push, so that each one fits.
        let bytes = (2 * self.env.exec.budget().buffer_bytes()).clamp(LAG_BYTES_MAX / 4, LAG_BYTES_MAX);
        let new = || Arc::new(Semaphore::new(bytes / LAG_UNIT));
        lock(&self.lag).entry(member.clone()).or_insert_with(new).clone()
    }

    /// The minimum known size of the cluster. Without it, a node that has just started or was paused would
    /// acknowledge a push alone, and live tails on other nodes would miss it.
    fn members(&self) -> usize {
        let cluster = &self.owners.cluster;
        let is_settled = cluster.awake_for() >= PEERS_WAIT_MAX && !cluster.is_stranger();
        if is_settled { 1 } else { cluster.size() }
    }
}

fn candidates(placement: &Placement) -> impl Fn(StreamId) -> Vec<NodeId> + '_ {
    |stream| placement.candidates(stream).into_iter().cloned().collect()
}

impl Delivery {
    /// Sends the writes that the quorum requests. `batch` is the whole push, if it is available.
    async fn begin(&mut self, batch: Option<PushBatch>) {
        let sends = self.quorum.poll_sends();
        if sends.is_empty() {
            return;
        }
        let me = self.write_coordinator.owners.cluster.me().clone();
        let mut beginners = BTreeSet::new();
        for member in sends.keys() {
            let turn = self.turns.entry(member.clone()).or_default();
            turn.open += 1;
            if !std::mem::replace(&mut turn.begun, true) || injected::is("trusts-fallback-writes") {
                beginners.insert(member.clone());
            }
        }
        let own_ring = self.ring.filter(|_| beginners.contains(&me));
        let encoding = Encoding {
            push: self.push,
            tenant: self.tenant.clone(),
            whole: self.whole.clone(),
            all: self.streams.len(),
            whole_by: self.ring.map(|ring| ring.0),
            beginners,
        };
        let cache = self.write_coordinator.replica_writer.cache.clone();
        let exec = self.write_coordinator.env.exec.clone();
        let encoded = exec.run(Lane::Decode, move || encoding.parts(&me, sends, batch, &cache)).await;
        let Encoded { own, theirs } = match encoded {
            Ok(encoded) => encoded,
            // Only a push too large for one message cannot be encoded.
            Err(reason) => {
                self.turns.values_mut().for_each(|turn| *turn = turn.next());
                return self.last = Some(WriteFailure { full: false, reason });
            }
        };
        if let Some(batch) = own {
            self.send_here(batch, own_ring);
        }
        for (member, body) in theirs {
            self.send(member, body);
        }
    }

    /// Writes this node's part. `ring` is the ring under which these are all of its streams.
    fn send_here(&mut self, batch: PushBatch, ring: Option<RingHash>) {
        let me = self.write_coordinator.owners.cluster.me().clone();
        let (tenant, push) = (self.tenant.clone(), self.push);
        let replica_writer = self.write_coordinator.replica_writer.clone();
        let turn = self.charge_turn(&me, batch.memory());
        let sending = async move {
            let brought = IncomingPush { tenant, push, whole_by: ring.map(|ring| ring.0), is_news: true };
            let held = replica_writer.hold(brought, batch).await;
            let held =
                held.map_err(|error| WriteFailure { full: is_full(&error), reason: error.to_string() });
            ReplicaResponse { member: me, turn, held }
        };
        self.sending.push(sending.boxed());
    }

    /// Records the memory of a message for a node, and returns the number of the attempt.
    fn charge_turn(&mut self, member: &NodeId, bytes: usize) -> u32 {
        self.turns.get_mut(member).map_or(0, |turn| {
            turn.bytes += bytes;
            turn.number
        })
    }

    /// The memory that the push still takes.
    fn memory(&self) -> usize {
        let open = self.turns.values().filter(|turn| turn.open > 0);

        self.whole.len() + open.map(|turn| turn.bytes).sum::<usize>()
    }

    fn send(&mut self, member: NodeId, body: Bytes) {
        let turn = self.charge_turn(&member, body.len());
        let lag = self.write_coordinator.lag_of(&member);
        let units = u32::try_from(body.len().div_ceil(LAG_UNIT)).unwrap_or(u32::MAX);
        let Ok(room) = lag.try_acquire_many_owned(units) else {
            self.write_coordinator.metrics.replica_lags.inc();
            let reason = format!("node `{member}` is slow and has too much data in flight");
            let held = Err(WriteFailure { full: true, reason });
            self.sending.push(std::future::ready(ReplicaResponse { member, turn, held }).boxed());
            return;
        };
        let owners = self.write_coordinator.owners.clone();
        let address = owners.placement().view().peer(&member).map(|peer| peer.address);
        let sending = async move {
            let Some(address) = address else {
                let reason = format!("node `{member}` is no longer in the cluster");
                return ReplicaResponse { member, turn, held: Err(WriteFailure { full: false, reason }) };
            };
            let deadline = Instant::now() + DELIVERY_TIMEOUT;
            let cluster = &owners.cluster;
            let call = cluster.peers().call(address, REPLICATE, body, deadline);
            let held = match cluster.liveness().while_alive(address, call).await {
                Ok(held) => held
                    .map(drop)
                    .map_err(|error| WriteFailure { full: has_no_room(&error), reason: error.to_string() }),
                Err(reason) => Err(WriteFailure { full: false, reason }),
            };
            drop(room);
            ReplicaResponse { member, turn, held }
        };
        self.sending.push(sending.boxed());
    }

    /// Runs until every node has responded. `done` receives the outcome as soon as the quorum is decided.
    async fn run(mut self, done: oneshot::Sender<Result<(), PushError>>) {
        let (mut done, mut room) = (Some(done), None);
        let give_up = Instant::now() + QUORUM_TIMEOUT;
        let mut retry = interval(RETRY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        retry.reset();
        loop {
            if self.quorum.is_safe()
                && let Some(done) = done.take()
            {
                if self.quorum.shortest().0 == 1 && self.write_coordinator.owners.cluster.write_acks() > 1 {
                    self.write_coordinator.replica_writer.ingester.mark_sole_copy().await;
                }
                let _ = done.send(Ok(())); // A client that has gone need not be told.
            }
            if self.sending.is_empty() && done.is_none() {
                return;
            }
            if room.is_none() && done.as_ref().is_none_or(oneshot::Sender::is_closed) {
                room = self.write_coordinator.unattended.try_enter(self.memory());
                if room.is_none() {
                    self.write_coordinator.metrics.replica_lags.inc();
                    return;
                }
            }
            tokio::select! {
                Some(answered) = self.sending.next() => self.on_response(answered).await,
                _ = retry.tick(), if done.is_some() => self.retry_failed().await,
                () = sleep_until(give_up), if done.is_some() => {
                    let _ = done.take().map(|done| done.send(Err(self.refusal())));
                }
            }
        }
    }

    async fn on_response(&mut self, ReplicaResponse { member, turn, held }: ReplicaResponse) {
        let known = self.turns.entry(member.clone()).or_default();
        if known.number != turn {
            return;
        }
        match held {
            Ok(()) => {
                known.open = known.open.saturating_sub(1);
                if known.open == 0 {
                    self.quorum.on_held(&member);
                    if let Some(ring) = self.ring {
                        self.write_coordinator.owners.on_held(ring, &member, self.push, self.turns.keys());
                    }
                }
            }
            Err(why) => {
                *known = known.next();
                self.write_coordinator.metrics.replica_failures.inc();
                tracing::debug!(%member, push = ?self.push, reason = why.reason, "a node did not accept a push");
                self.quorum.on_failed(&member);
                self.last = Some(why);
                self.begin(None).await;
            }
        }
    }

    /// Retries failed nodes, adds a fallback for nodes with an overdue probe, and applies the current
    /// membership.
    async fn retry_failed(&mut self) {
        let placement = self.write_coordinator.owners.placement();
        self.ring = self.ring.filter(|ring| *ring == placement.ring().hash());
        self.quorum.on_candidates(candidates(&placement));
        self.quorum.on_members(self.write_coordinator.members());
        self.quorum.retry();
        let liveness = self.write_coordinator.owners.cluster.liveness();
        for (member, _) in self.turns.iter().filter(|(_, turn)| turn.open > 0) {
            if placement.view().peer(member).is_some_and(|peer| liveness.is_overdue(peer.address)) {
                self.quorum.on_overdue(member);
            }
        }
        self.begin(None).await;
    }

    fn refusal(&self) -> PushError {
        let (held, wanted) = self.quorum.shortest();
        if let Some(live) = self.quorum.too_few_candidates() {
            return no_quorum(live, wanted);
        }
        let why = self.last.as_ref().map_or_else(String::new, |last| format!(": {}", last.reason));
        let text = format!("only {held} of the {wanted} required nodes accepted the push; retry later{why}");
        let full = self.last.as_ref().is_some_and(|last| last.full);
        PushError::new(if full { ErrorCode::RateLimited } else { ErrorCode::Unavailable }, text)
    }
}

/// The error for a push that a strict quorum rejects because only `live` nodes can store it.
pub(crate) fn no_quorum(live: usize, required: usize) -> PushError {
    let text = format!(
        "{NO_QUORUM}: {live} available, but cluster.write_acks is {required} and \
         cluster.strict_quorum is set; retry later"
    );
    PushError::new(ErrorCode::Unavailable, text)
}

fn has_no_room(error: &CallError) -> bool {
    matches!(error, CallError::Refused { refusal, .. } if refusal.code == RefusalCode::Busy)
}

/// Splits a push into the part for each node. It runs on a blocking thread.
struct Encoding {
    push: PushId,
    tenant: Arc<str>,
    whole: WalPayload,
    all: usize,
    whole_by: Option<u64>,
    /// The nodes for which this message has all their streams.
    beginners: BTreeSet<NodeId>,
}

struct Encoded {
    /// This node's own part.
    own: Option<PushBatch>,
    theirs: Vec<(NodeId, Bytes)>,
}

impl Encoding {
    fn parts(
        self,
        me: &NodeId,
        sends: Sends,
        batch: Option<PushBatch>,
        cache: &StreamCache,
    ) -> Result<Encoded, String> {
        let mut batch = batch;
        let mut bodies: BTreeMap<(BTreeSet<StreamId>, bool), Bytes> = BTreeMap::new();
        let mut encoded = Encoded { own: None, theirs: Vec::new() };
        let own = sends.get(me).cloned();
        for (member, streams) in sends.into_iter().filter(|(member, _)| member != me) {
            let key = (streams, self.beginners.contains(&member));
            let body = match bodies.get(&key) {
                Some(body) => body.clone(),
                None => {
                    let payload = self.payload(&key.0, &mut batch, cache)?;
                    let Encoding { push, ref tenant, whole_by, .. } = self;
                    let whole_by = whole_by.filter(|_| key.1).unwrap_or(Replicate::NO_RING);
                    let message = Replicate { push, tenant: tenant.to_string(), whole_by: Some(whole_by) };
                    let body = message.encode(&payload.parts()).map_err(|error| error.to_string())?;
                    bodies.entry(key).or_insert(body).clone()
                }
            };
            encoded.theirs.push((member, body));
        }
        if let Some(streams) = own {
            encoded.own = Some(match batch.take() {
                Some(batch) if streams.len() == self.all => batch,
                given => {
                    batch = given;
                    let payload = self.payload(&streams, &mut batch, cache)?;
                    self.read(payload.to_vec().into(), cache)?
                }
            });
        }
        Ok(encoded)
    }

    fn payload(
        &self,
        streams: &BTreeSet<StreamId>,
        batch: &mut Option<PushBatch>,
        cache: &StreamCache,
    ) -> Result<WalPayload, String> {
        if streams.len() == self.all {
            return Ok(self.whole.clone());
        }
        let whole = match batch.take() {
            Some(batch) => batch,
            None => self.read(self.whole.to_vec().into(), cache)?,
        };
        let payload = whole.encode_streams(|id| streams.contains(&id));
        *batch = Some(whole);
        Ok(payload)
    }

    fn read(&self, payload: Bytes, cache: &StreamCache) -> Result<PushBatch, String> {
        PushBatch::from_wal(&self.tenant, payload, cache).map_err(|error| error.to_string())
    }
}
