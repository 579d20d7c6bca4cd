//! Replicates metadata to every node: delete requests, rule groups, saved searches, dashboards, sites, alert state and
//! login sessions.
//!
//! The node that accepts a change sends it to all live nodes. Nodes also exchange their full state at
//! startup, when a node returns, and every minute. Each set is a state-based CRDT, so the order and the
//! number of exchanges do not matter.

mod alerts;
mod deletes;
pub(super) mod maps;
mod sessions;

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::future::join_all;
use grapevine_access::sessions::Sessions;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::rpc::capabilities::lacks_method;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::rpc::{CallError, Handler, Method, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::deletes::Deletes;
use tokio::time::Instant;

use super::message::MetadataDelta;
use super::replicas::ReplicaState;
use crate::metadata::rules::Rules;
use crate::metadata::rules::alerts::KnownAlerts;
use crate::metadata::searches::Searches;

/// The timeout for sending changes to a node.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for each request of a full sync.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// The size at which items are split into another message.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of items accepted from one node. No node stores this many.
const THEIRS_MAX: usize = 100_000;

/// A set of metadata that is replicated to all nodes.
pub(crate) trait ReplicatedSet: std::fmt::Debug + Send + Sync + 'static {
    /// An element of the set.
    type Item: Clone + Encode + Decode<()> + Send + Sync + 'static;

    /// The RPC method that syncs the set.
    const METHOD: Method;
    /// The name of the set in logs and errors.
    const DESCRIPTION: &'static str;
    /// Whether nodes change the set on their own, also while others stop. A change that is not delivered is then no warning.
    const IS_AUTOMATIC: bool = false;

    /// The approximate size of an encoded item.
    fn bytes(item: &Self::Item) -> usize;

    /// A hash of the set, which is equal on nodes that have the same state.
    fn digest(&self) -> u64;

    /// Whether the set has no items.
    fn is_empty(&self) -> bool {
        self.known().is_empty()
    }

    /// All items.
    fn known(&self) -> Vec<Self::Item>;

    /// The items that are missing or outdated in `theirs`.
    fn news(&self, theirs: &[Self::Item]) -> Vec<Self::Item>;

    /// Merges items from another node and stores them durably.
    ///
    /// # Errors
    /// A quota is reached, or the write fails.
    fn learn(&self, theirs: Vec<Self::Item>) -> impl Future<Output = Result<()>> + Send;
}

/// For a set that refers to replication itself. A strong reference would keep both, and the index, open after a stop.
impl<S: ReplicatedSet> ReplicatedSet for Weak<S> {
    type Item = S::Item;

    const METHOD: Method = S::METHOD;
    const DESCRIPTION: &'static str = S::DESCRIPTION;
    const IS_AUTOMATIC: bool = S::IS_AUTOMATIC;

    fn bytes(item: &S::Item) -> usize {
        S::bytes(item)
    }

    fn digest(&self) -> u64 {
        self.upgrade().map_or(0, |set| set.digest())
    }

    fn is_empty(&self) -> bool {
        self.upgrade().is_none_or(|set| set.is_empty())
    }

    fn known(&self) -> Vec<S::Item> {
        self.upgrade().map(|set| set.known()).unwrap_or_default()
    }

    fn news(&self, theirs: &[S::Item]) -> Vec<S::Item> {
        self.upgrade().map(|set| set.news(theirs)).unwrap_or_default()
    }

    async fn learn(&self, theirs: Vec<S::Item>) -> Result<()> {
        self.upgrade().context("the node is stopping")?.learn(theirs).await
    }
}

/// How a set takes part in the full sync with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncMode {
    /// Pack sync waits until the set is synced.
    Required,
    /// An empty set sends no request. It is filled when another node syncs with this one.
    UnlessEmpty,
    /// A failure is only logged.
    BestEffort,
}

/// Whether a call has failed because the node does not have the set. Only some nodes may have login sessions.
fn lacks_set(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(lacks_method)
}

/// A set in the registry, without its type.
#[async_trait::async_trait]
pub(crate) trait Registered: Send + Sync + std::fmt::Debug {
    async fn sync(&self, metadata: &MetadataSync, peer: &Peer) -> Result<()>;
}

#[async_trait::async_trait]
impl<C: ReplicatedSet> Registered for (Arc<C>, SyncMode) {
    async fn sync(&self, metadata: &MetadataSync, peer: &Peer) -> Result<()> {
        let (set, mode) = self;
        if *mode == SyncMode::UnlessEmpty && set.is_empty() {
            return Ok(());
        }
        match metadata.sync_set(&**set, peer).await {
            Err(error) if *mode == SyncMode::BestEffort => {
                tracing::warn!(error = format!("{error:#}"), "failed to sync {}; retrying", C::DESCRIPTION);
                Ok(())
            }
            synced => synced,
        }
    }
}

/// Keeps the metadata of all nodes in sync.
#[derive(Debug)]
pub(crate) struct MetadataSync {
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) deletes: Arc<Deletes>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) searches: Arc<Searches>,
    pub(crate) alerts: Arc<KnownAlerts>,
    /// Filled before the node starts to gossip.
    pub(crate) registry: Mutex<Vec<Arc<dyn Registered>>>,
    /// Set only if OpenID Connect is configured.
    pub(crate) sessions: OnceLock<Arc<Sessions>>,
}

