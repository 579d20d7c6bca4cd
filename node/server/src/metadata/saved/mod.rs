//! The store for small replicated entries: saved searches, dashboards, log formats and sites.
//!
//! Each kind is a [last-writer-wins map](lww) in a state file of its own. All users of a tenant share the entries, and
//! every node stores those of all tenants.

mod journal;
pub(crate) mod quota;
pub(crate) mod sites;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::Hash;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, ensure};
use bincode::{Decode, Encode};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;
use grapevine_base::state_store::{StateStore, Transaction};
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::{self, Deletable};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Maximum size of a name in bytes. It is far more than the web UI needs.
pub const NAME_BYTES_MAX: usize = 400;
/// Maximum size of a file. It is more than the quotas allow for all entries.
const FILE_BYTES_MAX: u64 = 1 << 27;
/// A store with fewer entries is always written whole.
const JOURNAL_FROM: injected::Limit<usize> = injected::Limit { real: 32, simulated: 4 };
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
    Clone
    + std::fmt::Debug
    + Ord
    + Hash
    + Deletable
    + Serialize
    + DeserializeOwned
    + Encode
    + Decode<()>
    + Send
    + Sync
    + 'static
{
    /// Why a change fails.
    type Error: From<anyhow::Error> + std::error::Error + Send + Sync + 'static;

    /// The name of the file. Without `.json`, it is also the key of the entries in that file.
    const FILE_NAME: &'static str;
    /// The RPC method that syncs the store.
    const SYNC_METHOD: Method;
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
    /// Whether new entries are appended to a [`journal`] first, because thousands arrive one by one.
    const HAS_JOURNAL: bool = false;

    /// When the entry was written, in nanoseconds.
    fn time(&self) -> i64;

    /// The same entry with another time.
    fn with_time(self, at: i64) -> Self;

    /// What the user saved, or `None` for a tombstone.
    fn content(&self) -> Option<&str>;

    /// Completes an entry that was read from a file or a message, if its type depends on its name.
    fn decoded(self, _name: &Name) -> Self {
        self
    }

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
    entries: StateStore<Entries<E>>,
    /// The number of entries that only the journal has.
    appended: AtomicUsize,
}

#[derive(Serialize, Deserialize)]
struct FileContent<E> {
    version: u32,
    /// One list, under the stem of [`Entry::FILE_NAME`].
    #[serde(flatten)]
    lists: BTreeMap<String, Vec<(Name, E)>>,
}

impl<E: Entry> Store<E> {
    const FILE: StateFile<Entries<E>> =
        StateFile { name: E::FILE_NAME, bytes_max: FILE_BYTES_MAX, decode: parse, encode };

    /// Reads the entries without changing any file.
    pub(crate) fn read_blocking(data_dir: &Path) -> anyhow::Result<Entries<E>> {
        Ok(Self::read_with_journal(data_dir)?.unwrap_or_default())
    }

    /// The content of a file with all entries, unless there is no file.
    pub(crate) fn export_blocking(data_dir: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        Ok(Self::read_with_journal(data_dir)?.as_ref().map(encode).transpose()?)
    }

    fn read_with_journal(data_dir: &Path) -> anyhow::Result<Option<Entries<E>>> {
        // In this order, because a running node may move entries from the journal to the file.
        let appended: Vec<(Name, E)> = journal::read(data_dir)?;
        let mut entries: Option<Entries<E>> = Self::FILE.read_blocking(data_dir)?;

        if let Some(entries) = &mut entries {
            E::merge(entries, appended);
        }
        Ok(entries)
    }

