//! A simulated chunk store that can be slow or unavailable, fail before or after a request takes effect, and
//! return stale listings.
//!
//! Objects are kept in memory and outlive the nodes. The most important fault is a *lost acknowledgement*:
//! the put succeeds, but the node gets an error. The nodes share the store on one thread, so one may see
//! another's change up to one time window early or late.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use crate::det;
use crate::host;
use crate::random::Random;
use crate::timeline::{self, Mark};
use crate::trace;

/// The active faults of a store.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreFaults {
    /// The minimum duration of a request.
    pub latency: Duration,
    /// The maximum additional delay.
    pub jitter: Duration,
    /// The fraction of requests that fail without effect, in thousandths.
    pub fail_before_permille: u64,
    /// The fraction of requests that fail after taking effect, in thousandths.
    pub fail_after_permille: u64,
    /// The fraction of reads that fail in addition to the other failures, in thousandths.
    pub fail_reads_permille: u64,
    /// Every request fails.
    pub out: bool,
    /// Listings omit objects that were written within this time.
    pub listing_lags: Duration,
    /// Injected bug: puts succeed without effect. Markers are kept, because a node uploads nothing to a store that loses them.
    pub puts_lie: bool,
}

/// How a host sees a store that is a network share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mount {
    Working,
    /// Requests wait until the share returns, as with a hard NFS mount.
    Hung,
    /// Requests reach the empty directory at the mount point.
    Absent,
}

/// A handle to a simulated chunk store, with its own faults. Cheap to clone.
#[derive(Clone)]
pub struct FaultyStore {
    objects: Arc<Objects>,
    mount_point: Arc<InMemory>,
    state: Arc<Mutex<State>>,
}

/// The objects that all handles to one store share.
#[derive(Default)]
struct Objects {
    memory: InMemory,
    changes: AtomicU64,
    /// A folder that nodes have no permission to list.
    unreadable: OnceLock<Path>,
    put_at: Mutex<BTreeMap<Path, Duration>>,
}

struct State {
    random: Random,
    faults: StoreFaults,
    last_put: Option<String>,
    /// The key whose puts succeed without effect.
    lost_key: Option<Path>,
    mount: Mount,
    /// The key of the last put that has reached the mount point.
    stray_put: Option<String>,
    hung_requests: usize,
}

impl fmt::Debug for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FaultyStore")
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FaultyStore")
    }
}

/// The outcome of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Works,
    FailsBefore,
    FailsAfter,
}

impl FaultyStore {
    /// Creates an empty store without faults.
    pub fn new(seed: u64) -> Self {
        Self::way(Arc::default(), seed, "store")
    }

    /// Creates another handle to the same objects, which fails independently.
    #[must_use]
    pub(crate) fn another_way(&self, seed: u64, name: &str) -> Self {
        Self::way(Arc::clone(&self.objects), seed, name)
    }

    fn way(objects: Arc<Objects>, seed: u64, name: &str) -> Self {
        let state = State {
            random: Random::of_part(seed, name),
            faults: StoreFaults::default(),
            last_put: None,
            lost_key: None,
            mount: Mount::Working,
            stray_put: None,
            hung_requests: 0,
        };
        FaultyStore { objects, mount_point: Arc::default(), state: Arc::new(Mutex::new(state)) }
    }

    /// All objects, read without faults or delay.
    ///
    /// # Errors
    /// Fails only if the in-memory store does, which does not happen in practice.
    pub async fn contents(&self) -> Result<Vec<(Path, Bytes)>> {
        let mut contents = Vec::new();
        let listed: Vec<ObjectMeta> = self.objects.memory.list(None).try_collect().await?;
        for meta in listed {
            let bytes = self.objects.memory.get(&meta.location).await?.bytes().await?;
            contents.push((meta.location, bytes));
        }
        contents.sort();
        Ok(contents)
    }

    /// All objects by key, read without faults or delay.
    pub(crate) fn objects(&self) -> BTreeMap<String, Bytes> {
        let contents = in_memory(self.contents());
        contents.into_iter().map(|(key, bytes)| (key.to_string(), bytes)).collect()
    }

    /// Overwrites an object without faults or delay.
    pub(crate) fn overwrite(&self, key: &str, bytes: Bytes) {
        in_memory(self.objects.memory.put(&Path::from(key), bytes.into()));
    }

    /// Replaces all objects without faults or delay.
    pub(crate) fn replace_all(&self, objects: BTreeMap<String, Bytes>) {
        for key in self.objects().into_keys() {
            in_memory(self.objects.memory.delete(&Path::from(key)));
        }
        objects.into_iter().for_each(|(key, bytes)| self.overwrite(&key, bytes));
    }

    /// The key of the last put that has begun since the previous call.
    pub(crate) fn take_last_put(&self) -> Option<String> {
        self.state().last_put.take()
    }

