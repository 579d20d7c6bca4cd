//! Publishes this node's record, and keeps the records of the current members in [`Placements`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use grapevine_base::config::sections::server::Disk;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::membership::{Peer, State};
use grapevine_gossip::ring::NodeId;
use grapevine_querier::gaps::{Cause, Gap, Scope};
use grapevine_storage::index::{Day, TimeRange};

use super::placement::Placement;
use super::record_batches::RecordBatches;
use super::{Placements, Replication};
use crate::compactor::disk_eviction::ClusterEviction;
use crate::metadata::nodes::holding::{GONE_DAYS_MAX, Holding, SyncedRing};
use crate::metadata::nodes::members::Members;
use crate::metadata::nodes::restored::{RESTORED_DAYS, RestoredDays};
use crate::metadata::nodes::{CLUSTER_RESTORE, NodeRecord, StoredRecord};
use crate::metadata::saved::Store;

/// This node's access to the records of all nodes.
#[derive(Debug)]
pub(crate) struct NodeRecords {
    pub(crate) store: Arc<Store<StoredRecord>>,
    batches: Arc<RecordBatches>,
    replication: Arc<Replication>,
    /// Whether the node had no data when it started.
    started_empty: bool,
    /// For each node that has returned with an empty disk, the incarnation of the record that describes its former disk.
    former_disks: Mutex<BTreeMap<NodeId, u64>>,
    /// The last record that this process has stored. It is locked while the record is compared and changed.
    published: tokio::sync::Mutex<Option<NodeRecord>>,
}

impl NodeRecords {
    /// Loads the stored records. It must be called before the node starts to gossip.
    pub(crate) async fn open(
        env: Env,
        replication: Arc<Replication>,
        started_empty: bool,
    ) -> Result<Arc<Self>> {
        let restore_id = CLUSTER_RESTORE.read(&env).await.ok().flatten();
        let restored = RESTORED_DAYS.read(&env).await.ok().flatten().unwrap_or_default();
        let store = Arc::new(Store::open(env).await?);
        let own_key = StoredRecord::key(replication.owners.cluster.me());
        let batches = Arc::new(RecordBatches { store: store.clone(), own_key });
        replication.share(batches.clone());
        replication.pack_sync.admission.load(started_empty).await;
        let records = NodeRecords {
            store,
            batches,
            replication,
            started_empty,
            former_disks: Mutex::default(),
            published: tokio::sync::Mutex::default(),
        };
        if let Some(id) = restore_id {
            Box::pin(records.note_restore(id, &restored)).await?;
        }
        Ok(Arc::new(records))
    }

    /// After a restore of the whole cluster, records which other nodes must have been restored too.
    async fn note_restore(&self, id: u64, restored: &RestoredDays) -> Result<()> {
        let members = self.members();
        let me = self.replication.owners.cluster.me();
        let before =
            self.store.known().get(&StoredRecord::key(me)).and_then(StoredRecord::parse).unwrap_or_default();

        // A node that others wait for completes their restore instead of beginning another.
        let is_late = members.unrestored().contains(&me.as_str());
        if is_late && restored.is_partial {
            return self.publish(|_| (), |record| record.partial_restore_id = id).await;
        }
        if id == before.restore_id || id == before.partial_restore_id {
            return self.publish(|_| (), |_| ()).await;
        }

        let is_repaired =
            |day: i32| restored.repairs(me.as_str(), &before, day) || injected::is("restore-clears-losses");
        let await_others = |record: &mut NodeRecord| {
            let others = members.records.iter().filter(|(node, _)| *node != me && !is_late);
            record.awaited_restores =
                others.map(|(node, other)| (node.to_string(), other.restore_id)).collect();
            record.restore_id = id;
            record.restored_until = restored.last_day;
        };
        self.publish(
            |holding| holding.on_restored(is_repaired, |day| restored.has_whole_day(day)),
            await_others,
        )
        .await
    }

    pub(crate) fn placements(&self) -> &Placements {
        &self.replication.owners.placements
    }