    /// Loads the entries from the data directory.
    ///
    /// # Errors
    /// The file cannot be read. Continuing without it would lose entries at the next write.
    pub async fn open(env: Env) -> anyhow::Result<Self> {
        let file = Self::FILE;
        let entries = match E::IS_CACHE {
            true => StateStore::open_best_effort(&env, file, E::PLURAL).await,
            false => StateStore::open(&env, file)
                .await
                .with_context(|| format!("failed to load the {}", E::PLURAL))?,
        };
        let store = Store { env, entries, appended: AtomicUsize::new(0) };
        if E::HAS_JOURNAL && !injected::is("ignores-journal-of-hosts") {
            store
                .replay_journal()
                .await
                .with_context(|| format!("failed to read the journal of the {}", E::PLURAL))?;
        }
        Ok(store)
    }

    /// An operator discards a store by deleting its file, so a journal alone counts for nothing.
    async fn replay_journal(&self) -> io::Result<()> {
        let data_dir = self.env.data_dir.clone();
        let read = move || {
            if !data_dir.join(E::FILE_NAME).try_exists()? {
                journal::remove::<E>(&data_dir);
            }
            journal::read::<E>(&data_dir)
        };
        let appended: Vec<(Name, E)> = self.env.exec.run(Lane::Disk, read).await?;

        if !appended.is_empty() {
            self.appended.store(appended.len(), Ordering::Relaxed);
            self.entries.modify_unsaved(|entries| E::merge(entries, appended));
            self.compact().await;
        }
        Ok(())
    }

    /// Moves the entries of the journal to the file, which is all that the previous release reads.
    pub(crate) async fn compact(&self) {
        let transaction = self.entries.begin().await;

        if self.appended.load(Ordering::Relaxed) > 0
            && let Err(error) = self.write_whole(transaction, (*self.known()).clone()).await
        {
            tracing::warn!(error = format!("{error:#}"), "keeping new {} in their journal", E::PLURAL);
        }
    }

    async fn write_whole(
        &self,
        transaction: Transaction<'_, Entries<E>>,
        entries: Entries<E>,
    ) -> anyhow::Result<()> {
        let appended: usize = self.appended.swap(0, Ordering::Relaxed);
        let write = |data_dir: &Path, entries: &Entries<E>| {
            Self::FILE.write_blocking(data_dir, entries).map(|()| journal::remove::<E>(data_dir))
        };

        let written = transaction.commit_with(entries, write).await;
        written.inspect_err(|_| _ = self.appended.fetch_add(appended, Ordering::Relaxed))
    }

    /// Appends what is only added, until that is half of the store. A change, such as a revocation, goes to the file at once.
    async fn write_with_journal(
        &self,
        transaction: Transaction<'_, Entries<E>>,
        entries: Entries<E>,
        names: Vec<Name>,
    ) -> anyhow::Result<()> {
        let before = self.known();
        let changed = names.into_iter().filter_map(|name| {
            let entry: &E = entries.get(&name).filter(|entry| before.get(&name) != Some(entry))?;
            Some((name, entry.clone()))
        });
        let changed: Vec<(Name, E)> = changed.collect();

        let is_addition: bool = changed.iter().all(|(name, _)| !before.contains_key(name))
            && entries.len() == before.len() + changed.len();
        let appended: usize = self.appended.load(Ordering::Relaxed) + changed.len();
        if !is_addition || before.len() < JOURNAL_FROM.get() || 2 * appended > entries.len() {
            return self.write_whole(transaction, entries).await;
        }

        self.appended.store(appended, Ordering::Relaxed);
        transaction.commit_with(entries, move |data_dir, _| journal::append(data_dir, &changed)).await
    }

    /// All entries, including tombstones. This is the state that nodes exchange.
    pub fn known(&self) -> Arc<Entries<E>> {
        self.entries.get()
    }