    /// Makes the puts of one key succeed without effect, including one that has begun.
    pub(crate) fn lose_puts_of(&self, key: Option<&str>) {
        self.state().lost_key = key.map(Path::from);
    }

    /// The key of the last put to the mount point since the previous call.
    pub(crate) fn take_stray_put(&self) -> Option<String> {
        self.state().stray_put.take()
    }

    pub(crate) fn set_mount(&self, mount: Mount) {
        let mut state = self.state();
        state.mount = mount;
        if mount != Mount::Hung {
            state.hung_requests = 0;
        }
    }

    /// The requests that wait for a hung share, including those whose callers have given up.
    pub(crate) fn hung_requests(&self) -> usize {
        self.state().hung_requests
    }

    pub(crate) fn add_unreadable_folder(&self, name: &str) {
        self.overwrite(&format!("{name}/file"), Bytes::new());
        self.objects.unreadable.get_or_init(|| name.into());
    }

    /// The number of puts and deletes through all handles.
    pub(crate) fn changes(&self) -> u64 {
        self.objects.changes.load(Ordering::Relaxed)
    }

    /// The objects that requests through this handle reach.
    fn mounted(&self) -> &InMemory {
        if self.state().mount == Mount::Absent { &self.mount_point } else { &self.objects.memory }
    }

    /// Like [`Self::begin`], for a listing. A recursive one fails at any unreadable folder below its prefix.
    async fn begin_listing(&self, prefix: Option<&Path>, is_recursive: bool) -> Result<Fate> {
        let prefix = prefix.cloned().unwrap_or_default();
        let fate = self.begin("list", &prefix).await?;

        let is_hit = |folder: &&Path| {
            prefix.prefix_matches(folder) || (is_recursive && folder.prefix_matches(&prefix))
        };
        match self.objects.unreadable.get().filter(is_hit) {
            Some(folder) => Err(object_store::Error::PermissionDenied {
                path: folder.to_string(),
                source: "Permission denied".into(),
            }),
            None => Ok(fate),
        }
    }

