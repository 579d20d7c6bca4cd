//! The replica side of a write: applies each fragment of a replicated push exactly once.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::disk::{DiskGate, Gate};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_gossip::ring::RingHash;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_ingest::ingester::log::AppendError;
use grapevine_ingest::push::batch::{PushBatch, PushStream};
use grapevine_ingest::push::body::pool::Pool;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_ingest::push::wal;
use grapevine_ingest::tenant::check_stored_name;
use grapevine_storage::push_id::{PushId, PushSet};
use grapevine_storage::stream::StreamId;

use super::keyed_lock::KeyedLock;
use crate::replication::anti_entropy::confirmed::run_of;
use crate::replication::anti_entropy::fragment_status;
use crate::replication::anti_entropy::recent_pushes::{RecentPushes, SeenPushes};
use crate::replication::clean_stop::promise::Promises;
use crate::replication::message::{ReplicaStatus, Replicate};
use crate::replication::replicas::ReplicaState;

/// How often the IDs of flushed pushes are forgotten.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The metadata of an incoming push.
pub(crate) struct IncomingPush {
    pub(crate) tenant: Arc<str>,
    pub(crate) push: PushId,
    /// The ring under which these are all of this node's streams.
    pub(crate) whole_by: Option<u64>,
    /// Whether it comes from the coordinator rather than from a repair.
    pub(crate) is_news: bool,
}

/// Handles replica writes.
pub(crate) struct ReplicateHandler(pub(crate) Arc<ReplicaWriter>, pub(crate) Arc<Promises>);

impl Handler for ReplicateHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let admitted = self.1.admit().await.map_err(|why| Refusal::new(RefusalCode::Unavailable, why))?;
            self.0.take(&request.body).await?;
            drop(admitted);
            Ok(reply.send(Bytes::new()).await?)
        })
    }
}

/// Writes replicated pushes.
#[derive(Debug)]
pub(crate) struct ReplicaWriter {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    /// Whether the disk has room for pushes.
    pub(crate) disk: Arc<DiskGate>,
    pub(crate) cache: Arc<StreamCache>,
    /// The pushes of which this node has written everything that it received.
    pub(crate) taken: Mutex<SeenPushes>,
    /// Those that came from their coordinator or were in the WAL at startup, as opposed to later repairs.
    pub(crate) delivered: Mutex<RecentPushes>,
    /// The pushes that are being written.
    pub(crate) taking: KeyedLock,
    /// The memory for the text of other nodes' pushes, until they are written.
    pub(crate) decoded: Pool,
}

impl ReplicaWriter {
    /// The streams of a push that are not stored here yet. The lookup is skipped for a push that was never
    /// seen.
    fn missing_streams(&self, tenant: &Arc<str>, push: PushId, batch: &PushBatch) -> BTreeSet<StreamId> {
        let is_new = !lock(&self.taken).may_contain(push);
        let is_missing = |id, day| {
            let key = HeadKey { tenant: tenant.clone(), day, id };
            fragment_status(&self.ingester, &key, push) == ReplicaStatus::Missing
        };
        let lacks = |stream: &PushStream| batch.day_runs(stream).any(|run| is_missing(stream.id(), run.day));
        let missing_streams = batch.streams().iter().filter(|stream| is_new || lacks(stream));
        missing_streams.map(PushStream::id).collect()
    }

