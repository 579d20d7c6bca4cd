//! Records in each store outside the data directory who owns it, so that nobody else deletes there.
//!
//! A cluster writes its name to `@cluster`. A single node writes a random ID to `@owner`, because release 0.3.0 would
//! take any `@cluster` for that of another cluster. The marker also shows that the store is mounted. Its
//! stamp (`packs/stamps`) tells the owner from a copy with the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::state_file::StateFile;
use grapevine_base::telemetry::error_text::OWNER_UNKNOWN;
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_macros::compile_once;
use grapevine_storage::chunk_store::ChunkStore;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::origin::{ORIGIN, Origin};
use super::pending_scans::PendingScans;
use super::stamps::{self, Stamps};
use super::{listing, marker};

const CLUSTER_MARKER: &str = "@cluster";
const NODE_MARKER: &str = "@owner";
/// How long the markers of a store are relied on.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a single node writes a new stamp, besides at each start.
const RESTAMP_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// How long a node waits to hear of a new stamp from the node that wrote it.
const GOSSIP_WAIT: Duration = Duration::from_secs(5);
const GOSSIP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many stamps of other nodes are kept. A store keeps its owner while it is absent for fewer replacements of nodes.
const ADOPTED_MAX: usize = 1_000;

const FILE: StateFile<Recorded> = StateFile::json("stores.claims", 1 << 20);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Recorded {
    /// The content of this node's `@owner`.
    id: String,
    /// The names of the stores in which this node has seen a marker.
    marked: BTreeSet<String>,
    stamps: Stamps,
    /// The published stamps of nodes that have since left the cluster or lost their disks, oldest first.
    adopted: Vec<String>,
    /// Whether the data directory is newer than stamps, so that a marker without one is not from its past.
    is_new: bool,
}

/// Says whether another node has published a store or a stamp as marked, or `None` while that is unknown.
pub(super) type Others<'a> = &'a (dyn Fn(&str) -> Option<bool> + Sync);

/// What the markers of a store say.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Owner {
    Nobody,
    Cluster(String),
    Node(String),
    /// Someone with this node's ID or cluster key, and an unknown stamp.
    Namesake,
}

/// Why a node may only read a store.
#[derive(Debug, thiserror::Error)]
#[error("the store `{store}` {reason}, so this node deletes nothing there until `grapevine store claim`")]
pub(crate) struct NotOwned {
    store: String,
    reason: String,
}

/// A node lacks the records that say whether the marker of a store is its cluster's.
#[derive(Debug, thiserror::Error)]
#[error("{OWNER_UNKNOWN} whether they own the store `{0}`")]
pub(crate) struct OwnerUnknown(pub(crate) String);

/// A node's rights in its stores.
#[derive(Debug)]
pub(crate) struct Claims {
    env: Env,
    spool: Spool,
    /// `None` on a single node.
    cluster: Option<String>,
    recorded: Mutex<Recorded>,
    inherited: Mutex<BTreeSet<String>>,
    /// The owner of each store at the last check, and the time of that check.
    checked: Mutex<BTreeMap<String, (Owner, i64)>>,
    /// The last `@cluster` of each store, with its stamp. A new cluster may have written it to a mount point.
    cluster_markers: Mutex<BTreeMap<String, String>>,
    /// The stamps that the nodes of the cluster published at the last call of [`Self::adopt_stamps`].
    published: Mutex<BTreeSet<String>>,
    /// Identifies the stamps that this process writes.
    series: u64,
    /// When this process last tried to write the marker of each store.
    stamped_at: Mutex<BTreeMap<String, i64>>,
    /// Held while the file is written.
    saving: tokio::sync::Mutex<()>,
    scans: Arc<PendingScans>,
}