    /// Changes the faults of this handle.
    pub fn set(&self, change: impl FnOnce(&mut StoreFaults)) {
        change(&mut self.state().faults);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the latency of a request, and decides its outcome.
    async fn begin(&self, what: &str, key: &Path) -> Result<Fate> {
        trace::event(what, usize::MAX, key.as_ref().as_bytes());
        if self.state().mount == Mount::Hung {
            self.state().hung_requests += 1;
        }
        while self.state().mount == Mount::Hung {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }

        let (wait, fate) = {
            let mut state = self.state();
            let faults = state.faults;
            let jitter = state.random.below(faults.jitter.as_nanos() as u64 + 1);
            let fate = match state.random.below(1000) {
                _ if faults.out => Fate::FailsBefore,
                n if n < faults.fail_before_permille => Fate::FailsBefore,
                n if n < faults.fail_before_permille + faults.fail_after_permille => Fate::FailsAfter,
                _ => Fate::Works,
            };
            (faults.latency + Duration::from_nanos(jitter), fate)
        };
        tokio::time::sleep(wait).await;
        if fate == Fate::FailsBefore { Err(failure("the request was not carried out")) } else { Ok(fate) }
    }

    fn read_fails(&self) -> bool {
        let mut state = self.state();
        let permille = state.faults.fail_reads_permille;
        permille > 0 && state.random.permille(permille)
    }

    fn put_at(&self) -> MutexGuard<'_, BTreeMap<Path, Duration>> {
        self.objects.put_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_listed(&self, key: &Path) -> bool {
        let lag = self.state().faults.listing_lags;
        let put_at = self.put_at().get(key).copied().unwrap_or_default();
        lag.is_zero() || put_at + lag <= det::elapsed()
    }
}

fn in_memory<T>(request: impl Future<Output = Result<T>>) -> T {
    request
        .now_or_never()
        .expect("the in-memory store does not wait")
        .expect("the in-memory store does not fail")
}

fn failure(why: &'static str) -> object_store::Error {
    object_store::Error::Generic { store: "simulated", source: why.into() }
}

impl Fate {
    fn end<T>(self, result: T) -> Result<T> {
        if self == Fate::FailsAfter { Err(failure("the answer was lost")) } else { Ok(result) }
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.state().last_put = Some(location.to_string());
        let fate = self.begin("put", location).await?;
        let is_lost = self.state().lost_key.as_ref() == Some(location);
        let is_marker = location.filename().is_some_and(|name| name.starts_with('@'));
        if is_lost || (self.state().faults.puts_lie && !is_marker) {
            return fate.end(PutResult { e_tag: None, version: None, extensions: Default::default() });
        }
        if self.state().mount == Mount::Absent {
            self.state().stray_put = Some(location.to_string());
        }
        let put = self.mounted().put_opts(location, payload, options).await?;
        self.objects.changes.fetch_add(1, Ordering::Relaxed);
        self.put_at().insert(location.clone(), det::elapsed());
        timeline::mark(Mark::Stored, host::current(), || format!("put {location}"));
        fate.end(put)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let fate = self.begin("put in parts", location).await?;
        fate.end(self.mounted().put_multipart_opts(location, options).await?)
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let fate = self.begin("get", location).await?;
        if self.read_fails() {
            return Err(failure("Input/output error"));
        }
        fate.end(self.mounted().get_opts(location, options).await?)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |location: Result<Path>| {
            let store = store.clone();
            async move {
                let location = location?;
                let fate = store.begin("delete", &location).await?;
                store.mounted().delete(&location).await?;
                store.objects.changes.fetch_add(1, Ordering::Relaxed);
                fate.end(location)
            }
        };
        locations.then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (self.clone(), prefix.cloned());
        let begin = async move {
            match store.begin_listing(prefix.as_ref(), true).await.and_then(|fate| fate.end(())) {
                Err(error) => stream::once(async { Err(error) }).boxed(),
                Ok(()) => {
                    let listing = store.mounted().list(prefix.as_ref());
                    let listed = move |meta: &ObjectMeta| std::future::ready(store.is_listed(&meta.location));
                    listing.try_filter(listed).boxed()
                }
            }
        };
        begin.flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let fate = self.begin_listing(prefix, false).await?;
        let mut listing = self.mounted().list_with_delimiter(prefix).await?;
        listing.objects.retain(|meta| self.is_listed(&meta.location));
        fate.end(listing)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let fate = self.begin("copy", to).await?;
        fate.end(self.mounted().copy_opts(from, to, options).await?)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::TryStreamExt;
    use object_store::path::Path;
    use object_store::{ObjectStore, ObjectStoreExt};

    use super::{FaultyStore, Mount, StoreFaults};

    async fn put(store: &FaultyStore, key: &str) -> bool {
        store.put(&Path::from(key), "text".into()).await.is_ok()
    }

    async fn has(store: &FaultyStore, key: &str) -> bool {
        store.head(&Path::from(key)).await.is_ok()
    }

    async fn after(faults: StoreFaults) -> (bool, bool) {
        let store = FaultyStore::new(1);
        store.set(|current| *current = faults);
        let said = put(&store, "a").await;
        store.set(|current| *current = StoreFaults::default());
        (said, has(&store, "a").await)
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_store_says_and_does_differs_by_fault() {
        let none = StoreFaults::default();
        assert_eq!(after(none).await, (true, true));
        assert_eq!(after(StoreFaults { out: true, ..none }).await, (false, false));
        assert_eq!(after(StoreFaults { fail_before_permille: 1000, ..none }).await, (false, false));
        assert_eq!(after(StoreFaults { fail_after_permille: 1000, ..none }).await, (false, true));
        assert_eq!(after(StoreFaults { puts_lie: true, ..none }).await, (true, false));
    }

    #[tokio::test(start_paused = true)]
    async fn one_way_can_be_out_while_another_leads_to_the_same_objects() {
        let store = FaultyStore::new(1);
        let other = store.another_way(1, "other");
        other.set(|faults| faults.out = true);
        assert!(put(&store, "a").await && !put(&other, "b").await);
        other.set(|faults| faults.out = false);
        assert!(has(&other, "a").await);
        assert_eq!(other.contents().await.unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_mount_hides_what_was_written_while_the_share_was_absent() {
        let store = FaultyStore::new(1);
        assert!(put(&store, "a").await);

        store.set_mount(Mount::Absent);
        assert!(!has(&store, "a").await && put(&store, "b").await && has(&store, "b").await);

        store.set_mount(Mount::Working);
        assert!(has(&store, "a").await && !has(&store, "b").await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_to_a_hung_share_counts_after_its_timeout() {
        let store = FaultyStore::new(1);
        store.set_mount(Mount::Hung);

        assert!(tokio::time::timeout(Duration::from_secs(600), put(&store, "a")).await.is_err());
        assert_eq!(store.hung_requests(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_store_takes_its_time() {
        let store = FaultyStore::new(1);
        store.set(|faults| faults.latency = Duration::from_secs(5));
        let began = tokio::time::Instant::now();
        assert!(put(&store, "a").await);
        assert!(began.elapsed() >= Duration::from_secs(5));
    }

    #[tokio::test(start_paused = true)]
    async fn lagging_listing_leaves_out_what_is_new() {
        let store = FaultyStore::new(1);
        store.set(|faults| faults.listing_lags = Duration::from_secs(60));
        assert!(put(&store, "a").await);
        let listed: Vec<_> = store.list(None).try_collect().await.unwrap();
        assert!(listed.is_empty() && has(&store, "a").await);
        store.set(|faults| faults.listing_lags = Duration::ZERO);
        assert_eq!(store.list(None).try_collect::<Vec<_>>().await.unwrap().len(), 1);
    }
}
