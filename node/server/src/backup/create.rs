//! Takes a snapshot: flushes the node, copies the state files and the new packs, and writes the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use grapevine_base::config::limits::retention::{self, RetentionSettings};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::error_text::{COPIES_MISSING, NO_GOOD_COPY};
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::chunk_store::ChunkStore;
use xxhash_rust::xxh3::xxh3_64;

use super::catalog::{Catalog, Entry, snapshots};
use super::comparison::Comparison;
use super::copy::{Fault, Origin, ReadFailures, Writer, check};
use super::destinations::{LastSnapshot, SnapshotsGone};
use super::history::{before_loss, named_holds};
use super::losses::Losses;
use super::manifest::{
    DAMAGED, Manifest, PACKS, Pack, STATE, Snapshot, is_content, pack_object, state_object,
};
use super::manifest_cache::ManifestCache;
use super::marker;
use super::prune::{await_deletions, prune, read_keys};
use super::repair_copy;
use super::source::{
    ClusterInfo, Inventory, RunningNode, has_indexed_days, has_unflushed_lines, is_data_dir, is_moved,
    recorded_ranges, spooled_packs, wal_losses,
};
use super::state::{self, FILE_NAMES};
use super::status::{Remedy, SECOND, Status};
use crate::metadata::nodes::KNOWN_LOSSES;
use crate::packs::listing;
use crate::packs::removal::removed_days;
use crate::stored::backup_list::{List, file_key, list_key};

/// How often the chunk store is listed at most. Packs are compacted while they are copied.
const PASSES_MAX: usize = 10;
/// The most entries of `missing` that a manifest records.
const RECORDED_MAX: usize = 100;

/// How to take a snapshot.
#[derive(Clone, Debug)]
pub struct BackupOptions {
    /// The name of the host. A node that is not in a cluster is named after it.
    pub host: String,
    /// The path of the data directory, which distinguishes nodes on one host. It may be empty.
    pub data_dir: String,
    /// How long a snapshot is kept after the next one was taken.
    pub keep: Duration,
    /// Confirms that the node is meant to have less data than before, so that the earlier snapshots may expire.
    pub allow_smaller: bool,
    /// The node's cluster.
    pub cluster: Option<ClusterInfo>,
    /// The last snapshot that the node wrote to this destination. The run fails if the node has none there any more.
    pub last_snapshot: Option<LastSnapshot>,
}

impl BackupOptions {
    /// The options for a node on `host`.
    pub fn new(host: &str, keep: Duration) -> Self {
        BackupOptions {
            host: host.to_owned(),
            data_dir: String::new(),
            keep,
            allow_smaller: false,
            cluster: None,
            last_snapshot: None,
        }
    }
}

/// The result of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupReport {
    /// The name of the new snapshot, as in `web-1/7`.
    pub snapshot: String,
    /// The node's name in the backup.
    pub node: String,
    /// The number of the new snapshot.
    pub number: u64,
    /// Its time, in seconds since 1970.
    pub time: i64,
    /// The number of its packs.
    pub packs: usize,
    /// The number of lines in them.
    pub lines: u64,
    /// The number of packs that this run copied.
    pub copied: usize,
    /// The number of snapshots that this run deleted.
    pub expired: usize,
    /// What the node has and the snapshot does not.
    pub missing: Vec<String>,
    /// What the operator should know, although it does not make the snapshot incomplete.
    pub warnings: Vec<String>,
    /// Set if the snapshot is much smaller than an earlier one.
    pub shrinkage: Option<String>,
    /// Why expired snapshots could not be deleted.
    pub prune_error: Option<String>,
    /// Set if the destination does not confirm the requested server-side encryption.
    pub encryption_error: Option<String>,
    /// What ends the first entry of `missing`.
    pub(super) remedy: Remedy,
    /// The number of an earlier snapshot with lines that the node has lost, and the warning about it.
    pub(super) loss: Option<(u64, String)>,
}

impl BackupReport {
    /// Whether the snapshot holds everything that the node had when the run began.
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    fn add_missing(&mut self, text: String, remedy: Remedy) {
        if self.missing.is_empty() {
            self.remedy = remedy;
        }
        self.missing.push(text);
    }

