//! Decommission: the node flushes the streams of which it is the primary, hands off its remaining data, and
//! waits until the new replicas can serve it.
//!
//! A *leaving* node has no token ranges. It receives no new pushes and no subqueries, but still takes part in
//! read repair. Anti-entropy sends the rest of its heads to the new replicas, and they index its packs
//! through pack sync.
//!
//! The node exits only after the other nodes have seen it leave. Otherwise they would treat it as failed, and
//! queries would warn that it is unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use grapevine_base::runtime::exec::lock;
use grapevine_base::workers::worker::Worker;
use grapevine_cluster::rpc::methods::{LEAVE_ACK, PACK_SYNC_STATUS};
use grapevine_cluster::rpc::typed::Rpc;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_ingest::ingester::Ingester;
use grapevine_macros::compile_once;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::metadata::MetadataSync;
use super::pack_sync::pending::Pending;
use super::placement::Placement;
use super::replicas::ReplicaState;
use super::storage_report::of_peers;

const HAS_LEFT: Rpc<(), bool> = Rpc::new(LEAVE_ACK);

pub(super) const SYNC_STATUS: Rpc<(), (u64, bool)> = Rpc::new(PACK_SYNC_STATUS);

/// How often the progress of the handoff is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may take to report its pack sync status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The work that remains before the node can exit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remainder {
    /// Push fragments in its heads.
    pub atoms: usize,
    /// Packs that are not announced to all replicas, or not uploaded.
    pub packs: usize,
    /// The nodes that have not finished pack sync for the ring without this node.
    pub behind: Vec<String>,
}

impl Remainder {
    /// The number of items that remain to be handed off.
    fn steps(&self) -> u64 {
        (self.atoms + self.packs + self.behind.len()) as u64
    }

    /// Whether nothing is left.
    pub(crate) fn is_nothing(&self) -> bool {
        *self == Remainder::default()
    }
}

impl fmt::Display for Remainder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Remainder { atoms, packs, behind } = self;
        write!(f, "{atoms} push fragments and {packs} packs to hand off")?;
        if !behind.is_empty() {
            write!(f, "; waiting for {} to finish pack sync", behind.join(", "))?;
        }
        Ok(())
    }
}

/// Removes this node from the cluster.
#[derive(Debug)]
pub(crate) struct Decommission {
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) metadata: Arc<MetadataSync>,
    /// The pending pack announcements.
    pub(crate) announcing: Arc<Pending>,
    pub(crate) worker: Arc<Worker>,
    /// Signals a request to leave.
    pub(crate) asked: Notify,
    /// The result of the decommission, once it has ended.
    pub(crate) outcome: watch::Sender<Option<Result<(), String>>>,
}

impl Decommission {
    /// See [`super::Replication::hand_over`].
    pub(crate) async fn hand_over(&self, most: Duration, told: impl FnMut(&str)) -> Result<()> {
        let outcome = self.worker.round(self.hand_over_all(most, told)).await;
        self.outcome.send_replace(Some(outcome.clone()));
        outcome.map_err(anyhow::Error::msg)
    }

    /// Waits until the decommission has ended, and returns its result.
    pub(crate) async fn finished(&self) -> Result<(), String> {
        let mut outcome = self.outcome.subscribe();
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.expect("the sender lives as long as `self`")
    }

    async fn hand_over_all(&self, most: Duration, mut told: impl FnMut(&str)) -> Result<()> {
        let is_active = |peer: &Peer| peer.profile.state == State::Active;
        if !self.owners.placement().live_peers().any(is_active) {
            bail!("there is no other active node to take over the data");
        }
        let mut give_up = Instant::now() + most;
        told("flushing heads");
        let packed = timeout_at(give_up, self.ingester.flush_all()).await;
        if let Err(error) = packed.context("the flush timed out").flatten() {
            let error = format!("{error:#}");
            tracing::warn!(error, "failed to flush all entries; handing off the rest unflushed");
        }
        self.owners.cluster.set_state(State::Leaving).await;
        let mut looks = interval(POLL_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut most_left, mut least_left, mut moved) = (0, u64::MAX, BTreeMap::new());
        loop {
            looks.tick().await;
            let left = self.remainder().await;
            most_left = left.steps().max(most_left);
            self.worker.progress(most_left - left.steps(), most_left);
            if left.steps() < least_left
                || Instant::now() >= give_up && self.are_packs_moving(&mut moved).await
            {
                (least_left, give_up) = (least_left.min(left.steps()), Instant::now() + most);
            }
            if left.is_nothing() {
                break;
            }
            if Instant::now() >= give_up {
                bail!("decommission did not finish within {most:?}: {left}");
            }
            told(&left.to_string());
        }
        self.owners.cluster.set_state(State::Left).await;
        while !self.is_known_to_have_left().await {
            if Instant::now() >= give_up {
                tracing::warn!(
                    "some nodes did not acknowledge the decommission; they will treat this node as failed"
                );
                break;
            }
            looks.tick().await;
        }
        told("left the cluster");
        Ok(())
    }

    /// Whether a node that lacks packs has fetched some, or a node has split some, since `moved` was last updated.
    #[compile_once]
    async fn are_packs_moving(&self, moved: &mut BTreeMap<String, (u64, u64)>) -> bool {
        let mut is_moving = false;
        for (name, report) in of_peers(&self.owners.cluster, false).await {
            let (status, fetched) = (report.rebalance, report.fetched_bytes);
            let before = moved.insert(name, (fetched, status.bytes_done)).unwrap_or_default();
            is_moving |= !status.is_synced && fetched != before.0;
            is_moving |= status.bytes_to_split > 0 && status.bytes_done != before.1;
        }
        is_moving
    }

