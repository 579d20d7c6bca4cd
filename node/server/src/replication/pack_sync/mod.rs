//! Pack sync: pulls the pack lists of other nodes and indexes the packs that this node is missing. It runs
//! after downtime, after a change of the ring, and when an announcement was missed.

pub(super) mod admission;
pub mod announce;
pub(super) mod apply_announcement;
pub(super) mod deleted_packs;
pub(super) mod digests;
mod failures;
mod indexer;
pub(super) mod last_holders;
pub(crate) mod layout;
pub(super) mod listing;
pub(super) mod locate;
mod new_peers;
mod origins;
pub mod pending;
pub(super) mod reindex_ranges;
pub(super) mod small_packs;
pub(super) mod stream_digests;
pub(super) mod synced_ranges;
pub(super) mod transfer;
mod withholding;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::error_text::DAY_NOT_SYNCED;
use grapevine_base::workers::worker::{Rhythm, Worker};
use grapevine_cluster::node_state::stored_ranges;
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_cluster::rpc::methods::{PACK_LIST, PACK_SETS};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId};
use tokio::time::Instant;

use self::admission::Admission;
use self::announce::{covers_of, digest_of};
use self::apply_announcement::{AnnouncementApplier, Source, Unapplied};
use self::digests::{DayDigests, RECENT_DAYS};
use self::failures::Failures;
use self::last_holders::LastHolders;
use self::layout::Layout;
use self::locate::PackLocator;
use self::pending::Pending;
use self::reindex_ranges::RangeReindexer;
use self::small_packs::BATCH_PACKS_MAX;
use self::withholding::{Caller, Listed, Missing};
use super::message::{Announce, PackListItem, PackListRequest};
use super::metadata::MetadataSync;
use super::placement::Placement;
use super::replicas::ReplicaState;
use crate::packs::catalog::replacements::Sources;
use crate::packs::removal;

/// The timeout for syncing the packs of one day.
const DAY_SYNC_TIMEOUT: Duration = Duration::from_secs(300);
/// A batch ends with this many bytes of a pack list, which limits its memory.
const BATCH_LIST_BYTES: usize = 1 << 20;
/// The timeout for listing a node's days.
const DAYS_MAX: Duration = Duration::from_secs(10);
/// How often the membership is checked and a failed sync is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the periodic sync of recent days.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// A day that never has packs. Requesting it checks that the other node agrees on stream placement.
pub(crate) const NO_DAY: Day = Day(0);
const ALL_DAYS: RangeInclusive<Day> = Day(i32::MIN)..=Day(i32::MAX);

/// The progress of a round. One step is one day of one node.
struct RoundProgress<'a> {
    /// `None` for the sync of a query.
    worker: Option<&'a Worker>,
    done: u64,
    total: u64,
}

impl<'a> RoundProgress<'a> {
    fn of(worker: Option<&'a Worker>) -> Self {
        RoundProgress { worker, done: 0, total: 0 }
    }

    fn add_steps(&mut self, more: usize) {
        self.total += more as u64;
        self.worker.inspect(|worker| worker.progress(self.done, self.total));
    }

    fn is_done(&mut self) {
        self.done += 1;
        self.worker.inspect(|worker| worker.progress(self.done, self.total));
    }
}

/// Pulls the pack lists of other nodes.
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
    pub(crate) layout: Arc<Layout>,
    pub(crate) digests: DayDigests,
    pub(crate) admission: Arc<Admission>,
    /// Held while the recorded token ranges change, and while packs outside them are released.
    pub(crate) recording: tokio::sync::Mutex<()>,
    /// Held while a sync finds out which copies are missing, and while temporary ones are released.
    pub(crate) retrying: tokio::sync::Mutex<()>,
    /// Held while a query syncs with nodes that have joined or restarted.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pub(crate) worker: Arc<Worker>,
}

