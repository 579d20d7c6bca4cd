//! `POST /flush` in a cluster. When it returns, every push that any node acknowledged earlier is in a pack.
//!
//! Only the primary flushes, and it may not have been part of a push's write quorum. All nodes therefore
//! repair the other replicas first, and then flush.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use grapevine_base::telemetry::error_text::REPLICAS_NOT_REPAIRED;
use grapevine_cluster::rpc::methods::{FLUSH, SETTLE};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Method, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_storage::push_id::PushId;
use tokio::time::{Instant, sleep};

use super::anti_entropy::AntiEntropy;
use super::replicas::ReplicaState;

/// How long a node may take to flush and upload all its data.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node tries to repair the other replicas.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of that request. It is longer, so that the node can report which replica failed.
const REPAIR_RESPONSE_TIMEOUT: Duration = Duration::from_secs(REPAIR_TIMEOUT.as_secs() + 5);
/// How long to wait for a push that another node is just delivering.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long gossip may take to report a stopped node as down.
const STOP_NOTICED_MAX: Duration = Duration::from_secs(20);
/// Descriptions of the requests, for error messages.
const REPAIR_ACTION: &str = "repair the other replicas";
const FLUSH_ACTION: &str = "flush its heads";
const OWN_FLUSH_FAILED: &str = "failed to flush this node's heads";

/// The errors of the nodes that failed to do something.
type Failures = BTreeMap<NodeId, anyhow::Error>;

/// Flushes all nodes.
#[derive(Debug)]
pub(crate) struct Flusher {
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    /// Repairs the other replicas.
    pub(crate) anti_entropy: Arc<AntiEntropy>,
}

impl Flusher {
    /// See [`super::Replication::flush_everywhere`].
    pub(crate) async fn flush_everywhere(&self) -> Result<()> {
        first_error(self.flush_nodes().await?)
    }

    /// See [`super::Replication::flush_for_backup`].
    pub(crate) async fn flush_for_backup(&self, announced: BoxFuture<'_, bool>) -> Result<()> {
        let failed = self.flush_nodes().await?;
        if failed.is_empty() {
            return Ok(());
        }

        let cluster = &self.owners.cluster;
        let placement = self.owners.placement();
        let full = self.owners.placements.members().relieved_of_flushing();
        let is_repaired = placement.is_active(cluster.me()) && !full.contains(cluster.me());
        // The backup of a shared store also covers the streams of which this node is no replica.
        let are_streams_covered = cluster.has_own_store()
            || placement.kept().is_all()
            || failed.keys().all(|node| full.contains(node));
        if !is_repaired || !are_streams_covered || !announced.await {
            return first_error(failed);
        }
        if injected::is("ignores-failed-flushes") {
            return Ok(());
        }

        // After the repair, every line of this node's streams is in a pack that it knows, or in its heads.
        let tenants = BTreeSet::from_iter(self.ingester.heads().all().into_iter().map(|(key, _)| key.tenant));
        for tenant in tenants {
            self.ingester.flush_heads(&tenant, &|_| true).await.context(OWN_FLUSH_FAILED)?;
        }
        Ok(())
    }

    /// Repairs the replicas and flushes all nodes. Returns the errors of the other nodes' flushes.
    async fn flush_nodes(&self) -> Result<Failures> {
        await_stopped_nodes(&self.owners).await;

        let (own, others) = tokio::join!(
            self.anti_entropy.repair_all(REPAIR_TIMEOUT),
            self.call_all(SETTLE, REPAIR_RESPONSE_TIMEOUT, REPAIR_ACTION)
        );
        own.and(first_error(others))
            .with_context(|| format!("{REPLICAS_NOT_REPAIRED}, so nothing was flushed"))?;
        let full = self.owners.placements.members().relieved_of_flushing();
        let (own, others) =
            tokio::join!(self.ingester.flush_all(), self.call_all(FLUSH, FLUSH_TIMEOUT, FLUSH_ACTION));
        own.context(OWN_FLUSH_FAILED)?;
        ensure!(
            full.is_subset(&self.owners.placements.members().relieved_of_flushing()),
            "a node with a full disk took its streams back during the flush; retry"
        );
        Ok(others)
    }

