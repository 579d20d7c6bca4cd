//! The fetching side of read repair: before a replica reads, it fetches the pushes and packs that it is
//! missing from the nodes that listed them.
//!
//! Concurrent queries share one fetch. A replica that is missing many pushes leaves them to anti-entropy and
//! reports that it is lagging, so that the query uses other replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::stream::try_unfold;
use futures_util::{StreamExt, TryStreamExt};
use grapevine_base::disk::Gate;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::DAY_NOT_SYNCED;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::CATCH_UP;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::ingester::heads::HeadKey;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_querier::frontend::retry::{SYNC_TIMED_OUT, UNFETCHED_PUSHES, UNSYNCED_NODE, UNSYNCED_PACKS};
use grapevine_querier::read_repair::{FETCHED_MAX, Moment, Unconfirmed, UnconfirmedItem};
use grapevine_storage::index::{Day, TimeRange};
use grapevine_storage::push_id::PushId;
use tokio::time::{Instant, timeout_at};

use super::single_flight::SingleFlight;
use super::unserved_ranges::UnservedRanges;
use crate::replication::anti_entropy::confirmed::run_of;
use crate::replication::anti_entropy::{WalPushes, read_from_wal};
use crate::replication::message::{CatchUpRequest, CatchUpSummary};
use crate::replication::pack_sync::apply_announcement::IndexingError;
use crate::replication::pack_sync::{NO_DAY, PackSync};
use crate::replication::replicas::ReplicaState;
use crate::replication::write::replica::ReplicaWriter;

/// How long a subquery waits for pack sync. It then warns, and the querying node decides whether to repeat it.
const PACK_SYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// How many fetched pushes are written concurrently, so that they share a WAL sync.
const CONCURRENT_WRITES: usize = 16;
/// For this long after a failed write, subqueries that need a fetch go to other replicas.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Fetches the data that this node is missing before it serves a subquery.
#[derive(Debug)]
pub(crate) struct CatchUp {
    pub(crate) owners: Arc<ReplicaState>,
    /// Syncs packs.
    pub(crate) pack_sync: Arc<PackSync>,
    /// Writes the fetched pushes.
    pub(crate) replica_writer: Arc<ReplicaWriter>,
    /// Deduplicates concurrent fetches.
    pub(crate) fetching: SingleFlight,
    pub(crate) unserved: UnservedRanges,
    /// When a fetch last failed because this node could not write.
    pub(crate) write_failed_at: Mutex<Option<Instant>>,
}

impl CatchUp {
    /// The reason why this node should not serve the subquery: it is missing more than a query can wait for,
    /// than its disk has room for, or what it cannot fetch.
    pub(crate) fn behind(&self, unconfirmed: &[Unconfirmed]) -> Option<String> {
        let me = self.owners.cluster.me();
        let needs_fetch = |one: &Unconfirmed| {
            one.holder != *me && !matches!(one.item, UnconfirmedItem::Before(_)) && !self.has(one)
        };
        let cannot_write = lock(&self.write_failed_at).is_some_and(|at| at.elapsed() < WRITE_RETRY_DELAY);
        if cannot_write && unconfirmed.iter().any(needs_fetch) {
            return Some("the node cannot store the data that it is missing".to_owned());
        }

        let (view, liveness) = (self.owners.cluster.view(), self.owners.cluster.liveness());
        let holders =
            BTreeSet::from_iter(unconfirmed.iter().filter(|one| needs_fetch(one)).map(|one| &one.holder));
        let is_silent =
            |holder: &&NodeId| view.peer(holder).is_some_and(|peer| liveness.is_silent(peer.address));
        if let Some(holder) = holders.into_iter().find(is_silent) {
            return Some(format!(
                "the node cannot reach node `{holder}`, which has data that it may be missing"
            ));
        }

        let (caught_up, delivered) = (lock(&self.owners.caught_up), lock(&self.replica_writer.delivered));
        let lacks = |one: &Unconfirmed| match one.item {
            // Most delivered pushes are here, and are unconfirmed only because the ring changed. If one
            // replica has repaired a push, the others may still have to send their fragments.
            UnconfirmedItem::Push(push) if one.holder != *me && !delivered.contains(push) => {
                (!caught_up.has(me, push) && !caught_up.has(&one.holder, push)).then_some(push)
            }
            _ => None,
        };
        let lacking: BTreeSet<PushId> = unconfirmed.iter().filter_map(lacks).collect();
        let most = if self.replica_writer.disk.closed().is_some() { 0 } else { FETCHED_MAX };
        (lacking.len() > most).then(|| format!("the node is missing {} pushes", lacking.len()))
    }

