//! The store for small replicated entries: saved searches, dashboards and sites.
//!
//! Each kind is a [last-writer-wins map](lww) in a state file of its own. All users of a tenant share the entries, and
//! every node stores those of all tenants.

pub(crate) mod quota;
pub(crate) mod sites;

use std::collections::BTreeMap;
use std::hash::Hash;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use bincode::{Decode, Encode};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file;
use grapevine_ruler::lww::{self, Deletable};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Maximum size of a name in bytes. It is far more than the web UI needs.
pub const NAME_BYTES_MAX: usize = 400;
/// Maximum size of a file. It is more than the quotas allow for all entries.
const FILE_BYTES_MAX: u64 = 1 << 27;
const VERSION: u32 = 1;

/// The key of a saved search or a dashboard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub struct Name {
    /// The tenant.
    pub tenant: String,
    /// The name that the user chose.
    pub name: String,
}

/// A saved item or its tombstone. Of two entries with one name the greater wins, which must be the later write.
pub trait Entry:
    Clone + Ord + Hash + Deletable + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// Why a change fails.
    type Error: From<anyhow::Error> + std::error::Error + Send + Sync + 'static;

    /// The entries are stored in the file `KEY.json`, under this key.
    const KEY: &'static str;
    /// What one entry is called in messages.
    const SINGULAR: &'static str;
    /// What several entries are called in messages.
    const PLURAL: &'static str;
    /// An upper bound on the size of an entry without its name and content.
    const OVERHEAD_BYTES: usize;
    /// The error for a quota that is reached.
    const FULL: Self::Error;
    /// Whether the file is only a cache of what nodes publish. The store then keeps working on a full or damaged disk.
    const IS_CACHE: bool = false;

    /// When the entry was written, in nanoseconds.
    fn time(&self) -> i64;

    /// The same entry with another time.
    fn with_time(self, at: i64) -> Self;

    /// What the user saved, or `None` for a tombstone.
    fn content(&self) -> Option<&str>;

    /// Merges entries into a map.
    fn merge(map: &mut Entries<Self>, entries: impl IntoIterator<Item = (Name, Self)>) {
        lww::merge(map, entries);
    }
}

/// All entries of one kind, including tombstones.
pub(crate) type Entries<E> = BTreeMap<Name, E>;

/// This node's copy of all entries of one kind.
#[derive(Debug)]
pub struct Store<E> {
    env: Env,
    path: PathBuf,
    entries: watch::Sender<Arc<Entries<E>>>,
    /// Serializes writes to the file.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct FileContent<E> {
    version: u32,
    /// One list, under [`Entry::KEY`].
    #[serde(flatten)]
    lists: BTreeMap<String, Vec<(Name, E)>>,
}

impl<E: Entry> Store<E> {
    /// Loads the entries from the data directory.
    ///
    /// # Errors
    /// The file cannot be read. Continuing without it would lose entries at the next write.
    pub async fn open(env: Env) -> anyhow::Result<Self> {
        let path = env.data_dir.join(format!("{}.json", E::KEY));
        let from = path.clone();
        let entries = env.exec.run(Lane::Disk, move || read(&from)).await;
        let entries = Self::tolerate(entries).with_context(|| format!("failed to load the {}", E::PLURAL))?;
        Ok(Store {
            env,
            path,
            entries: watch::Sender::new(Arc::new(entries)),
            writing: tokio::sync::Mutex::default(),
        })
    }

    /// Ignores a failure to access the file if that is only a cache.
    fn tolerate<T: Default>(outcome: anyhow::Result<T>) -> anyhow::Result<T> {
        match outcome {
            Err(error) if E::IS_CACHE => {
                tracing::warn!(error = format!("{error:#}"), "keeping the {} in memory", E::PLURAL);
                Ok(T::default())
            }
            outcome => outcome,
        }
    }

    /// All entries, including tombstones. This is the state that nodes exchange.
    pub fn known(&self) -> Arc<Entries<E>> {
        self.entries.borrow().clone()
    }

    /// Watches the entries. A change is reported once it is durable.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Entries<E>>> {
        self.entries.subscribe()
    }

    /// Waits for the first entry.
    pub(crate) async fn filled(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.entries.subscribe().wait_for(|entries| !entries.is_empty()).await;
    }

    /// A hash of all entries, which is equal on nodes that have the same state.
    pub fn digest(&self) -> u64 {
        lww::digest(&self.known())
    }

    /// Replaces an entry atomically and durably, and returns the new one. `next` gets the current entry and the time of the
    /// write.
    pub(crate) async fn update(
        &self,
        name: Name,
        next: impl FnOnce(Option<&E>, i64) -> Result<E, E::Error>,
    ) -> Result<E, E::Error> {
        let _one_at_a_time = self.writing.lock().await;
        let entries = self.known();
        let current = entries.get(&name);
        let entry = next(current, lww::write_time(current.map(E::time), self.env.clock.now()))?;
        if !quota::has_room(&entries, &name, &entry) {
            return Err(E::FULL);
        }
        self.store(vec![(name, entry.clone())]).await?;
        Ok(entry)
    }

    /// Merges entries from another node or from a backup.
    ///
    /// # Errors
    /// A quota is reached, or the file cannot be written.
    pub async fn learn(&self, delta: Vec<(Name, E)>) -> Result<(), E::Error> {
        let _one_at_a_time = self.writing.lock().await;
        self.store(delta).await
    }

    /// Merges entries and writes the file. The caller holds `writing`.
    async fn store(&self, delta: Vec<(Name, E)>) -> Result<(), E::Error> {
        let before = self.known();
        let mut entries = (*before).clone();
        E::merge(&mut entries, delta);
        lww::expire_tombstones(&mut entries, self.env.clock.confirmed());
        quota::limit_tombstones(&mut entries);
        if entries == *before {
            return Ok(());
        }
        if !quota::can_store(&entries) {
            return Err(E::FULL);
        }
        let (path, written) = (self.path.clone(), entries.clone());
        Self::tolerate(self.env.exec.run(Lane::Disk, move || write(&path, written)).await)?;
        self.entries.send_replace(Arc::new(entries));
        Ok(())
    }
}

fn read<E: Entry>(path: &Path) -> anyhow::Result<Entries<E>> {
    let failed = || format!("failed to read `{}`; restore it from a backup, or move it away", path.display());
    Ok(state_file::load(path, FILE_BYTES_MAX, parse).with_context(failed)?.unwrap_or_default())
}

fn parse<E: Entry>(text: &[u8]) -> anyhow::Result<Entries<E>> {
    let FileContent::<E> { version, lists } = serde_json::from_slice(text)?;
    ensure!(version == VERSION, "unsupported file version `{version}` (this release reads {VERSION})");
    ensure!(lists.keys().eq([E::KEY]), "expected exactly the fields `version` and `{}`", E::KEY);
    Ok(lists.into_values().flatten().collect())
}

fn write<E: Entry>(path: &Path, entries: Entries<E>) -> anyhow::Result<()> {
    let lists = BTreeMap::from([(E::KEY.to_owned(), entries.into_iter().collect())]);
    let text = serde_json::to_vec(&FileContent { version: VERSION, lists })?;
    state_file::write(path, &text).with_context(|| format!("failed to write `{}`", path.display()))
}
