//! The chunk store: long-term storage for packs, in a local or shared directory or in an S3-compatible bucket. All
//! access goes through the `object_store` crate.
//!
//! Objects are written whole, are named by their content hash, and never change. A put is therefore idempotent, and a
//! lost acknowledgement is harmless. [`Backoff`] controls all retries; those of the underlying client are disabled.

mod backoff;
mod batch;
mod client;
mod directory;
mod encryption;
mod error;
mod listing;
mod location;
mod mount_point;
mod network;
mod profile;
mod s3;
#[cfg(test)]
mod s3_test;
#[cfg(test)]
mod tests;
mod threads;
mod tier;
mod upload;
mod versions;

use std::future::Future;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use grapevine_macros::compile_once;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    GetOptions, GetRange, OBJECT_STORE_COALESCE_DEFAULT, ObjectStore, ObjectStoreExt, coalesce_ranges,
};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

pub use self::backoff::{Backoff, BackoffPolicy};
pub use self::client::{S3Client, UploadOptions};
use self::error::{Answer, Failure, invalid, of_file, of_store};
pub use self::error::{ErrorKind, StoreError, TierUnavailable};
pub use self::location::{BadLocation, S3Options, StoreLocation};
use self::mount_point::EmptyStore;
pub use self::profile::BadProfile;
use self::threads::{Limited, Threads};
pub use self::tier::{Tier, TierRole};
use self::upload::{Bucket, Unfinished};
use crate::durable;

/// The minimum average upload rate, in bytes per second. It detects a store that accepts data but never responds. A
/// dead link is detected by TCP instead, after half a minute without an acknowledgement.
const LEAST_RATE: u64 = 4 << 10;
/// After a read has timed out, the next ones fail at once for this long, so that a query waits only once.
const READ_PAUSE_MS: u64 = 5000;
/// In an outage, an attempt that takes this long to fail counts as a timeout.
const SLOW_FAILURE_MS: u64 = 1000;
/// The requests for which queries wait. In an outage they are not retried, because a query makes some for each day.
const READ: &str = "read";
const LOOK_UP: &str = "look up";
/// The maximum number of objects in one listing. A prefix covers one tenant's day, which has far fewer.
pub(crate) const MAX_LISTED: usize = 1_000_000;
/// The maximum total size of the ranges in one request.
pub const MAX_RANGE_BYTES: u64 = 256 << 20;

/// Options for retries, timeouts and permissions.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// When to retry, and when to give up.
    pub backoff: BackoffPolicy,
    /// The timeout for a response. Uploads get extra time for their size. For reads, it applies to each piece of the
    /// body.
    pub attempt_timeout: Duration,
    /// The seed for retry jitter.
    pub seed: u64,
    /// Whether those who may write to a directory also get access to its new objects.
    pub is_shared: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            backoff: BackoffPolicy::default(),
            attempt_timeout: Duration::from_secs(30),
            seed: 0,
            is_shared: false,
        }
    }
}

/// An object's metadata, from a listing or from [`ChunkStore::head`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// Its key.
    pub key: String,
    /// Its size.
    pub bytes: u64,
}

/// A chunk store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ChunkStore {
    inner: Arc<Inner>,
    tiers: Arc<[Tier]>,
    assigned_key: client::AssignedKey,
    /// Set by [`Self::external`].
    network: Option<Arc<network::LastCheck>>,
}