    /// Fetches those of these pushes that this node is missing. Returns warnings about what could not be
    /// fetched.
    pub(crate) async fn catch_up(
        &self,
        unconfirmed: &[Unconfirmed],
        range: TimeRange,
        deadline: Instant,
    ) -> Vec<String> {
        let (mut warnings, synced_by) = (Vec::new(), deadline.min(Instant::now() + PACK_SYNC_TIMEOUT));
        if let Err(error) = with_deadline(
            synced_by,
            self.pack_sync.sync_for_query(unconfirmed, Day::of(range.first)..=Day::of(range.last)),
        )
        .await
        {
            warnings.push(format!("{UNSYNCED_NODE}: {error:#}"));
        }
        let others = unconfirmed.iter().filter(|one| one.holder != *self.owners.cluster.me());
        let mut from: BTreeMap<&NodeId, Vec<PushId>> = BTreeMap::new();
        let mut moments: BTreeMap<&NodeId, Moment> = BTreeMap::new();
        for one in others {
            match one.item {
                UnconfirmedItem::Push(_) | UnconfirmedItem::Beyond(_) if self.has(one) => {}
                UnconfirmedItem::Push(push) | UnconfirmedItem::Beyond(push) => {
                    from.entry(&one.holder).or_default().push(push)
                }
                // Pack sync above has covered what it announced in an earlier incarnation.
                UnconfirmedItem::Before(moment) => {
                    // The list has all moments before the first push.
                    lock(&self.owners.caught_up).advance_to(&one.holder, moment);
                    moments.insert(&one.holder, moment);
                }
                UnconfirmedItem::Packs(_) if injected::is("ignores-unannounced-packs") => {}
                UnconfirmedItem::Packs(day) => {
                    if let Err(error) = with_deadline(synced_by, self.sync_day_with(&one.holder, day)).await {
                        let holder = &one.holder;
                        warnings
                            .push(format!("{UNSYNCED_PACKS} {day} that node `{holder}` wrote: {error:#}"));
                    }
                }
            }
        }
        for (holder, pushes) in from {
            let moment = moments.get(holder).copied();
            if let Err(error) = self.catch_up_from((holder, moment), pushes, deadline).await {
                let error = format!("{error:#}");
                tracing::info!(%holder, error, "read repair failed to fetch pushes from a node");
                warnings.push(format!("{UNFETCHED_PUSHES} `{holder}` holds"));
            }
        }
        warnings
    }

    fn on_failed_write(&self) {
        *lock(&self.write_failed_at) = Some(Instant::now());
    }

    async fn sync_packs(&self, peer: &Peer, day: Day) -> Result<()> {
        self.pack_sync.sync_packs(peer, day).await.inspect_err(|error| {
            if error.is::<IndexingError>() || error.is::<io::Error>() {
                self.on_failed_write();
            }
        })
    }

    /// Whether this node has all that the holder has of a push.
    fn has(&self, one: &Unconfirmed) -> bool {
        let caught_up = lock(&self.owners.caught_up);
        match one.item {
            UnconfirmedItem::Push(push) if caught_up.has(self.owners.cluster.me(), push) => true,
            UnconfirmedItem::Push(push) | UnconfirmedItem::Beyond(push) => caught_up.has(&one.holder, push),
            UnconfirmedItem::Packs(_) | UnconfirmedItem::Before(_) => false,
        }
    }

    /// Syncs a holder's packs of a day, or waits for another sync that began after this call.
    async fn sync_day_with(&self, holder: &NodeId, day: Day) -> Result<()> {
        let asked = Instant::now();
        let _all_days = match injected::is("repairs-one-day-at-a-time") {
            true => Some(self.fetching.of_pushes(holder).lock_owned().await),
            false => None,
        };
        let mut last_sync = self.fetching.of_packs(holder, day).lock_owned().await;
        if *last_sync >= Some(asked) {
            return Ok(());
        }
        let began = Instant::now();
        let placement = self.owners.placement();
        let peer = placement.view().peer(holder).context("the node is no longer in the cluster")?;
        self.sync_packs(peer, day).await?;
        *last_sync = Some(began);
        Ok(())
    }

