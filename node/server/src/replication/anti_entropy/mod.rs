//! Anti-entropy: replicas compare push IDs and send each other the missing pushes.
//!
//! Normally no comparison is needed. The node that coordinated a push collects the replicas' acknowledgements
//! and passes them on to the other replicas. A push that is still unconfirmed after two rounds (a replica
//! was down, a message was lost, a node restarted) is checked by ID, and resent from the WAL if it is
//! missing. A node that holds a stream without being its replica does the same with all replicas, and
//! releases the pushes that all of them have.

pub mod confirmed;
pub(super) mod outbox;
pub(super) mod recent_pushes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::StreamExt;
use grapevine_base::runtime::budget::Budget;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::{COMPARE, REPLICATE};
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_gossip::rpc::{Handler, Refusal, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_ingest::ingester::log::Kept;
use grapevine_ingest::ingester::packs::records::marks;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_storage::index::{Day, Index};
use grapevine_storage::push_id::{PushId, PushSet};
use grapevine_storage::stream::StreamId;
use grapevine_storage::wal;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::confirmed::run_of;
use super::message::{CompareRequest, CompareResponse, Fragments, ReplicaStatus, Replicate};
use super::pack_sync::PackSync;
use super::placement::Placement;
use super::replicas::ReplicaState;

/// How often confirmations are sent.
const BROADCAST_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of anti-entropy rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout of one request.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of fragments in one request.
pub(crate) const FRAGMENTS_MAX: usize = 20_000;
/// The maximum number of fragments checked with one node in a round. It limits memory after a long outage of
/// that node.
pub(crate) const FRAGMENTS_PER_ROUND_MAX: usize = 200_000;
/// The maximum number of repair pushes in flight to one node.
const SENDS_MAX: usize = 16;
/// Maximum bytes of pushes sent to one node in one round, if the memory budget allows it. The rest is sent in later rounds.
const REPAIR_BYTES_MAX: usize = 64 << 20;

/// How many pushes a node may still be missing after a round before queries avoid it.
const LAG_MAX: usize = 8;

/// A push fragment that a node may be missing.
pub(crate) type Fragment = (PushId, HeadKey);

/// The pushes that were unconfirmed in the previous round, by node. Only these are checked, because
/// confirmations of newer ones are still in flight.
type UnconfirmedByNode = BTreeMap<NodeId, BTreeSet<PushId>>;

fn unconfirmed_by_node(unconfirmed: &BTreeMap<NodeId, UnconfirmedFragments>) -> UnconfirmedByNode {
    unconfirmed.iter().map(|(member, unconfirmed)| (member.clone(), unconfirmed.pushes().collect())).collect()
}

/// Where the data that this node releases is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredAt {
    /// In packs that another node has indexed.
    InPacks,
    /// In the heads of all its replicas. If this node becomes a replica before the flush, it must accept the
    /// data again.
    InHeads,
}

/// The unconfirmed fragments of one node.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedFragments {
    /// The unconfirmed heads of each push.
    atoms: BTreeMap<PushId, BTreeSet<HeadKey>>,
}

impl UnconfirmedFragments {
    /// The pushes.
    pub(crate) fn pushes(&self) -> impl Iterator<Item = PushId> {
        self.atoms.keys().copied()
    }

    /// Keeps only these pushes.
    pub(crate) fn keep(&mut self, wanted: &BTreeSet<PushId>) {
        self.atoms.retain(|push, _| wanted.contains(push));
    }

    /// Whether there are no pushes.
    pub(crate) fn is_empty(&self) -> bool {
        self.atoms.is_empty()
    }
}

/// Compares replicas and repairs them.
#[derive(Debug)]
pub(crate) struct AntiEntropy {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) index: Arc<Index>,
    pub(crate) cache: Arc<StreamCache>,
    /// Syncs packs that turn out to be unknown.
    pub(crate) pack_sync: Arc<PackSync>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) worker: Arc<Worker>,
}

impl AntiEntropy {
    /// Tells the replicas of the pushes that this node coordinated which other nodes hold them.
    pub(crate) async fn broadcast_confirmations(&self) {
        let mut ticks = interval(BROADCAST_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let (ring, due) =
                lock(&self.owners.outbox).tick(self.owners.cluster.replication_factor().saturating_sub(1));
            let (view, mut calls) = (self.owners.cluster.view(), Vec::new());
            for (recipient, held) in due {
                let held = held
                    .iter()
                    .map(|(member, pushes)| (member.to_string(), pushes.runs().collect()))
                    .collect();
                // A later comparison makes up for a lost confirmation.
                let body = encode(&CompareRequest { held, ring, atoms: Vec::new() }).ok();
                calls.extend(
                    view.peer(&recipient)
                        .filter(|peer| peer.live)
                        .zip(body)
                        .map(|(peer, body)| self.send_confirmations(peer, body)),
                );
            }
            futures_util::future::join_all(calls).await;
        }
    }