    /// Whether all live nodes have acknowledged that this node left; gossip informs the rest. False while no
    /// other node is visible.
    #[compile_once]
    async fn is_known_to_have_left(&self) -> bool {
        let (placement, peers) = (self.owners.placement(), self.owners.cluster.peers());
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let asked = placement
            .live_peers()
            .map(async |peer| HAS_LEFT.call(peers, peer.address, &(), deadline).await.unwrap_or(false));
        let heard = futures_util::future::join_all(asked).await;
        !placement.is_cut_off() && heard.into_iter().all(|heard| heard)
    }

    #[compile_once]
    async fn remainder(&self) -> Remainder {
        let placement = self.owners.placement();
        let is_leaving = placement.ring().member(placement.me()).is_none();
        let atoms = self.ingester.heads().all().iter().map(|(_, head)| head.pushes().len()).sum();
        let has_own_store = self.owners.cluster.has_own_store();
        // A joining node may need packs that are only on this disk.
        let is_awaited = |peer: &&Peer| {
            peer.profile.state == State::Active
                || has_own_store && placement.ring().member(&peer.id).is_some()
        };
        let asked = placement.live_peers().filter(is_awaited).map(|peer| self.is_behind(peer, &placement));
        let mut behind: Vec<String> =
            futures_util::future::join_all(asked).await.into_iter().flatten().collect();
        if !is_leaving {
            behind.push("gossip".to_owned());
        }
        if has_own_store {
            behind.extend(down_replica_sets(&placement).into_iter().map(|name| format!("{name} (down)")));
        }
        if placement.is_cut_off() || placement.ring().is_empty() {
            behind.push("another node".to_owned());
        }
        Remainder { atoms, packs: self.announcing.len(), behind }
    }

    /// The node's name, unless it has finished pack sync for the ring without this node, including this
    /// node's packs.
    async fn is_behind(&self, peer: &Peer, placement: &Arc<Placement>) -> Option<String> {
        // A node does not sync its empty stores during its pack sync.
        if self.metadata.sync_all_sets(peer).await.is_err() {
            return Some(peer.id.to_string());
        }
        let (peers, deadline) = (self.owners.cluster.peers(), Instant::now() + STATUS_TIMEOUT);
        let synced = SYNC_STATUS.call(peers, peer.address, &(), deadline).await.ok();
        (synced != Some((placement.ring().hash().0, true))).then(|| peer.id.to_string())
    }
}

/// The replicas of the token ranges that have no live replica.
fn down_replica_sets(placement: &Placement) -> BTreeSet<&NodeId> {
    let sets = placement.ring().owned_ranges(placement.replication_factor()).map(|(_, owners)| owners);
    let down = sets.filter(|owners| !owners.iter().any(|owner| placement.is_live(&owner.id)));
    down.flat_map(|owners| owners.iter()).map(|owner| &owner.id).collect()
}

/// Reports for which ring this node has completed pack sync, and whether it has synced with the caller.
pub(crate) struct SyncStatusHandler(pub(crate) Arc<ReplicaState>);

impl Handler for SyncStatusHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        let caller = request.peer;
        SYNC_STATUS.serve(request, reply, move |()| async move {
            let placement = self.0.placement();
            let requester = placement.peer_at(caller);
            // The caller may have the only copies of the packs for which this node has no room.
            let has_all_copies = self.0.placements.waiting().is_empty();
            let synced = {
                let synced = lock(&self.0.placements.synced);
                // The last sync may be of an equal ring from before the caller joined.
                let is_current =
                    synced.ring == Some(placement.ring().hash()) && synced.covers(placement.kept());
                (
                    synced.ring_hash(),
                    is_current && has_all_copies && requester.is_some_and(|requester| synced.from(requester)),
                )
            };
            Ok(synced)
        })
    }
}

/// Reports whether this node knows that the caller has left.
pub(crate) struct LeaveAckHandler(pub(crate) Arc<ReplicaState>);

impl Handler for LeaveAckHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        let caller = request.peer;
        HAS_LEFT.serve(request, reply, move |()| async move {
            Ok(self.0.placement().peer_at(caller).is_some_and(|caller| caller.profile.state == State::Left))
        })
    }
}

#[cfg(test)]
mod tests {
    use grapevine_gossip::membership::{Profile, View};
    use grapevine_gossip::ring::Token;

    use super::{Arc, Peer, Placement, Remainder, State, down_replica_sets};

    #[test]
    fn a_range_whose_remaining_replicas_are_all_down_blocks_the_handoff() {
        let peer = |(name, token, state): (&str, u64, State)| Peer {
            id: name.parse().unwrap(),
            incarnation: 1,
            address: ([127, 0, 0, 1], 1).into(),
            profile: Profile { state, tokens: vec![Token(token)], ..Profile::default() },
            live: name != "b",
        };
        let view = Arc::new(View::new(
            [("a", 10, State::Leaving), ("b", 20, State::Active), ("c", 30, State::Active)].map(peer),
        ));
        let down =
            |replicas| down_replica_sets(&Placement::new("a".parse().unwrap(), replicas, view.clone())).len();
        assert_eq!([down(1), down(2)], [1, 0]);
    }

    #[test]
    fn the_remaining_handoff_work_is_described() {
        let left = Remainder { atoms: 3, packs: 1, behind: vec!["n2".into(), "n3".into()] };
        assert_eq!(
            left.to_string(),
            "3 push fragments and 1 packs to hand off; waiting for n2, n3 to finish pack sync"
        );
        assert!(!left.is_nothing() && Remainder::default().is_nothing());
    }
}
