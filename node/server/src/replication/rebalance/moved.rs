//! Repairs a damaged or missing pack of which the other nodes have only parts left.
//!
//! A repair needs a copy with the same name. If another node has split or released its copy, this node instead syncs the
//! day with all nodes, which brings it the parts of its own streams, and drops the pack once those have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::methods::MOVED_PACKS;
use grapevine_cluster::rpc::typed::{Rpc, failed};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_querier::gaps::{Cause, Scope};
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, TimeRange};
use tokio::time::Instant;

use crate::packs::catalog::missing_chunks::may_be_among;
use crate::packs::removal;
use crate::packs::storage::{Storage, streams_of};
use crate::replication::pack_sync::PackSync;
use crate::replication::placement::Placement;

const MOVED: Rpc<(i32, Vec<u128>), Vec<u128>> = Rpc::new(MOVED_PACKS);

/// How often the other nodes are asked while packs are damaged.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks other nodes which packs they have moved, and responds to them.
#[derive(Debug)]
pub(super) struct MovedPacks {
    sync: Arc<PackSync>,
    storage: Arc<Storage>,
    next_attempt: Mutex<Instant>,
}

impl MovedPacks {
    pub(super) fn new(sync: Arc<PackSync>, storage: Arc<Storage>) -> Self {
        MovedPacks { sync, storage, next_attempt: Mutex::new(Instant::now()) }
    }

    /// Replaces the damaged packs that another node has moved. All nodes must be up, because any may have the parts.
    pub(super) async fn recover(&self, placement: &Placement) -> Result<()> {
        let mut damaged: BTreeMap<Day, BTreeMap<u128, String>> = BTreeMap::new();
        for (key, _) in self.storage.damage.retries() {
            if let Some(name) = PackName::parse(&key) {
                damaged.entry(name.day).or_default().insert(name.content_hash, key.clone());
            }
        }
        if damaged.is_empty() || !self.is_complete(placement) || Instant::now() < *lock(&self.next_attempt) {
            return Ok(());
        }
        *lock(&self.next_attempt) = Instant::now() + RETRY_INTERVAL;
        for (day, packs) in damaged {
            self.recover_day(day, packs, placement).await?;
        }
        Ok(())
    }

    fn is_complete(&self, placement: &Placement) -> bool {
        let owners = &self.sync.owners;
        let has_all_nodes = !placement.is_any_away()
            && owners.cluster.unheard().is_empty()
            && owners
                .placements
                .gaps(&Scope::of(TimeRange::ALL))
                .iter()
                .all(|gap| gap.cause != Cause::ForgottenNodes);
        has_all_nodes
            && owners.placement().hash() == placement.hash()
            && owners.placements.is_synced(placement)
    }

    async fn recover_day(
        &self,
        day: Day,
        mut packs: BTreeMap<u128, String>,
        placement: &Placement,
    ) -> Result<()> {
        let (request, mut moved) = ((day.0, packs.keys().copied().collect()), BTreeSet::new());
        let peers = self.sync.owners.cluster.peers();
        for (_, response) in
            MOVED.call_each(peers, placement.live_peers().collect(), &request, CALL_TIMEOUT).await
        {
            moved.extend(response?);
        }
        packs.retain(|id, _| moved.contains(id));
        let Some(index) = self.storage.open(day).await?.filter(|_| !packs.is_empty()) else { return Ok(()) };
        let ids: Vec<PackId> = packs.keys().copied().map(PackId).collect();
        // Other nodes withhold the parts of a pack that this node can split itself.
        lock(&self.sync.layout.damaged).extend(&ids);
        for peer in placement.live_peers() {
            self.sync.sync_packs(peer, day).await?;
        }

        let of_day = index.clone();
        let ring = placement.clone();
        let ids = self.storage.env.exec.run(Lane::Disk, move || dispensable(&of_day, &ids, &ring)).await?;
        packs.retain(|id, _| ids.contains(&PackId(*id)));

        if !packs.is_empty() && self.is_complete(placement) {
            let (env, now, keys) =
                (&self.storage.env, self.storage.env.clock.now(), Vec::from_iter(packs.values().cloned()));
            // A pack that is too damaged to be indexed has a file, but no record.
            let release = move || {
                removal::mark_released(&index, &ids, now)
                    .and_then(|()| removal::mark_objects(&index, &keys, now))
            };
            self.storage.alone(env.exec.run(Lane::Disk, release)).await?;
            packs.values().for_each(|key| self.storage.damage.recheck(key));
            tracing::info!(%day, packs = packs.len(), "replaced damaged packs with their parts from other nodes");
        }
        Ok(())
    }
}

/// Those of the damaged packs whose lines this node has in other packs, or does not need. A pack also counts as moved on a
/// former replica that has released it whole, in which case no parts exist.
fn dispensable(day: &DayIndex, damaged: &[PackId], placement: &Placement) -> Result<Vec<PackId>, IndexError> {
    let mut found = Vec::new();
    for &id in damaged {
        let (record, streams) = day.read(|snapshot| Ok((snapshot.pack(id)?, streams_of(snapshot, id)?)))?;
        let tenant = record.map(|record| record.tenant).unwrap_or_default();

        let mut has_parts = true;
        for stream in streams.iter().filter(|stream| placement.kept().holds(**stream)) {
            let chunks = day.read(|snapshot| snapshot.chunks_of(&tenant, *stream, TimeRange::ALL))?;
            let (lost, intact): (Vec<_>, Vec<_>) =
                chunks.into_iter().partition(|chunk| damaged.contains(&chunk.pack));
            has_parts &=
                lost.iter().filter(|chunk| chunk.pack == id).all(|chunk| may_be_among(chunk, &intact));
        }

        // A delete request makes the parts smaller than their source.
        if has_parts
            || (placement.is_mixed(&streams) && day.was_erased(&tenant)?)
            || injected::is("drops-packs-without-parts")
        {
            found.push(id);
        }
    }
    Ok(found)
}

impl Handler for MovedPacks {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        MOVED.serve(request, reply, move |(day, mut ids)| async move {
            let index = self.storage.index.clone();
            let look =
                move || index.day(Day(day))?.map_or_else(|| Ok(BTreeMap::new()), |day| day.moved_packs());
            let moved: Result<_, IndexError> = self.storage.env.exec.run(Lane::Disk, look).await;
            let moved = moved.map_err(failed)?;
            ids.retain(|id| moved.contains_key(&PackId(*id)));
            Ok(ids)
        })
    }
}