    /// Sends a request without a response body to all live nodes. `what` describes it in the error of a node
    /// that fails.
    async fn call_all(&self, method: Method, within: Duration, what: &str) -> Failures {
        let placement = self.owners.placement();
        let asked = placement.live_peers().map(|peer| async {
            let deadline = Instant::now() + within;
            let done = self.owners.cluster.peers().call(peer.address, method, Bytes::new(), deadline).await;
            let error = anyhow::Error::from(done.err()?);
            Some((peer.id.clone(), error.context(format!("node `{}` failed to {what}", peer.id))))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

fn first_error(failures: Failures) -> Result<()> {
    failures.into_values().next().map_or(Ok(()), Err)
}

impl AntiEntropy {
    /// Sends all live replicas with disk space the local pushes that they are missing, within a time limit.
    ///
    /// # Errors
    /// Some replicas did not accept them in time.
    pub(crate) async fn repair_all(&self, within: Duration) -> Result<()> {
        self.repair_except(within, || self.owners.placements.members().relieved_of_flushing()).await
    }

    /// Like [`Self::repair_all`], but with another choice of live nodes to skip.
    pub(crate) async fn repair_except(
        &self,
        within: Duration,
        skipped: impl Fn() -> BTreeSet<NodeId>,
    ) -> Result<()> {
        let give_up = Instant::now() + within;
        let mut wanted: Option<BTreeSet<PushId>> = None;
        loop {
            let placement = self.owners.placement();
            let mut unconfirmed = self.unconfirmed(&placement).await;
            let skipped = skipped();
            unconfirmed.retain(|member, _| placement.is_live(member) && !skipped.contains(member));
            // Later pushes were not acknowledged before the flush began.
            let wanted =
                wanted.get_or_insert_with(|| unconfirmed.values().flat_map(|d| d.pushes()).collect());
            unconfirmed.values_mut().for_each(|unconfirmed| unconfirmed.keep(wanted));
            unconfirmed.retain(|_, unconfirmed| !unconfirmed.is_empty());
            if unconfirmed.is_empty() {
                return Ok(());
            }
            if Instant::now() >= give_up {
                let members: Vec<String> = unconfirmed.keys().map(ToString::to_string).collect();
                bail!("timed out sending missing pushes to `{}`", members.join("`, `"));
            }
            for peer in placement.live_peers() {
                if let Some(unconfirmed) = unconfirmed.remove(&peer.id)
                    && let Err(error) = self.repair_peer(placement.ring().hash(), peer, unconfirmed).await
                {
                    tracing::debug!(peer = %peer.id, %error, "failed to send missing pushes to a replica");
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Flushes all heads at another node's request.
pub(crate) struct FlushHandler(pub(crate) Arc<Ingester>);

impl Handler for FlushHandler {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move { done(self.0.flush_all().await, reply).await })
    }
}

/// Repairs the other replicas at another node's request.
pub(crate) struct RepairHandler(pub(crate) Arc<AntiEntropy>);

impl Handler for RepairHandler {
    fn serve<'a>(&'a self, _: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            await_stopped_nodes(&self.0.owners).await;
            done(self.0.repair_all(REPAIR_TIMEOUT).await, reply).await
        })
    }
}

/// Waits until the nodes that have stopped cleanly count as down. Only then do other nodes flush their streams.
async fn await_stopped_nodes(owners: &ReplicaState) {
    let give_up = Instant::now() + STOP_NOTICED_MAX;
    let is_any_live = || {
        let placement = owners.placement();
        let stopped = owners.cluster.stopped().held(placement.view());
        placement.live_peers().any(|peer| stopped.contains_key(&peer.id))
    };

    while is_any_live() && Instant::now() < give_up {
        sleep(RETRY_DELAY).await;
    }
}

async fn done(done: Result<()>, reply: &mut Reply) -> Result<(), Refusal> {
    done.map_err(|error| Refusal::new(RefusalCode::Failed, format!("{error:#}")))?;
    Ok(reply.send(Bytes::new()).await?)
}