    async fn send_confirmations(&self, peer: &Peer, body: Bytes) {
        let told = self
            .owners
            .cluster
            .peers()
            .call(peer.address, COMPARE, body, Instant::now() + BROADCAST_INTERVAL * 5)
            .await;
        if let Err(error) = told {
            tracing::debug!(peer = %peer.id, %error, "failed to send replication confirmations to a node");
        }
    }

    /// Runs anti-entropy rounds with every node.
    pub(crate) async fn compare_all(&self) {
        let before = Mutex::default();
        self.worker.keep(Rhythm::every(ROUND_INTERVAL), || self.compare_once(&before)).await;
    }

    async fn compare_once(&self, before: &Mutex<UnconfirmedByNode>) -> anyhow::Result<()> {
        let placement = self.owners.placement();
        let mut unconfirmed = self.unconfirmed(&placement).await;
        let before = std::mem::replace(&mut *lock(before), unconfirmed_by_node(&unconfirmed));
        for (member, unconfirmed) in &mut unconfirmed {
            unconfirmed.keep(before.get(member).unwrap_or(&BTreeSet::new()));
        }
        let asked = unconfirmed_by_node(&unconfirmed);
        let deficit: usize = unconfirmed.values().map(|unconfirmed| unconfirmed.atoms.len()).sum();
        self.metrics.replica_deficit.set(deficit as i64);
        let (mut outcome, mut done) = (Ok(()), 0);
        for peer in placement.live_peers() {
            if let Some(unconfirmed) = unconfirmed.remove(&peer.id) {
                self.worker.progress(done as u64, deficit as u64);
                done += unconfirmed.atoms.len();
                let settled = self.repair_peer(placement.ring().hash(), peer, unconfirmed).await;
                outcome = outcome
                    .and(settled.with_context(|| format!("anti-entropy with node `{}` failed", peer.id)));
            }
        }
        self.worker.progress(done as u64, deficit as u64);
        self.note_lag(&placement, &asked);
        self.release_foreign_streams(&placement).await;
        outcome
    }

    /// Marks replicas as lagging if this round could not repair them (they are down, or their disk is full),
    /// so that queries avoid them.
    fn note_lag(&self, placement: &Placement, asked: &UnconfirmedByNode) {
        let confirmed = lock(&self.owners.confirmed);
        for peer in placement.view().peers().values() {
            let pushes = asked.get(&peer.id).into_iter().flatten();
            let lags = pushes.filter(|push| !confirmed.has(&peer.id, **push)).nth(LAG_MAX).is_some();
            self.owners.cluster.liveness().note_lag(peer.address, lags);
        }
    }

    /// For each replica, the local fragments that it may be missing.
    pub(crate) async fn unconfirmed(
        &self,
        placement: &Arc<Placement>,
    ) -> BTreeMap<NodeId, UnconfirmedFragments> {
        let heads = self.ingester.heads().all();
        let mut unconfirmed: BTreeMap<NodeId, UnconfirmedFragments> = BTreeMap::new();
        let confirmed = lock(&self.owners.confirmed);
        for (key, head) in heads {
            let owners: Vec<&NodeId> =
                placement.owners(key.id).filter(|id| **id != *placement.me()).collect();
            if owners.is_empty() {
                continue;
            }
            for push in head.pushes() {
                for owner in owners.iter().filter(|owner| !confirmed.has(owner, push)) {
                    let unconfirmed = unconfirmed.entry((*owner).clone()).or_default();
                    if unconfirmed.atoms.len() < FRAGMENTS_PER_ROUND_MAX
                        || unconfirmed.atoms.contains_key(&push)
                    {
                        unconfirmed.atoms.entry(push).or_default().insert(key.clone());
                    }
                }
            }
        }
        unconfirmed
    }

