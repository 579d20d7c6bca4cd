//! Pack sync: pulls the pack lists of other nodes and indexes the packs that this node is missing. It runs
//! after downtime, after a change of the ring, and when an announcement was missed.

pub mod announce;
pub(super) mod apply_announcement;
pub(super) mod last_holders;
pub(super) mod locate;
pub mod pending;
pub(super) mod reindex_ranges;
pub(super) mod synced_ranges;
pub(super) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use grapevine_base::planted::{self, Bug, Mutation};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::PACK_SETS;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_querier::read_repair::{Moment, Unconfirmed, UnconfirmedItem};
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId};
use grapevine_storage::stream::StreamId;
use tokio::time::Instant;

use self::announce::{covers_of, digest_of};
use self::apply_announcement::{AnnouncementApplier, ApplyOutcome};
use self::last_holders::LastHolders;
use self::locate::PackLocator;
use self::pending::Pending;
use self::reindex_ranges::RangeReindexer;
use super::message::{Announce, PackListItem, PackListRequest};
use super::metadata::MetadataSync;
use super::pack_owners::pack_primary;
use super::placement::Placement;
use super::replicas::ReplicaState;
use crate::catalog::replacements::replaced_by;

/// The timeout for syncing the packs of one day.
const DAY_SYNC_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for listing a node's days.
const DAYS_MAX: Duration = Duration::from_secs(10);
/// How often the membership is checked and a failed sync is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the periodic sync of recent days.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How many of the most recent days the periodic sync covers.
const RECENT_DAYS: usize = 2;
/// A day that never has packs. Requesting it checks that the other node agrees on stream placement.
pub(crate) const NO_DAY: Day = Day(0);

/// The progress of a round. One step is one day of one node.
struct RoundProgress<'a> {
    worker: &'a Worker,
    done: u64,
    total: u64,
}

impl<'a> RoundProgress<'a> {
    fn of(worker: &'a Worker) -> Self {
        RoundProgress { worker, done: 0, total: 0 }
    }

    fn add_steps(&mut self, more: usize) {
        self.total += more as u64;
        self.worker.progress(self.done, self.total);
    }

    fn is_done(&mut self) {
        self.done += 1;
        self.worker.progress(self.done, self.total);
    }
}

/// Pulls the pack lists of other nodes, and serves this node's list.
#[derive(Debug)]
pub(crate) struct PackSync {
    pub(crate) env: Env,
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) index: Arc<Index>,
    /// Finds packs that are missing from this node's chunk store.
    pub(crate) locator: Arc<PackLocator>,
    /// Indexes the packs of other nodes.
    pub(crate) applier: Arc<AnnouncementApplier>,
    /// Syncs the replicated metadata.
    pub(crate) exchange: Arc<MetadataSync>,
    /// Reindexes known packs for newly assigned token ranges.
    pub(crate) reindexer: RangeReindexer,
    /// Detects when some packs may no longer be in any node's index.
    pub(crate) last_holders: LastHolders,
    /// The queue of days to request from other nodes.
    pub(crate) announcing: Arc<Pending>,
    /// Held during a sync with nodes that have joined or restarted.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pub(crate) worker: Arc<Worker>,
}

impl PackSync {
    /// Runs pack sync at startup, after every change of the ring, and periodically. The node becomes active
    /// after the first complete sync.
    pub(crate) async fn run_sync_loop(&self) {
        let last = Mutex::new(Instant::now());
        self.worker.keep(Rhythm::every(CHECK_INTERVAL), || self.sync_once(&last)).await;
    }

