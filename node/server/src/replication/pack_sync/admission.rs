//! Decides whether a node's own disk has room for a pack that it lacks, and keeps its [`Holding`] current.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::config::sections::server::Disk;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::methods::PACK_SIZE;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::rpc::{CallError, Handler, Reply, Request, Served};
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, Index, PackId, TokenRanges};
use tokio::time::Instant;

use super::stream_digests::StreamDigests;
use crate::metadata::nodes::holding::{FILE, Holding, Saved};
use crate::packs::room;
use crate::replication::placement::Placement;
use crate::replication::replicas::ReplicaState;

/// The request is a day, a pack and token ranges. The response is the size of the pack, and whether it has streams there.
const SIZE: Rpc<SizeRequest, Option<(u64, bool)>> = Rpc::new(PACK_SIZE);
type SizeRequest = (i32, u128, TokenRanges);

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// With this much room any pack fits, so its size is not requested.
const AMPLE_BYTES: u64 = 2 << 30;
/// How long a measurement of the disk is used. A file system may take that long to count a new file.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

/// The gate for copies.
#[derive(Debug)]
pub(crate) struct Admission {
    env: Env,
    owners: Arc<ReplicaState>,
    index: Arc<Index>,
    store: ChunkStore,
    digests: StreamDigests,
    limits: Mutex<Disk>,
    /// The room that the last measurement found, less the packs admitted since, and the time of the last change.
    room: Mutex<Option<(u64, Instant)>>,
    /// Whether the last retry ended while a node was absent or joining.
    was_inconclusive: AtomicBool,
    /// The content of the file.
    saved: tokio::sync::Mutex<Option<Saved>>,
}

impl Admission {
    pub(crate) fn new(
        env: Env,
        owners: Arc<ReplicaState>,
        index: Arc<Index>,
        store: ChunkStore,
        digests: StreamDigests,
    ) -> Self {
        Admission {
            env,
            owners,
            index,
            store,
            digests,
            limits: Mutex::default(),
            room: Mutex::default(),
            was_inconclusive: AtomicBool::new(false),
            saved: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the file. Without one, the ranges that the node has stored are its own.
    pub(crate) async fn load(&self, started_empty: bool) {
        if !self.owners.cluster.has_own_store() {
            return;
        }

        let saved = FILE.load(&self.env).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read `{}`; pack sync finds the missing copies again", FILE.name);
            None
        });
        let stored = self.owners.cluster.stored_ranges_at_start();
        let own = if stored.is_empty() && !started_empty { &TokenRangeSet::all() } else { stored };
        *self.holding() = saved.clone().map_or_else(|| Holding::new(own), Holding::load);
        *self.saved.lock().await = saved;
    }

    /// A failure does not stop the node, because the first sync after startup detects the missing copies again.
    pub(crate) async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let share = self.holding().saved();
        if saved.as_ref() == Some(&share) {
            return;
        }