    /// Decodes and writes a replicated push.
    pub(crate) async fn take(&self, body: &Bytes) -> Result<(), Refusal> {
        let (Replicate { push, tenant, whole_by }, payload) = Replicate::decode(body)?;
        if let Some((why, _)) = self.disk.closed() {
            return Err(Refusal::new(RefusalCode::Busy, why));
        }
        check_stored_name(&tenant).map_err(|error| Refusal::new(RefusalCode::Invalid, error.message))?;
        let _room = self.decoded.enter(wal::text_bytes(&payload)).await;
        let cache = self.cache.clone();
        let tenant: Arc<str> = tenant.into();
        let owner = tenant.clone();
        let read = move || PushBatch::from_wal(&owner, payload, &cache);
        let batch = self.env.exec.run(Lane::Decode, read).await;
        let invalid = |error: &dyn ToString| Refusal::new(RefusalCode::Invalid, error.to_string());
        let batch = batch.map_err(|error| invalid(&error))?;
        let is_news = whole_by.is_some();
        let whole_by = whole_by.filter(|ring| *ring != Replicate::NO_RING);
        self.hold(IncomingPush { tenant, push, whole_by, is_news }, batch).await.map_err(|error| {
            let code = if is_full(&error) { RefusalCode::Busy } else { RefusalCode::Unavailable };
            Refusal::new(code, error.to_string())
        })
    }

    /// Makes the new fragments of a push durable and visible. Deliveries, repairs and read repair can
    /// overlap, and must not store a fragment twice.
    pub(crate) async fn hold(&self, brought: IncomingPush, batch: PushBatch) -> Result<(), AppendError> {
        let IncomingPush { tenant, push, whole_by, is_news } = brought;
        if batch.is_empty() {
            self.on_written(push, whole_by, is_news);
            return Ok(());
        }
        let _turn = self.taking.begin(push).await;
        let missing_streams = self.missing_streams(&tenant, push, &batch);
        let extends_push = !missing_streams.is_empty() && lock(&self.taken).may_contain(push);
        let ingester = &self.ingester;
        let held = if batch.streams().iter().all(|stream| missing_streams.contains(&stream.id())) {
            match is_news {
                true => ingester.push(tenant, Some(push), batch).await,
                false => ingester.repair(tenant, push, batch).await,
            }
        } else {
            let (owner, cache) = (tenant.clone(), self.cache.clone());
            let cut = move || {
                let rest = (!missing_streams.is_empty()).then(|| {
                    let payload = batch.encode_streams(|id| missing_streams.contains(&id));
                    PushBatch::from_wal(&owner, payload.to_vec().into(), &cache)
                });
                (rest.transpose(), batch)
            };
            let (rest, batch) = self.env.exec.run(Lane::Decode, cut).await;
            let held = match rest.map_err(|error| AppendError::Log(error.to_string()))? {
                Some(rest) => ingester.repair(tenant.clone(), push, rest).await,
                None => Ok(()),
            };
            if is_news && held.is_ok() {
                // The fragments that were already here came from a repair, so live tails have not received
                // them.
                ingester.followers().publish(&tenant, batch);
            }
            held
        };
        if extends_push {
            // Replicas that have fetched the earlier fragments from here must fetch the push again.
            ingester.covered().advance_turn();
        }
        held.inspect(|()| self.on_written(push, whole_by, is_news))
    }

    /// Records a written push. `whole_by` is the ring under which it had all of this node's streams.
    fn on_written(&self, push: PushId, whole_by: Option<u64>, is_news: bool) {
        if let Some(ring) = whole_by {
            let me = self.owners.cluster.me();
            self.owners.placement();
            lock(&self.owners.caught_up).add(RingHash(ring), me, [run_of(push)]);
        }
        lock(&self.taken).insert(push);
        if is_news {
            lock(&self.delivered).add([run_of(push)]);
        }
    }

    /// Periodically forgets what replication knows about flushed pushes.
    pub(crate) async fn expire_push_ids(&self) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let heads = self.ingester.heads().all();
            let list = move || heads.iter().flat_map(|(_, head)| head.pushes()).collect::<PushSet>();
            let unflushed = self.env.exec.run(Lane::Scan, list).await;
            lock(&self.owners.confirmed).expire(&unflushed);
            lock(&self.owners.caught_up).expire(&unflushed);
            lock(&self.delivered).expire(&unflushed);
        }
    }
}

/// Whether the disk is full.
pub(crate) fn is_full(error: &AppendError) -> bool {
    matches!(error, AppendError::DiskFull(_))
}