impl Claims {
    /// `stores` has the names of the stores in use. `is_empty` says that the node has no indexed day.
    pub(crate) async fn open(
        env: &Env,
        spool: Spool,
        scans: Arc<PendingScans>,
        cluster: Option<&str>,
        stores: &[&str],
        is_empty: bool,
    ) -> Result<Self> {
        let loaded = FILE
            .load(env)
            .await
            .inspect_err(|error| tracing::warn!(%error, "failed to read `stores.claims`"));
        let mut recorded = match loaded.ok().flatten() {
            Some(recorded) => recorded,
            None => {
                let first = Recorded { is_new: is_empty, ..Recorded::default() };
                if let Err(error) = FILE.write(env, first.clone()).await {
                    tracing::warn!(%error, "failed to write `stores.claims`");
                }
                first
            }
        };
        recorded.marked.retain(|name| stores.contains(&name.as_str()));
        let origin = ORIGIN.read(env).await.context("failed to read `stores.origin`")?;

        Ok(Claims {
            env: env.clone(),
            spool,
            cluster: cluster.map(str::to_owned),
            recorded: recorded.into(),
            inherited: origin.map(|origin| origin.inherited).unwrap_or_default().into(),
            checked: Mutex::default(),
            cluster_markers: Mutex::default(),
            published: Mutex::default(),
            series: rand::random(),
            stamped_at: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            scans,
        })
    }

    /// The stores in which this node has seen a marker, and the stamps of its cluster.
    pub(crate) fn marked(&self) -> BTreeSet<String> {
        let recorded = lock(&self.recorded);

        recorded.marked.iter().cloned().chain(recorded.stamps.latest()).collect()
    }

    /// Takes what all nodes publish as marked, and records the stamps that have disappeared from it. The node that wrote a
    /// marker can leave before any other node has read it.
    pub(super) async fn adopt_stamps(&self, mut published: BTreeSet<String>) -> Result<()> {
        published.retain(|name| stamps::is_published(name));
        let withdrawn: Vec<String> = lock(&self.published).difference(&published).cloned().collect();

        let adopt = |recorded: &mut Recorded| {
            recorded.adopted.retain(|stamp| !withdrawn.contains(stamp));
            recorded.adopted.extend_from_slice(&withdrawn);
            recorded.adopted.drain(..recorded.adopted.len().saturating_sub(ADOPTED_MAX));
        };
        if !withdrawn.is_empty() {
            self.record(&adopt).await?;
        }

        *lock(&self.published) = published;
        Ok(())
    }

    /// Makes a store unavailable while it is empty, if this node or another one has seen a marker in it.
    pub(super) fn guard(&self, name: &str, store: &ChunkStore, is_marked_for_others: bool) {
        if (is_marked_for_others || lock(&self.recorded).marked.contains(name))
            && !injected::is("writes-to-mount-point")
        {
            store.expect_marker(Some(if self.cluster.is_some() { CLUSTER_MARKER } else { NODE_MARKER }));
        }
    }

    /// Fails unless this node may delete in a store, and claims one without an owner.
    #[compile_once]
    pub(super) async fn check(&self, name: &str, store: &ChunkStore, others: Others<'_>) -> Result<()> {
        let now = self.env.clock.now();
        let is_within = |interval: Duration, at: i64| Duration::from_nanos(now.abs_diff(at)) < interval;
        let before = lock(&self.checked).get(name).cloned();
        if before.as_ref().is_some_and(|(owner, at)| is_within(RECHECK_INTERVAL, *at) && *owner == self.me())
        {
            return self.judge(name, &self.me());
        }

        let before = before.map(|(owner, _)| owner);
        let is_marked_for_others = others(name);
        self.guard(name, store, is_marked_for_others == Some(true));
        let mut owner = self.identify_owner(name, store, others, before != Some(Owner::Namesake)).await?;
        if before.is_some_and(|before| before != owner) && owner != self.me() {
            self.scans.on_changed(name);
        }

        let verdict = self.judge(name, &owner);
        let is_stamped = self.cluster.is_some()
            || injected::is("keeps-one-stamp")
            || lock(&self.stamped_at).get(name).is_some_and(|at| is_within(RESTAMP_INTERVAL, *at));
        if verdict.is_ok() && (owner != self.me() || !is_stamped) && is_marked_for_others.is_some() {
            match self.write_marker(name, store, &owner).await {
                Ok(()) => owner = self.me(),
                // Retention must also work in a full store. A later check claims it.
                Err(error) => {
                    tracing::info!(store = name, error = format!("{error:#}"), "failed to claim a store")
                }
            }
        }
        self.remember(name, store, owner).await;
        verdict
    }