    /// Describes the data of which the running nodes may have no copy. A backup is incomplete while there is any.
    pub(crate) fn known_losses(&self) -> Vec<String> {
        let is_loss = |gap: &&Gap| {
            matches!(
                gap.cause,
                Cause::LostDisks | Cause::UnrestoredNodes | Cause::ForgottenNodes | Cause::AbsentNodes
            ) && !injected::is("hides-loss-in-backup")
        };

        self.placements()
            .gaps(&Scope::of(TimeRange::ALL))
            .iter()
            .filter(is_loss)
            .map(Gap::to_string)
            .collect()
    }

    /// Saves the records of the other nodes in batches, until it is dropped.
    pub(crate) async fn keep_saving(&self) {
        self.batches.keep_saving().await;
    }

    /// Exchanges the records with all live nodes.
    pub(crate) async fn sync(&self) {
        self.replication.sync_store(&*self.batches).await;
        self.refresh();
    }

    /// Applies an event to the holding, derives this node's record, and changes its other fields. The record is sent to the
    /// live nodes if it differs. Both functions can run twice.
    pub(crate) async fn publish(
        &self,
        event: impl Fn(&mut Holding),
        change: impl Fn(&mut NodeRecord),
    ) -> Result<()> {
        let cluster = &self.replication.owners.cluster;
        let changed = |mut record: NodeRecord| {
            let mut holding = lock(&self.placements().holding);
            event(&mut holding);
            holding.describe(&mut record);
            drop(holding);

            record.incarnation = cluster.life();
            change(&mut record);
            record
        };

        let mut published = self.published.lock().await;
        if let Some(last) = &*published
            && self.placements().members().records.get(cluster.me()) == Some(last)
            && changed(last.clone()) == *last
        {
            return Ok(());
        }

        let next = |current: Option<&StoredRecord>, now: i64| {
            let mut record = current.and_then(StoredRecord::parse).unwrap_or_default();
            if record.incarnation != cluster.life() && self.started_empty {
                record.on_empty_disk();
            }
            if published.as_ref() != Some(&record) {
                lock(&self.placements().holding).resume(&record);
            }
            let record = changed(record);

            // A node with an empty disk must not overwrite its former record before it has received it.
            let at = if record.stored_days.is_empty() {
                current.map_or(0, |old| old.at.saturating_add(1))
            } else {
                now
            };
            Ok(StoredRecord { at, json: serde_json::to_string(&record).map_err(anyhow::Error::from)? })
        };
        let key = StoredRecord::key(cluster.me());
        *published = self.store.update(key.clone(), next).await?.parse();
        self.refresh();
        drop(published);

        self.replication.send_entries(&*self.store, &[key]).await;
        Ok(())
    }

    async fn publish_shared_eviction(&self, day: Day, is_done: bool) -> Result<()> {
        let note = |record: &mut NodeRecord| {
            record.shared_evictions.insert(day.0, is_done);
            while record.shared_evictions.len() > GONE_DAYS_MAX {
                record.shared_evictions.pop_first();
            }
        };
        self.publish(|_| (), note).await
    }

    /// Accepts that this node's lost and evicted days are restored or gone, which ends the warnings about them.
    pub(crate) async fn acknowledge(&self) -> Result<()> {
        let members = self.placements().members();
        let accept_others = |record: &mut NodeRecord| {
            record.awaited_restores.clear();
            for (node, last) in &members.departed {
                record.acknowledged.insert(node.to_string(), last.incarnation);
            }
        };
        self.publish(|holding| holding.on_acknowledged(&members), accept_others).await
    }

    /// Lets a new node report the forgotten nodes that had data, so that they are not lost with the last older member.
    pub(crate) async fn adopt_forgotten(&self, members: &Members) {
        let had_data = |node: &&NodeId| {
            members.absent_since(node).is_some()
                || members.records.get(*node).is_some_and(|record| !record.stored_days.is_empty())
        };
        let names: Vec<NodeId> = members.forgotten.iter().filter(had_data).cloned().collect();
        if self.started_empty
            && !names.is_empty()
            && let Err(error) = self.replication.owners.cluster.adopt_forgotten(names).await
        {
            tracing::warn!(%error, "failed to store the names of forgotten nodes");
        }
    }

