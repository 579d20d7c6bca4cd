//! Replicates alert state, including which notifications were sent, to every node.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use grapevine_cluster::rpc::methods::ALERTS;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::facts::{Fact, Key};
use grapevine_ruler::stored::Entry;
use tokio::time::{Instant, timeout};

use super::{MetadataSync, ReplicatedSet};
use crate::metadata::rules::alerts::KnownAlerts;

/// The timeout for syncing with a node.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

impl ReplicatedSet for KnownAlerts {
    type Item = Entry;

    const METHOD: Method = ALERTS;
    const DESCRIPTION: &'static str = "alerts";

    fn bytes(Entry(_, fact): &Entry) -> usize {
        100 + fact.bytes()
    }

    fn digest(&self) -> u64 {
        self.look(|facts| facts.digest())
    }

    fn known(&self) -> Vec<Entry> {
        self.look(|facts| Entry::sorted(facts.iter().map(|(key, fact)| (key.clone(), fact.clone()))))
    }

    fn news(&self, theirs: &[Entry]) -> Vec<Entry> {
        Entry::sorted(self.look(|facts| facts.news(theirs.iter().map(|Entry(key, fact)| (key, fact)))))
    }

    async fn learn(&self, theirs: Vec<Entry>) -> Result<()> {
        KnownAlerts::learn(self, theirs.into_iter().map(Entry::into).collect())
    }
}

impl MetadataSync {
    /// Syncs alert state or rule groups with all live nodes. Returns whether at least half of the cluster took part.
    pub(crate) async fn sync_with_live<C: ReplicatedSet>(&self, set: &C) -> bool {
        self.count_synced(set).await.is_some_and(|nodes| self.owners.placements.are_half(nodes))
    }

    /// Syncs a set with all live nodes. Returns how many took part, including this one, unless this process was paused.
    pub(super) async fn count_synced<C: ReplicatedSet>(&self, set: &C) -> Option<usize> {
        let (placement, cluster, began) = (self.owners.placement(), &self.owners.cluster, Instant::now());
        let swaps = placement.live_peers().map(|peer| async move {
            let sync_set = timeout(SYNC_TIMEOUT, self.sync_set(set, peer));
            let has_answered =
                matches!(cluster.liveness().while_alive(peer.address, sync_set).await, Ok(Ok(Ok(()))));
            if !has_answered {
                tracing::debug!(peer = %peer.id, "failed to sync {} with a node", C::DESCRIPTION);
            }
            usize::from(has_answered)
        });
        let others: usize = join_all(swaps).await.into_iter().sum();
        // Responses that arrived before this process was paused are stale.
        (began.elapsed() <= cluster.awake_for()).then_some(others + 1)
    }

    /// See [`crate::replication::Replication::tell_alerts`].
    pub(crate) async fn tell_alerts(&self, news: Vec<(Key, Fact)>) {
        self.broadcast::<KnownAlerts>(news.into_iter().map(|(key, fact)| Entry(key, fact)).collect()).await;
    }
}