impl PackSync {
    /// Runs pack sync at startup, after every change of the ring, and periodically. The node becomes active
    /// after the first complete sync.
    pub(crate) async fn run_sync_loop(&self) {
        let last = Mutex::new(Instant::now());
        let failures = Mutex::new(Failures::default());

        let round = || async {
            let outcome = self.sync_once(&last).await;
            lock(&failures).on_round(&outcome, Instant::now(), &self.locator.metrics.problems);
            outcome
        };
        self.worker.keep(Rhythm::every(CHECK_INTERVAL), round).await;
    }

    /// Runs one check; `last` is the time of the last complete sync.
    async fn sync_once(&self, last: &Mutex<Instant>) -> Result<()> {
        // A pack that no node has may have been replaced, which only a sync reveals.
        let lacks_pack = !self.locator.fetch_missing().await? && !injected::is("moves-outdated-packs");
        let placement = self.owners.placement();
        let is_placed = placement.ring().member(placement.me()).is_some_and(|me| !me.tokens.is_empty());
        // A node that has just started is alone in its ring, and would reindex every pack for all streams.
        if !is_placed || !self.owners.placements.knows_others() {
            return Ok(());
        }
        self.exchange.note_members(&placement).await;
        lock(&self.owners.placements.synced).retain_peers(|id, incarnation| {
            placement.live_peers().any(|peer| peer.id == *id && peer.incarnation == incarnation)
        });
        let (hash, kept) = (placement.ring().hash(), placement.kept());
        let is_new = {
            let mut synced = lock(&self.owners.placements.synced);
            // The node gets no announcements for ranges that it no longer has.
            synced.limit_to(kept);
            synced.syncing = kept.clone();
            synced.ring != Some(hash) || !synced.covers(kept)
        };
        self.admission.follow(&placement).await;
        let is_due =
            lacks_pack || lock(last).elapsed() >= SYNC_INTERVAL || self.admission.is_retry_due(&placement);
        if !is_new && !is_due && !self.worker.is_requested() {
            self.sync_with_new_peers().await?;
            return self.last_holders.on_synced(&placement).await;
        }

        let _retry = self.retrying.lock().await;
        for day in self.admission.begin_retry(&placement).await? {
            self.announcing.ask_about(day);
        }
        self.sync_with_all(&placement, if is_new { usize::MAX } else { RECENT_DAYS }).await?;
        if self.owners.placement().hash() != placement.hash() || self.last_holders.knows_nothing_yet().await?
        {
            return Ok(());
        }
        self.admission.finish_retry(&placement);
        if !is_new && lock(last).elapsed() >= SYNC_INTERVAL {
            self.admission.finish_handoffs();
        }
        // This must happen before the node serves queries, so that they warn about packs that may be in no index.
        self.last_holders.on_synced(&placement).await?;
        *lock(last) = Instant::now();
        let (is_complete, has_stored) = {
            let mut synced = lock(&self.owners.placements.synced);
            synced.kept = Some(synced.syncing.clone());
            synced.ring = synced.covers(kept).then_some(hash);
            (synced.covers(kept), synced.covers(&synced.stored.and(kept)))
        };
        // A node that has restarted serves the ranges that it had, while it waits for the parts of new ones.
        if is_complete || has_stored && self.owners.cluster.is_resuming() {
            self.owners.cluster.set_active().await;
        }
        if is_complete {
            self.record_ranges(&placement).await?;
        }
        if !is_new && let Err(error) = self.digests.precompute().await {
            tracing::debug!(%error, "failed to compute the digests of old days; retrying");
        }
        self.locator.forget_parts().await
    }

    /// Records on the disk that this node has the packs of exactly the ranges that it keeps. Does nothing unless they
    /// are synced.
    pub(crate) async fn record_ranges(&self, placement: &Placement) -> Result<()> {
        let _turn = self.recording.lock().await;
        let (ranges, dir) = (placement.kept().clone(), self.env.data_dir.clone());
        {
            let synced = lock(&self.owners.placements.synced);
            let is_wanted = placement.has_several_replica_sets();
            if synced.stored == ranges || !synced.covers(&ranges) || !is_wanted && synced.stored.is_empty() {
                return Ok(());
            }
        }
        let write = move || stored_ranges::write(&dir, &ranges).map(|()| ranges);
        let ranges = self.env.exec.run(Lane::Disk, write).await.context("failed to save the token ranges")?;
        lock(&self.owners.placements.synced).stored = ranges;
        Ok(())
    }