    /// The most urgent thing that needs attention.
    fn failure(&self) -> Option<(&String, Remedy)> {
        let failures = [
            self.missing.first().map(|text| (text, self.remedy)),
            self.loss.as_ref().map(|(number, text)| (text, Remedy::Restore(*number))),
            self.encryption_error.as_ref().map(|text| (text, Remedy::Encrypt)),
            self.prune_error.as_ref().map(|text| (text, Remedy::AllowDeletion)),
        ];

        failures.into_iter().flatten().next()
    }
}

impl Status {
    /// The status that a run leaves.
    pub fn of_run(outcome: &Result<BackupReport>, place: &str) -> Self {
        let place = place.to_owned();
        match outcome {
            Err(error) => {
                let remedy = if error.is::<SnapshotsGone>() { Remedy::Mount } else { Remedy::Repeat };
                Status { failure: Some(format!("{error:#}")), remedy, place, ..Status::default() }
            }
            Ok(report) => Status {
                snapshot: Some((report.node.clone(), report.time)),
                last_success: report.is_complete().then_some(report.time),
                failure: report.failure().map(|(text, _)| text.clone()),
                remedy: report.failure().map(|(_, remedy)| remedy).unwrap_or_default(),
                place,
                keep: None,
            },
        }
    }
}

/// Takes a snapshot of the node in `env.data_dir`, whose packs are in `store`. `node` is `None` if it cannot be reached.
/// Nothing is written to the data directory.
///
/// # Errors
/// One of the stores is unavailable, or the backup cannot be written. Earlier snapshots are unaffected.
pub async fn back_up(
    env: &Env,
    store: &ChunkStore,
    place: &ChunkStore,
    options: &BackupOptions,
    node: Option<&dyn RunningNode>,
) -> Result<BackupReport> {
    let time = env.clock.now() / SECOND;
    let mut report = BackupReport { time, ..BackupReport::default() };
    let is_in_sync = flush(env, node, options, &mut report).await?;
    wal_losses(env).await.into_iter().for_each(|text| report.add_missing(text, Remedy::ResolveDamage));
    let mut cache = ManifestCache::default();
    let catalog = Catalog::read_with(place, Some(&mut cache)).await?;
    if let Some(last) = &options.last_snapshot {
        report.warnings.extend(last.check(catalog.next_number(&last.node) - 1)?);
    }

    let name = choose_name(env, &catalog, options).await;
    let writer = Writer::new(env, place, &name).await;
    let mut run = Run {
        env,
        store,
        place,
        writer,
        stored: stored_objects(place).await?,
        suspect: read_keys(place, DAMAGED).await?.unwrap_or_default(),
        catalog,
        report,
        secured: BTreeMap::new(),
        faults: BTreeMap::new(),
        failures: ReadFailures::default(),
        ranges: None,
        moved: BTreeSet::new(),
        is_syncing: false,
        retention: RetentionSettings::default(),
        evicted_days: BTreeSet::new(),
    };
    let host = key_part(&options.host);
    run.import_lists(&name, &host).await?;
    let mut snapshot = Snapshot {
        number: run.catalog.next_number(&name),
        node: name,
        time,
        confirmed_time: grapevine_base::clock::stored_time(env).await,
        host,
        data_dir: options.data_dir.clone(),
        cluster: options.cluster.clone().map(|cluster| ClusterInfo { is_in_sync, ..cluster }),
        may_be_smaller: options.allow_smaller,
        holds: Some(BTreeSet::new()),
        removed_days: removed_days::read(env).await,
        ..Snapshot::default()
    };
    let state = run.copy_state(&mut snapshot).await?;
    let manifest = Box::pin(run.copy_packs(node)).await?;
    snapshot.ranges = run.ranges.as_ref().map(TokenRangeSet::arcs);
    snapshot.moved_lines = Box::pin(run.moved_lines(&snapshot.node)).await?;
    snapshot.lines = manifest.lines();
    let days = BTreeSet::from_iter(manifest.packs.keys().filter_map(|key| Some(PackName::parse(key)?.day.0)));
    snapshot.removed_days.retain(|day, _| days.contains(day));

    let mut manifest = Manifest { snapshot, ..manifest };
    if !options.allow_smaller {
        Box::pin(run.hold_lost_lines(&mut manifest, options)).await;
    }
    let manifest = Box::pin(run.commit(manifest, &state)).await?;
    run.write_repair_copy(&manifest, state).await?;

    let Run { writer, catalog, mut report, is_syncing, .. } = run;
    let Manifest { snapshot, packs, .. } = manifest;
    report.encryption_error = match place.encryption_problem(&list_key(&snapshot.node)).await {
        Ok(problem) => problem.map(|problem| format!("the backup destination {problem}")),
        Err(error) => Some(format!("failed to check the encryption of the backup: {}", error.reason())),
    };

    let mut history = snapshots(catalog.of(&snapshot.node));
    history.push(&snapshot);
    report_loss(&history, is_syncing, &mut report);
    drop(catalog);
    match Box::pin(prune(place, &writer, &snapshot.node, options.keep, &mut cache)).await {
        Ok(expired) => report.expired = expired,
        Err(error) => report.prune_error = Some(format!("failed to delete expired snapshots: {error:#}")),
    }
    if let Err(error) = cache.save(&writer, &snapshot.node).await {
        tracing::debug!(%error, "failed to cache the manifests; the next backup downloads them");
    }
    if snapshot.cluster.as_ref().is_some_and(ClusterInfo::needs_other_nodes) {
        let warning =
            "this node stores only part of the cluster's streams; back up every node to the same location";
        report.warnings.push(warning.to_owned());
    }
    let may_lag = |cluster: &ClusterInfo| {
        !cluster.is_store_shared && (is_syncing || !cluster.is_in_sync) && !cluster.others.is_empty()
    };
    // This is not in the manifest, since the snapshots of other nodes can complete this one.
    if snapshot.cluster.as_ref().is_some_and(may_lag) && report.is_complete() {
        let problem = "this node may not have the latest packs of the other nodes";
        match node {
            Some(_) => report
                .missing
                .push(format!("{problem}; run the backup again once `grapevine ring` {COPIES_MISSING}")),
            None => report.warnings.push(format!("{problem}; back up every node to the same location")),
        }
    }
    let (id, number, lines) = (snapshot.id(), snapshot.number, snapshot.lines);
    Ok(BackupReport { snapshot: id, node: snapshot.node, number, lines, packs: packs.len(), ..report })
}

