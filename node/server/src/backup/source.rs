//! What a backup needs to know about the node that it copies.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::RetentionSettings;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file;
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::error_text::WAL_LOSS_LISTED;
use grapevine_cluster::Cluster;
use grapevine_cluster::node_state::stored_ranges;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_gossip::rpc::{Handler, Refusal, RefusalCode, Reply, Request, Served};
use grapevine_ingest::ingester::damage::recorded_wal_losses;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId, TokenRanges};
use grapevine_storage::wal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

use crate::packs::catalog::replaced::successors;
use crate::packs::storage::{Memo, fingerprint};
use crate::replication::pack_sync::pending::Pending;

/// The file in which a node records its [`Settings`].
const SETTINGS_FILE: StateFile<Settings> = StateFile::json("storage.settings", FILE_BYTES_MAX);
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How long a backup waits for the packs that other nodes have just flushed.
const ANNOUNCEMENTS_MAX: Duration = Duration::from_secs(30);

/// A running node, reached directly or over HTTP.
pub trait RunningNode: Sync {
    /// Flushes all acknowledged lines to packs. Returns whether this node has also received the new packs of its peers.
    fn flush(&self) -> BoxFuture<'_, Result<bool>>;

    /// The packs that the node's index expects in its chunk store.
    fn inventory(&self) -> BoxFuture<'_, Result<Inventory>>;
}

/// The packs that a node's index knows, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The packs that queries read.
    pub packs: BTreeSet<String>,
    /// The packs that the node knows to be permanently lost.
    pub lost: BTreeSet<String>,
    /// The packs that wait to be deleted after a compaction, each with the pack that replaced it.
    pub replaced: BTreeMap<String, String>,
    /// The IDs of the packs that the node has split or released.
    #[serde(default)]
    pub(crate) moved: BTreeSet<String>,
    /// The token ranges for which `packs` is complete, on a cluster node with its own chunk store.
    #[serde(default)]
    pub(crate) ranges: Option<TokenRanges>,
    /// Whether the node is still fetching the packs of other ranges.
    #[serde(default)]
    pub(crate) is_syncing: bool,
    /// Describes the data of which the cluster may have no copy. Release 0.3.0 does not report it.
    #[serde(default)]
    pub(crate) losses: Option<Vec<String>>,
    /// The retention settings in effect.
    #[serde(default)]
    pub(crate) retention: RetentionSettings,
    /// The days that nodes of the cluster have evicted.
    #[serde(default)]
    pub(crate) evicted_days: BTreeSet<i32>,
}

/// Whether a pack is in [`Inventory::moved`].
pub(super) fn is_moved(moved: &BTreeSet<String>, key: &str) -> bool {
    PackName::parse(key).is_some_and(|name| moved.contains(&PackId(name.content_hash).to_string()))
}

impl Inventory {
    /// Reads the index. A node does not hear of changes to packs outside its `share`, so those are left out.
    pub(crate) fn of(index: &Index, share: &TokenRangeSet) -> Result<Self, IndexError> {
        let mut inventory = Inventory { replaced: successors(index)?, ..Inventory::default() };
        let ranges = fingerprint(share.arcs());

        for day in index.days()? {
            let Some(day) = index.day(day)? else { continue };
            let read = || Ok((Vec::from_iter(day.moved_packs()?.into_keys()), keys_within(&day, share)?));
            // A missing pack that returns in between must be in one of the lists.
            inventory.lost.extend(day.lost()?.into_iter().map(|(_, key)| key));
            let (moved, keys) = Memo::Inventory.get_or_compute(&day, ranges, read)?;

            inventory.moved.extend(moved.iter().map(PackId::to_string));
            inventory.packs.extend(keys);
        }
        Ok(inventory)
    }
}

/// The keys of the packs that have streams in these token ranges.
fn keys_within(day: &DayIndex, share: &TokenRangeSet) -> Result<Vec<String>, IndexError> {
    day.read(|snapshot| {
        let mut keys = Vec::new();
        for (id, record) in snapshot.packs()? {
            if snapshot.places(id)?.into_iter().any(|(stream, _)| share.holds(stream)) {
                keys.push(record.object_key);
            }
        }
        Ok(keys)
    })
}

/// A node's cluster, from which a restore determines whether the snapshots cover all streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The node's name in the cluster.
    pub name: String,
    /// The names of the other nodes.
    pub others: BTreeSet<String>,
    /// The number of nodes that store each stream.
    pub replication_factor: usize,
    /// Whether all nodes use one chunk store.
    pub is_store_shared: bool,
    /// Whether the node had received the packs of its peers for all streams of which it is a replica.
    pub is_in_sync: bool,
}