    /// Reads the markers of a store, and checks the stamp if they name this node or its cluster.
    async fn identify_owner(
        &self,
        name: &str,
        store: &ChunkStore,
        others: Others<'_>,
        waits: bool,
    ) -> Result<Owner> {
        let (owner, text) = read_markers(store).await?;
        let stamp = marker::stamp(&text);
        let is_known = stamp.is_some_and(|stamp| lock(&self.recorded).stamps.contains(stamp));
        if matches!(owner, Owner::Cluster(_)) {
            self.on_cluster_marker(name, text);
        }

        let is_own = match &owner {
            _ if is_known || injected::is("trusts-owner-name") => true,
            Owner::Node(id) if *id == lock(&self.recorded).id => stamp.is_none(),
            Owner::Cluster(_) if owner == self.me() => {
                self.is_vouched_for(name, stamp, others, waits).await?
            }
            _ => return Ok(owner),
        };
        Ok(if is_own { owner } else { Owner::Namesake })
    }

    /// Whether a node of this cluster knows the marker of a store as its own.
    async fn is_vouched_for(
        &self,
        name: &str,
        stamp: Option<u64>,
        others: Others<'_>,
        waits: bool,
    ) -> Result<bool> {
        let Recorded { is_new, marked, adopted, .. } = lock(&self.recorded).clone();
        if stamp.is_none() && (!is_new || marked.contains(name)) {
            return Ok(true);
        }

        let published = stamp.map_or_else(|| name.to_owned(), stamps::published);
        let is_vouched = || if adopted.contains(&published) { Some(true) } else { others(&published) };
        let deadline = Instant::now() + GOSSIP_WAIT;
        while waits && is_vouched() != Some(true) && Instant::now() < deadline {
            sleep(GOSSIP_POLL_INTERVAL).await;
        }

        let is_own = is_vouched().ok_or_else(|| OwnerUnknown(name.to_owned()))?;
        if let Some(stamp) = stamp.filter(|_| is_own)
            && let Err(error) = self.record(&|recorded| recorded.stamps.insert(stamp)).await
        {
            tracing::info!(error = format!("{error:#}"), "failed to record a store; retrying");
        }
        Ok(is_own)
    }

    /// Takes these stores from whoever owns them, on the operator's word. Empty ones are accepted as they are.
    pub(super) async fn take_over(&self, stores: &[(&str, ChunkStore)]) -> Result<()> {
        // The original of a copied data directory has the same ID, and release 0.4.0 does not check stamps.
        if !lock(&self.inherited).is_empty() {
            self.record(&|recorded| recorded.id.clear()).await?;
        }

        for (name, store) in stores {
            store.expect_marker(None);
            let written = async { self.write_marker(name, store, &owner_of(store).await?).await }.await;
            self.guard(name, store, false);
            written.with_context(|| format!("failed to claim the store `{name}`"))?;

            self.remember(name, store, self.me()).await;
            tracing::info!(store = name, "an operator claimed a store for this node");
        }

        if let Some(origin) = ORIGIN.read(&self.env).await? {
            ORIGIN.write(&self.env, Origin { inherited: BTreeSet::new(), ..origin }).await?;
        }
        lock(&self.inherited).clear();
        stores.iter().for_each(|(name, _)| self.scans.on_changed(name));
        Ok(())
    }

    fn on_cluster_marker(&self, name: &str, text: String) {
        let before = lock(&self.cluster_markers).insert(name.to_owned(), text.clone());
        if before.is_some_and(|before| before != text) {
            self.scans.on_changed(name);
        }
    }

    fn me(&self) -> Owner {
        self.cluster.clone().map_or_else(|| Owner::Node(lock(&self.recorded).id.clone()), Owner::Cluster)
    }

    fn judge(&self, name: &str, owner: &Owner) -> Result<()> {
        let reason = match owner {
            _ if injected::is("ignores-store-owner") => return Ok(()),
            Owner::Cluster(other) if Some(other) != self.cluster.as_ref() => {
                format!("belongs to the cluster {other:?}")
            }
            // A single node that founds a cluster takes its stores along.
            Owner::Node(other) if *other != lock(&self.recorded).id => "belongs to another node".to_owned(),
            _ if lock(&self.inherited).contains(name) => {
                "belongs to the node from which this one was copied or restored".to_owned()
            }
            Owner::Namesake if self.cluster.is_some() => {
                "belongs to another cluster with the same key".to_owned()
            }
            Owner::Namesake => "belongs to another copy of this node".to_owned(),
            _ => return Ok(()),
        };
        Err(NotOwned { store: name.to_owned(), reason }.into())
    }