    /// Stops expecting and reporting the nodes that left while this one was down.
    pub(crate) async fn dismiss_departed(&self) {
        let cluster = &self.replication.owners.cluster;
        // Without another node, a record may predate the return of its node.
        if !lock(&self.placements().synced).has_metadata || injected::is("reports-departed-nodes") {
            return;
        }

        let members = self.placements().members();
        for node in cluster.forgotten().into_iter().chain(cluster.unheard()) {
            if members.records.get(&node).is_some_and(|record| record.has_left)
                && let Err(error) = cluster.drop_member(&node).await
            {
                tracing::warn!(%node, %error, "failed to record that a node has left");
            }
        }
    }

    /// Records the result of a complete pack sync.
    pub(crate) fn describe_ranges(&self, record: &mut NodeRecord, members: &Members, placement: &Placement) {
        let placements = self.placements();
        let absent = members.forgotten.iter().filter(|node| placement.ring().member(node).is_none());
        let ring = SyncedRing {
            kept: placement.kept(),
            absent: absent.map(ToString::to_string).collect(),
            has_asked_all: placements.is_up_to_date()
                && !placement.is_any_away()
                && !placements.awaits_nodes(),
            is_any_leaving: placement.is_any_leaving() && !injected::is("ignores-leaving-copies"),
        };
        lock(&placements.holding).describe_ranges(record, members, ring);

        let replaced = if members.has_replaced_forgotten() { &members.forgotten } else { &members.replaced };
        record.replaced =
            replaced.iter().filter_map(|node| Some((node.to_string(), self.published_at(node)?))).collect();
    }

    /// The time of a node's last record. It changes when a forgotten node returns.
    pub(crate) fn published_at(&self, node: &NodeId) -> Option<i64> {
        self.store.known().get(&StoredRecord::key(node)).map(|record| record.at)
    }

    /// Updates the members after the records or the membership have changed.
    pub(crate) fn refresh(&self) {
        self.placements().members.send_if_modified(|current| {
            let members = Arc::new(self.members());
            *std::mem::replace(current, members.clone()) != *members
        });
    }

    /// Whether a node has lost the data in its record, but has not published that yet. A node with an empty disk has no
    /// tokens at first, so the other nodes answer for its ranges before it has even received its former record.
    fn describes_former_disk(&self, record: &NodeRecord, peer: &Peer) -> bool {
        let (cluster, mut former) = (&self.replication.owners.cluster, lock(&self.former_disks));
        let is_empty =
            if peer.id == *cluster.me() { self.started_empty } else { peer.profile.tokens.is_empty() };
        if is_empty && record.incarnation != peer.incarnation {
            former.insert(peer.id.clone(), record.incarnation);
        }
        former.get(&peer.id) == Some(&record.incarnation)
    }