        match FILE.write(&self.env, share.clone()).await {
            Ok(()) => *saved = Some(share),
            Err(error) => tracing::debug!(%error, "failed to write `{}`; retrying", FILE.name),
        }
    }

    pub(crate) fn holding(&self) -> std::sync::MutexGuard<'_, Holding> {
        lock(&self.owners.placements.holding)
    }

    pub(crate) fn set_limits(&self, limits: Disk) {
        *lock(&self.limits) = limits;
        *lock(&self.room) = None;
    }

    /// The bytes that copies may still take.
    pub(crate) async fn room(self: &Arc<Self>) -> Result<u64> {
        if injected::is("evicts-for-copies") {
            return Ok(u64::MAX);
        }
        if let Some((room, _)) = lock(&self.room).filter(|(_, at)| at.elapsed() < MEASUREMENT_INTERVAL) {
            return Ok(room);
        }

        let this = self.clone();
        let limits = lock(&self.limits).clone();
        let room = self
            .env
            .exec
            .run(Lane::Disk, move || room::measure(&this.env, &this.index, &this.store, &limits))
            .await?;
        *lock(&self.room) = Some((room, Instant::now()));
        Ok(room)
    }

    /// Whether to fetch a pack that another node has listed. If lines are left out, their day is recorded as incomplete.
    pub(super) async fn admits(self: &Arc<Self>, day: Day, pack: PackId, from: SocketAddr) -> Result<bool> {
        if !self.owners.cluster.has_own_store() {
            return Ok(true);
        }
        if self.holding().is_evicted(day) {
            return Ok(false);
        }

        let placement = self.owners.placement();
        let complete = self.holding().complete(day);
        let has_only_own = complete.covers(placement.kept());
        let room = self.room().await?;

        let request = (day.0, pack.0, complete.and(placement.kept()).arcs());
        let (bytes, is_own) = match self.size_if_scarce(room, &request, from).await {
            Ok(Some(described)) => described,
            Err(error) if !has_only_own || error.is::<CallError>() => return Err(error),
            // Without its size, the pack counts as fitting.
            _ => (0, has_only_own),
        };
        if bytes == 0 || self.reserve(bytes, room) {
            if !is_own {
                self.holding().on_admitted(day);
            }
            return Ok(true);
        }

        if is_own {
            // Only lines that the node lacks are worth an eviction.
            let differing = self.digests.differing(day, pack, from).await?;
            let Some(mut streams) = differing.filter(|_| !injected::is("fetches-own-parts")) else {
                return Ok(true);
            };

            streams.retain(|stream| placement.kept().holds(*stream));
            if streams.is_empty() {
                return Ok(false);
            }
            if streams.iter().any(|stream| complete.holds(*stream)) {
                return Ok(true);
            }
        } else if has_only_own {
            // The node is a fallback replica, and has no range in which the pack could wait.
            return Ok(true);
        }

        self.holding().defer(day, bytes, placement.kept());
        Ok(false)
    }

    /// Requests the size of a pack, unless any pack fits.
    async fn size_if_scarce(
        &self,
        room: u64,
        request: &SizeRequest,
        from: SocketAddr,
    ) -> Result<Option<(u64, bool)>> {
        if room >= AMPLE_BYTES {
            return Ok(None);
        }

        let response =
            SIZE.call(self.owners.cluster.peers(), from, request, Instant::now() + CALL_TIMEOUT).await?;
        response.context("the node has replaced a pack since it made its list").map(Some)
    }

    /// Whether a pack was announced to this node only because one of its replicas is down.
    pub(super) async fn is_for_absent_node(&self, day: Day, pack: PackId, from: SocketAddr) -> bool {
        let placement = self.owners.placement();
        let may_be = placement.is_any_away() && self.owners.placements.divides_packs(&placement);
        if !may_be || injected::is("copies-rewrites-to-fallbacks") {
            return false;
        }

        let request = (day.0, pack.0, placement.kept().arcs());
        let response =
            SIZE.call(self.owners.cluster.peers(), from, &request, Instant::now() + CALL_TIMEOUT).await;
        matches!(response, Ok(Some((_, false))))
    }

    fn reserve(&self, bytes: u64, measured: u64) -> bool {
        let mut room = lock(&self.room);
        let left = room.map_or(measured, |(room, _)| room).checked_sub(bytes);
        *room = left.map(|left| (left, Instant::now())).or(*room);
        left.is_some()
    }

    /// Returns the days with missing copies that the next sync must include.
    pub(super) async fn begin_retry(self: &Arc<Self>, placement: &Placement) -> Result<Vec<Day>> {
        if !self.owners.cluster.has_own_store() {
            return Ok(Vec::new());
        }
        let room = self.room().await?;
        Ok(self.holding().begin_retry(room, placement.kept()))
    }

    /// Whether copies wait, and all nodes have arrived since the last retry.
    pub(super) fn is_retry_due(&self, placement: &Placement) -> bool {
        let is_waiting = !self.holding().waiting().is_empty();
        is_waiting && self.was_inconclusive.load(Ordering::Relaxed) && self.has_all_nodes(placement)
    }

    /// Called after a sync with all live nodes.
    pub(super) fn finish_retry(&self, placement: &Placement) {
        let members = self.owners.placements.members();
        let is_evicted_elsewhere = |day: i32| {
            members
                .records
                .iter()
                .any(|(node, record)| node != placement.me() && record.evicted_days.contains(&day))
        };
        let is_whole = self.has_all_nodes(placement);
        self.was_inconclusive.store(!is_whole, Ordering::Relaxed);

        if !placement.is_any_away() && self.owners.cluster.unheard().is_empty() {
            self.holding().finish_retry(|day, is_evicted| {
                !members.is_stored(day) || is_whole && (is_evicted || !is_evicted_elsewhere(day))
            });
        }
    }

    /// Forgets the former ranges that their new replicas have fetched. The other nodes must have seen the current ring.
    pub(super) fn finish_handoffs(&self) {
        let members = self.owners.placements.members();
        if !members.is_syncing() {
            self.holding().limit_former(&members.waiting_ranges());
        }
    }

    /// Updates the node's own ranges, and the file.
    pub(super) async fn follow(&self, placement: &Placement) {
        if self.owners.cluster.has_own_store() {
            if self.owners.placements.is_synced(placement) {
                // A sync also completes without the nodes that are not yet known to be alive.
                let has_asked_all = self.owners.placements.is_up_to_date() && !placement.is_any_away();
                let is_first = self.holding().own().is_empty();
                let is_lasting = has_asked_all && (is_first || self.has_all_nodes(placement));
                self.holding().follow(placement.kept(), is_lasting);
            }
            self.save().await;
        }
    }

    /// Whether the ring is neither short of a node nor in the middle of a change.
    fn has_all_nodes(&self, placement: &Placement) -> bool {
        let cluster = &self.owners.cluster;
        let is_settled = |peer: &Peer| {
            peer.profile.state == State::Left || (peer.live && peer.profile.state == State::Active)
        };

        placement.view().peers().values().all(is_settled)
            && cluster.unheard().is_empty()
            && cluster.roster().iter().all(|node| placement.view().peer(node).is_some())
    }
}

impl Handler for Admission {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        SIZE.serve(request, reply, move |(day, pack, ranges)| async move {
            let index = self.index.clone();
            let look = move || {
                let Some(day) = index.day(Day(day))? else { return Ok(None) };
                let ranges = TokenRangeSet::of_arcs(&ranges);
                day.read(|snapshot| {
                    let has_streams =
                        snapshot.places(PackId(pack))?.iter().any(|(stream, _)| ranges.holds(*stream));
                    Ok(snapshot.pack(PackId(pack))?.map(|record| (record.bytes, has_streams)))
                })
            };
            self.env.exec.run(Lane::Disk, look).await.map_err(failed)
        })
    }
}