    /// Asks a node which of these pushes it is missing, and sends them.
    pub(crate) async fn repair_peer(
        &self,
        ring: RingHash,
        peer: &Peer,
        unconfirmed: UnconfirmedFragments,
    ) -> anyhow::Result<()> {
        let atoms: Vec<Fragment> = unconfirmed
            .atoms
            .into_iter()
            .flat_map(|(push, keys)| keys.into_iter().map(move |key| (push, key)))
            .collect();
        let mut missing: BTreeMap<PushId, BTreeSet<HeadKey>> = BTreeMap::new();
        let mut packed: BTreeMap<HeadKey, PushSet> = BTreeMap::new();
        for page in atoms.chunks(FRAGMENTS_MAX) {
            let fates = self.ask(peer, page).await.map_err(anyhow::Error::msg)?;
            for ((push, key), fragment_status) in page.iter().zip(fates) {
                match fragment_status {
                    ReplicaStatus::Held => {}
                    ReplicaStatus::Missing if injected::is("forgets-repairs") => {}
                    ReplicaStatus::Packed => packed.entry(key.clone()).or_default().insert(*push),
                    ReplicaStatus::Missing => drop(missing.entry(*push).or_default().insert(key.clone())),
                }
            }
        }
        let settled = atoms.iter().map(|(push, _)| *push).filter(|push| !missing.contains_key(push));
        lock(&self.owners.confirmed).add(ring, &peer.id, settled.map(run_of));
        self.on_packed_elsewhere(peer, packed).await;
        match missing.is_empty() {
            true => Ok(()),
            false => self.send_missing(ring, peer, missing).await,
        }
    }

