//! A node's copy of a replicated value, in memory and in a state file.
//!
//! Rule groups, saved items, alert state, login sessions and delete requests each have their own merge and limits. This
//! store serializes their changes, writes them and publishes them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

use crate::runtime::env::Env;
use crate::state_file::StateFile;

/// What happens to a change that cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The change is discarded.
    Required,
    /// The change applies in memory, and is written with the next one.
    BestEffort,
}

/// The store. The equality of `S` must cover exactly what the file holds.
#[derive(Debug)]
pub struct StateStore<S> {
    env: Env,
    file: StateFile<S>,
    durability: Durability,
    value: watch::Sender<Arc<S>>,
    /// The number of changes that were applied before they were written, and how many of them the file has.
    changes: AtomicU64,
    saved_changes: AtomicU64,
    writing: Arc<Mutex<()>>,
}

/// The exclusive right to replace the value.
#[derive(Debug)]
pub struct Transaction<'a, S> {
    store: &'a StateStore<S>,
    writing: OwnedMutexGuard<()>,
}

impl<S: Clone + Default + PartialEq + Send + Sync + 'static> StateStore<S> {
    /// Loads a value that must not be lost.
    ///
    /// # Errors
    /// The file cannot be read. Continuing without it would lose its content at the next write.
    pub async fn open(env: &Env, file: StateFile<S>) -> anyhow::Result<Self> {
        let path = env.data_dir.join(file.name);
        let failed =
            || format!("failed to read `{}`; restore it from a backup, or move it away", path.display());
        let value = file.load(env).await.with_context(failed)?;
        Ok(Self::new(env, file, Durability::Required, value.unwrap_or_default()))
    }

    /// Loads a value that the node can do without, so that a full or damaged disk does not stop it.
    pub async fn open_best_effort(env: &Env, file: StateFile<S>, description: &str) -> Self {
        let value = file.load(env).await.unwrap_or_else(|error| {
            tracing::warn!(file = file.name, %error, "failed to load the {description}; starting with an empty state");
            None
        });
        Self::new(env, file, Durability::BestEffort, value.unwrap_or_default())
    }

    /// A store for a value that the caller has loaded.
    pub fn new(env: &Env, file: StateFile<S>, durability: Durability, value: S) -> Self {
        StateStore {
            env: env.clone(),
            file,
            durability,
            value: watch::Sender::new(Arc::new(value)),
            changes: AtomicU64::new(0),
            saved_changes: AtomicU64::new(0),
            writing: Arc::default(),
        }
    }

    /// The current value.
    pub fn get(&self) -> Arc<S> {
        self.value.borrow().clone()
    }

    /// Reads the value in place. Unlike a value from [`Self::get`], this never makes [`Self::modify_unsaved`] copy it.
    pub fn with<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.value.borrow())
    }

    /// Watches the value.
    pub fn subscribe(&self) -> watch::Receiver<Arc<S>> {
        self.value.subscribe()
    }

    /// Waits until no other transaction is in progress.
    pub async fn begin(&self) -> Transaction<'_, S> {
        Transaction { store: self, writing: self.writing.clone().lock_owned().await }
    }

    /// Changes the value in memory, until [`Transaction::save`] writes it. If the store also uses
    /// [`Transaction::commit`], the caller must hold a transaction.
    pub fn modify_unsaved<T>(&self, modify: impl FnOnce(&mut S) -> T) -> T {
        let mut result: Option<T> = None;
        self.value.send_modify(|value| result = Some(modify(Arc::make_mut(value))));
        self.changes.fetch_add(1, Ordering::AcqRel);
        result.expect("`send_modify` calls its argument")
    }

    /// Whether the file is behind the value.
    pub fn is_unsaved(&self) -> bool {
        self.changes.load(Ordering::Acquire) != self.saved_changes.load(Ordering::Acquire)
    }

    fn write_error(&self) -> String {
        format!("failed to write `{}`", self.env.data_dir.join(self.file.name).display())
    }
}