impl MetadataSync {
    /// Starts replicating a set. It must be called before the node starts to gossip.
    pub(crate) fn share<C: ReplicatedSet>(&self, set: Arc<C>, mode: SyncMode) {
        lock(&self.registry).push(Arc::new((set.clone(), mode)));
        self.owners.cluster.methods().register(&[C::METHOD], Arc::new(SyncHandler(set)));
    }

    /// Sends local changes to all live nodes. Returns how many have stored them.
    pub(crate) async fn broadcast<C: ReplicatedSet>(&self, items: Vec<C::Item>) -> usize {
        let placement = self.owners.placement();
        let mut stored = placement.live_peers().count();
        for items in batches::<C>(items) {
            let told = MetadataDelta { items, digest: None };
            let telling = placement.live_peers().map(|peer| {
                let told = &told;
                async move {
                    let result = self.send_delta::<C>(peer, told, SEND_TIMEOUT).await;
                    // A node without this set is logged by the full sync instead.
                    if let Err(error) = &result
                        && !lacks_set(error) && !C::IS_AUTOMATIC
                    {
                        let error = format!("{error:#}");
                        tracing::warn!(peer = %peer.id, error, "failed to sync {} with a node; retrying", C::DESCRIPTION);
                    }
                    usize::from(result.is_ok())
                }
            });
            stored = stored.min(join_all(telling).await.into_iter().sum());
        }
        stored
    }

    /// Syncs all sets with a node, in both directions.
    ///
    /// # Errors
    /// The node is unreachable, or one of the files cannot be written.
    pub(crate) async fn sync_all_sets(&self, peer: &Peer) -> Result<()> {
        let sets = lock(&self.registry).clone();
        let mut result: Result<()> = Ok(());
        for set in sets {
            match set.sync(self, peer).await {
                // An unreachable node would cost one timeout for each set.
                Err(error) if error.downcast_ref().is_some_and(CallError::is_retryable) => return Err(error),
                synced => result = result.and(synced),
            }
        }
        result
    }

    pub(crate) async fn sync_set<C: ReplicatedSet>(&self, common: &C, peer: &Peer) -> Result<()> {
        let swapped = self.exchange_items(common, peer).await;
        swapped.with_context(|| format!("failed to sync {} with node `{}`", C::DESCRIPTION, peer.id))
    }

    async fn exchange_items<C: ReplicatedSet>(&self, common: &C, peer: &Peer) -> Result<()> {
        let question = MetadataDelta { items: Vec::new(), digest: Some(common.digest()) };
        let theirs = match self.send_delta::<C>(peer, &question, SYNC_TIMEOUT).await {
            Err(error) if lacks_set(&error) => {
                let error = format!("{error:#}");
                tracing::info!(peer = %peer.id, error, "a node does not keep {}", C::DESCRIPTION);
                return Ok(());
            }
            theirs => theirs?,
        };
        let Some(theirs) = theirs else { return Ok(()) };
        common.learn(theirs.clone()).await?;
        for items in batches::<C>(common.news(&theirs)) {
            self.send_delta::<C>(peer, &MetadataDelta { items, digest: None }, SYNC_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Sends a delta to a node. Returns the node's set, or `None` if the response is empty.
    async fn send_delta<C: ReplicatedSet>(
        &self,
        peer: &Peer,
        told: &MetadataDelta<C::Item>,
        within: Duration,
    ) -> Result<Option<Vec<C::Item>>> {
        let deadline = Instant::now() + within;
        let peers = self.owners.cluster.peers();
        let mut items = peers.stream(peer.address, C::METHOD, encode(told)?, deadline).await?;
        let mut theirs: Option<Vec<C::Item>> = None;
        while let Some(item) = items.next().await? {
            let more: Vec<C::Item> =
                decode(&item).with_context(|| format!("failed to decode the node's {}", C::DESCRIPTION))?;
            let theirs = theirs.get_or_insert_default();
            theirs.extend(more);
            ensure!(theirs.len() <= THEIRS_MAX, "the node sent more than {THEIRS_MAX} {}", C::DESCRIPTION);
        }
        Ok(theirs)
    }
}

/// Splits items into batches that each fit in a message.
fn batches<C: ReplicatedSet>(items: Vec<C::Item>) -> Vec<Vec<C::Item>> {
    let mut batches: Vec<Vec<C::Item>> = Vec::new();
    let mut bytes = usize::MAX;
    for item in items {
        let more = C::bytes(&item);
        if bytes.saturating_add(more) > BATCH_BYTES {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += more;
        batches.last_mut().expect("one was begun").push(item);
    }
    batches
}

/// Merges the caller's items, and responds with the local set if the digests differ.
struct SyncHandler<C>(Arc<C>);

impl<C: ReplicatedSet> Handler for SyncHandler<C> {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let MetadataDelta { items, digest } = decode::<MetadataDelta<C::Item>>(&request.body)?;
            let synced = self.0.learn(items).await;
            synced.map_err(|error| Refusal::new(RefusalCode::Failed, format!("{error:#}")))?;
            if digest.is_none_or(|digest| digest == self.0.digest()) {
                return Ok(());
            }
            // Send at least one batch, because an empty response means that the sets are equal.
            let mut known = batches::<C>(self.0.known());
            if known.is_empty() {
                known.push(Vec::new());
            }
            for batch in known {
                let item: Bytes = encode(&batch)?;
                reply.send(item).await?;
            }
            Ok(())
        })
    }
}
