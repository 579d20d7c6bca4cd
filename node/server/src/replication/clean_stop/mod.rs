//! Prepares a clean stop: hands everything that only this node holds to the other replicas, and then makes
//! the stop promise that keeps their queries complete.

pub(super) mod promise;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use tokio::time::{Instant, sleep, timeout};

use self::promise::Promises;
use super::anti_entropy::AntiEntropy;
use super::pack_sync::pending::Pending;
use super::placement::Placement;
use super::replicas::ReplicaState;
use crate::replication::decommission::SYNC_STATUS;

/// How long the handover may delay a stop.
const HANDOVER_MAX: Duration = Duration::from_secs(8);
const RETRY: Duration = Duration::from_millis(50);
/// How long the node keeps serving the queries that began before its promise.
const LINGER: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct CleanStop {
    pub(crate) owners: Arc<ReplicaState>,
    pub(crate) anti_entropy: Arc<AntiEntropy>,
    pub(crate) announcing: Arc<Pending>,
    pub(crate) promises: Arc<Promises>,
}

impl CleanStop {
    /// Hands data off and makes the promise. An error says why no promise was made.
    pub(crate) async fn prepare(&self) -> Result<()> {
        let period = self.owners.cluster.stopped().period().context("cluster.stop_promise is off")?;
        let (placement, stopped) = (self.owners.placement(), self.promises.held().into_keys().collect());
        let peers = self.successors(&placement, &stopped)?;
        if !self.announcing.is_empty() {
            self.announcing.announce_now();
        }

        let hand_over = async {
            self.promises.close(&peers).await?;
            self.anti_entropy.repair_except(HANDOVER_MAX, || BTreeSet::clone(&stopped)).await?;
            for peer in &peers {
                while !self.has_all_packs(peer, &placement).await? {
                    sleep(RETRY).await;
                }
            }
            anyhow::Ok(())
        };
        timeout(HANDOVER_MAX, hand_over).await.context("the other replicas did not catch up in time")??;
        // The handover skips nodes that are down.
        let after = self.owners.placement();
        let lives = |peers: &[&Peer]| {
            peers.iter().map(|peer| (peer.id.clone(), peer.incarnation)).collect::<Vec<_>>()
        };
        let is_unchanged =
            after.hash() == placement.hash() && lives(&self.successors(&after, &stopped)?) == lives(&peers);
        ensure!(is_unchanged, "the cluster changed during the handover");
        // Any majority then includes a node without a promise, which lets the others withdraw theirs.
        ensure!(peers.len() > stopped.len(), "fewer than half of the nodes keep running");
        self.promises.make(&peers, period).await?;
        sleep(LINGER).await;
        Ok(())
    }

    /// The nodes that keep running. All others must have stopped cleanly, and every stream must keep a replica.
    fn successors<'p>(&self, placement: &'p Placement, stopped: &BTreeSet<NodeId>) -> Result<Vec<&'p Peer>> {
        let me = placement.me();
        ensure!(placement.is_active(me), "this node is joining or has left");
        ensure!(self.owners.cluster.unheard().is_empty(), "a node has not been seen since this one started");
        let others = placement.view().peers().values();
        let others = others.filter(|peer| {
            peer.id != *me && peer.profile.state != State::Left && !stopped.contains(&peer.id)
        });
        let peers: Vec<&Peer> = others.collect();
        if let Some(peer) = peers.iter().find(|peer| !peer.live || peer.profile.state != State::Active) {
            anyhow::bail!("node `{}` is down, joining or leaving", peer.id);
        }
        let mut ranges = placement.ring().owned_ranges(placement.replication_factor());
        let is_covered = ranges
            .all(|(_, owners)| owners.iter().any(|owner| owner.id != *me && !stopped.contains(&owner.id)));
        ensure!(is_covered, "some streams have no other running replica");
        Ok(peers)
    }

    /// Whether a node knows the packs that this node had at its start, and those that it has written since.
    async fn has_all_packs(&self, peer: &Peer, placement: &Placement) -> Result<bool> {
        if !self.announcing.unheard_by(&peer.id).is_empty() {
            return Ok(false);
        }
        let status =
            SYNC_STATUS.call(self.owners.cluster.peers(), peer.address, &(), Instant::now() + HANDOVER_MAX);
        Ok(status.await? == (placement.ring().hash().0, true))
    }
}
