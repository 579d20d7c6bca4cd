//! The promise of a node that stops cleanly: other nodes hold all of its entries, and it acknowledges no new ones until it
//! has withdrawn the promise or a period has passed. Queries on those nodes are then complete without it.
//!
//! A query relies on a promise only if every other live node holds it too. So one witness is enough to withdraw it: a node
//! that received it and is not bound by a promise of its own. Every query either asks that witness or warns about it. A
//! witness that stops later passes on which promises it still held.
//!
//! The restarted node measures the period in uptime, because its clock may be wrong.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bincode::{Decode, Encode};
use futures_util::future::join_all;
use grapevine_base::runtime::env::Env;
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_cluster::failures::stopped::Promised;
use grapevine_cluster::failures::transitions::Transitions;
use grapevine_cluster::rpc::methods::STOP_PROMISE;
use grapevine_cluster::rpc::typed::Rpc;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use serde::{Deserialize, Serialize};
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::replication::replicas::ReplicaState;

const PROMISE: Rpc<Message, Response> = Rpc::new(STOP_PROMISE);

const FILE: StateFile<PromiseFile> = StateFile::json("promise.json", 1 << 20);
const PROBLEM: &str = "waiting_to_rejoin";
/// How long a push waits for the promise to be withdrawn.
const ADMIT_MAX: Duration = Duration::from_secs(10);
/// The wait is reported after this long.
const REPORT_AFTER: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(100);
const BOUND: &str =
    "this node was stopped cleanly, and rejects pushes until it has reached a node that stayed up";

/// The content of the file. Once a promise is withdrawn, it names no nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PromiseFile {
    period_seconds: u64,
    /// The nodes that may hold the promise.
    nodes: BTreeSet<String>,
}

#[derive(Debug, Encode, Decode)]
enum Message {
    List,
    Make { node: String, incarnation: u64, period_seconds: u64, held: Vec<(String, u64)> },
    Withdraw { node: String, incarnation: u64 },
}

#[derive(Debug, Encode, Decode)]
struct Response {
    accepts_pushes: bool,
    held: Vec<(String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// An earlier incarnation may have made a promise.
    Bound,
    Free,
    Stopping,
}

#[derive(Debug)]
pub(crate) struct Promises {
    env: Env,
    owners: Arc<ReplicaState>,
    metrics: Arc<Metrics>,
    state: watch::Sender<State>,
    /// Held for reading while a replica of a push is written.
    writes: RwLock<()>,
}

fn to_wire(promised: Promised) -> Vec<(String, u64)> {
    promised.into_iter().map(|(node, incarnation)| (node.to_string(), incarnation)).collect()
}

fn from_wire(held: Vec<(String, u64)>) -> Promised {
    held.into_iter().filter_map(|(node, incarnation)| Some((node.parse().ok()?, incarnation))).collect()
}

impl Promises {
    pub(crate) fn new(env: Env, owners: Arc<ReplicaState>, metrics: Arc<Metrics>) -> Self {
        Promises { env, owners, metrics, state: watch::Sender::new(State::Bound), writes: RwLock::default() }
    }

    /// Admits a write, which must end before the guard is dropped.
    pub(crate) async fn admit(&self) -> Result<RwLockReadGuard<'_, ()>, &'static str> {
        if *self.state.borrow() == State::Bound {
            let mut state = self.state.subscribe();
            let _ = timeout(ADMIT_MAX, state.wait_for(|state| *state != State::Bound)).await.map(drop);
        }
        let guard = self.writes.read().await;
        match *self.state.borrow() {
            State::Free => Ok(guard),
            State::Bound => Err(BOUND),
            State::Stopping => Err("the node is shutting down"),
        }
    }

    /// The promises of other nodes that this node holds.
    pub(crate) fn held(&self) -> Promised {
        self.owners.cluster.stopped().held(&self.owners.cluster.view())
    }

    /// The nodes whose promise every other live node holds as well.
    pub(crate) async fn confirmed(&self, deadline: Instant) -> Vec<NodeId> {
        let (mut held, placement) = (self.held(), self.owners.placement());
        if held.is_empty() {
            return Vec::new();
        }
        let others = placement.live_peers().filter(|peer| !held.contains_key(&peer.id));
        for response in join_all(others.map(|peer| self.call(peer, &Message::List, deadline))).await {
            let Ok(response) = response else { return Vec::new() };
            let theirs = from_wire(response.held);

            // The node may be back, and have withdrawn its promise there.
            for (node, _) in held.extract_if(.., |node, incarnation| theirs.get(node) != Some(&*incarnation))
            {
                self.transitions().on_disagreement(Some(&node));
            }
        }
        held.into_keys().collect()
    }

    fn transitions(&self) -> &Transitions {
        Transitions::of(self.owners.cluster.liveness())
    }

    /// Stops accepting writes, and waits for those in progress. Fails unless this node and all `peers` accepted them so far.
    pub(crate) async fn close(&self, peers: &[&Peer]) -> Result<()> {
        ensure!(*self.state.borrow() == State::Free, "this node has not rejoined since its last stop");
        self.state.send_replace(State::Stopping);
        drop(self.writes.write().await);
        for peer in peers {
            let response = self.call(peer, &Message::List, Instant::now() + CALL_TIMEOUT).await?;
            ensure!(response.accepts_pushes, "node `{}` is stopping or has not rejoined", peer.id);
        }
        Ok(())
    }