impl ClusterInfo {
    pub(crate) fn of(cluster: &Cluster, config: &Config) -> Self {
        let view = cluster.view();
        let peers = view.peers().values();
        let peers = peers.filter(|peer| peer.profile.state != grapevine_gossip::membership::State::Left);
        let names = peers.map(|peer| peer.id.clone()).chain(cluster.unheard());
        ClusterInfo {
            name: cluster.me().to_string(),
            others: names.filter(|name| name != cluster.me()).map(|name| name.to_string()).collect(),
            replication_factor: cluster.replication_factor(),
            is_store_shared: !config.server.chunk_store.is_empty(),
            is_in_sync: false,
        }
    }

    /// The same for a node that cannot be reached, from its data directory.
    pub fn on_disk(config: &Config) -> Option<Self> {
        #[derive(Deserialize)]
        struct Member {
            name: String,
        }
        #[derive(Deserialize)]
        struct Others {
            names: BTreeSet<String>,
        }
        let folder = config.server.data_dir.join("cluster");
        Some(ClusterInfo {
            name: read_json::<Member>(&folder.join("member.json"))?.name,
            others: read_json::<Others>(&folder.join("others.json"))
                .map(|others| others.names)
                .unwrap_or_default(),
            replication_factor: config.cluster.replication_factor,
            is_store_shared: !config.server.chunk_store.is_empty(),
            is_in_sync: false,
        })
    }

    /// Whether a backup of this node alone leaves out streams.
    pub(super) fn needs_other_nodes(&self) -> bool {
        !self.is_store_shared && self.others.len() >= self.replication_factor
    }
}

/// The settings by which a command finds a node's packs. They contain no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The URL of the HTTP API on the node's own host. Only the file has it.
    pub url: String,
    /// A random number that the node draws at every start. Only the file has it.
    start_id: Option<u64>,
    chunk_store: String,
    endpoint: String,
    region: String,
    allow_http: bool,
    virtual_hosted_style: bool,
    checksums: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    sse: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    sse_kms_key_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    storage_class: String,
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        Settings {
            url: String::new(),
            start_id: None,
            chunk_store: config.server.chunk_store.clone(),
            endpoint: config.s3.endpoint.clone(),
            region: config.s3.region.clone(),
            allow_http: config.s3.allow_http,
            virtual_hosted_style: config.s3.virtual_hosted_style,
            checksums: config.s3.checksums,
            sse: config.s3.sse.clone(),
            sse_kms_key_id: config.s3.sse_kms_key_id.clone(),
            storage_class: config.s3.storage_class.clone(),
        }
    }

    /// The settings with which the node of a data directory was last started.
    pub fn recorded(data_dir: &Path) -> Option<Self> {
        SETTINGS_FILE.read_blocking(data_dir).ok()?
    }

    /// Records the settings of a node that starts to listen on `address`. A failure does not stop the node.
    pub fn record(config: &Config, mut address: std::net::SocketAddr, seed: u64) {
        if address.ip().is_unspecified() {
            address.set_ip(match address.is_ipv4() {
                true => std::net::Ipv4Addr::LOCALHOST.into(),
                false => std::net::Ipv6Addr::LOCALHOST.into(),
            });
        }
        let scheme = if config.http.has_tls() { "https" } else { "http" };
        let url = format!("{scheme}://{address}{}", config.http.path_prefix);
        let settings = Settings { url, start_id: Some(xxh3_64(&seed.to_le_bytes())), ..Self::of(config) };

        if let Err(error) = SETTINGS_FILE.write_blocking(&config.server.data_dir, &settings) {
            tracing::info!(%error, "failed to record the storage settings; backups of the stopped node need them as flags");
            let recorded = Self::recorded(&config.server.data_dir);
            if recorded
                .is_some_and(|recorded| Settings { start_id: settings.start_id, ..recorded } != settings)
            {
                // Outdated settings would be worse than none.
                let _ = std::fs::remove_file(config.server.data_dir.join(SETTINGS_FILE.name));
            }
        }
    }

    /// Fills in the settings that a command's own configuration leaves open.
    pub fn complete(&self, config: &mut Config) {
        if config.server.chunk_store.is_empty() {
            config.server.chunk_store.clone_from(&self.chunk_store);
        }
        let s3 = &mut config.s3;
        if s3.endpoint.is_empty() {
            s3.endpoint.clone_from(&self.endpoint);
            s3.allow_http |= self.allow_http;
            s3.virtual_hosted_style |= self.virtual_hosted_style;
            s3.checksums |= self.checksums;
            if s3.region.is_empty() {
                s3.region.clone_from(&self.region);
            }
        }
        if s3.endpoint != self.endpoint {
            return;
        }

        if s3.sse.is_empty() {
            s3.sse.clone_from(&self.sse);
            s3.sse_kms_key_id.clone_from(&self.sse_kms_key_id);
        }
        if s3.storage_class.is_empty() {
            s3.storage_class.clone_from(&self.storage_class);
        }
    }
}

/// The response to `GET /backup`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub directory: DirectoryId,
    pub settings: Settings,
    pub cluster: Option<ClusterInfo>,
}

