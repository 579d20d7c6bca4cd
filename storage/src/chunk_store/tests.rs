//! One suite for every kind of store, and a store that fails on demand.

mod s3_server;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result as StoreResult,
};
use tempfile::TempDir;

use super::upload::PART_BYTES;
use super::{
    BackoffPolicy, ChunkStore, Directory, ErrorKind, MAX_RANGE_BYTES, S3Options, StoreLocation, StoreOptions,
    StoredObject,
};

fn file(dir: &TempDir, contents: &[u8]) -> PathBuf {
    let path = dir.path().join("spooled");
    std::fs::write(&path, contents).unwrap();
    path
}

fn pattern(bytes: u64) -> Vec<u8> {
    (0..bytes).map(|n| (n % 251) as u8).collect()
}

/// What every store must do.
async fn conforms(store: ChunkStore) {
    let spool = tempfile::tempdir().unwrap();
    let kind = |result: Result<_, super::StoreError>| result.map(drop).unwrap_err().kind;
    let keys = ["t/2026-11-23/0-1/b.gz", "t/2026-11-23/0-1/a.gz", "t/2026-11-24/x.gz", "it's-(t).x!*/d/c.gz"];
    for key in keys {
        store.put_file(key, &file(&spool, b"0123456789")).await.unwrap();
        store.put_file(key, &file(&spool, b"0123456789")).await.unwrap();
    }

    assert_eq!(store.head(keys[0]).await.unwrap(), StoredObject { key: keys[0].into(), bytes: 10 });
    assert_eq!(store.get_range(keys[3], 2..5).await.unwrap(), "234");
    assert_eq!(store.get_range(keys[0], 0..10).await.unwrap(), "0123456789");
    assert_eq!(store.get_range(keys[0], 5..5).await.unwrap(), "");
    let parts = store.get_ranges(keys[0], &[8..10, 0..1, 3..3, 0..4]).await.unwrap();
    assert_eq!(parts, ["89", "0", "", "0123"]);

    for beyond in [8..11, 10..12, 90..99] {
        assert_eq!(kind(store.get_range(keys[0], beyond).await), ErrorKind::Invalid);
    }
    #[allow(clippy::reversed_empty_ranges, reason = "that is what is refused")]
    let refused = [5..2, 0..MAX_RANGE_BYTES + 1];
    for range in refused {
        assert_eq!(kind(store.get_range(keys[0], range).await), ErrorKind::Invalid);
    }
    let absent = store.put_file("t/absent.gz", &spool.path().join("absent")).await;
    assert_eq!(absent.unwrap_err().kind, ErrorKind::Invalid);
    for bad_key in ["../x", "a//b", "a/./b"] {
        assert_eq!(store.head(bad_key).await.unwrap_err().kind, ErrorKind::Invalid);
    }

    let listed =
        |objects: Vec<StoredObject>| objects.into_iter().map(|object| object.key).collect::<Vec<_>>();
    assert_eq!(listed(store.list("t").await.unwrap()), [keys[1], keys[0], keys[2]]);
    assert_eq!(listed(store.list("t/2026-11-23").await.unwrap()), [keys[1], keys[0]]);
    assert_eq!(listed(store.list("t/2026").await.unwrap()), [""; 0], "a prefix is whole segments");
    assert_eq!(store.list("").await.unwrap().len(), 4);
    assert_eq!(store.folders("").await.unwrap(), ["it's-(t).x!*", "t"]);
    assert_eq!(store.folders("t").await.unwrap(), ["t/2026-11-23", "t/2026-11-24"]);

    let large = pattern(2 * PART_BYTES + 5);
    store.put_file("t/large.gz", &file(&spool, &large)).await.unwrap();
    let around = PART_BYTES - 2..PART_BYTES + 2;
    let expected = &large[around.start as usize..around.end as usize];
    assert_eq!(store.get_range("t/large.gz", around).await.unwrap(), expected);
    assert_eq!(store.head("t/large.gz").await.unwrap().bytes, large.len() as u64);

    for key in keys.into_iter().chain(["t/large.gz", "t/never/was.gz"]) {
        store.delete(key).await.unwrap();
        store.delete(key).await.unwrap();
        assert_eq!(store.head(key).await.unwrap_err().kind, ErrorKind::NotFound);
        assert_eq!(kind(store.get_range(key, 0..1).await), ErrorKind::NotFound);
    }
    assert_eq!(store.list("").await.unwrap(), []);
}

#[tokio::test]
async fn local_directory_conforms() {
    let dir = tempfile::tempdir().unwrap();
    let location = StoreLocation::Directory(dir.path().join("deep/store"));
    conforms(ChunkStore::open(&location, StoreOptions::default()).unwrap()).await;
}

