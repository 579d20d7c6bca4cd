//! The record that each node publishes about its settings and its data. All nodes store all records, so they also know
//! those of nodes that are down.

pub(crate) mod absences;
mod copies;
pub(crate) mod gaps;
pub(crate) mod holding;
pub(crate) mod members;
pub(crate) mod restored;

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::RetentionSettings;
use grapevine_base::config::scope::cluster_wide_hashes;
use grapevine_base::config::sections::site::PerTenant;
use grapevine_base::state_file::StateFile;
use grapevine_cluster::doctor::certificate::Expiring;
use grapevine_cluster::rpc::methods::NODE_RECORDS;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::Method;
use grapevine_ingest::ingester::damage::FUTURE_MAX;
use grapevine_ruler::lww::Deletable;
use grapevine_storage::index::Day;
use serde::{Deserialize, Serialize};

use super::saved::{Entry, Name};

/// A random ID that the last `grapevine restore --whole-cluster` on this node has written.
pub(crate) const CLUSTER_RESTORE: StateFile<u64> = StateFile::json("cluster/restore.json", 1024);

/// What the cluster knew to be missing when this node last ran, for a backup of the stopped node.
pub(crate) const KNOWN_LOSSES: StateFile<Vec<String>> = StateFile::json("cluster/losses.json", 1 << 20);

/// The kind of the problem that names the days without a copy.
pub(crate) const LOST_DAYS: &str = "lost_days";
/// The same for the days that eviction has left incomplete.
pub(crate) const EVICTED_DAYS: &str = "evicted_days";

/// What a node publishes. It is encoded as JSON, so that later releases can add fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeRecord {
    pub(crate) incarnation: u64,
    pub(crate) settings: NodeSettings,
    /// Whether the node has handed off its data and left. Gossip says so only for `cluster.forget_after`.
    pub(crate) has_left: bool,
    pub(crate) has_receivers: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) expiring_certificates: Vec<Expiring>,
    /// Hashes of the names of the groups in `rules.directory`, if the node has one.
    pub(crate) file_groups: Option<BTreeSet<u64>>,
    /// Whether the node rejects pushes for lack of disk space.
    pub(crate) is_full: bool,
    /// Whether its disk has no room for the packs that other nodes would compact.
    pub(crate) needs_room: bool,
    /// Whether it writes to a shared store, whose days no record lists.
    pub(crate) has_shared_store: bool,
    /// The days of which its own disk has logs.
    pub(crate) stored_days: BTreeSet<i32>,
    /// The token ranges that it stores, or `None` if they may be any. They only grow while it has evicted days.
    pub(crate) ranges: Option<Vec<(u64, u64)>>,
    /// Those of them that it has taken over since all nodes were last present.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) temporary_ranges: Vec<(u64, u64)>,
    /// The forgotten nodes without which it has completed a sync with all other members.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) stands_in_for: BTreeSet<String>,
    /// The ranges of other nodes whose packs it keeps until a new replica has room for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_ranges: Vec<(u64, u64)>,
    /// Whether it has yet to fetch the packs of some of its token ranges.
    pub(crate) is_syncing: bool,
    #[serde(skip_serializing_if = "WaitingCopies::is_empty")]
    pub(crate) waiting: WaitingCopies,
    /// The days that it has deleted to free disk space, until it has fetched them again.
    pub(crate) evicted_days: BTreeSet<i32>,
    /// Those of them whose loss an operator has acknowledged.
    pub(crate) acknowledged_days: BTreeSet<i32>,
    /// The latest evicted days of which no node had anything left. An old disk or late lines can bring back a part of one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) gone_days: BTreeSet<i32>,
    /// The latest days that it has evicted from a shared store, each with whether all their files are deleted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) shared_evictions: BTreeMap<i32, bool>,
    /// The days that it had before it returned with an empty disk, until other replicas are sure to have restored them.
    pub(crate) lost_days: BTreeSet<i32>,
    /// The lines of each day at the last backup, without the days that have grown since. `None` before the first backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backed_up_lines: Option<BTreeMap<i32, u64>>,
    /// The token ranges that the lost disk had.
    pub(crate) lost_ranges: Vec<(u64, u64)>,
    /// The nodes that were already forgotten then, so that `copies` does not include them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) absent_at_loss: BTreeSet<String>,
    /// Whether it still had lost days when it lost that disk.
    pub(crate) has_lost_again: bool,
    /// The number of copies of each line, which is lower in a small ring. It does not change while the node has lost days.
    pub(crate) copies: Option<usize>,
    /// Why that number is low, if copies wait for room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shortfall: Option<Shortfall>,
    /// The members and forgotten nodes that it knows. Nodes that join later learn of the forgotten ones here.
    pub(crate) roster: BTreeSet<String>,
    /// The former members that it has not seen since its start, and still expects. Gossip does not tell a new node of them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) awaited: BTreeSet<String>,
    /// The forgotten nodes whose lines the members have copied again, each with the time of its last record.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) replaced: BTreeMap<String, i64>,
    /// The forgotten nodes, each with the last day of which it can have lines from the cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) forgotten_on: BTreeMap<String, i32>,
    /// The nodes that are down or forgotten, each with the time from which it can have lines that no other node has.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) absent_since: BTreeMap<String, i64>,
    /// The former members whose losses an operator has acknowledged on this node, each with its last incarnation.
    pub(crate) acknowledged: BTreeMap<String, u64>,
    /// The content of [`CLUSTER_RESTORE`].
    pub(crate) restore_id: u64,
    /// The same for an incomplete restore while the other nodes were waiting for this one. They go on waiting.
    pub(crate) partial_restore_id: u64,
    /// The nodes that must be restored with this one, each with the `restore_id` that it had before.
    pub(crate) awaited_restores: BTreeMap<String, u64>,
    /// The last day of that restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored_until: Option<i32>,
    #[serde(skip_serializing_if = "StoreUse::is_empty")]
    pub(crate) stores: StoreUse,
}