    /// Runs one check; `last` is the time of the last complete sync.
    async fn sync_once(&self, last: &Mutex<Instant>) -> Result<()> {
        self.locator.fetch_missing().await?;
        let placement = self.owners.placement();
        let is_placed = placement.ring().member(placement.me()).is_some_and(|me| !me.tokens.is_empty());
        // A node that has just started is alone in its ring, and would reindex every pack for all streams.
        if !is_placed || !self.owners.placements.knows_others() {
            return Ok(());
        }
        self.exchange.note_members(&placement).await;
        lock(&self.owners.placements.learnt).peers.retain(|id, incarnation| {
            placement.live_peers().any(|peer| peer.id == *id && peer.incarnation == *incarnation)
        });
        let (hash, kept) = (placement.ring().hash(), placement.kept());
        let is_new = {
            let mut learnt = lock(&self.owners.placements.learnt);
            // The node gets no announcements for ranges that it no longer has.
            learnt.kept = learnt.kept.take().map(|learnt| learnt.and(kept));
            learnt.ring != Some(hash) || !learnt.covers(kept)
        };
        if !is_new && lock(last).elapsed() < SYNC_INTERVAL {
            return self.sync_with_new_peers(&[]).await;
        }
        self.sync_with_all(&placement, if is_new { usize::MAX } else { RECENT_DAYS }).await?;
        if self.owners.placement().hash() != placement.hash() || self.last_holders.knows_nothing_yet().await?
        {
            return Ok(());
        }
        // This must happen before the node serves queries, so that they warn about packs that may be in no index.
        self.last_holders
            .on_synced_with(placement.ring().members().iter().map(|member| member.id.clone()).collect())
            .await?;
        *lock(last) = Instant::now();
        {
            let mut learnt = lock(&self.owners.placements.learnt);
            (learnt.ring, learnt.kept) = (Some(hash), Some(kept.clone()));
        }
        self.owners.cluster.set_active().await;
        self.locator.forget_parts().await
    }

    /// Syncs the `days` most recent days, and the queued ones, with all live nodes.
    pub(crate) async fn sync_with_all(&self, placement: &Placement, days: usize) -> Result<()> {
        let asked = self.announcing.take_queued_days();
        let mut steps = RoundProgress::of(&self.worker);
        for peer in placement.live_peers() {
            self.sync_with(peer, days, &asked, &mut steps).await?;
        }
        self.reindexer.reindex_all(placement).await
    }

    /// Syncs with every live node that has not been synced yet. `doubts` may reveal that a node has restarted
    /// before gossip does.
    ///
    /// # Errors
    /// A node is unreachable, or a pack cannot be fetched.
    pub(crate) async fn sync_with_new_peers(&self, doubts: &[Unconfirmed]) -> Result<()> {
        let placement = self.owners.placement();
        let view = placement.view();
        let known = |id| view.peer(id).map_or(0, |peer| peer.incarnation);
        let mut lives: BTreeMap<&NodeId, u64> =
            placement.live_peers().map(|peer| (&peer.id, peer.incarnation)).collect();
        for Unconfirmed { doubt, holder } in doubts.iter().filter(|doubt| doubt.holder != *placement.me()) {
            if let UnconfirmedItem::Before(Moment { life, .. }) = *doubt
                && !planted::is(Mutation::IgnoresRestarts)
            {
                let latest = lives.entry(holder).or_insert_with(|| known(holder));
                *latest = life.max(*latest);
            }
        }
        lives.retain(|id, life| !lock(&self.owners.placements.learnt).has_incarnation(id, *life));
        if lives.is_empty() || planted::is(Mutation::ReadsBeforePackSync) && !doubts.is_empty() {
            return Ok(());
        }
        // Only one sync runs at a time. A caller that had to wait finds the work done.
        let _turn = self.turn.lock().await;
        self.exchange.note_members(&placement).await;
        let mut steps = RoundProgress::of(&self.worker);
        for (id, life) in lives {
            if !lock(&self.owners.placements.learnt).has_incarnation(id, life) {
                let peer =
                    view.peer(id).with_context(|| format!("node `{id}` is no longer in the cluster"))?;
                let peer = Peer { incarnation: life, ..peer.clone() };
                self.sync_with(&peer, usize::MAX, &BTreeSet::new(), &mut steps).await?;
            }
        }
        Ok(())
    }