/// Warns about the latest snapshot with lines that the node has lost. The new snapshot is the last of `history`.
fn report_loss(history: &[&Snapshot], is_syncing: bool, report: &mut BackupReport) {
    let Some(new) = history.last() else { return };
    let describe = |held: &Snapshot, problem: String| {
        let text = format!(
            "{problem}; that snapshot is kept until the lines are restored with `grapevine restore --at {}`, or until a \
             backup is run with --allow-smaller",
            held.id()
        );
        (held.number, text)
    };

    if let Some(larger) = before_loss(history).first().map(|position| history[*position]) {
        let problem =
            format!("the node has {} lines, but snapshot {} has {}", new.lines, larger.id(), larger.lines);
        report.loss = Some(describe(larger, problem));
        report.shrinkage = report.loss.clone().map(|(_, text)| text);
        return;
    }

    // The replicas may be about to send the lines.
    if let Some(held) = named_holds(history).pop().map(|position| history[position]).filter(|_| !is_syncing) {
        let problem = format!(
            "the node seems to have been reverted or emptied, because it lacks lines of snapshot {}",
            held.id()
        );
        report.loss = Some(describe(held, problem));
        report.warnings.extend(report.loss.clone().map(|(_, text)| text));
    }
}

/// Flushes the node, and records the lines that remain outside packs. Returns whether it has the packs of its peers.
async fn flush(
    env: &Env,
    node: Option<&dyn RunningNode>,
    options: &BackupOptions,
    report: &mut BackupReport,
) -> Result<bool> {
    let dir = env.data_dir.clone();
    if let Some(gap) = env.exec.run(Lane::Disk, move || marker::gap(&dir)).await {
        report.missing.push(gap.to_string());
    }

    let cause = match node {
        Some(node) => match node.flush().await {
            Ok(is_in_sync) => return Ok(is_in_sync),
            Err(error) => format!("the flush failed: {error:#}"),
        },
        None => "the node could not be reached".to_owned(),
    };
    // In a cluster the unflushed lines may be on another node.
    if node.is_some() && options.cluster.is_some() || has_unflushed_lines(env).await.unwrap_or(true) {
        let text = format!("lines that are only in the write-ahead log were not backed up, because {cause}");
        report.add_missing(text, if node.is_some() { Remedy::Repeat } else { Remedy::ReachNode });
    } else if node.is_some() {
        report.warnings.push(cause);
    }
    Ok(false)
}