    /// Handles a node's report that these pushes are in packs. A fallback replica can release them. A replica
    /// must first index the packs, whose announcement it has apparently missed.
    async fn on_packed_elsewhere(&self, peer: &Peer, packed: BTreeMap<HeadKey, PushSet>) {
        let placement = self.owners.placement();
        let (own, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            packed.into_iter().partition(|(key, _)| placement.keeps(placement.me(), key.id));
        self.release(others, StoredAt::InPacks).await;

        let days: BTreeSet<Day> = own.keys().map(|key| key.day).collect();
        for day in days {
            if let Err(error) = self.pack_sync.sync_packs(peer, day).await {
                let error = format!("{error:#}");
                tracing::info!(peer = %peer.id, %day, error, "failed to sync packs from a node; retrying");
            }
        }
    }

    /// Requests the status of each of these fragments from a node.
    pub(crate) async fn ask(&self, peer: &Peer, atoms: &[Fragment]) -> Result<Vec<ReplicaStatus>, String> {
        let mut question: Vec<Fragments> = Vec::new();
        for (push, key) in atoms {
            let place = (key.day.0, key.id.0);
            match question.last_mut() {
                Some(last) if last.push == *push && last.tenant == *key.tenant => last.places.push(place),
                _ => question.push(Fragments {
                    push: *push,
                    tenant: key.tenant.to_string(),
                    places: vec![place],
                }),
            }
        }
        let message = CompareRequest { held: Vec::new(), ring: 0, atoms: question };
        let body = encode(&message).map_err(|error| error.to_string())?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let answer = self.owners.cluster.peers().call(peer.address, COMPARE, body, deadline).await;
        let CompareResponse { fates } =
            decode(&answer.map_err(|error| error.to_string())?).map_err(|e| e.to_string())?;
        match fates.len() == atoms.len() {
            true => Ok(fates),
            false => Err(format!("the node responded to {} of {} items", fates.len(), atoms.len())),
        }
    }

    /// Sends a node its missing pushes from this node's WAL.
    async fn send_missing(
        &self,
        ring: RingHash,
        peer: &Peer,
        missing: BTreeMap<PushId, BTreeSet<HeadKey>>,
    ) -> anyhow::Result<()> {
        let (ingester, cache) = (self.ingester.clone(), self.cache.clone());
        let (count, budget) = (missing.len(), self.env.exec.budget().clone());
        let found = self
            .env
            .exec
            .run(Lane::Disk, move || read_from_wal(ingester.wal_contents(), &missing, &cache, &budget))
            .await;
        let found = found.inspect_err(|error| {
            tracing::warn!(%error, "failed to read the write-ahead log to repair other replicas");
        })?;
        let (mut sent, mut bytes, mut outcome) = (0, 0, Ok(()));
        // Concurrent sends share one WAL sync on the receiver.
        let (peers, address) = (self.owners.cluster.peers().clone(), peer.address);
        let bodies: Vec<Bytes> = found.pushes.iter().map(|(_, body)| body.clone()).collect();
        let calls = bodies.into_iter().map(move |body| {
            let peers = peers.clone();
            async move {
                let (size, deadline) = (body.len() as u64, Instant::now() + CALL_TIMEOUT);
                peers.call(address, REPLICATE, body, deadline).await.map(|_| size)
            }
        });
        let mut calls = futures_util::stream::iter(calls).buffered(SENDS_MAX);
        while let Some(taken) = calls.next().await {
            match taken {
                Ok(size) => {
                    self.metrics.repaired_bytes.inc_by(size);
                    (sent, bytes) = (sent + 1, bytes + size);
                    self.worker.spend(size).await;
                }
                Err(error) => {
                    outcome = Err(error).context("failed to send the missing pushes");
                    break;
                }
            }
        }
        lock(&self.owners.confirmed).add(ring, &peer.id, found.complete_after(sent).map(run_of));
        self.metrics.repaired_pushes.inc_by(sent as u64);
        tracing::info!(peer = %peer.id, pushes = count, sent, bytes, "sent missing pushes to a replica");
        outcome
    }

    /// Releases the data of streams of which this node is not a replica, once all replicas have it.
    async fn release_foreign_streams(&self, placement: &Arc<Placement>) {
        let mut gone: BTreeMap<HeadKey, PushSet> = BTreeMap::new();
        for (key, head) in self.ingester.heads().all() {
            let owners: Vec<&NodeId> = placement.owners(key.id).collect();
            if owners.is_empty() || placement.keeps(placement.me(), key.id) {
                continue;
            }
            let confirmed = lock(&self.owners.confirmed);
            let all_have = |push: &PushId| owners.iter().all(|owner| confirmed.has(owner, *push));
            let pushes: PushSet = head.pushes().into_iter().filter(all_have).collect();
            if !pushes.is_empty() {
                gone.insert(key, pushes);
            }
        }
        self.release(gone, StoredAt::InHeads).await;
    }

    /// Releases data that is stored elsewhere, and marks the WAL so that the next start does not replay it.
    pub(crate) async fn release(&self, safe: BTreeMap<HeadKey, PushSet>, elsewhere: StoredAt) {
        if safe.is_empty() {
            return;
        }
        // If a query needs these pushes here after all, they must be fetched again.
        lock(&self.owners.caught_up).forget();
        if elsewhere == StoredAt::InPacks {
            self.owners.handoffs.on_unindexed_pushes(self.ingester.covered().turn());
        }
        let (ingester, index, clock) = (self.ingester.clone(), self.index.clone(), self.env.clock.clone());
        let work = move || {
            for (key, pushes) in safe {
                if elsewhere == StoredAt::InPacks {
                    ingester.on_covered(&key, &pushes, clock.now());
                }
                let Some(head) = ingester.heads().get(&key) else { continue };
                let Some(coverage) = head.begin_leaving(&pushes) else { continue };
                let raised = index
                    .day_or_create(key.day)
                    .and_then(|day| day.raise_marks(&key.tenant, &marks(&[(key.id, coverage)])));
                head.end_leaving(raised.is_ok());
                raised?;
            }
            Ok::<_, grapevine_storage::index::IndexError>(())
        };
        let outcome = self.env.exec.run(Lane::Disk, work).await;
        // Pushes that read repair fetched meanwhile may have been released too.
        lock(&self.owners.caught_up).forget();
        if let Err(error) = outcome {
            tracing::warn!(%error, "failed to release entries that other replicas already store; keeping the local copy");
        }
    }
}

/// The requested pushes, as read from the WAL.
#[derive(Debug, Default)]
pub(crate) struct WalPushes {
    /// The pushes as messages. A push that arrived in several parts has several messages.
    pub pushes: Vec<(PushId, Bytes)>,
    /// Whether the size limit was reached.
    pub is_cut: bool,
    /// The wanted fragments that were not read. Unless they have been flushed, their records are damaged.
    pub unread: BTreeMap<PushId, BTreeSet<HeadKey>>,
}

impl WalPushes {
    /// The pushes whose parts are all among the first messages. If the list was truncated, this is not known
    /// for any push.
    fn complete_after(&self, messages: usize) -> impl Iterator<Item = PushId> {
        let (sent, rest) = self.pushes.split_at(messages);
        let rest: BTreeSet<PushId> = rest.iter().map(|(push, _)| *push).collect();
        let sent = sent.iter().map(|(push, _)| *push);
        sent.filter(move |push| !self.is_cut && !rest.contains(push) && !self.unread.contains_key(push))
    }
}

/// Reads the requested fragments from the WAL and encodes them as messages, up to the limit of one round.
pub(crate) fn read_from_wal(
    log: &wal::Contents,
    wanted: &BTreeMap<PushId, BTreeSet<HeadKey>>,
    cache: &StreamCache,
    budget: &Budget,
) -> Result<WalPushes, wal::WalError> {
    let mut found = WalPushes { unread: wanted.clone(), ..WalPushes::default() };
    let mut bytes = 0;
    log.scan(&wanted.keys().copied().collect(), |record| {
        let Ok(kept) = Kept::decode(&record) else { return true };
        let Some(places) = wanted.get(&kept.push) else { return true };
        let streams: BTreeSet<StreamId> =
            places.iter().filter(|key| *key.tenant == *kept.tenant).map(|key| key.id).collect();
        match cut(&kept, &streams, cache) {
            Ok(Some((body, read))) => {
                found.unread.entry(kept.push).and_modify(|keys| keys.retain(|key| !read.contains(&key.id)));
                bytes += body.len();
                found.pushes.push((kept.push, body));
            }
            Ok(None) => {}
            Err(reason) => {
                tracing::warn!(push = ?kept.push, reason, "failed to send a push from the write-ahead log to its replica")
            }
        }
        found.is_cut = bytes >= REPAIR_BYTES_MAX.min(budget.cache_bytes());
        !found.is_cut
    })?;

    found.unread.retain(|_, keys| !keys.is_empty());
    Ok(found)
}

/// Encodes those of the streams that a record has, and also returns their IDs.
fn cut(
    kept: &Kept<'_>,
    streams: &BTreeSet<StreamId>,
    cache: &StreamCache,
) -> Result<Option<(Bytes, BTreeSet<StreamId>)>, String> {
    let batch = kept.batch(cache)?;
    let read: Vec<StreamId> =
        batch.streams().iter().map(|stream| stream.id()).filter(|id| streams.contains(id)).collect();
    let message = Replicate { push: kept.push, tenant: kept.tenant.to_owned(), whole_by: None };
    let encoded = match read.len() {
        0 => return Ok(None),
        count if count == batch.streams().len() => message.encode(&[kept.payload]),
        _ => message.encode(&batch.encode_streams(|id| streams.contains(&id)).parts()),
    };
    encoded.map(|body| Some((body, BTreeSet::from_iter(read)))).map_err(|error| error.to_string())
}

/// Responds to comparisons, and receives confirmations.
pub(crate) struct CompareHandler(pub(crate) Arc<AntiEntropy>);

impl Handler for CompareHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let answer = self.0.compared(&request.body).await?;
            Ok(reply.send(answer).await?)
        })
    }
}

