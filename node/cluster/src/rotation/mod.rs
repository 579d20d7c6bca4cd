//! Rotates the cluster key, and revokes a node by leaving it out.
//!
//! The node that receives the command coordinates. It sends each `Step` to all nodes, and begins the next one only when
//! all have completed it. It stores nothing of its own: every attempt has a new key and replaces the earlier attempts. A
//! key that was found on another node is never used, because the revoked node may know it.

mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::{State, View};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::CallError;
use grapevine_macros::compile_once;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

pub use self::step::StepHandler;
use self::step::{NodeReport, Step};
use super::Cluster;

/// How long a node has to respond before anything is changed. It is longer than a connection's longest backoff.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a node has to complete a later step, including retries.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long calls on connections with the old key may take to finish. Longer ones fail, and their callers retry.
const DRAIN_TIME: Duration = Duration::from_secs(3);
/// The maximum number of nodes that are called at once.
const CALLS_MAX: usize = 64;

/// The nodes that get no new key.
#[derive(Clone, Debug, Default)]
pub struct Exclusions {
    /// A node that is also removed from the ring.
    pub revoke: Option<NodeId>,
    /// Nodes that remain members, and need a new token to return.
    pub without: BTreeSet<NodeId>,
}

/// A completed rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The generation of the new key.
    pub generation: u32,
    /// The nodes that have the new key, with their addresses.
    pub nodes: BTreeMap<String, SocketAddr>,
}

/// Why a rotation did not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotationError {
    /// The rotation cannot begin.
    #[error("{0}; nothing was changed")]
    Rejected(String),
    /// Some members did not respond before the rotation began.
    #[error(
        "failed to reach {}; nothing was changed. Start those nodes, or continue with `--without {}`, after \
         which they need a new token",
        describe(.0),
        .0.keys().map(String::as_str).collect::<Vec<&str>>().join(",")
    )]
    Unreachable(BTreeMap<String, String>),
    /// The rotation has begun. The nodes still trust each other, and may still trust the old key.
    #[error(
        "the key rotation did not complete on {}. The old key may still be valid; run the same command again",
        describe(.0)
    )]
    Interrupted(BTreeMap<String, String>),
}

fn describe(failures: &BTreeMap<String, String>) -> String {
    let failures: Vec<String> = failures.iter().map(|(node, why)| format!("node `{node}` ({why})")).collect();
    failures.join(", ")
}

impl Exclusions {
    fn names(&self) -> impl Iterator<Item = &NodeId> {
        self.revoke.iter().chain(&self.without)
    }

    fn contains(&self, name: &str) -> bool {
        self.names().any(|excluded| excluded.as_str() == name)
    }
}

impl Cluster {
    /// Replaces the cluster key on all members but the excluded ones. On success, none of them accepts an earlier key.
    ///
    /// # Errors
    /// See [`RotationError`]. The call can be repeated on any node.
    #[compile_once]
    pub async fn rotate_key(&self, excluded: &Exclusions) -> Result<Rotation, RotationError> {
        if self.is_stranger() {
            return Err(RotationError::Rejected("this node has not joined its cluster yet".to_owned()));
        }
        let view = self.view();
        let mut nodes = recipients(&view, self.me(), excluded)?;
        nodes.insert(self.me().to_string(), self.address());
        if injected::is("rotates-without-dead-nodes") {
            nodes.retain(|name, _| view.peers().values().any(|peer| peer.live && peer.id.as_str() == name));
        }
        let coordinator = Coordinator { cluster: self, nodes, excluded };
        let reports = coordinator.inspect(&view).await?;
        let generation = coordinator.run(&reports).await.inspect_err(|error| {
            tracing::warn!(%error, "failed to rotate the cluster key");
        })?;
        Ok(Rotation { generation, nodes: coordinator.nodes })
    }

    /// Why this node is locked out, once another node has proved that the key was rotated without it.
    pub fn key_rejection(&self) -> Option<String> {
        let remedy = match self.discovery {
            Some(_) => "restarts with the output of `grapevine cluster token` from another node as its key",
            None => "joins again with a new token",
        };
        self.peers.key_retired_by().map(|peer| {
            format!(
                "the node at {peer} rejects this node's cluster key, because the key was rotated without this \
                 node; it accepts no pushes until it {remedy}"
            )
        })
    }