impl<S: Clone + Default + PartialEq + Send + Sync + 'static> Transaction<'_, S> {
    /// Replaces the value, and writes it if it differs. A change that reaches the file applies even if the caller is cancelled.
    ///
    /// # Errors
    /// The file cannot be written. The store's [`Durability`] says whether the change applies.
    pub async fn commit(self, next: S) -> anyhow::Result<()> {
        let store = self.store;
        let has_changed = next != *store.get();

        if has_changed && store.durability == Durability::Required {
            let file: StateFile<S> = store.file;
            return self.commit_with(next, move |data_dir, next| file.write_blocking(data_dir, next)).await;
        }

        if has_changed {
            store.changes.fetch_add(1, Ordering::AcqRel);
        }
        store.value.send_if_modified(|value| {
            *value = Arc::new(next);
            has_changed
        });
        self.save().await
    }

    /// Replaces the value once `write` has made it durable in the data directory, even if the caller is cancelled.
    ///
    /// # Errors
    /// The error of `write`. The value is then unchanged.
    pub async fn commit_with(
        self,
        next: S,
        write: impl FnOnce(&Path, &S) -> io::Result<()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let Transaction { store, writing } = self;
        let value = store.value.clone();

        let write = move |data_dir: &Path| {
            let _writing = writing;
            write(data_dir, &next).map(|()| drop(value.send_replace(Arc::new(next))))
        };
        store.file.exclusively(&store.env, write).await.with_context(|| store.write_error())
    }

    /// Writes the value if the file is behind it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn save(self) -> anyhow::Result<()> {
        let store = self.store;
        if !store.is_unsaved() {
            return Ok(());
        }

        let changes = store.changes.load(Ordering::Acquire);
        store.file.write(&store.env, store.get()).await.with_context(|| store.write_error())?;
        store.saved_changes.store(changes, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures_util::FutureExt;

    use super::{Durability, StateStore};
    use crate::runtime::env::Env;
    use crate::state_file::StateFile;

    const FILE: StateFile<u8> = StateFile::json("folder/number.json", 1024);

    #[tokio::test]
    async fn a_cancelled_commit_that_reaches_the_file_applies_before_the_next_transaction() {
        static SLOW_DISK: Barrier = Barrier::new(2);
        let encode = |number: &u8| {
            SLOW_DISK.wait();
            Ok(number.to_string().into_bytes())
        };
        let file = StateFile { name: "number.json", encode, ..FILE };
        let dir = tempfile::tempdir().unwrap();
        let env = Env::system(dir.path().to_owned());
        let store = StateStore::new(&env, file, Durability::Required, 0);

        assert!(store.begin().await.commit(7).now_or_never().is_none());
        let before_the_write = *store.get();
        SLOW_DISK.wait();

        let _next = store.begin().await;
        assert_eq!((before_the_write, *store.get()), (0, 7));
        assert_eq!(file.read(&env).await.unwrap(), Some(7));
    }

    #[tokio::test]
    async fn a_cancelled_save_that_fails_leaves_the_value_unsaved() {
        static SLOW_DISK: Barrier = Barrier::new(2);
        let encode = |_: &u8| {
            SLOW_DISK.wait();
            Err(std::io::ErrorKind::StorageFull.into())
        };
        let dir = tempfile::tempdir().unwrap();
        let env = Env::system(dir.path().to_owned());
        let store = StateStore::new(&env, StateFile { encode, ..FILE }, Durability::BestEffort, 0);

        assert!(store.begin().await.commit(7).now_or_never().is_none());
        SLOW_DISK.wait();

        assert!(store.is_unsaved());
    }

    #[tokio::test]
    async fn a_failed_write_is_discarded_or_retried_according_to_the_durability() {
        for (durability, value, stored) in
            [(Durability::Required, 0, None), (Durability::BestEffort, 7, Some(7))]
        {
            let dir = tempfile::tempdir().unwrap();
            let env = Env::system(dir.path().to_owned());
            let store = StateStore::new(&env, FILE, durability, 0);
            store.begin().await.commit(7).await.unwrap_err();
            assert_eq!(*store.get(), value);
            std::fs::create_dir(dir.path().join("folder")).unwrap();
            store.begin().await.commit(value).await.unwrap();
            assert_eq!(FILE.read(&env).await.unwrap(), stored);
        }
    }
}