struct Inner {
    store: Arc<dyn ObjectStore>,
    bucket: Option<Bucket>,
    unfinished: Mutex<Option<Unfinished>>,
    /// The prefix of every key.
    prefix: String,
    directory: Option<Directory>,
    options: StoreOptions,
    random: AtomicU64,
    origin: Instant,
    /// See [`ChunkStore::expect_marker`].
    marker: Mutex<Option<&'static str>>,
    /// Until when reads fail at once, in milliseconds since `origin`.
    reads_paused_until: AtomicU64,
    /// Whether the last request has found the store unavailable.
    is_down: AtomicBool,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inner")
            .field("store", &self.store)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
enum Directory {
    Real {
        files: LocalFileSystem,
        root: PathBuf,
        /// The mount point of the directory's file system, unless that is the root file system.
        mount: Option<PathBuf>,
        threads: Threads,
    },
    /// A directory on a simulated disk, which no other thread may touch.
    Simulated(PathBuf),
}

impl Directory {
    fn path(&self, key: &Key) -> Result<PathBuf, Failure> {
        match self {
            Directory::Real { files, .. } => files.path_to_filesystem(key).map_err(of_store),
            Directory::Simulated(root) => Ok(root.join(key.as_ref())),
        }
    }
}

impl ChunkStore {
    /// Opens a store. A directory is created if necessary; a bucket must exist. No request is sent to S3 yet.
    pub fn open(location: &StoreLocation, options: StoreOptions) -> Result<Self, StoreError> {
        Self::open_with(location, options, &S3Client::default())
    }

    /// Like [`Self::open`], with options for the client of a bucket.
    pub fn open_with(
        location: &StoreLocation,
        options: StoreOptions,
        client: &S3Client,
    ) -> Result<Self, StoreError> {
        let opened = match location {
            StoreLocation::Directory(root) => Self::open_directory(root, options),
            StoreLocation::S3(s3) => s3::open(s3, client).and_then(|store| {
                let bucket = Bucket {
                    parts: store.clone(),
                    repeating_encryption: s3::open_repeating_encryption(s3, client)?,
                    needs_repeating: false.into(),
                    encryption: client.uploads.encryption.clone(),
                    storage_class: client.uploads.storage_class.clone(),
                };
                Ok(Self::new(store, Some(bucket), &s3.prefix, None, options))
            }),
        };
        let key = || match location {
            StoreLocation::Directory(root) => root.display().to_string(),
            StoreLocation::S3(s3) => s3.bucket.clone(),
        };
        let opened = opened.map(|store| ChunkStore { assigned_key: client.assigned.clone(), ..store });
        opened.map_err(|(kind, source)| StoreError { action: "open", key: key(), kind, source })
    }

    /// Wraps an existing object store, for example in the simulator. All work runs on the calling task.
    pub fn from_object_store(store: Arc<dyn ObjectStore>, options: StoreOptions) -> Self {
        Self::new(store, None, "", None, options)
    }

    /// A directory in the simulator. `files` reads, lists and deletes below `root`. All work runs on the calling task.
    pub fn simulated_directory(root: PathBuf, files: Arc<dyn ObjectStore>, options: StoreOptions) -> Self {
        Self::new(files, None, "", Some(Directory::Simulated(root)), options)
    }

    /// A network share in the simulator. It has as few threads as a real one.
    pub fn simulated_share(store: Arc<dyn ObjectStore>, options: StoreOptions) -> Self {
        Self::from_object_store(Arc::new(Limited { store, threads: Threads::default() }), options)
    }

    fn open_directory(root: &Path, options: StoreOptions) -> Result<Self, Failure> {
        durable::create_dir_all(root).map_err(of_file)?;
        let root = root.canonicalize().map_err(of_file)?;
        let files = LocalFileSystem::new_with_prefix(&root).map_err(of_store)?.with_automatic_cleanup(true);
        let threads = Threads::default();
        let limited = Limited { store: Arc::new(files.clone()), threads: threads.clone() };
        let directory = Directory::Real { files, mount: directory::mount_of(&root), root, threads };
        Ok(Self::new(Arc::new(limited), None, "", Some(directory), options))
    }

    fn new(
        store: Arc<dyn ObjectStore>,
        bucket: Option<Bucket>,
        prefix: &str,
        directory: Option<Directory>,
        options: StoreOptions,
    ) -> Self {
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let (random, origin) = (AtomicU64::new(options.seed), Instant::now());
        let unfinished = Mutex::default();
        let inner = Inner {
            reads_paused_until: AtomicU64::default(),
            is_down: AtomicBool::default(),
            store,
            bucket,
            unfinished,
            prefix,
            directory,
            options,
            random,
            origin,
            marker: Mutex::default(),
        };
        ChunkStore {
            inner: Arc::new(inner),
            tiers: Arc::default(),
            assigned_key: Arc::default(),
            network: None,
        }
    }