/// The node's name in the backup. It stays the same when the host is renamed, but two nodes never share one: the latest
/// snapshot of the one would hide that of the other.
async fn choose_name(env: &Env, catalog: &Catalog, options: &BackupOptions) -> String {
    let (dir, host) = (env.data_dir.clone(), key_part(&options.host));
    let remembered = env.exec.run(Lane::Disk, move || Status::read(&dir).snapshot).await;
    let member = options.cluster.as_ref().map(|cluster| &cluster.name);
    let name = key_part(remembered.as_ref().map(|(name, _)| name).or(member).unwrap_or(&host));
    let Some(Entry { snapshot: latest, .. }) = catalog.of(&name).last() else { return name };
    let its_dir = PathBuf::from(&latest.data_dir);
    let is_ours = match (member, &latest.cluster) {
        (Some(member), Some(cluster)) => *member == cluster.name,
        _ if latest.is_imported || remembered.is_some_and(|(_, time)| latest.time <= time) => true,
        _ if latest.host != host => false,
        _ => {
            latest.data_dir == options.data_dir
                || !env.exec.run(Lane::Disk, move || is_data_dir(&its_dir)).await
        }
    };
    match (is_ours, member) {
        (true, _) => name,
        (false, Some(member)) => key_part(member),
        (false, None) => format!("{host}-{:06x}", xxh3_64(options.data_dir.as_bytes()) & 0xff_ffff),
    }
}

/// A name as it appears in keys.
pub(super) fn key_part(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || "-._".contains(c) { c } else { '_' };
    if name.bytes().all(|byte| byte == b'.') { "node".to_owned() } else { name.chars().map(safe).collect() }
}

/// The sizes of the packs and state objects in a backup.
async fn stored_objects(place: &ChunkStore) -> Result<BTreeMap<String, u64>> {
    let objects = place.list(PACKS).await?.into_iter().chain(place.list(STATE).await?);
    Ok(objects.filter(|object| is_content(&object.key)).map(|object| (object.key, object.bytes)).collect())
}

/// The contents of the state files, by name.
type StateFiles = BTreeMap<&'static str, Bytes>;

/// One run of a backup.
struct Run<'a> {
    env: &'a Env,
    store: &'a ChunkStore,
    place: &'a ChunkStore,
    writer: Writer<'a>,
    catalog: Catalog,
    /// The sizes of the objects that the backup held when it was last listed.
    stored: BTreeMap<String, u64>,
    /// The packs whose copies a verification found damaged.
    suspect: BTreeSet<String>,
    report: BackupReport,
    /// The packs of which the backup has a good copy.
    secured: BTreeMap<String, Pack>,
    /// Why the others could not be copied.
    faults: BTreeMap<String, Fault>,
    failures: ReadFailures,
    /// The token ranges that were synced in every pass.
    ranges: Option<TokenRangeSet>,
    /// The last [`Inventory::moved`].
    moved: BTreeSet<String>,
    /// Whether the node was fetching the packs of new ranges in any pass.
    is_syncing: bool,
    /// The last [`Inventory::retention`].
    retention: RetentionSettings,
    /// The last [`Inventory::evicted_days`].
    evicted_days: BTreeSet<i32>,
}