    async fn write_marker(&self, name: &str, store: &ChunkStore, former: &Owner) -> Result<()> {
        lock(&self.stamped_at).insert(name.to_owned(), self.env.clock.now());
        let stamp = lock(&self.recorded).stamps.next(self.series);
        self.record(&|recorded| recorded.stamps.insert(stamp)).await?;

        let (key, text) = match &self.cluster {
            Some(cluster) => (CLUSTER_MARKER, marker::stamped(cluster, stamp)),
            None => (NODE_MARKER, marker::stamped(&self.durable_id().await?, stamp)),
        };
        marker::write(store, key, text.clone(), &self.spool, &self.env.exec).await?;
        if self.cluster.is_some() {
            self.on_cluster_marker(name, text);
        }

        match (former, &self.cluster) {
            (Owner::Node(_), Some(_)) => marker::delete(store, NODE_MARKER).await,
            (Owner::Cluster(_), None) => marker::delete(store, CLUSTER_MARKER).await,
            _ => Ok(()),
        }
    }

    async fn durable_id(&self) -> Result<String> {
        let draw = |recorded: &mut Recorded| {
            if recorded.id.is_empty() {
                recorded.id = format!("{:016x}", rand::random::<u64>());
            }
        };
        self.record(&draw).await?;
        Ok(lock(&self.recorded).id.clone())
    }

    async fn remember(&self, name: &str, store: &ChunkStore, owner: Owner) {
        if owner != Owner::Nobody {
            self.guard(name, store, true);
        }

        // A recorded store vouches for a marker without a stamp.
        if ![Owner::Nobody, Owner::Namesake].contains(&owner)
            && let Err(error) = self.record(&|recorded| recorded.marked.extend([name.to_owned()])).await
        {
            tracing::info!(error = format!("{error:#}"), "failed to record a store; retrying");
        }
        lock(&self.checked).insert(name.to_owned(), (owner, self.env.clock.now()));
    }

    async fn record(&self, change: &(dyn Fn(&mut Recorded) + Sync)) -> Result<()> {
        let _turn = self.saving.lock().await;
        let mut changed = lock(&self.recorded).clone();
        change(&mut changed);

        if changed != *lock(&self.recorded) {
            FILE.write(&self.env, changed.clone()).await.context("failed to write `stores.claims`")?;
            *lock(&self.recorded) = changed;
        }
        Ok(())
    }
}

/// Like [`Claims::guard`], for a command that runs outside the node. It blocks.
pub(crate) fn guard_from_outside(data_dir: &Path, name: &str, store: &ChunkStore) {
    // The node reports an unreadable file, and writes it again.
    let recorded = FILE.read_blocking(data_dir).ok().flatten().unwrap_or_default();

    // The store also accepts the marker of a cluster.
    store.expect_marker(recorded.marked.contains(name).then_some(NODE_MARKER));
}

async fn owner_of(store: &ChunkStore) -> Result<Owner> {
    Ok(read_markers(store).await?.0)
}

/// Also returns the whole marker.
async fn read_markers(store: &ChunkStore) -> Result<(Owner, String)> {
    if let Some(text) = marker::read_with_stamp(store, CLUSTER_MARKER).await? {
        return Ok((Owner::Cluster(text.trim().to_owned()), text));
    }

    Ok(match marker::read_with_stamp(store, NODE_MARKER).await? {
        Some(text) => (Owner::Node(text.trim().to_owned()), text),
        None => (Owner::Nobody, String::new()),
    })
}

/// Before a restore into a data directory that has never used these stores, makes it inherit them if they are in use.
/// Returns whether they are.
pub(crate) async fn inherit_if_used(env: &Env, stores: &[ChunkStore]) -> Result<bool> {
    if let Some(origin) = ORIGIN.read(env).await? {
        return Ok(origin.identity == Origin::RESTORED || !origin.inherited.is_empty());
    }

    for store in stores {
        // Single nodes of release 0.3.0 have claimed nothing.
        if owner_of(store).await? != Owner::Nobody || !listing::days(store).await?.is_empty() {
            ORIGIN.write(env, Origin { identity: Origin::RESTORED, ..Origin::default() }).await?;
            return Ok(true);
        }
    }

    // A second run must not take the packs of this one for those of another node.
    if !stores.is_empty() {
        ORIGIN.write(env, Origin::default()).await?;
    }
    Ok(false)
}