#[tokio::test]
async fn memory_conforms() {
    conforms(ChunkStore::from_object_store(Arc::new(InMemory::new()), StoreOptions::default())).await;
}

#[tokio::test]
async fn prefix_of_a_bucket_conforms() {
    let store =
        ChunkStore::new(Arc::new(InMemory::new()), None, "some/prefix", None, StoreOptions::default());
    conforms(store).await;
}

/// Runs against the server that `cargo xtask tools` installs. To test another, set `GRAPEVINE_TEST_S3` to its endpoint, with
/// `AWS_*` for the rest and an empty bucket `grapevine-test` (or what `GRAPEVINE_TEST_S3_BUCKET` says).
#[tokio::test]
async fn s3_conforms() {
    let env = |name: &str| std::env::var(name).ok();
    let mut options = S3Options {
        bucket: env("GRAPEVINE_TEST_S3_BUCKET").unwrap_or_else(|| "grapevine-test".into()),
        prefix: "conformance".into(),
        endpoint: env("GRAPEVINE_TEST_S3"),
        path_style: true,
        allow_http: true,
        ..S3Options::default()
    };
    let _server = if options.endpoint.is_some() {
        options = options.or_from_env(env);
        None
    } else {
        let Some(server) = s3_server::S3Server::start(&mut options).await else { return };
        Some(server)
    };
    conforms(ChunkStore::open(&StoreLocation::S3(options), StoreOptions::default()).unwrap()).await;
}

#[tokio::test]
async fn only_a_directory_has_local_paths_and_they_hold_the_objects() {
    let dir = tempfile::tempdir().unwrap();
    let location = StoreLocation::Directory(dir.path().to_owned());
    let store = ChunkStore::open(&location, StoreOptions::default()).unwrap();
    let spool = tempfile::tempdir().unwrap();
    store.put_file("t/a b.gz", &file(&spool, b"text")).await.unwrap();
    assert_eq!(std::fs::read(store.local_path("t/a b.gz").unwrap()).unwrap(), b"text");
    assert_eq!(store.local_path("../escape"), None);
    let memory = ChunkStore::from_object_store(Arc::new(InMemory::new()), StoreOptions::default());
    assert_eq!(memory.local_path("t/a"), None);
}

#[tokio::test]
async fn s3_client_is_built_with_tls_and_without_the_network() {
    let s3 = S3Options { bucket: "b".into(), access_key_id: Some("k".into()), ..S3Options::default() };
    let s3 = S3Options { secret_access_key: Some("s".into()), ..s3 };
    let store = ChunkStore::open(&StoreLocation::S3(s3), StoreOptions::default()).unwrap();
    assert_eq!(store.local_path("x"), None);
}

#[tokio::test(start_paused = true)]
async fn passing_failures_are_waited_out() {
    let (store, failing) = flaky();
    let spool = tempfile::tempdir().unwrap();
    failing.failures.store(3, Ordering::Relaxed);
    store.put_file("a", &file(&spool, b"0123")).await.unwrap();
    failing.failures.store(3, Ordering::Relaxed);
    assert_eq!(store.get_range("a", 1..3).await.unwrap(), "12");
    failing.failures.store(3, Ordering::Relaxed);
    assert_eq!(store.list("").await.unwrap().len(), 1);
    failing.failures.store(2, Ordering::Relaxed);
    let large = pattern(PART_BYTES + 1);
    store.put_file("large", &file(&spool, &large)).await.unwrap();
    assert_eq!(store.head("large").await.unwrap().bytes, PART_BYTES + 1);
}