    /// Stores a file under a key, durably and atomically. The file must not change, even after the call returns.
    /// Putting the same file again is harmless.
    #[compile_once]
    pub async fn put_file(&self, key: &str, file: &Path) -> Result<(), StoreError> {
        self.attempts("put", key, || async {
            if !file.is_file() {
                return Err(invalid(format!("`{}` is not a file", file.display())));
            }
            self.ensure_not_empty().await?;
            match &self.inner.directory {
                Some(_) => {
                    let (file, root) = (file.to_owned(), self.shared_root());
                    let bytes = file.metadata().map_err(of_file)?.len();
                    self.change_directory(&self.key(key)?, bytes, move |target| {
                        directory::put(&target, &file)?;
                        root.iter().for_each(|root| directory::share(root, &target));
                        Ok(())
                    })
                    .await
                }
                None => self.upload(&self.key(key)?, file).await,
            }
        })
        .await
    }

    /// Reads a range of an object.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the range extends beyond the end of the object.
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let mut parts = self.get_ranges(key, std::slice::from_ref(&range)).await?;
        Ok(parts.pop().unwrap_or_default())
    }

    /// Reads several ranges of an object. Nearby ranges are coalesced into one request.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if a range extends beyond the end of the object, or the total size of the ranges exceeds
    /// [`MAX_RANGE_BYTES`].
    #[compile_once]
    pub async fn get_ranges(&self, key: &str, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StoreError> {
        self.find(&move |store| Box::pin(async move { store.own_ranges(key, ranges).await })).await
    }

    async fn own_ranges(&self, key: &str, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, StoreError> {
        let paused_until = &self.inner.reads_paused_until;
        let now = || self.inner.origin.elapsed().as_millis() as u64;
        if now() < paused_until.load(Ordering::Relaxed) {
            let source = "it does not respond".into();
            return Err(StoreError {
                action: READ,
                key: key.to_owned(),
                kind: ErrorKind::Unavailable,
                source,
            });
        }

        let began = now();
        let was_down = self.inner.is_down.load(Ordering::Relaxed);
        let read = self.attempts(READ, key, || async {
            let location = self.key(key)?;
            check_ranges(ranges)?;
            // Stores reject empty ranges.
            let asked: Vec<_> = ranges.iter().filter(|range| !range.is_empty()).cloned().collect();
            if asked.is_empty() {
                return Ok(vec![Bytes::new(); ranges.len()]);
            }
            let parts = self.read_whole(&location, &asked).await?;
            let mut parts = parts.into_iter();
            let part = |range: &Range<u64>| if range.is_empty() { None } else { parts.next() };
            Ok(ranges.iter().map(part).map(Option::unwrap_or_default).collect())
        });
        read.await.inspect_err(|error| {
            let is_slow =
                was_down && error.kind == ErrorKind::Unavailable && now() - began >= SLOW_FAILURE_MS;
            if is_slow || error.source.is::<Elapsed>() {
                paused_until.store(now() + READ_PAUSE_MS, Ordering::Relaxed);
            }
        })
    }

    /// The size of an object.
    #[compile_once]
    pub async fn head(&self, key: &str) -> Result<StoredObject, StoreError> {
        self.find(&move |store| Box::pin(async move { store.own_head(key).await })).await
    }

    async fn own_head(&self, key: &str) -> Result<StoredObject, StoreError> {
        self.attempts(LOOK_UP, key, || async {
            Ok(StoredObject { key: key.to_owned(), bytes: self.size(&self.key(key)?).await? })
        })
        .await
    }

    /// The objects below a prefix, which must be whole path segments or empty; sorted by key.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] when there are more than [`MAX_LISTED`].
    #[compile_once]
    pub async fn list(&self, prefix: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.list_all::<StoredObject>(
            &move |store| Box::pin(async move { store.own_list(prefix).await }),
            |object| object.key.clone(),
        )
        .await
    }

    async fn own_list(&self, prefix: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.attempts("list", prefix, || async {
            let location = self.key(prefix)?;
            let mut listing = self.inner.store.list(Some(&location));
            let mut found = Vec::new();
            while let Some(meta) = self.bounded(listing.try_next()).await? {
                if found.len() == MAX_LISTED {
                    return Err(invalid(format!("the prefix has more than {MAX_LISTED} objects")));
                }
                let key = self.without_prefix(&meta.location);
                found.push(StoredObject { key, bytes: meta.size });
            }
            found.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            Ok(found)
        })
        .await
    }

    /// Visits all objects of a bucket without keeping them in memory. After a failure, the listing continues behind the
    /// last key, so the store must list keys in order, as S3 does.
    pub async fn visit_all(&self, mut visit: impl FnMut(StoredObject)) -> Result<(), StoreError> {
        let mut last: Option<Key> = None;
        loop {
            let start = || async {
                let (store, root) = (&self.inner.store, self.key("")?);
                let mut listing = match &last {
                    Some(last) => store.list_with_offset(Some(&root), last),
                    None => store.list(Some(&root)),
                };
                Ok((self.bounded(listing.try_next()).await?, listing))
            };
            let (first, mut listing) = self.attempts("list", "", start).await?;
            let mut next = Ok(first);
            while let Ok(object) = next {
                let Some(object) = object else { return Ok(()) };
                visit(StoredObject { key: self.without_prefix(&object.location), bytes: object.size });
                last = Some(object.location);
                next = self.bounded(listing.try_next()).await;
            }
        }
    }

    /// The folders directly below a prefix, sorted. This finds tenants and days without listing every object.
    #[compile_once]
    pub async fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.list_all(&move |store| Box::pin(async move { store.own_folders(prefix).await }), String::clone)
            .await
    }

    async fn own_folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.attempts("list", prefix, || async {
            let location = self.key(prefix)?;
            if prefix.is_empty() {
                self.ensure_not_empty().await?;
            }
            if let Some(Directory::Real { root, threads, .. }) = &self.inner.directory {
                let root = root.clone();
                let listing = threads.run_blocking(move || directory::folders(&root, &location));
                return self.bounded(listing).await?.map_err(of_file);
            }

            let listed = self.bounded(self.inner.store.list_with_delimiter(Some(&location))).await?;
            let mut folders: Vec<_> =
                listed.common_prefixes.iter().map(|folder| self.without_prefix(folder)).collect();
            folders.sort_unstable();
            Ok(folders)
        })
        .await
    }