    /// Whether a key rotation has begun on this node and has not completed.
    pub(crate) fn is_rotating_key(&self) -> bool {
        lock(&self.home).keys().is_rotating()
    }

    /// The nodes that have not left, whether they are alive, dead, not seen since the start, or forgotten.
    fn members(&self) -> BTreeSet<NodeId> {
        let view = self.view();
        let staying = view.peers().values().filter(|peer| peer.profile.state != State::Left);
        let absent = self.unheard().into_iter().chain(self.forgotten());
        staying.map(|peer| peer.id.clone()).chain(absent.filter(|name| view.peer(name).is_none())).collect()
    }
}

/// The nodes of a view that get the new key. It fails if one of them may be an impostor.
fn recipients(
    view: &View,
    me: &NodeId,
    excluded: &Exclusions,
) -> Result<BTreeMap<String, SocketAddr>, RotationError> {
    let reject = |text: String| Err(RotationError::Rejected(text));
    if excluded.contains(me.as_str()) {
        return reject(format!("node `{me}` cannot lock itself out; send the command to another node"));
    }
    if let Some(clone) = view.clones().iter().find(|clone| !excluded.contains(clone.id.as_str())) {
        return reject(format!(
            "two instances of node `{}` seem to run, one of them at {}; check `grapevine ring`",
            clone.id, clone.address
        ));
    }
    let staying = || view.peers().values().filter(|peer| peer.profile.state != State::Left);
    let included = || staying().filter(|peer| !excluded.contains(peer.id.as_str()));
    if let Some(revoked) = staying().find(|peer| Some(&peer.id) == excluded.revoke.as_ref())
        && let Some(other) =
            included().find(|peer| peer.live && super::discovery::has_address_of(peer, revoked))
    {
        let (revoked, other, address) = (&revoked.id, &other.id, other.address);
        return reject(format!(
            "node `{other}` runs at {address}, the address of `{revoked}`. If you trust it, run `grapevine \
             cluster rotate-key --without {revoked}`; otherwise add `--without {other}`"
        ));
    }
    Ok(included().map(|peer| (peer.id.to_string(), peer.address)).collect())
}

/// One attempt to rotate the key.
struct Coordinator<'a> {
    cluster: &'a Cluster,
    /// The nodes that take part, including this one.
    nodes: BTreeMap<String, SocketAddr>,
    excluded: &'a Exclusions,
}

/// The responses of all nodes to a step.
#[derive(Default)]
struct Responses {
    reports: Vec<NodeReport>,
    failures: BTreeMap<String, String>,
}