    async fn sync_with(
        &self,
        peer: &Peer,
        days: usize,
        asked: &BTreeSet<Day>,
        steps: &mut RoundProgress<'_>,
    ) -> Result<()> {
        if planted::is(Bug::ReadsUnlearnt) {
            return Ok(());
        }
        // Metadata comes first, because the synced packs may contain deleted entries.
        self.exchange.sync_all_sets(peer).await?;
        // Check the placement before listing days. A node that does not see this node's tokens yet would not announce
        // new packs to it. If that node has no packs so far, no request for a day would reveal the disagreement.
        let alike = self.sync_packs(peer, NO_DAY).await;
        alike
            .with_context(|| format!("failed to check that node `{}` agrees on stream placement", peer.id))?;
        let theirs = self
            .days_of(peer)
            .await
            .with_context(|| format!("failed to list the days of node `{}`", peer.id))?;
        let forgotten = usize::from(planted::is(Bug::ForgetsADay));
        let latest = theirs.into_iter().rev().enumerate().skip(forgotten);
        let wanted = latest.filter(|(at, day)| *at < days || asked.contains(day));
        let wanted: Vec<Day> = wanted.map(|(_, day)| day).collect();
        steps.add_steps(wanted.len());
        for day in wanted {
            let learnt = self.sync_packs(peer, day).await;
            learnt.with_context(|| format!("failed to sync the packs of {day} from node `{}`", peer.id))?;
            steps.is_done();
        }
        if days == usize::MAX {
            lock(&self.owners.placements.learnt).peers.insert(peer.id.clone(), peer.incarnation);
        }
        Ok(())
    }

    async fn days_of(&self, peer: &Peer) -> Result<Vec<Day>> {
        let body = encode(&PackListRequest { day: None, known: Vec::new(), placement: 0 })?;
        let deadline = Instant::now() + DAYS_MAX;
        let answer = self.owners.cluster.peers().call(peer.address, PACK_SETS, body, deadline).await?;
        match decode(&answer)? {
            PackListItem::Days(days) => Ok(days.into_iter().map(Day).collect()),
            PackListItem::Pack(_) | PackListItem::Gone(_) => bail!("unexpected response type"),
        }
    }

    async fn days(&self) -> Result<Vec<Day>, Refusal> {
        let index = self.index.clone();
        let days = self.env.exec.run(Lane::Disk, move || index.days()).await;
        days.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))
    }

    /// Indexes another node's packs of one day that contain streams of this node, and records which pushes
    /// they cover.
    ///
    /// # Errors
    /// The node is unreachable, or a pack cannot be fetched. Progress so far is kept.
    pub(crate) async fn sync_packs(&self, peer: &Peer, day: Day) -> Result<()> {
        // A node that has joined or restarted may have a missing pack; the others were already asked. It is also asked
        // once for the full details of every pack.
        let is_new = !lock(&self.owners.placements.learnt).from(peer);
        let (index, placement, teller) = (self.index.clone(), self.owners.placement(), peer.id.clone());
        let hash = placement.hash().0;
        let look = move || match index.day(day)? {
            Some(day) => {
                Ok((local_pack_digests(&day, &placement, (!is_new).then_some(&teller))?, day.lost()?))
            }
            None => Ok::<_, IndexError>((Vec::new(), Vec::new())),
        };
        let (known, lost) = self.env.exec.run(Lane::Disk, look).await?;
        let lost: BTreeSet<String> = lost.into_iter().map(|(_, key)| key).filter(|_| !is_new).collect();
        let body = encode(&PackListRequest { day: Some(day.0), known, placement: hash })?;
        let deadline = Instant::now() + DAY_SYNC_TIMEOUT;
        let mut items = self.owners.cluster.peers().stream(peer.address, PACK_SETS, body, deadline).await?;
        let mut outcome = Ok(());
        while let Some(item) = items.next().await? {
            let heard = match decode(&item)? {
                PackListItem::Pack(announce) if lost.contains(&announce.object_key) => Ok(()),
                PackListItem::Pack(announce) => self.index_or_mark_missing(announce, peer).await,
                PackListItem::Gone(packs) => self.release_packs(day, packs).await,
                PackListItem::Days(_) => Ok(()),
            };
            outcome = outcome.and(heard);
        }
        outcome
    }

    /// Indexes a pack. One that is found nowhere is recorded as missing, or the sync could never finish.
    async fn index_or_mark_missing(&self, announce: Announce, peer: &Peer) -> Result<()> {
        let key = announce.object_key.clone();
        match self.applier.apply(announce, peer.address).await? {
            ApplyOutcome::Noted => Ok(()),
            ApplyOutcome::Nowhere => self.locator.note_lost(&key).await,
        }
    }

    /// Builds the pack list of a day for another node. It contains the packs that have streams of that node or whose
    /// primary it is, except those for which it is up to date. It also names the packs in `known` that were deleted
    /// without a replacement.
    pub(crate) fn packs_for(
        &self,
        day: Day,
        known: &BTreeMap<PackId, u64>,
        keeps: impl Fn(StreamId) -> bool,
        is_primary_of: impl Fn(&str) -> bool,
    ) -> Result<Vec<PackListItem>, IndexError> {
        let Some(day) = self.index.day(day)? else { return Ok(Vec::new()) };
        let gone = day.gone()?;
        let mut news = day.read(|snapshot| {
            let mut news = Vec::new();
            for (id, record) in snapshot.packs()? {
                let replaces = replaced_by(&gone, id);
                let covers = covers_of(snapshot, id, &replaces, &keeps)?;
                let has_heard = |heard: &u64| covers.is_empty() || *heard == digest_of(&covers, &replaces);
                if known.get(&id).is_some_and(has_heard) && !replaces.iter().any(|id| known.contains_key(id))
                {
                    continue;
                }
                if !snapshot.places(id)?.iter().any(|(stream, _)| keeps(*stream))
                    && !is_primary_of(&record.object_key)
                {
                    continue;
                }
                let replaces = replaces.iter().map(|id| id.0).collect();
                news.push(PackListItem::Pack(Announce { object_key: record.object_key, covers, replaces }));
            }
            Ok(news)
        })?;
        let without_successor = gone.iter().filter(|(id, by)| by.is_none() && known.contains_key(id));
        let gone: Vec<u128> = without_successor.map(|(id, _)| id.0).collect();
        if !gone.is_empty() {
            news.push(PackListItem::Gone(gone));
        }
        Ok(news)
    }

    async fn release_packs(&self, day: Day, packs: Vec<u128>) -> Result<()> {
        let (index, now) = (self.index.clone(), self.env.clock.now());
        let packs: Vec<PackId> = packs.into_iter().map(PackId).collect();
        let remove = move || match index.day(day)? {
            Some(day) => day.remove_packs(&packs, now).map(drop),
            None => Ok(()),
        };
        Ok(self.env.exec.run(Lane::Disk, remove).await?)
    }
}