    /// Like [`Self::folders`], for a prefix that may belong to another program. One that is unreadable has no folders.
    #[compile_once]
    pub async fn readable_folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let readable = move |store: ChunkStore| async move {
            match store.own_folders(prefix).await {
                // The root shows whether access to the whole store has ended.
                Err(error) if error.kind == ErrorKind::Denied => {
                    store.own_folders("").await.map(|_| Vec::new())
                }
                listed => listed,
            }
        };
        self.list_all(&move |store| Box::pin(readable(store)), String::clone).await
    }

    /// Deletes an object durably. A missing object is not an error.
    #[compile_once]
    pub async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.attempts("delete", key, || async {
            let location = self.key(key)?;
            let deleted = self.bounded(self.inner.store.delete(&location)).await;
            match self.explained(&location, deleted).await {
                Err((ErrorKind::NotFound, _)) => Ok(()),
                Err(failure) => Err(failure),
                Ok(()) => {
                    self.change_directory(&location, 0, |object| directory::sync_deletion(&object)).await
                }
            }
        })
        .await
    }

    /// Whether the store is a directory.
    pub fn is_directory(&self) -> bool {
        self.inner.directory.is_some()
    }

    /// The file path of an object, whether or not it exists, if the store is a directory. It lets callers read the file
    /// directly. With tiers, only a file that exists has a path.
    pub fn local_path(&self, key: &str) -> Option<PathBuf> {
        let directory = self.inner.directory.as_ref()?;
        directory.path(&self.key(key).ok()?).ok().filter(|path| self.tiers().is_empty() || path.exists())
    }

    /// The directory of a store that the nodes of other accounts may use too.
    fn shared_root(&self) -> Option<PathBuf> {
        match &self.inner.directory {
            Some(Directory::Real { root, .. }) if self.inner.options.is_shared => Some(root.clone()),
            _ => None,
        }
    }

    /// Runs a blocking change that writes `bytes` at the path of an object, if the store is a directory.
    async fn change_directory(
        &self,
        key: &Key,
        bytes: u64,
        change: impl FnOnce(PathBuf) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), Failure> {
        let Some(directory) = &self.inner.directory else { return Ok(()) };
        let path = directory.path(key)?;
        let changed = match directory {
            Directory::Simulated(_) => change(path),
            Directory::Real { threads, .. } => {
                self.bounded_for(bytes, threads.run_blocking(move || change(path))).await?
            }
        };
        changed.map_err(of_file)
    }

    /// Reads non-empty ranges. For a range beyond the object's end, stores return a generic error or a short response,
    /// so the object's size is checked after a failure.
    async fn read_whole(&self, location: &Key, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, Failure> {
        let parts = match &self.inner.directory {
            Some(_) => self.bounded(self.inner.store.get_ranges(location, ranges)).await,
            None => {
                let read = |range| self.read_pieces(location, range);
                coalesce_ranges(ranges, read, OBJECT_STORE_COALESCE_DEFAULT).await
            }
        };
        let is_whole = |(part, range): (&Bytes, &Range<u64>)| part.len() as u64 == range.end - range.start;
        let parts = match parts {
            Ok(parts) if parts.len() == ranges.len() && parts.iter().zip(ranges).all(is_whole) => {
                return Ok(parts);
            }
            Err(failure) if failure.0 != ErrorKind::Unavailable || failure.1.is::<Elapsed>() => {
                return Err(failure);
            }
            other => other,
        };
        let size = self.size(location).await?;
        match ranges.iter().find(|range| range.end > size) {
            Some(range) => Err(invalid(format!("range {range:?} is outside the object of {size} bytes"))),
            None => parts.and(Err((ErrorKind::Unavailable, "the response was truncated".into()))),
        }
    }

    /// Reads one range. The timeout applies to each piece of the body, not to the whole read.
    async fn read_pieces(&self, location: &Key, range: Range<u64>) -> Result<Bytes, Failure> {
        let options = GetOptions { range: Some(GetRange::Bounded(range)), ..GetOptions::default() };
        let mut stream = self.bounded(self.inner.store.get_opts(location, options)).await?.into_stream();
        let mut pieces = Vec::new();
        while let Some(piece) = self.bounded(stream.try_next()).await? {
            pieces.push(piece);
        }
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }

    async fn size(&self, location: &Key) -> Result<u64, Failure> {
        let found = self.bounded(self.inner.store.head(location)).await;
        Ok(self.explained(location, found).await?.size)
    }

    /// Resolves a 404 without a body, which may mean a missing bucket or come from a proxy whose store is restarting. A
    /// GET of the object returns an error that says what is missing.
    async fn explained<T>(&self, location: &Key, answer: Result<T, Failure>) -> Result<T, Failure> {
        let Err((_, error)) = &answer else { return answer };
        if !Answer::of(error.as_ref()).is_some_and(|answer| answer.is_silent_404()) {
            return answer;
        }
        match self.read_pieces(location, 0..1).await {
            Ok(_) => answer,
            Err(explained) => Err(explained),
        }
    }

    /// Retries until an attempt succeeds, the error is permanent, or the time limit is reached.
    async fn attempts<T: Send, F: Future<Output = Result<T, Failure>>>(
        &self,
        action: &'static str,
        key: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        let mut backoff = Backoff::new(self.inner.options.backoff, self.inner.origin.elapsed());
        let is_down = &self.inner.is_down;
        let may_retry = !(is_down.load(Ordering::Relaxed) && matches!(action, READ | LOOK_UP));

        loop {
            let tried = match self.ensure_mounted().await {
                Ok(()) => match attempt().await {
                    Err(failure) if failure.0 == ErrorKind::NotFound => {
                        self.ensure_not_empty().await.and(Err(failure))
                    }
                    tried => tried,
                },
                Err(failure) => Err(failure),
            };
            let (kind, source) = match tried {
                Ok(done) => {
                    is_down.store(false, Ordering::Relaxed);
                    return Ok(done);
                }
                Err(failure) => failure,
            };
            let wait = match may_retry && kind.is_retryable() && !source.is::<EmptyStore>() {
                true => backoff.on_failure(self.inner.origin.elapsed(), self.random()),
                false => None,
            };
            let Some(wait) = wait else {
                is_down.store(kind == ErrorKind::Unavailable, Ordering::Relaxed);
                return Err(StoreError { action, key: key.to_owned(), kind, source });
            };
            tracing::debug!(action, key, error = %source, ?wait, "chunk store request failed; retrying");
            tokio::time::sleep(wait).await;
        }
    }

    /// Fails unless the directory's file system is still mounted. An empty mount point must not be interpreted as the loss
    /// of all objects.
    async fn ensure_mounted(&self) -> Result<(), Failure> {
        let Some(Directory::Real { mount: Some(mount), threads, .. }) = &self.inner.directory else {
            return Ok(());
        };
        let mount = mount.clone();

        match self.bounded(threads.run_blocking(move || directory::is_mount(&mount))).await? {
            true => Ok(()),
            false => Err((ErrorKind::Unavailable, "its file system is no longer mounted".into())),
        }
    }

    async fn bounded<T>(
        &self,
        request: impl Future<Output = Result<T, object_store::Error>>,
    ) -> Result<T, Failure> {
        self.bounded_for(0, request).await
    }

    /// Runs a request with a timeout that allows for sending `bytes` bytes.
    async fn bounded_for<T>(
        &self,
        bytes: u64,
        request: impl Future<Output = Result<T, object_store::Error>>,
    ) -> Result<T, Failure> {
        let limit = self.inner.options.attempt_timeout + Duration::from_secs(bytes / LEAST_RATE);
        match timeout(limit, request).await {
            Ok(answer) => answer.map_err(of_store),
            Err(elapsed) => Err((ErrorKind::Unavailable, elapsed.into())),
        }
    }

    fn key(&self, key: &str) -> Result<Key, Failure> {
        Key::parse(format!("{}{key}", self.inner.prefix)).map_err(|error| invalid(error.to_string()))
    }

    fn without_prefix(&self, location: &Key) -> String {
        let whole = location.as_ref();
        whole.strip_prefix(&self.inner.prefix).unwrap_or(whole).to_owned()
    }

    /// SplitMix64 (Steele, Lea, Flood, 2014). It is good enough for jitter, and deterministic for a given seed.
    fn random(&self) -> u64 {
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        let state = self.inner.random.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        let mixed = (state ^ state >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ mixed >> 31
    }
}

fn check_ranges(ranges: &[Range<u64>]) -> Result<(), Failure> {
    let mut sum = 0u64;
    for range in ranges {
        let bytes = range.end.checked_sub(range.start);
        let bytes = bytes.ok_or_else(|| invalid(format!("range {range:?} ends before it begins")))?;
        sum = sum.saturating_add(bytes);
    }
    match sum > MAX_RANGE_BYTES {
        true => Err(invalid(format!(
            "the ranges total {sum} bytes, which exceeds the limit of {MAX_RANGE_BYTES}"
        ))),
        false => Ok(()),
    }
}