    /// Syncs the `days` most recent days, and the queued ones, with all live nodes.
    pub(crate) async fn sync_with_all(&self, placement: &Placement, days: usize) -> Result<()> {
        let asked = self.announcing.take_queued_days();
        let mut steps = RoundProgress::of(Some(&self.worker));
        for peer in placement.live_peers() {
            let synced = self.sync_with(peer, days, &asked, &mut steps).await;
            synced.inspect_err(|_| asked.iter().for_each(|day| self.announcing.ask_about(*day)))?;
        }
        self.reindexer.reindex_all(placement).await
    }

    async fn sync_with(
        &self,
        peer: &Peer,
        days: usize,
        asked: &BTreeSet<Day>,
        steps: &mut RoundProgress<'_>,
    ) -> Result<()> {
        if injected::is("reads-unlearnt") {
            lock(&self.owners.placements.synced).peers.insert(peer.id.clone(), peer.incarnation);
            return Ok(());
        }

        let latest = self.begin_sync(peer, days == usize::MAX).await?.into_iter().enumerate();
        let wanted = latest.filter(|(at, day)| {
            (*at < days && !self.admission.holding().is_evicted(*day)) || asked.contains(day)
        });
        self.sync_days(peer, wanted.map(|(_, day)| day).collect(), asked, steps).await?;

        if days == usize::MAX {
            lock(&self.owners.placements.synced).peers.insert(peer.id.clone(), peer.incarnation);
        }
        Ok(())
    }

    /// Exchanges the metadata with a node, and returns its days, the newest first.
    #[compile_once]
    async fn begin_sync(&self, peer: &Peer, is_new: bool) -> Result<Vec<Day>> {
        // Metadata comes first, because the synced packs may contain deleted entries.
        self.exchange.sync_all_sets(peer).await?;
        if self
            .exchange
            .deletes
            .known()
            .values()
            .any(|request| request.confirmed_at(peer.id.as_str()).is_some())
            && is_new
        {
            // A reverted node has only now learned of its own confirmations, and has reopened those requests.
            self.exchange.sync_set(&*self.exchange.deletes, peer).await?;
        }
        lock(&self.owners.placements.synced).has_metadata = true;

        // Check the placement before listing days. A node that does not see this node's tokens yet would not announce
        // new packs to it. If that node has no packs so far, no request for a day would reveal the disagreement.
        let alike = self.sync_packs(peer, NO_DAY).await;
        alike
            .with_context(|| format!("failed to check that node `{}` agrees on stream placement", peer.id))?;
        let theirs = self
            .days_of(peer)
            .await
            .with_context(|| format!("failed to list the days of node `{}`", peer.id))?;
        let forgotten = usize::from(injected::is("forgets-a-day"));
        Ok(theirs.into_iter().rev().skip(forgotten).collect())
    }

    async fn sync_days(
        &self,
        peer: &Peer,
        days: Vec<Day>,
        asked: &BTreeSet<Day>,
        steps: &mut RoundProgress<'_>,
    ) -> Result<()> {
        let wanted = self.differing_days(peer, days, asked).await?;
        steps.add_steps(wanted.len());
        for day in wanted {
            let synced = self.sync_packs(peer, day).await;
            synced.with_context(|| format!("{DAY_NOT_SYNCED} {day} from node `{}`", peer.id))?;
            steps.is_done();
        }
        Ok(())
    }