/// Identifies a data directory under any path, also across containers. The inode distinguishes it from a copy on the same
/// host, and the node's start ID from a copy of the whole disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryId {
    start_id: Option<u64>,
    inode: u64,
}

impl DirectoryId {
    pub fn of(dir: &Path) -> std::io::Result<Self> {
        let start_id = Settings::recorded(dir).and_then(|settings| settings.start_id);
        Ok(DirectoryId { start_id, inode: std::fs::metadata(dir)?.ino() })
    }
}

/// The token ranges that the node has recorded in its data directory, if any.
pub(super) async fn recorded_ranges(env: &Env) -> Option<TokenRangeSet> {
    let dir = env.data_dir.clone();
    let ranges = env.exec.run(Lane::Disk, move || stored_ranges::read(&dir)).await;
    (!ranges.is_empty()).then_some(ranges)
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    state_file::read(path, FILE_BYTES_MAX, |content| Ok(serde_json::from_slice(content)?)).ok()?
}

/// Whether a node has run in a directory, or at least its packs are there.
pub fn is_data_dir(dir: &Path) -> bool {
    let has_packs = || std::fs::read_dir(dir.join("packs")).is_ok_and(|mut tenants| tenants.next().is_some());
    dir.join("wal").is_dir() || dir.join("index").is_dir() || has_packs()
}

/// Whether the write-ahead log has records. Their lines may not be in any pack.
pub(super) async fn has_unflushed_lines(env: &Env) -> Result<bool> {
    let dir = env.data_dir.join("wal");
    let scan = move || {
        let mut has_records = false;
        if dir.try_exists()? {
            wal::scan(&dir, |_| {
                has_records = true;
                false
            })?;
        }
        Ok(has_records)
    };
    env.exec.run(Lane::Disk, scan).await
}

/// Describes the WAL records that the node has lost, unless they were recovered or the loss was acknowledged.
pub(super) async fn wal_losses(env: &Env) -> Vec<String> {
    let dir = env.data_dir.clone();
    let losses = env.exec.run(Lane::Disk, move || recorded_wal_losses(&dir)).await;
    losses.into_iter().map(|loss| format!("{loss}; {WAL_LOSS_LISTED}")).collect()
}

/// Whether the index has a folder for any day. The index of a node that may be running cannot be opened.
pub(crate) async fn has_indexed_days(env: &Env) -> bool {
    let dir = env.data_dir.join("index");
    let is_day = |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<Day>().is_ok();
    env.exec.run(Lane::Disk, move || std::fs::read_dir(dir).into_iter().flatten().flatten().any(is_day)).await
}

/// The packs that wait in the spool for their upload, by key. Opening the spool would delete a running node's files.
pub(super) async fn spooled_packs(env: &Env) -> Result<BTreeMap<String, PathBuf>> {
    let dir = env.data_dir.join("spool");
    let list = move || {
        let mut packs = BTreeMap::new();
        if dir.try_exists()? {
            for entry in std::fs::read_dir(&dir)? {
                let entry = entry?;
                let key = entry.file_name().to_string_lossy().replace('@', "/");
                if PackName::parse(&key).is_some() {
                    packs.insert(key, entry.path());
                }
            }
        }
        Ok(packs)
    };
    env.exec.run(Lane::Disk, list).await
}

/// Waits until every live peer has announced its packs to this node. Returns false if one of them does not confirm that.
pub(crate) async fn await_announcements(cluster: &Cluster) -> bool {
    let (view, deadline) = (cluster.view(), Instant::now() + 2 * ANNOUNCEMENTS_MAX);
    let me = Bytes::from(cluster.me().to_string());
    let peers = view.peers().values().filter(|peer| peer.live && peer.id != *cluster.me());
    let calls: Vec<_> = peers
        .map(|peer| cluster.peers().call(peer.address, methods::ANNOUNCED, me.clone(), deadline))
        .collect();
    join_all(calls).await.iter().all(Result::is_ok)
}

/// Responds to ANNOUNCED once the calling node has heard of all packs that this node flushed.
#[derive(Debug)]
pub(crate) struct AnnouncedHandler(pub(crate) Arc<Pending>);

impl Handler for AnnouncedHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(async move {
            let caller = std::str::from_utf8(&request.body).ok().and_then(|name| NodeId::new(name).ok());
            let caller = caller.ok_or_else(|| Refusal::new(RefusalCode::Failed, "invalid node name"))?;
            let deadline = Instant::now() + ANNOUNCEMENTS_MAX;
            while !self.0.unheard_by(&caller).is_empty() {
                if Instant::now() >= deadline {
                    return Err(Refusal::new(RefusalCode::Failed, "some packs are not announced yet"));
                }
                sleep(Duration::from_millis(100)).await;
            }
            Ok(reply.send(Bytes::new()).await?)
        })
    }
}