#[tokio::test(start_paused = true)]
async fn lasting_outage_is_reported_after_the_agreed_time() {
    let (store, failing) = flaky();
    failing.failures.store(i64::MAX, Ordering::Relaxed);
    let began = tokio::time::Instant::now();
    let error = store.head("a").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unavailable);
    let limit = StoreOptions::default().backoff.give_up_after;
    assert!(began.elapsed() <= limit && began.elapsed() > limit / 2, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn reads_are_not_retried_during_an_outage_but_again_after_it() {
    let (store, failing) = flaky();
    let spool = tempfile::tempdir().unwrap();
    store.put_file("a", &file(&spool, b"x")).await.unwrap();
    failing.failures.store(i64::MAX, Ordering::Relaxed);
    store.get_range("a", 0..1).await.unwrap_err();

    failing.failures.store(3, Ordering::Relaxed);
    assert_eq!(store.get_range("a", 0..1).await.unwrap_err().kind, ErrorKind::Unavailable);

    for failures in [0, 3] {
        failing.failures.store(failures, Ordering::Relaxed);
        assert_eq!(store.get_range("a", 0..1).await.unwrap(), "x");
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_hangs_counts_as_failed() {
    let (store, failing) = flaky();
    failing.hangs.store(1, Ordering::Relaxed);
    let spool = tempfile::tempdir().unwrap();
    store.put_file("a", &file(&spool, b"x")).await.unwrap();
    failing.hangs.store(i64::MAX, Ordering::Relaxed);
    assert_eq!(store.head("a").await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn consecutive_reads_from_a_hung_store_wait_for_only_one_request() {
    let failing = Arc::new(Flaky::default());
    let store = ChunkStore::from_object_store(
        failing.clone(),
        StoreOptions { backoff: ONCE, ..StoreOptions::default() },
    );
    let spool = tempfile::tempdir().unwrap();
    store.put_file("a", &file(&spool, b"x")).await.unwrap();

    failing.hangs.store(100, Ordering::Relaxed);
    for _ in 0..3 {
        assert_eq!(store.get_range("a", 0..1).await.unwrap_err().kind, ErrorKind::Unavailable);
    }
    assert_eq!(failing.hangs.swap(0, Ordering::Relaxed), 99);

    tokio::time::sleep(Duration::from_millis(super::READ_PAUSE_MS)).await;
    assert_eq!(store.get_range("a", 0..1).await.unwrap(), "x");
}

#[tokio::test]
async fn directory_whose_share_is_not_mounted_any_more_has_lost_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let files = LocalFileSystem::new_with_prefix(dir.path()).unwrap();
    // Nothing is mounted there, as after `umount`.
    let directory = Directory::Real {
        files: files.clone(),
        root: dir.path().to_owned(),
        mount: Some(dir.path().to_owned()),
        threads: super::Threads::default(),
    };
    let once = StoreOptions { backoff: ONCE, ..StoreOptions::default() };
    let store = ChunkStore::new(Arc::new(files), None, "", Some(directory), once);
    assert_eq!(store.head("t/a.gz").await.unwrap_err().kind, ErrorKind::Unavailable);
    assert_eq!(store.delete("t/a.gz").await.unwrap_err().kind, ErrorKind::Unavailable);
    assert_eq!(store.list("").await.unwrap_err().kind, ErrorKind::Unavailable);
    let spooled = file(&dir, b"text");
    assert_eq!(store.put_file("t/a.gz", &spooled).await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_mount_point_that_hangs_pauses_reads_as_a_hung_read_does() {
    let dir = tempfile::tempdir().unwrap();
    let files = LocalFileSystem::new_with_prefix(dir.path()).unwrap();
    let threads = super::Threads::default();

    let mut blockers = Vec::new();
    for _ in 0..super::threads::THREADS_MAX {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let (start, started) = tokio::sync::oneshot::channel();
        let threads = threads.clone();
        tokio::spawn(async move { threads.run_blocking(move || (start.send(()), released.recv())).await });
        started.await.unwrap();
        blockers.push(release);
    }

    let root = dir.path().to_owned();
    let directory = Directory::Real { files: files.clone(), mount: Some(root.clone()), root, threads };
    let options =
        StoreOptions { backoff: ONCE, attempt_timeout: Duration::from_millis(10), ..StoreOptions::default() };
    let store = ChunkStore::new(Arc::new(files), None, "", Some(directory), options);

    assert_eq!(store.get_range("a", 0..1).await.unwrap_err().reason(), "it does not respond");
    assert_ne!(store.inner.reads_paused_until.load(Ordering::Relaxed), 0);
}

/// 8 MiB in 84 s is 100 KB/s. The link fails during the third part, for longer than one put retries.
#[tokio::test(start_paused = true)]
async fn thin_line_carries_a_large_object_and_no_part_of_it_twice() {
    let thin = Arc::new(ThinLine { breaks_at: Some(2).into(), ..ThinLine::default() });
    let once = StoreOptions { backoff: ONCE, ..StoreOptions::default() };
    let bucket = super::Bucket {
        parts: thin.clone(),
        repeating_encryption: None,
        needs_repeating: false.into(),
        encryption: None,
        storage_class: None,
    };
    let store = ChunkStore::new(thin.store.clone(), Some(bucket), "", None, once);
    let spool = tempfile::tempdir().unwrap();
    let large = pattern(3 * PART_BYTES + 7);
    let file = file(&spool, &large);
    assert_eq!(store.put_file("large", &file).await.unwrap_err().kind, ErrorKind::Unavailable);
    store.put_file("large", &file).await.unwrap();
    assert_eq!(*thin.sent.lock().unwrap(), [0, 1, 2, 3]);
    assert_eq!(store.head("large").await.unwrap().bytes, large.len() as u64);
    assert_eq!(store.get_range("large", 0..9).await.unwrap(), &large[..9]);
}

const ONCE: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(5),
    give_up_after: Duration::ZERO,
};

/// A link that carries 100 KB/s and fails once.
#[derive(Debug, Default)]
struct ThinLine {
    store: Arc<InMemory>,
    breaks_at: Mutex<Option<usize>>,
    sent: Mutex<Vec<usize>>,
}

#[async_trait]
impl MultipartStore for ThinLine {
    async fn create_multipart(&self, path: &Key) -> StoreResult<MultipartId> {
        self.store.create_multipart(path).await
    }

    async fn put_part(
        &self,
        path: &Key,
        id: &MultipartId,
        number: usize,
        part: PutPayload,
    ) -> StoreResult<PartId> {
        tokio::time::sleep(Duration::from_secs(part.content_length() as u64 / 100_000)).await;
        if self.breaks_at.lock().unwrap().take_if(|at| *at == number).is_some() {
            return Err(object_store::Error::Generic { store: "thin", source: "connection reset".into() });
        }
        self.sent.lock().unwrap().push(number);
        self.store.put_part(path, id, number, part).await
    }

    async fn complete_multipart(
        &self,
        path: &Key,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> StoreResult<PutResult> {
        self.store.complete_multipart(path, id, parts).await
    }

    async fn abort_multipart(&self, path: &Key, id: &MultipartId) -> StoreResult<()> {
        self.store.abort_multipart(path, id).await
    }
}

#[tokio::test(start_paused = true)]
async fn missing_object_is_reported_at_once() {
    let (store, _) = flaky();
    let began = tokio::time::Instant::now();
    assert_eq!(store.get_range("absent", 0..1).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(began.elapsed(), Duration::ZERO);
}

fn flaky() -> (ChunkStore, Arc<Flaky>) {
    let flaky = Arc::new(Flaky::default());
    (ChunkStore::from_object_store(flaky.clone(), StoreOptions::default()), flaky)
}

/// A store that fails or hangs for a configurable number of requests.
#[derive(Debug, Default)]
struct Flaky {
    store: InMemory,
    failures: AtomicI64,
    hangs: AtomicI64,
}

impl Flaky {
    async fn trouble(&self) -> StoreResult<()> {
        if self.hangs.fetch_sub(1, Ordering::Relaxed) > 0 {
            std::future::pending::<()>().await;
        }
        self.failure()
    }

    fn failure(&self) -> StoreResult<()> {
        match self.failures.fetch_sub(1, Ordering::Relaxed) {
            1.. => Err(object_store::Error::Generic { store: "flaky", source: "503 slow down".into() }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Flaky {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("flaky")
    }
}

#[async_trait]
impl ObjectStore for Flaky {
    async fn put_opts(&self, to: &Key, payload: PutPayload, options: PutOptions) -> StoreResult<PutResult> {
        self.trouble().await?;
        self.store.put_opts(to, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        to: &Key,
        options: PutMultipartOptions,
    ) -> StoreResult<Box<dyn MultipartUpload>> {
        self.trouble().await?;
        self.store.put_multipart_opts(to, options).await
    }

    async fn get_opts(&self, from: &Key, options: GetOptions) -> StoreResult<GetResult> {
        self.trouble().await?;
        self.store.get_opts(from, options).await
    }

    async fn get_ranges(&self, from: &Key, ranges: &[Range<u64>]) -> StoreResult<Vec<bytes::Bytes>> {
        self.trouble().await?;
        self.store.get_ranges(from, ranges).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, StoreResult<Key>>,
    ) -> BoxStream<'static, StoreResult<Key>> {
        self.store.delete_stream(keys)
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, StoreResult<ObjectMeta>> {
        match self.failure() {
            Ok(()) => self.store.list(prefix),
            Err(error) => Box::pin(futures_util::stream::once(async { Err(error) })),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> StoreResult<ListResult> {
        self.trouble().await?;
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> StoreResult<()> {
        self.store.copy_opts(from, to, options).await
    }
}

#[tokio::test]
async fn a_batch_that_failed_midway_can_be_repeated() {
    let spool = tempfile::tempdir().unwrap();
    let root = tempfile::tempdir().unwrap();
    let location = StoreLocation::Directory(root.path().into());
    let store = ChunkStore::open(&location, StoreOptions::default()).unwrap();
    let keys = ["t/day/0-1/a.gz", "t/day/2-3/b.gz", "u/day/0-1/c.gz"];
    let files = keys.map(|key| (key.to_owned(), file(&spool, b"0123")));

    std::fs::write(root.path().join("u"), "in the way").unwrap();
    let paths = files.clone().map(|(key, file)| (root.path().join(key), file));
    assert!(super::directory::put_synced(&paths).is_err());

    std::fs::remove_file(root.path().join("u")).unwrap();
    store.put_synced_files(&files).await.unwrap();
    assert_eq!(store.list("").await.unwrap(), keys.map(|key| StoredObject { key: key.into(), bytes: 4 }));
}
