//! Further stores behind a node's chunk store: those that it used before, and the cold store.
//!
//! Reads and listings of a [`ChunkStore`] include its tiers. Puts and deletes do not. Objects only move from a previous
//! store to the chunk store, and from either to the cold store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use grapevine_macros::compile_once;
use tokio::time::{Instant, timeout};

use super::error::TierUnavailable;
use super::threads::Threads;
use super::{ChunkStore, ErrorKind, StoreError, StoreLocation, StoreOptions};
use crate::index::Day;

/// After a tier has not responded, its requests fail at once for this long, unless it is found to be back.
const SUSPENSION: Duration = Duration::from_secs(120);

/// What a tier is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierRole {
    /// The node's own disk, which held its packs before.
    PreviousOwn,
    /// A store that was configured before. Other nodes may still use it.
    PreviousShared,
    /// The store for old days.
    Cold,
}

#[derive(Debug, Default)]
struct State {
    suspended: Option<(Instant, String)>,
    is_retired: bool,
    last_day: Option<Day>,
}

/// One store behind the chunk store.
#[derive(Debug)]
pub struct Tier {
    name: String,
    role: TierRole,
    /// A directory is opened on first use, because it may not be mounted yet.
    store: tokio::sync::Mutex<Result<ChunkStore, (PathBuf, StoreOptions)>>,
    check: DirectoryCheck,
    /// For the attempts to open the directory.
    threads: Threads,
    state: Mutex<State>,
}

/// Returns why a directory must not be opened. It may block.
type DirectoryCheck = fn(&Path) -> Option<String>;

/// A request that can be sent to any store.
pub(super) type Request<'a, T> = dyn Fn(ChunkStore) -> BoxFuture<'a, Result<T, StoreError>> + Sync + 'a;

impl Tier {
    /// A tier in an open store. `name` identifies it in messages.
    pub fn new(name: String, role: TierRole, store: ChunkStore) -> Self {
        Tier {
            name,
            role,
            store: Ok(store).into(),
            check: |_| None,
            threads: Threads::default(),
            state: Mutex::default(),
        }
    }

    /// A tier in a directory. Only that of the cold store is created.
    pub fn in_directory(name: String, role: TierRole, path: PathBuf, options: StoreOptions) -> Self {
        Tier {
            name,
            role,
            store: Err((path, options)).into(),
            check: |_| None,
            threads: Threads::default(),
            state: Mutex::default(),
        }
    }

    /// A previous bucket to which no request is sent, because all configured credentials belong to other endpoints.
    pub fn without_credentials(name: String) -> Self {
        const REASON: &str = "no credentials are configured for its endpoint; add them in `[previous_s3]`, or give \
                              a command the node's configuration";

        Self::in_directory(name, TierRole::PreviousShared, PathBuf::new(), StoreOptions::default())
            .with_check(|_| Some(REASON.to_owned()))
    }