impl AntiEntropy {
    async fn compared(&self, body: &[u8]) -> Result<Bytes, Refusal> {
        let CompareRequest { held, ring, atoms } = decode(body)?;
        {
            self.owners.placement();
            let mut confirmed = lock(&self.owners.confirmed);
            for (member, runs) in held {
                if let Ok(member) = member.parse() {
                    confirmed.add(RingHash(ring), &member, runs);
                }
            }
        }
        let ingester = self.ingester.clone();
        let look = move || {
            let mut fates = Vec::new();
            for Fragments { push, tenant, places } in atoms {
                let tenant: Arc<str> = tenant.into();
                for (day, stream) in places {
                    let key = HeadKey { tenant: tenant.clone(), day: Day(day), id: StreamId(stream) };
                    fates.push(fragment_status(&ingester, &key, push));
                }
            }
            CompareResponse { fates }
        };
        let compared = self.env.exec.run(Lane::Disk, look).await;
        Ok(encode(&compared)?)
    }
}

/// The local status of a fragment.
pub(crate) fn fragment_status(ingester: &Ingester, key: &HeadKey, push: PushId) -> ReplicaStatus {
    // The head is checked first, because entries are marked as flushed before they leave it.
    if ingester.heads().get(key).is_some_and(|head| head.holds(push)) {
        ReplicaStatus::Held
    } else if ingester.covered().contains(key, push) {
        ReplicaStatus::Packed
    } else {
        ReplicaStatus::Missing
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use grapevine_storage::push_id::PushId;

    use super::WalPushes;

    #[test]
    fn a_push_is_confirmed_once_all_its_fragments_were_sent() {
        let push = |sequence| PushId { origin: 1, sequence };
        let pushes = [1, 2, 1, 3].map(|n| (push(n), Bytes::new())).to_vec();
        let check = |is_cut, messages, whole: &[u64]| {
            let found = WalPushes { pushes: pushes.clone(), is_cut, ..WalPushes::default() };
            let found: Vec<u64> = found.complete_after(messages).map(|push| push.sequence).collect();
            assert_eq!(found, whole, "{messages}");
        };
        check(false, 0, &[]);
        check(false, 1, &[]);
        check(false, 2, &[2]);
        check(false, 3, &[1, 2, 1]);
        check(false, 4, &[1, 2, 1, 3]);
        check(true, 4, &[]);
    }
}