    fn members(&self) -> Members {
        let (cluster, stored) = (&self.replication.owners.cluster, self.store.known());
        let (view, mut forgotten) = (cluster.view(), cluster.roster());
        let mut stored: BTreeMap<NodeId, NodeRecord> = stored
            .iter()
            .filter_map(|(key, record)| Some((key.tenant.parse().ok()?, record.parse()?)))
            .collect();
        let acknowledged: BTreeSet<(String, u64)> =
            stored.values().flat_map(|record| record.acknowledged.clone()).collect();
        let mut names: BTreeSet<NodeId> =
            view.peers().keys().chain([cluster.me()]).cloned().chain(cluster.unheard()).collect();
        names.retain(|name| {
            name == cluster.me() || view.peer(name).is_none_or(|peer| peer.profile.state != State::Left)
        });
        let reported = names
            .iter()
            .filter(|name| *name != cluster.me())
            .filter_map(|name| stored.get(name))
            .flat_map(|record| &record.roster);
        forgotten.extend(reported.filter_map(|name| name.parse::<NodeId>().ok()));
        forgotten.retain(|name| !names.contains(name) && view.peer(name).is_none());
        let mut members = Members {
            size: names.len(),
            replication_factor: cluster.replication_factor(),
            is_complete: !cluster.is_stranger(),
            ..Members::default()
        };
        for name in names.union(&forgotten) {
            let peer = view.peer(name);
            let mut record = stored.remove(name);
            if let Some((peer, record)) = peer.zip(record.as_mut())
                && self.describes_former_disk(record, peer)
            {
                record.on_empty_disk();
            }
            let is_current = peer
                .zip(record.as_ref())
                .is_some_and(|(peer, record)| peer.live && peer.incarnation == record.incarnation);
            if names.contains(name) {
                members.is_complete &= record.is_some();
                members.unconfirmed.extend((!is_current).then(|| name.clone()));
            }
            members.records.extend(record.map(|record| (name.clone(), record)));
        }
        stored.retain(|name, last| {
            last.lacks_days() && !acknowledged.contains(&(name.to_string(), last.incarnation))
        });

        let is_replaced = |node: &&NodeId| {
            self.published_at(node).is_some_and(|at| {
                members.records.values().any(|record| record.replaced.get(node.as_str()) == Some(&at))
            })
        };

        // A node without room releases its copies for the forgotten nodes first.
        let has_all_copies = members.records.values().all(|record| record.waiting.is_empty());
        let replaced = forgotten.iter().filter(|node| has_all_copies && is_replaced(node)).cloned().collect();
        Members { forgotten, replaced, departed: stored, ..members }
    }
}

#[async_trait::async_trait]
impl ClusterEviction for NodeRecords {
    fn limits(&self, mut own: Disk, has_cold_store: bool) -> Disk {
        /// The higher limit, where 0 means none.
        fn higher<T: Ord + Default>(one: T, other: T) -> T {
            if one == T::default() || other == T::default() { T::default() } else { one.max(other) }
        }
        let (cluster, members) = (&self.replication.owners.cluster, self.placements().members());
        if cluster.has_own_store() && !has_cold_store {
            return own;
        }
        let unknown = (!members.is_complete).then(NodeRecord::default);
        for record in members.records.values().chain(&unknown) {
            own.retention_percent = higher(own.retention_percent, record.settings.eviction_percent);
            own.size_max.0 = higher(own.size_max.0, record.settings.eviction_bytes);
        }
        own
    }

    fn own_ranges(&self) -> Option<TokenRangeSet> {
        let own = self
            .replication
            .owners
            .cluster
            .has_own_store()
            .then(|| lock(&self.placements().holding).own())?;
        // A node has no ranges of its own before its first sync is complete.
        let own = if own.is_empty() { TokenRangeSet::all() } else { own };

        // Nodes may have joined since its last sync.
        let remaining = own.and(self.placements().now().kept());
        Some(if remaining.is_empty() { own } else { remaining })
    }

    async fn announce(&self, day: Day, bytes: u64, is_cold: bool) -> Result<()> {
        let has_own_store: bool = self.replication.owners.cluster.has_own_store();
        if is_cold || !has_own_store {
            self.publish_shared_eviction(day, false).await?;
        }
        if !has_own_store {
            return Ok(());
        }

        lock(&self.placements().holding).on_evicted(day, bytes);
        self.replication.pack_sync.admission.save().await;
        self.publish(|_| (), |_| ()).await
    }

    async fn announce_end(&self, day: Day, is_cold: bool) -> Result<()> {
        if self.replication.owners.cluster.has_own_store() && !is_cold {
            return Ok(());
        }
        self.publish_shared_eviction(day, true).await
    }

    async fn flush(&self) -> Result<()> {
        self.replication.flush_everywhere().await
    }

    fn unfinished_day(&self) -> Option<Day> {
        let members = self.placements().members();

        members.records.get(self.replication.owners.cluster.me())?.unfinished_evictions().pop_first().map(Day)
    }

    fn shared_evictions(&self) -> BTreeSet<Day> {
        let members = self.placements().members();
        let all = members.records.values().flat_map(|record| &record.shared_evictions);

        all.filter(|(_, is_done)| **is_done).map(|(day, _)| Day(*day)).collect()
    }
}