    /// Keeps a directory unavailable for as long as `check` returns a reason, for example that it is not mounted.
    #[must_use]
    pub fn with_check(self, check: DirectoryCheck) -> Self {
        Tier { check, ..self }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What it is for.
    pub fn role(&self) -> TierRole {
        self.role
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops using the tier.
    pub fn retire(&self) {
        self.state().is_retired = true;
    }

    /// The last day of which the tier may have packs, once that is known.
    pub fn last_day(&self) -> Option<Day> {
        self.state().last_day
    }

    /// Raises [`Self::last_day`].
    pub fn extend_to(&self, day: Day) {
        let mut state = self.state();
        state.last_day = state.last_day.max(Some(day));
    }

    /// With a reason, makes requests fail at once. With `None`, allows them again.
    pub fn suspend(&self, reason: Option<String>) {
        self.state().suspended = reason.map(|reason| (Instant::now(), reason));
    }

    /// The store, even if the tier is suspended.
    ///
    /// # Errors
    /// The directory cannot be opened.
    #[compile_once]
    pub async fn open(&self) -> Result<ChunkStore, StoreError> {
        let mut store = self.store.lock().await;
        let ((path, options), role) = match &*store {
            Ok(store) => return Ok(store.clone()),
            Err(directory) => (directory.clone(), self.role),
        };
        let check = self.check;
        let open = self.threads.run_blocking(move || match check(&path) {
            Some(reason) => Err(reason),
            None if role != TierRole::Cold && !path.is_dir() => {
                Err("the directory does not exist".to_owned())
            }
            None => ChunkStore::open(&StoreLocation::Directory(path), options)
                .map_err(|error| error.source.to_string()),
        });
        let opened = timeout(options.attempt_timeout, open).await.ok().and_then(Result::ok);
        let opened = opened
            .unwrap_or_else(|| Err("it does not respond".to_owned()))
            .map_err(|reason| self.unavailable(reason))?;
        let opened = if role == TierRole::PreviousOwn { opened } else { opened.external() };
        *store = Ok(opened.clone());
        Ok(opened)
    }

    /// The store, unless the tier is suspended.
    ///
    /// # Errors
    /// The tier is suspended, or cannot be opened.
    pub async fn available(&self) -> Result<ChunkStore, StoreError> {
        let suspended = self.state().suspended.clone().filter(|(since, _)| since.elapsed() < SUSPENSION);
        match suspended {
            Some((_, reason)) => Err(self.unavailable(reason)),
            None => self.open().await,
        }
    }

    fn unavailable(&self, reason: String) -> StoreError {
        let source = Box::new(TierUnavailable(reason));
        StoreError { action: "reach", key: self.name.clone(), kind: ErrorKind::Unavailable, source }
    }

    async fn send<T>(&self, request: &Request<'_, T>) -> Result<T, StoreError> {
        let store = self.available().await?;
        request(store).await.map_err(|error| match error.kind {
            ErrorKind::Unavailable => {
                self.suspend(Some(error.reason()));
                self.unavailable(error.reason())
            }
            ErrorKind::Denied => self.unavailable(error.reason()),
            _ => error,
        })
    }
}

impl ChunkStore {
    /// The same store with these tiers behind it.
    #[must_use]
    pub fn with_tiers(self, tiers: Vec<Tier>) -> Self {
        ChunkStore { tiers: tiers.into(), ..self }
    }

    /// The same store without its tiers.
    #[must_use]
    pub fn primary(&self) -> Self {
        ChunkStore { tiers: Arc::default(), ..self.clone() }
    }

    /// The tiers that are in use.
    pub fn tiers(&self) -> Vec<&Tier> {
        self.tiers.iter().filter(|tier| !tier.state().is_retired).collect()
    }

    /// The cold store, if there is one.
    pub fn cold(&self) -> Option<&Tier> {
        self.tiers.iter().find(|tier| tier.role == TierRole::Cold)
    }

    /// Whether a day is known to belong in the cold store.
    pub fn is_cold(&self, day: Day) -> bool {
        self.cold().is_some_and(|cold| cold.last_day() >= Some(day))
    }

    /// Whether a tier may have packs of a day.
    pub fn may_be_in_tier(&self, day: Day) -> bool {
        self.tiers().iter().any(|tier| tier.last_day().is_none_or(|last| day <= last))
    }

    /// Sends a request for one object to the stores, until one has it.
    pub(super) async fn find<T>(&self, request: &Request<'_, T>) -> Result<T, StoreError> {
        let mut order: Vec<Option<&Tier>> =
            self.tiers().into_iter().filter(|tier| tier.role != TierRole::Cold).map(Some).collect();
        // The object may move to the chunk store between two requests.
        order.extend((!order.is_empty()).then_some(None));
        order.extend(self.cold().map(Some));
        let mut error = match request(self.primary()).await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        for tier in order {
            let response = match tier {
                Some(tier) => tier.send(request).await,
                None => request(self.primary()).await,
            };
            match response {
                Ok(found) => return Ok(found),
                // The object is missing only if every store says so.
                Err(other) if error.kind == ErrorKind::NotFound => error = other,
                Err(_) => {}
            }
        }
        Err(error)
    }

    /// Lists all stores in the order in which objects move, so that none is missed.
    pub(super) async fn list_all<T>(
        &self,
        request: &Request<'_, Vec<T>>,
        key: fn(&T) -> String,
    ) -> Result<Vec<T>, StoreError> {
        let mut all: Vec<T> = Vec::new();
        for tier in self.tiers() {
            if tier.role != TierRole::Cold {
                all.extend(tier.send(request).await?);
            }
        }
        all.extend(request(self.primary()).await?);
        if let Some(cold) = self.cold() {
            // Of equal keys, the last is kept.
            all = cold.send(request).await?.into_iter().chain(all).collect();
        }
        Ok(all.into_iter().map(|item| (key(&item), item)).collect::<BTreeMap<_, _>>().into_values().collect())
    }
}