impl NodeRecord {
    pub(crate) fn lacks_days(&self) -> bool {
        !self.lost_days.is_empty() || !self.evicted_days.is_empty()
    }

    /// The days that it has begun to evict from a shared store.
    pub(crate) fn unfinished_evictions(&self) -> BTreeSet<i32> {
        self.shared_evictions.iter().filter(|(_, is_done)| !**is_done).map(|(day, _)| *day).collect()
    }

    fn ranges_or_all(&self) -> &[(u64, u64)] {
        self.ranges.as_deref().unwrap_or(&[(0, u64::MAX)])
    }

    /// The token ranges of which the node is a replica, or still has packs.
    fn held_ranges(&self) -> Vec<(u64, u64)> {
        [self.ranges_or_all(), &self.former_ranges].concat()
    }

    /// Dates the nodes that have just been forgotten. The stored days count too, because the clock may be behind.
    pub(crate) fn set_forgotten(&mut self, nodes: &BTreeSet<NodeId>, now: i64) {
        let today = Day::of(now.saturating_add(FUTURE_MAX)).0;
        let today = self.stored_days.last().map_or(today, |last| today.max(*last));
        let dated =
            |node: &NodeId| (node.to_string(), *self.forgotten_on.get(node.as_str()).unwrap_or(&today));

        self.forgotten_on = nodes.iter().map(dated).collect();
    }
}

/// The nodes without room that a number of copies leaves out. Their lost disks must not be subtracted again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Shortfall {
    /// The number of copies with them.
    wanted: usize,
    /// Each with a hash of its token ranges.
    nodes: BTreeMap<String, u64>,
}

/// The copies that a node should have, but has no room for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WaitingCopies {
    pub(crate) days: BTreeSet<i32>,
    pub(crate) ranges: Vec<(u64, u64)>,
}

impl WaitingCopies {
    pub(crate) fn is_empty(&self) -> bool {
        self.days.is_empty()
    }

    pub(crate) fn ranges(&self) -> TokenRangeSet {
        TokenRangeSet::of_arcs(&self.ranges)
    }
}

/// How a node uses the stores that it may share with others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoreUse {
    /// The names of the stores that it writes to, or has not finished copying from.
    pub(crate) needed: BTreeSet<String>,
    /// The ID in the marker of its cold store, and the last day that it looks for there.
    pub(crate) cold: Option<(String, i32)>,
    /// The names of the stores in which it has seen the marker of an owner.
    pub(crate) marked: BTreeSet<String>,
    /// The names of the previous stores that it has begun to empty.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) draining: BTreeSet<String>,
}

impl StoreUse {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The cluster-wide settings of a node: hashes of all, and the values of those that have a safe choice.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSettings {
    pub(crate) hashes: BTreeMap<String, u64>,
    pub(crate) retention: RetentionSettings,
    pub(crate) eviction_percent: u8,
    pub(crate) eviction_bytes: u64,
    pub(crate) site_access: Option<SiteAccess>,
    pub(crate) evaluates_rules: bool,
    pub(crate) has_alertmanager: bool,
}

/// `site.tenants` and `site.selectors`.
pub(crate) type SiteAccess = (Vec<String>, PerTenant);

impl NodeSettings {
    pub(crate) fn new(config: &Config) -> Self {
        NodeSettings {
            hashes: cluster_wide_hashes(config),
            retention: RetentionSettings::new(&config.tenant_limits()),
            eviction_percent: config.disk.retention_percent,
            eviction_bytes: config.disk.size_max.0,
            site_access: Some((config.site.tenants.clone(), config.site.selectors.clone())),
            evaluates_rules: config.rules.evaluate,
            has_alertmanager: !config.rules.alertmanager_url.is_empty(),
        }
    }
}

/// An encoded [`NodeRecord`]. Only its own node writes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
pub(crate) struct StoredRecord {
    pub(crate) at: i64,
    pub(crate) json: String,
}

impl StoredRecord {
    /// The node's name takes the place of the tenant, so that each node has its own quota.
    pub(crate) fn key(node: &NodeId) -> Name {
        Name { tenant: node.to_string(), name: String::new() }
    }

    pub(crate) fn parse(&self) -> Option<NodeRecord> {
        serde_json::from_str(&self.json).ok()
    }
}

/// Why a record was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("the node record is too large; reduce the number of retention rules")]
    TooLarge,
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

impl Deletable for StoredRecord {
    fn deleted_at(&self) -> Option<i64> {
        None
    }
}

impl Entry for StoredRecord {
    type Error = RecordError;

    const FILE_NAME: &'static str = "nodes.json";
    const SYNC_METHOD: Method = NODE_RECORDS;
    const SINGULAR: &'static str = "node record";
    const PLURAL: &'static str = "node records";
    const OVERHEAD_BYTES: usize = 100;
    const FULL: RecordError = RecordError::TooLarge;
    const IS_CACHE: bool = true;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        StoredRecord { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        Some(&self.json)
    }
}