    /// Watches the entries. Except in a cache, a change is reported once it is durable.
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
        let transaction = self.entries.begin().await;
        let entries = self.known();
        let current = entries.get(&name);
        let entry = next(current, lww::write_time(current.map(E::time), self.env.clock.now()))?;
        if !quota::has_room(&entries, &name, &entry) {
            return Err(E::FULL);
        }
        self.store(transaction, vec![(name, entry.clone())]).await?;
        Ok(entry)
    }

    /// Merges entries from another node or from a backup.
    ///
    /// # Errors
    /// A quota is reached, or the file cannot be written.
    pub async fn learn(&self, delta: Vec<(Name, E)>) -> Result<(), E::Error> {
        let transaction = self.entries.begin().await;
        self.store(transaction, delta).await
    }

    /// Merges entries only in memory, unless one of them `is_urgent` compared with the one that it replaces. The next write of
    /// the file includes them. Only a cache may do this.
    pub(crate) async fn learn_unsaved(
        &self,
        delta: Vec<(Name, E)>,
        is_urgent: impl Fn(&Name, &E, &E) -> bool,
    ) -> Result<(), E::Error> {
        assert!(E::IS_CACHE, "other stores acknowledge only what is durable");
        let transaction = self.entries.begin().await;
        let before = self.known();

        let mut newer = delta.iter().filter(|(name, entry)| before.get(name) < Some(entry));
        if newer.any(|(name, entry)| before.get(name).is_none_or(|old| is_urgent(name, old, entry))) {
            return self.store(transaction, delta).await;
        }

        if let Some(merged) = self.merged(delta)? {
            self.entries.modify_unsaved(|entries| *entries = merged);
        }
        Ok(())
    }

    /// Writes the file if it lacks some entries. A failure is only logged, and the next call tries again.
    pub(crate) async fn save(&self) {
        if let Err(error) = self.entries.begin().await.save().await {
            tracing::debug!(error = format!("{error:#}"), "keeping the {} in memory", E::PLURAL);
        }
    }

    /// All entries after a merge, or `None` if it changes nothing.
    fn merged(&self, delta: Vec<(Name, E)>) -> Result<Option<Entries<E>>, E::Error> {
        let before = self.known();
        let mut entries = (*before).clone();
        E::merge(&mut entries, delta);
        lww::expire_tombstones(&mut entries, self.env.clock.confirmed());
        quota::limit_tombstones(&mut entries);

        if entries == *before {
            return Ok(None);
        }
        if quota::can_store(&entries) { Ok(Some(entries)) } else { Err(E::FULL) }
    }

    /// Merges entries and writes the file.
    async fn store(
        &self,
        transaction: Transaction<'_, Entries<E>>,
        delta: Vec<(Name, E)>,
    ) -> Result<(), E::Error> {
        let names: Vec<Name> = delta.iter().map(|(name, _)| name.clone()).collect();
        let Some(entries) = self.merged(delta)? else { return Ok(()) };
        if E::HAS_JOURNAL {
            return Ok(self.write_with_journal(transaction, entries, names).await?);
        }

        match transaction.commit(entries).await {
            Err(error) if E::IS_CACHE => {
                tracing::warn!(error = format!("{error:#}"), "keeping the {} in memory", E::PLURAL)
            }
            written => written?,
        }
        Ok(())
    }
}

/// Applies [`Entry::decoded`].
pub(crate) fn decoded<E: Entry>((name, entry): (Name, E)) -> (Name, E) {
    let entry = entry.decoded(&name);

    (name, entry)
}

fn parse<E: Entry>(text: &[u8]) -> anyhow::Result<Entries<E>> {
    let FileContent::<E> { version, lists } = serde_json::from_slice(text)?;
    ensure!(version == VERSION, "unsupported file version `{version}` (this release reads {VERSION})");
    ensure!(
        lists.keys().eq([list_key::<E>()]),
        "expected exactly the fields `version` and `{}`",
        list_key::<E>()
    );
    Ok(lists.into_values().flatten().map(decoded).collect())
}

fn encode<E: Entry>(entries: &Entries<E>) -> io::Result<Vec<u8>> {
    let lists = BTreeMap::from([(list_key::<E>().to_owned(), entries.clone().into_iter().collect())]);
    Ok(serde_json::to_vec(&FileContent::<E> { version: VERSION, lists })?)
}

fn list_key<E: Entry>() -> &'static str {
    E::FILE_NAME.trim_end_matches(".json")
}