impl Run<'_> {
    /// Records in the new snapshot which earlier ones must stay.
    async fn hold_lost_lines(&mut self, manifest: &mut Manifest, options: &BackupOptions) {
        let snapshot = &manifest.snapshot;
        let has_own_store = snapshot.cluster.as_ref().is_some_and(|cluster| !cluster.is_store_shared);
        let share = self.ranges.clone().filter(|_| has_own_store && !self.is_syncing);
        let now = self.env.clock.now();

        let comparison = Comparison {
            env: self.env,
            place: self.place,
            current: manifest,
            share: share.unwrap_or_else(TokenRangeSet::all),
            removed_days: removed_days::read(self.env).await,
            evicted_days: &self.evicted_days,
            retention: retention::from_settings(&self.retention).unwrap_or_default(),
            now: snapshot.confirmed_time.map_or(now, |confirmed| confirmed.min(now)),
        };
        let losses =
            Losses::find(&comparison, self.catalog.of(&snapshot.node), options.last_snapshot.as_ref()).await;

        manifest.snapshot.holds = Some(losses.holds);
        manifest.snapshot.may_be_smaller = losses.is_smaller_on_purpose;
        self.report.warnings.extend(losses.errors);
    }

    /// Converts the lists that an older release wrote for this node into snapshots, before they are overwritten.
    async fn import_lists(&mut self, name: &str, host: &str) -> Result<()> {
        let owners = BTreeSet::from([name, host]);
        let lists = owners.iter().filter_map(|owner| self.catalog.of(owner).last());
        let lists: Vec<Entry> = lists.filter(|entry| entry.name.is_none()).cloned().collect();
        let mut number = self.catalog.next_number(name);
        if self.catalog.of(name).last().is_some_and(|entry| entry.name.is_none()) {
            // The list keeps the number under which it was shown.
            number -= 1;
        }
        for entry in &lists {
            let mut manifest = entry.manifest(self.place).await?;
            (manifest.snapshot.node, manifest.snapshot.number) = (name.to_owned(), number);
            for (file, key) in std::mem::take(&mut manifest.snapshot.state) {
                match state::read_object(self.place, &key, &file).await {
                    Ok(content) => {
                        let key = state_object(&content);
                        self.writer.put(&key, content).await?;
                        manifest.snapshot.state.insert(file, key);
                    }
                    Err(error) => manifest.snapshot.missing.push(format!("{error:#}")),
                }
            }
            self.write_manifest(&manifest).await?;
            let owner = &entry.snapshot.node;
            let mut list = repair_copy::read(self.place, owner).await?.unwrap_or_default();
            list.snapshot = Some(number);
            self.write_list(name, &list).await?;
            if owner != name {
                self.write_list(owner, &List { snapshot: Some(0), ..List::default() }).await?;
            }
            number = number.saturating_add(1);
        }
        if !lists.is_empty() {
            self.catalog = Catalog::read(self.place).await?;
        }
        Ok(())
    }

    async fn copy_state(&mut self, snapshot: &mut Snapshot) -> Result<StateFiles> {
        let mut files = StateFiles::new();
        for name in FILE_NAMES {
            let key = match state::read_from_node(self.env, name).await {
                Ok(None) => None,
                Ok(Some(content)) => {
                    let key = state_object(&content);
                    if state::read_object(self.place, &key, name).await.is_err() {
                        self.writer.put(&key, content.clone()).await?;
                    }
                    files.insert(name, content);
                    Some(key)
                }
                Err(error) => {
                    self.report.missing.push(format!("changes to `{name}` were not backed up: {error:#}"));
                    let previous = self.catalog.of(&snapshot.node).last();
                    previous.and_then(|entry| entry.snapshot.state.get(name).cloned())
                }
            };
            snapshot.state.extend(key.map(|key| (name.to_owned(), key)));
        }
        Ok(files)
    }

    /// Copies packs until the backup holds all that the node had at one moment. Returns a manifest with only the packs.
    async fn copy_packs(&mut self, node: Option<&dyn RunningNode>) -> Result<Manifest> {
        let (mut pass, mut absent_before) = (0, BTreeSet::new());
        loop {
            pass += 1;
            // A pack moves from the index to the spool and on to the store, so it is seen at least once in this order.
            let inventory = match node {
                Some(node) => Some(node.inventory().await),
                None => None,
            };
            let (
                Inventory {
                    packs: indexed,
                    lost,
                    replaced,
                    moved,
                    ranges,
                    is_syncing,
                    losses,
                    retention,
                    evicted_days,
                },
                inventory_error,
            ) = match inventory {
                Some(Ok(inventory)) => (inventory, None),
                Some(Err(error)) => (Inventory::default(), Some(error)),
                None => (Inventory::default(), None),
            };
            let spooled = spooled_packs(self.env).await?;
            let listed = self.list_packs().await?;
            let ranges = match ranges {
                Some(arcs) => Some(TokenRangeSet::of_arcs(&arcs)),
                None => recorded_ranges(self.env).await,
            };
            self.ranges = self.ranges.take().into_iter().chain(ranges).reduce(|before, now| before.and(&now));
            self.is_syncing |= is_syncing;
            self.retention = retention;
            self.evicted_days = evicted_days;
            // The file of a split or released pack only waits for its deletion.
            let all: BTreeSet<&String> = listed
                .keys()
                .chain(spooled.keys())
                .filter(|key| !is_moved(&moved, key))
                .chain(&indexed)
                .chain(&lost)
                .collect();
            self.moved = moved;
            // A compacted pack is only needed if its successor cannot be copied.
            let (compacted, current): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|key| replaced.contains_key(*key));
            let (copied_before, mut packs, mut absent) =
                (self.report.copied, BTreeMap::new(), BTreeSet::new());
            for key in current.into_iter().chain(compacted) {
                if replaced.get(key).is_some_and(|successor| packs.contains_key(successor)) {
                    continue;
                }
                match self.secure(key, spooled.get(key).map(PathBuf::as_path)).await? {
                    Some(pack) => drop(packs.insert(key.clone(), pack)),
                    None => drop(absent.insert(key.clone())),
                }
            }
            // Without an index to compare with, only a listing that finds nothing new proves that no pack was missed.
            let is_proven = !indexed.is_empty() || self.report.copied == copied_before;
            let is_settled = is_proven && absent.is_subset(&absent_before);
            if !is_settled && pass < PASSES_MAX {
                absent_before = absent;
                continue;
            }

            self.report.missing.extend(match losses {
                Some(losses) => losses,
                None => KNOWN_LOSSES
                    .read(self.env)
                    .await
                    .unwrap_or_else(|error| Some(vec![error.to_string()]))
                    .unwrap_or_default(),
            });
            if !is_proven {
                self.report
                    .missing
                    .push("the chunk store kept changing, so packs may have been missed".to_owned());
            }
            let is_compared = node.is_some() && inventory_error.is_none();
            if !is_compared && packs.is_empty() && absent.is_empty() && has_indexed_days(self.env).await {
                let text = "the node has an index, but the chunk store has no packs; check --chunk-store and the mounts";
                self.report.missing.push(text.to_owned());
            }
            if let Some(error) = inventory_error {
                self.report
                    .warnings
                    .push(format!("the packs were not compared with the node's index: {error:#}"));
            }
            for key in &absent {
                let fault = self.faults.get(key).unwrap_or(&Fault::Missing);
                let text = format!("pack `{key}` {fault} {NO_GOOD_COPY}");
                let is_lost = lost.contains(key) && matches!(fault, Fault::Missing | Fault::Damaged);
                match is_lost {
                    true => self.report.warnings.push(text),
                    false => self.report.add_missing(text, Remedy::ResolveDamage),
                }
            }
            for (key, pack) in packs.iter().filter(|(key, _)| !spooled.contains_key(*key)) {
                if listed.get(key).is_none_or(|bytes| *bytes != pack.bytes) {
                    let text = format!(
                        "pack `{key}` is missing or damaged on the node; the snapshot uses an earlier copy"
                    );
                    self.report.warnings.push(text);
                }
            }
            if injected::is("skips-pack-in-backup") {
                packs.pop_last();
            }
            return Ok(Manifest { packs, lost_packs: absent, ..Manifest::default() });
        }
    }

    /// Lists the node's stores. An unreadable folder is an error if an earlier snapshot shows that it is a tenant's.
    async fn list_packs(&self) -> Result<BTreeMap<String, u64>> {
        let tenants: BTreeSet<&str> =
            self.catalog.packs.keys().filter_map(|key| key.split('/').next()).collect();
        for tenant in tenants {
            self.store.folders(tenant).await?;
        }
        Ok(listing::sizes(self.store).await?)
    }

    /// See [`Snapshot::moved_lines`].
    async fn moved_lines(&self, node: &str) -> Result<u64> {
        let Some(previous) = self.catalog.of(node).last().filter(|_| !self.moved.is_empty()) else {
            return Ok(0);
        };
        let packs = previous.manifest(self.place).await?.packs.into_iter();
        Ok(packs
            .filter(|(key, _)| is_moved(&self.moved, key))
            .map(|(_, pack)| pack.lines)
            .fold(0, u64::saturating_add))
    }

    /// Makes sure that the backup has a good copy of a pack.
    async fn secure(&mut self, key: &str, spooled: Option<&Path>) -> Result<Option<Pack>> {
        if let Some(pack) = self.secured.get(key) {
            return Ok(Some(*pack));
        }
        let (object, known) = (pack_object(key), self.catalog.packs.get(key).copied());
        let (stored, in_backup) = (self.stored.get(&object).copied(), Origin::Object(self.place, &object));
        let mut pack = known.filter(|pack| Some(pack.bytes) == stored);
        if pack.is_some() && self.suspect.contains(key) && check(self.env, in_backup, key).await.is_err() {
            pack = None;
        }
        let lines = known.map(|pack| pack.lines);
        for origin in spooled.map(Origin::File).into_iter().chain([Origin::Object(self.store, key)]) {
            if pack.is_some() {
                break;
            }
            let copied = self.writer.copy_pack(origin, key, &object, lines).await?;
            self.failures.record(copied.as_ref().err())?;
            match copied {
                Ok(copied) => (pack, self.report.copied) = (Some(copied), self.report.copied + 1),
                Err(fault) => drop(self.faults.insert(key.to_owned(), fault)),
            }
        }
        // An interrupted run may have left a good copy that no manifest names.
        if pack.is_none() && stored.is_some() {
            let bytes = check(self.env, in_backup, key).await.ok();
            pack = bytes.map(|bytes| Pack { bytes, lines: lines.unwrap_or(0) });
        }
        self.secured.extend(pack.map(|pack| (key.to_owned(), pack)));
        Ok(pack)
    }

    /// Writes the manifest, and then copies again whatever another node has deleted in the meantime.
    async fn commit(&mut self, mut manifest: Manifest, state: &StateFiles) -> Result<Manifest> {
        let own: BTreeSet<String> = manifest.objects().collect();
        let is_orphan = |object: &&String| !own.contains(*object) && !self.catalog.needs(object);
        manifest.orphans = self.stored.keys().filter(is_orphan).cloned().collect();
        self.finish(&mut manifest).await?;

        await_deletions(self.place, &manifest).await?;
        self.stored = stored_objects(self.place).await?;
        for content in state.values().filter(|content| !self.stored.contains_key(&state_object(content))) {
            self.writer.put(&state_object(content), content.clone()).await?;
        }
        let is_deleted = |key: &&String| !self.stored.contains_key(&pack_object(key));
        let deleted: Vec<String> = manifest.packs.keys().filter(is_deleted).cloned().collect();
        let missing_before = self.report.missing.len();
        for key in deleted {
            self.secured.remove(&key);
            if self.secure(&key, None).await?.is_none() {
                manifest.packs.remove(&key);
                self.report.missing.push(format!("pack `{key}` was deleted from the backup during this run"));
                manifest.lost_packs.insert(key);
            }
        }
        if self.report.missing.len() > missing_before {
            manifest.snapshot.number = manifest.snapshot.number.saturating_add(1);
            self.finish(&mut manifest).await?;
        }
        Ok(manifest)
    }

    async fn finish(&self, manifest: &mut Manifest) -> Result<()> {
        manifest.snapshot.lines = manifest.lines();
        let (missing, snapshot) = (&self.report.missing, &mut manifest.snapshot);
        snapshot.missing = missing.iter().take(RECORDED_MAX).cloned().collect();
        if let Some(more @ 1..) = missing.len().checked_sub(RECORDED_MAX) {
            snapshot.missing.push(format!("{more} more packs were not backed up"));
        }
        self.write_manifest(manifest).await
    }

    async fn write_manifest(&self, manifest: &Manifest) -> Result<()> {
        let (name, bytes) = manifest.encode();
        let bytes = Bytes::from(bytes);
        for key in name.keys() {
            self.writer.put(&key, bytes.clone()).await?;
        }
        Ok(())
    }

    async fn write_repair_copy(&self, manifest: &Manifest, state: StateFiles) -> Result<()> {
        let Snapshot { node, host, .. } = &manifest.snapshot;
        for (name, content) in state {
            self.writer.put(&file_key(host, name), content).await?;
        }
        let mut list = repair_copy::read(self.place, node).await?.unwrap_or_default();
        list.update(manifest);
        self.write_list(node, &list).await
    }

    async fn write_list(&self, node: &str, list: &List) -> Result<()> {
        self.writer.put(&list_key(node), serde_json::to_vec(list)?.into()).await
    }
}