impl Coordinator<'_> {
    /// Checks that all members respond.
    async fn inspect(&self, view: &View) -> Result<Vec<NodeReport>, RotationError> {
        let Responses { reports, mut failures } = self.send(&Step::Inspect, INSPECT_TIMEOUT).await;
        let is_known = |name: &NodeId| {
            let mut members = reports.iter().flat_map(|report| &report.members);
            view.peer(name).is_some() || members.any(|member| member == name.as_str())
        };
        if let Some(name) = self.excluded.names().find(|name| !is_known(name)) {
            return Err(RotationError::Rejected(format!(
                "no member is named `{name}`; `grapevine ring` lists the members, and `grapevine cluster \
                 rotate-key` locks out all former ones"
            )));
        }
        failures.extend(self.overlooked(&reports));
        if failures.is_empty() { Ok(reports) } else { Err(RotationError::Unreachable(failures)) }
    }

    /// Runs the steps that change the nodes, and returns the generation of the new key.
    async fn run(&self, reports: &[NodeReport]) -> Result<u32, RotationError> {
        let newest = reports.iter().map(|report| report.generation).max().unwrap_or_default();
        let exhausted = || RotationError::Rejected("the key has reached its last generation".to_owned());
        let generation = newest.checked_add(1).ok_or_else(exhausted)?;
        let active = lock(&self.cluster.home).key().clone();
        let next =
            active.successor(generation).map_err(|error| RotationError::Rejected(error.to_string()))?;
        let (key, endorsement) = (next.expose(), active.endorse(&next));
        let in_use: BTreeSet<String> = reports.iter().map(|report| report.active.clone()).collect();
        let stage = Step::Stage { key: key.clone(), endorsement, in_use: in_use.into_iter().collect() };
        // Stage the key here before anyone sees it. A concurrent revocation then fails, or has already disconnected the
        // revoked node from this one.
        self.cluster.apply(stage.clone()).await.map_err(|refusal| {
            RotationError::Interrupted([(self.cluster.me().to_string(), refusal.text)].into())
        })?;
        // A node that has joined meanwhile would be locked out without being named.
        let joined = self.overlooked(&self.complete(stage).await?);
        if !joined.is_empty() {
            return Err(RotationError::Interrupted(joined));
        }
        self.complete(Step::Activate { key: key.clone() }).await?;
        self.complete(Step::Reconnect { addresses: self.nodes.values().copied().collect() }).await?;
        sleep(DRAIN_TIME).await;
        self.complete(Step::Retire { key }).await?;
        // Only now is the revoked node unable to announce itself again.
        if let Some(node) = &self.excluded.revoke {
            self.complete(Step::Evict { node: node.to_string() }).await?;
        }
        Ok(generation)
    }

    /// The members that some node knows, but that neither take part nor are excluded.
    fn overlooked(&self, reports: &[NodeReport]) -> BTreeMap<String, String> {
        let members = reports.iter().flat_map(|report| &report.members);
        let members = members.filter(|_| !injected::is("rotates-without-dead-nodes"));
        let missing = members.filter(|name| !self.nodes.contains_key(*name) && !self.excluded.contains(name));
        missing
            .map(|name| (name.clone(), format!("it is not in the ring of `{}`", self.cluster.me())))
            .collect()
    }

    async fn complete(&self, step: Step) -> Result<Vec<NodeReport>, RotationError> {
        let Responses { reports, failures } = self.send(&step, STEP_TIMEOUT).await;
        if failures.is_empty() { Ok(reports) } else { Err(RotationError::Interrupted(failures)) }
    }

    async fn send(&self, step: &Step, timeout: Duration) -> Responses {
        let calls: Vec<_> =
            self.nodes.keys().map(|name| self.call_with_retries(name, step, timeout)).collect();
        let results: Vec<Result<NodeReport, CallError>> =
            stream::iter(calls).buffered(CALLS_MAX).collect().await;
        let mut responses = Responses::default();
        for (name, result) in self.nodes.keys().zip(results) {
            let failure = match result {
                Ok(report) if report.name == *name => {
                    responses.reports.push(report);
                    continue;
                }
                Ok(report) => format!("node `{}` responds at its address", report.name),
                Err(error) => error.to_string(),
            };
            responses.failures.insert(name.clone(), failure);
        }
        responses
    }

    async fn call_with_retries(
        &self,
        name: &str,
        step: &Step,
        timeout: Duration,
    ) -> Result<NodeReport, CallError> {
        let (peer, deadline) = (self.nodes[name], Instant::now() + timeout);
        loop {
            let result = timeout_at(deadline, self.call(peer, step, deadline)).await;
            match result.unwrap_or(Err(CallError::DeadlinePassed { peer })) {
                Err(error) if error.is_retryable() && Instant::now() + RETRY_DELAY < deadline => {}
                result => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn call(&self, peer: SocketAddr, step: &Step, deadline: Instant) -> Result<NodeReport, CallError> {
        if peer == self.cluster.address() {
            return self
                .cluster
                .apply(step.clone())
                .await
                .map_err(|refusal| CallError::Refused { peer, refusal });
        }
        // A relay could read the new key, and may be the node that is being revoked.
        step::ROTATE_KEY.call(&self.cluster.peers.direct(), peer, step, deadline).await
    }
}

#[cfg(test)]
mod tests;