    /// Fetches pushes from a node that listed them at a given moment. Pushes that it has flushed since then
    /// are in packs that this node may not know.
    async fn catch_up_from(
        &self,
        (holder, moment): (&NodeId, Option<Moment>),
        mut pushes: Vec<PushId>,
        deadline: Instant,
    ) -> Result<()> {
        let _turn = timeout_at(deadline, self.fetching.of_pushes(holder).lock_owned())
            .await
            .context("timed out waiting for other fetches from the node")?;
        pushes.retain(|push| !lock(&self.owners.caught_up).has(holder, *push));
        if pushes.is_empty() {
            return Ok(());
        }
        let placement = self.owners.placement();
        let peer = placement.view().peer(holder).context("the node is no longer in the cluster")?;
        let said = moment.context("the node's list of unconfirmed pushes does not say when it was made")?;
        let supplied = self.fetch_pushes(peer, CatchUpRequest { pushes: pushes.clone(), said }, deadline);
        let supplied = self.owners.cluster.liveness().while_alive(peer.address, supplied).await;
        let CatchUpSummary { days, is_cut } = supplied.map_err(anyhow::Error::msg)??;
        // A fallback replica releases pushes without indexing their pack, so only the other nodes know that pack.
        let is_unindexed = days.contains(&NO_DAY.0);
        let sources: Vec<&Peer> = if is_unindexed { placement.live_peers().collect() } else { vec![peer] };
        for day in days.into_iter().map(Day) {
            for source in &sources {
                let synced = with_deadline(deadline, self.sync_packs(source, day)).await;
                synced.with_context(|| format!("{DAY_NOT_SYNCED} {day} from node `{}`", source.id))?;
            }
        }
        ensure!(!is_cut, "the node has too much data to send, or its write-ahead log is damaged");
        let mut caught_up = lock(&self.owners.caught_up);
        if caught_up.advance_to(holder, said) {
            caught_up.add(placement.ring().hash(), holder, pushes.into_iter().map(run_of));
        }
        Ok(())
    }

    /// Requests pushes from a node and writes them.
    async fn fetch_pushes(
        &self,
        peer: &Peer,
        wanted: CatchUpRequest,
        deadline: Instant,
    ) -> Result<CatchUpSummary> {
        let body = encode(&wanted)?;
        let items = self.owners.cluster.peers().stream(peer.address, CATCH_UP, body, deadline).await?;
        let mut last: Option<Bytes> = None;
        // Writing continues while more items are awaited, because a half-written push blocks other deliveries
        // of it.
        let pushes = try_unfold(items, |mut items| async move {
            anyhow::Ok(items.next().await?.map(|item| (item, items)))
        });
        let take = |item| {
            let push = last.replace(item);
            async move {
                let Some(push) = push else { return Ok(()) };
                Ok(self.replica_writer.take(&push).await.inspect_err(|_| self.on_failed_write())?)
            }
        };
        pushes.boxed().try_for_each_concurrent(CONCURRENT_WRITES, take).await?;
        Ok(decode(&last.context("the node sent an empty response")?)?)
    }
}

async fn with_deadline(deadline: Instant, learning: impl Future<Output = Result<()>>) -> Result<()> {
    let until = deadline.min(Instant::now() + PACK_SYNC_TIMEOUT);
    timeout_at(until, learning).await.context(SYNC_TIMED_OUT)?
}

/// Sends a replica the pushes that it requests for read repair.
pub(crate) struct CatchUpHandler {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) cache: Arc<StreamCache>,
}

impl Handler for CatchUpHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let CatchUpRequest { pushes, said: Moment { life, turn } } = decode(&request.body)?;
            if life != self.owners.cluster.life() {
                let text = "this node has restarted since it listed its unconfirmed pushes";
                return Err(Refusal::new(RefusalCode::Unavailable, text));
            }
            let wanted: BTreeSet<PushId> = pushes.into_iter().collect();
            let (ingester, cache) = (self.ingester.clone(), self.cache.clone());
            let budget = self.env.exec.budget().clone();
            let look = move || {
                let mut places: BTreeMap<PushId, BTreeSet<HeadKey>> = BTreeMap::new();
                // All their streams are sent, because this node may not know the caller's ranges yet. The
                // caller releases the surplus.
                for (key, head) in ingester.heads().all() {
                    for push in wanted.iter().filter(|push| head.holds(**push)) {
                        places.entry(*push).or_default().insert(key.clone());
                    }
                }
                if places.is_empty() {
                    Ok(WalPushes::default())
                } else {
                    read_from_wal(ingester.wal_contents(), &places, &cache, &budget)
                }
            };
            let found = self.env.exec.run(Lane::Disk, look).await;
            let WalPushes { pushes, is_cut, unread } =
                found.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))?;
            for (_, body) in pushes {
                reply.send(body).await?;
            }

            let is_held = |push: PushId, key: &HeadKey| {
                self.ingester.heads().get(key).is_some_and(|head| head.holds(push))
            };
            let is_damaged = unread.iter().any(|(push, keys)| keys.iter().any(|key| is_held(*push, key)));

            // This comes after the WAL was read, because entries that were flushed until then may have been
            // missing from it.
            let mut days = self.ingester.covered().days_since(turn);
            days.extend(self.owners.handoffs.has_unindexed_since(turn).then_some(NO_DAY));
            let days = days.into_iter().map(|day| day.0).collect();
            Ok(reply.send(encode(&CatchUpSummary { days, is_cut: is_cut || is_damaged })?).await?)
        })
    }
}
