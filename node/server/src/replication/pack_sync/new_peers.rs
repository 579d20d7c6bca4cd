//! Syncs with the nodes that have joined, restarted or become reachable again. They may have packs that they no longer announce.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use grapevine_base::runtime::exec::lock;
use grapevine_gossip::membership::Peer;
use grapevine_gossip::ring::NodeId;
use grapevine_querier::read_repair::{Moment, Unconfirmed, UnconfirmedItem};
use grapevine_storage::index::Day;

use super::{ALL_DAYS, PackSync, RoundProgress};

impl PackSync {
    /// Syncs all days with every live node that has not been synced yet.
    ///
    /// # Errors
    /// A node is unreachable, or a pack cannot be fetched.
    pub(crate) async fn sync_with_new_peers(&self) -> Result<()> {
        let mut steps = RoundProgress::of(Some(&self.worker));
        for peer in self.unsynced_peers(&[], &ALL_DAYS)? {
            self.sync_with(&peer, usize::MAX, &BTreeSet::new(), &mut steps).await?;
        }
        Ok(())
    }

    /// Syncs only the days of a query with those nodes. `unconfirmed` may reveal that a node has restarted before gossip does.
    pub(crate) async fn sync_for_query(
        &self,
        unconfirmed: &[Unconfirmed],
        days: RangeInclusive<Day>,
    ) -> Result<()> {
        if self.unsynced_peers(unconfirmed, &days)?.is_empty()
            || injected::is("reads-before-pack-sync")
            || injected::is("reads-unlearnt")
        {
            return Ok(());
        }

        // A query that had to wait usually finds the work done.
        let _turn = self.turn.lock().await;
        self.exchange.note_members(&self.owners.placement()).await;
        for peer in self.unsynced_peers(unconfirmed, &days)? {
            let mut wanted = self.begin_sync(&peer, true).await?;
            wanted.retain(|day| days.contains(day) && !self.admission.holding().is_evicted(*day));

            self.sync_days(&peer, wanted, &BTreeSet::new(), &mut RoundProgress::of(None)).await?;
            lock(&self.owners.placements.synced).on_days_synced(&peer, days.clone());
        }
        Ok(())
    }

    /// The nodes with whose latest incarnation these days are not synced.
    fn unsynced_peers(&self, unconfirmed: &[Unconfirmed], days: &RangeInclusive<Day>) -> Result<Vec<Peer>> {
        lock(&self.owners.placements.synced).on_uptime(self.owners.cluster.awake_for());

        let placement = self.owners.placement();
        let view = placement.view();
        let known = |id| view.peer(id).map_or(0, |peer| peer.incarnation);
        let mut lives: BTreeMap<&NodeId, u64> =
            placement.live_peers().map(|peer| (&peer.id, peer.incarnation)).collect();
        for Unconfirmed { item, holder } in unconfirmed.iter().filter(|item| item.holder != *placement.me()) {
            if let UnconfirmedItem::Before(Moment { life, .. }) = *item
                && !injected::is("ignores-restarts")
            {
                let latest = lives.entry(holder).or_insert_with(|| known(holder));
                *latest = life.max(*latest);
            }
        }

        lives.retain(|id, life| !lock(&self.owners.placements.synced).has_days(id, *life, days));
        let with_incarnation = |(id, incarnation): (&NodeId, u64)| {
            let peer = view.peer(id).with_context(|| format!("node `{id}` has just joined or left"))?;
            Ok(Peer { incarnation, ..peer.clone() })
        };
        lives.into_iter().map(with_incarnation).collect()
    }
}