    /// Leaves out the old days on which both nodes have the same packs. `days` has the newest first. A list
    /// also says which pushes the packs cover, which matters for the days that can be in heads.
    async fn differing_days(
        &self,
        peer: &Peer,
        mut days: Vec<Day>,
        asked: &BTreeSet<Day>,
    ) -> Result<Vec<Day>> {
        let old = || days.iter().skip(RECENT_DAYS).filter(|day| !asked.contains(day));
        let Some((first, last)) = old().min().zip(old().max()) else { return Ok(days) };

        let equal = self.digests.equal_days(peer, *first..=*last).await;
        let mut equal = equal.with_context(|| format!("failed to compare the days of node `{}`", peer.id))?;
        for (key, _) in self.locator.ingester.heads().all() {
            equal.remove(&key.day);
        }

        days.retain(|day| asked.contains(day) || !equal.contains(day));
        Ok(days)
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

    /// Indexes another node's packs of one day that contain streams of this node, and records which pushes
    /// they cover.
    ///
    /// # Errors
    /// The node is unreachable, or a pack cannot be fetched. Progress so far is kept.
    #[compile_once]
    pub(crate) async fn sync_packs(&self, peer: &Peer, day: Day) -> Result<()> {
        // Right after a start, the ring is too small, and this node would copy the packs of others.
        ensure!(
            self.owners.placements.knows_others() || injected::is("syncs-in-partial-ring"),
            "this node has not seen all nodes since it started"
        );

        let mut is_repeated = false;
        while self.apply_list(peer, day, is_repeated).await? {
            ensure!(!is_repeated, "the node keeps requesting the list of moved packs");
            is_repeated = true;
        }
        Ok(())
    }

    /// Requests one pack list and applies it. Returns whether the request must be repeated.
    async fn apply_list(&self, peer: &Peer, day: Day, is_repeated: bool) -> Result<bool> {
        // A node that has joined or restarted may have a missing pack; the others were already asked. It is also asked
        // once for the full details of every pack.
        let is_new = !lock(&self.owners.placements.synced).from(peer);
        let (index, placement, teller) = (self.index.clone(), self.owners.placement(), peer.id.clone());
        let ring = placement.ring().hash();
        let (hash, layout, mut caller) =
            (placement.hash().0, self.layout.clone(), self.as_caller(&placement, is_repeated));
        let look = move || {
            let Some(day) = index.day(day)? else {
                return Ok::<_, IndexError>((Vec::new(), Vec::new(), caller));
            };
            // In this order, a pack that is split meanwhile is known either itself or by its parts.
            if let Some(caller) = &mut caller {
                let mixed = &layout.of(&day, &placement)?.mixed;
                caller.splitting =
                    mixed.keys().filter(|id| !lock(&layout.damaged).contains(id)).map(|id| id.0).collect();
            }
            let known = local_pack_digests(&day, &placement, (!is_new).then_some(&teller))?;
            if let Some(Caller { moved: Some(moved), .. }) = &mut caller {
                moved.extend(day.moved_packs()?.keys().map(|id| id.0));
            }
            Ok((known, day.lost()?, caller))
        };
        let (known, lost, caller) = self.env.exec.run(Lane::Disk, look).await?;
        let lost: BTreeSet<String> = lost.into_iter().map(|(_, key)| key).filter(|_| !is_new).collect();
        let was_known: BTreeSet<u128> =
            known.iter().map(|(id, _)| *id).filter(|_| caller.is_some()).collect();
        let request = PackListRequest { day: Some(day.0), known, placement: hash };
        let (method, body) = match &caller {
            Some(caller) => (PACK_LIST, encode(&(request, caller.clone()))?),
            None => (PACK_SETS, encode(&request)?),
        };
        let deadline = Instant::now() + DAY_SYNC_TIMEOUT;
        let mut items = self.owners.cluster.peers().stream(peer.address, method, body, deadline).await?;
        let (mut outcome, mut must_repeat) = (Ok(()), false);
        let may_repeat = caller.is_some() && !is_repeated;
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        loop {
            let item = items.next().await?;
            let bytes = item.as_ref().map_or(0, |item| item.len());
            let item = item
                .map(|item| if caller.is_some() { decode(&item) } else { decode(&item).map(Listed::Item) })
                .transpose()?;

            // Tombstones must not overtake the packs before them.
            let ends_batch = matches!(item, None | Some(Listed::Item(PackListItem::Gone(_))));
            if ends_batch || batch.len() == BATCH_PACKS_MAX || batch_bytes >= BATCH_LIST_BYTES {
                let applied =
                    self.apply_listed(std::mem::take(&mut batch), peer, &was_known, may_repeat).await;
                outcome = outcome.and(applied.map(|is_outdated| must_repeat |= is_outdated));
                batch_bytes = 0;
            }

            let Some(item) = item else { break };
            match item {
                Listed::Item(PackListItem::Pack(pack)) if !lost.contains(&pack.object_key) => {
                    batch.push(pack);
                    batch_bytes += bytes;
                }
                Listed::Item(PackListItem::Gone(packs)) => {
                    outcome = outcome.and(self.remove_packs(day, packs).await)
                }
                Listed::Item(_) => {}
                Listed::Withheld(missing) => {
                    caller.iter().for_each(|caller| self.on_withheld(day, caller, missing))
                }
                Listed::NeedsMoved => must_repeat = true,
                Listed::Origin { source, part } => {
                    lock(&self.layout.origins).insert(ring, day, PackId(source), PackId(part))
                }
            }
        }
        outcome.map(|()| must_repeat)
    }

    /// Applies packs of a node's list. Returns whether the list must be requested again.
    async fn apply_listed(
        &self,
        batch: Vec<Announce>,
        peer: &Peer,
        was_known: &BTreeSet<u128>,
        may_repeat: bool,
    ) -> Result<bool> {
        let Unapplied { nowhere, mut failed } =
            self.applier.apply(batch, peer.address, Source::List(was_known)).await;
        let mut outcome = failed.pop_first().map_or(Ok(()), |(_, error)| Err(error));

        // The node may have split a pack since it made the list.
        if may_repeat {
            return outcome.map(|()| !nowhere.is_empty());
        }

        // The sync could never finish unless these packs are recorded as missing.
        for key in nowhere {
            outcome = outcome.and(self.locator.note_lost(&key).await);
        }
        outcome.map(|()| false)
    }

    /// Describes this node for a request, if the cluster divides packs by replica set.
    fn as_caller(&self, placement: &Placement, with_moved: bool) -> Option<Caller> {
        self.owners.placements.divides_packs(placement).then(|| {
            let synced = lock(&self.owners.placements.synced);
            let unsynced = synced.kept.iter().fold(placement.kept().clone(), |all, kept| all.without(kept));
            Caller {
                replication_factor: placement.replication_factor() as u8,
                new: unsynced.without(&synced.stored).arcs(),
                unsynced: unsynced.arcs(),
                splitting: Vec::new(),
                moved: with_moved.then(Vec::new),
            }
        })
    }

    fn on_withheld(&self, day: Day, caller: &Caller, missing: Missing) {
        self.admission.holding().on_withheld(day);
        self.announcing.ask_about(day);
        let ranges = match missing {
            Missing::Nothing => return,
            Missing::NewRanges => &caller.new,
            Missing::UnsyncedRanges => &caller.unsynced,
        };
        lock(&self.owners.placements.synced)
            .limit_to(&TokenRangeSet::all().without(&TokenRangeSet::of_arcs(ranges)));
    }

    async fn remove_packs(&self, day: Day, packs: Vec<u128>) -> Result<()> {
        let (index, now) = (self.index.clone(), self.env.clock.now());
        let packs: Vec<PackId> = packs.into_iter().map(PackId).collect();
        let remove = move || match index.day(day)? {
            Some(day) => removal::mark_deleted(&day, &packs, "the tombstone of another node", now),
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
    let sources = Sources::new(&gone);
    day.read(|snapshot| {
        let heard = |id: PackId| -> Result<u64, IndexError> {
            let Some(teller) = teller else { return Ok(0) };
            let replaces = sources.of(id);
            // The other node has no information about streams that it does not keep.
            let both = |stream| placement.keeps(placement.me(), stream) && placement.keeps(teller, stream);
            Ok(digest_of(&covers_of(snapshot, id, &replaces, both)?, &replaces))
        };
        snapshot.packs()?.into_iter().map(|(id, _)| Ok((id.0, heard(id)?))).collect()
    })
}