    /// Saves the promise and sends it to `peers`.
    pub(crate) async fn make(&self, peers: &[&Peer], period: Duration) -> Result<()> {
        let (cluster, period_seconds) = (&self.owners.cluster, period.as_secs());
        FILE.write(
            &self.env,
            PromiseFile { period_seconds, nodes: peers.iter().map(|peer| peer.id.to_string()).collect() },
        )
        .await?;
        let (node, incarnation) = (cluster.me().to_string(), cluster.life());
        let message = Message::Make { node, incarnation, period_seconds, held: to_wire(self.held()) };
        let calls = peers.iter().map(|peer| self.call(peer, &message, Instant::now() + CALL_TIMEOUT));
        join_all(calls).await.into_iter().try_for_each(|response| response.map(drop))
    }

    /// Withdraws the promise of an earlier incarnation, if there is one, and then admits writes.
    pub(crate) async fn withdraw(&self) {
        let cluster = &self.owners.cluster;
        let saved = match FILE.load(&self.env).await {
            Ok(saved) => saved.filter(|saved| !saved.nodes.is_empty()),
            Err(error) => {
                tracing::warn!(%error, "failed to read promise.json; assuming that this node was stopped cleanly");
                let known = cluster
                    .unheard()
                    .into_iter()
                    .chain(cluster.view().peers().keys().cloned().collect::<Vec<_>>());
                let nodes = known.filter(|node| node != cluster.me()).map(|node| node.to_string()).collect();
                Some(PromiseFile {
                    period_seconds: cluster.stopped().period().unwrap_or_default().as_secs(),
                    nodes,
                })
            }
        };
        if let Some(saved) = saved {
            if cluster.stopped().period().is_some() && !injected::is("breaks-stop-promise") {
                self.await_withdrawal(saved).await;
            }
            // If this fails, the next start only withdraws the promise again.
            let _ = FILE.write(&self.env, PromiseFile::default()).await;
        }
        self.state.send_if_modified(|state| {
            let was_bound = *state == State::Bound;
            *state = if was_bound { State::Free } else { *state };
            was_bound
        });
    }

    async fn await_withdrawal(&self, PromiseFile { period_seconds, mut nodes }: PromiseFile) {
        let (cluster, began) = (&self.owners.cluster, Instant::now());
        let period = Duration::from_secs(period_seconds).saturating_add(ADMIT_MAX);
        let message = Message::Withdraw { node: cluster.me().to_string(), incarnation: cluster.life() };
        // A node that is bound now can become a witness later, so all are asked again.
        let holders = nodes.clone();
        while !nodes.is_empty() && began.elapsed() < period {
            let placement = self.owners.placement();
            let peers: Vec<&Peer> =
                placement.live_peers().filter(|peer| holders.contains(peer.id.as_str())).collect();
            let calls = peers.iter().map(|peer| self.call(peer, &message, Instant::now() + CALL_TIMEOUT));
            for (peer, response) in peers.iter().zip(join_all(calls).await) {
                match response {
                    Ok(Response { accepts_pushes: false, .. }) => drop(nodes.remove(peer.id.as_str())),
                    Ok(_) => nodes.clear(),
                    Err(_) => {}
                }
            }
            if !nodes.is_empty() {
                self.report_wait(&nodes, began.elapsed(), period);
                sleep(RETRY).await;
            }
        }
        self.metrics.problems.clear(PROBLEM, "");
    }

    fn report_wait(&self, nodes: &BTreeSet<String>, waited: Duration, period: Duration) {
        if waited < REPORT_AFTER {
            return;
        }
        let names = nodes.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let minutes = period.saturating_sub(waited).as_secs().div_ceil(60);
        let description = format!("{BOUND}; it waits for {names}, for at most {minutes} more minutes");
        let fix = format!(
            "sudo systemctl start grapevine # on {names}; only if they must stay off, restart this node with \
             cluster.stop_promise = false"
        );
        if self.metrics.problems.report(PROBLEM, "", Problem { description: description.clone(), fix }) {
            tracing::warn!("{description}");
        }
    }

    async fn call(&self, peer: &Peer, message: &Message, deadline: Instant) -> Result<Response> {
        let cluster = &self.owners.cluster;
        let call = PROMISE.call(cluster.peers(), peer.address, message, deadline);
        Ok(cluster.liveness().while_alive(peer.address, call).await.map_err(anyhow::Error::msg)??)
    }
}

impl Handler for Promises {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        PROMISE.serve(request, reply, move |message| async move {
            let stopped = self.owners.cluster.stopped();
            let id = |name: &str| {
                NodeId::new(name).map_err(|_| Refusal::new(RefusalCode::Invalid, "invalid node name"))
            };
            match message {
                Message::List => {}
                Message::Make { node, incarnation, period_seconds, held } => {
                    let node = id(&node)?;
                    self.transitions().on_promise(&node);

                    stopped.keep_only(&from_wire(held));
                    stopped.record(node, incarnation, Duration::from_secs(period_seconds));
                }
                Message::Withdraw { node, incarnation } => {
                    let node = id(&node)?;
                    if self.held().contains_key(&node) {
                        self.transitions().on_withdrawal(&node);
                    }

                    stopped.record(node, incarnation, Duration::ZERO);
                }
            }
            let accepts_pushes = *self.state.borrow() == State::Free;
            Ok(Response { accepts_pushes, held: to_wire(self.held()) })
        })
    }
}