/// This node's packs of a day, each with a digest of its details, limited to the streams that `teller` also has.
/// Without a `teller` the digests are zero, which requests all details.
pub(crate) fn local_pack_digests(
    day: &DayIndex,
    placement: &Placement,
    teller: Option<&NodeId>,
) -> Result<Vec<(u128, u64)>, IndexError> {
    let gone = if teller.is_some() { day.gone()? } else { Vec::new() };
    day.read(|snapshot| {
        let heard = |id: PackId| -> Result<u64, IndexError> {
            let Some(teller) = teller else { return Ok(0) };
            let replaces = replaced_by(&gone, id);
            // The other node has no information about streams that it does not keep.
            let both = |stream| placement.keeps(placement.me(), stream) && placement.keeps(teller, stream);
            Ok(digest_of(&covers_of(snapshot, id, &replaces, both)?, &replaces))
        };
        snapshot.packs()?.into_iter().map(|(id, _)| Ok((id.0, heard(id)?))).collect()
    })
}

/// Serves this node's pack list.
pub(crate) struct PackListHandler(pub(crate) Arc<PackSync>);

impl Handler for PackListHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let PackListRequest { day, known, placement: theirs } = decode(&request.body)?;
            let Some(day) = day else {
                let days = self.0.days().await?.into_iter().map(|day| day.0).collect();
                return Ok(reply.send(encode(&PackListItem::Days(days))?).await?);
            };
            let known = known.into_iter().map(|(id, heard)| (PackId(id), heard)).collect();
            let placement = self.0.owners.placement();
            let asker = placement.peer_at(request.peer).map(|peer| peer.id.clone());
            // The placements must agree, so that the caller also receives the announcements of all later packs.
            let Some(asker) = asker.filter(|_| placement.hash().0 == theirs) else {
                let text = "the two nodes do not agree on the cluster's membership yet; retry";
                return Err(Refusal::new(RefusalCode::Unavailable, text));
            };
            let this = self.0.clone();
            let look = move || {
                let keeps = |stream| placement.keeps(&asker, stream);
                this.packs_for(Day(day), &known, keeps, |key| pack_primary(&placement, key) == Some(&asker))
            };
            let news = self.0.env.exec.run(Lane::Disk, look).await;
            let news = news.map_err(|error| Refusal::new(RefusalCode::Failed, error.to_string()))?;
            for announce in news {
                reply.send(encode(&announce)?).await?;
            }
            Ok(())
        })
    }
}
