//! Tests that adjacent ranges of a pack are fetched from an object store in one request, and then cached.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use grapevine_base::config::Config;
use grapevine_querier::scan::read_cache::PAGES;
use grapevine_storage::chunk_store::{ChunkStore, StoreOptions};
use grapevine_storage::index::Day;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::columns::{fill, run};
use super::lookup::{self, trace_id};
use crate::testbed::{SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;
const STREAMS: usize = 40;
const LINES: usize = 2000;

/// An object store that counts requests.
#[derive(Debug, Default)]
struct Counting {
    memory: InMemory,
    gets: AtomicUsize,
    listings: AtomicUsize,
    /// Objects below this prefix can be looked up, but not read.
    archived: std::sync::Mutex<Option<&'static str>>,
}

impl fmt::Display for Counting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a store that counts")
    }
}

#[async_trait]
impl ObjectStore for Counting {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.memory.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.memory.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.gets.fetch_add(1, Ordering::Relaxed);
        if !options.head
            && self.archived.lock().unwrap().is_some_and(|prefix| location.as_ref().starts_with(prefix))
        {
            return Err(object_store::Error::PermissionDenied {
                path: location.to_string(),
                source: "InvalidObjectState".into(),
            });
        }
        self.memory.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.memory.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.listings.fetch_add(1, Ordering::Relaxed);
        self.memory.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.listings.fetch_add(1, Ordering::Relaxed);
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.memory.copy_opts(from, to, options).await
    }
}

fn uncached() -> Vec<(String, String)> {
    vec![("disk.read_cache_percent".to_owned(), "0".to_owned())]
}

/// A node whose only pack, with a chunk of each stream, is in the store and nowhere else.
async fn bed() -> (Testbed, Arc<Counting>) {
    let counting = Arc::new(Counting::default());
    let store = ChunkStore::from_object_store(counting.clone(), StoreOptions::default());
    let bed = Testbed::open_over(tempfile::tempdir().unwrap(), NOW, uncached(), Some(store)).await;
    for stream in 0..STREAMS {
        let name = format!("s{stream}");
        let labels = [("app", name.as_str())];
        // Enough text for a Bloom filter.
        let line = |n: usize| {
            let text =
                format!("{n} of {stream}: the quick brown fox jumps over the lazy dog {}", n * 7919 % 10_007);
            (&labels[..], NOW - (LINES - n) as i64 * SECOND / 10, text, Vec::new())
        };
        bed.push(&(0..LINES).map(line).collect::<Vec<_>>()).await;
    }
    bed.flush().await;
    (bed, counting)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adjacent_chunks_are_fetched_in_few_requests() {
    let (bed, counting) = bed().await;
    let requests = async |query: &str, expected: &str| {
        counting.gets.store(0, Ordering::Relaxed);
        let answer = bed.get("/loki/api/v1/query", &[("query", query)]).await;
        assert_eq!(answer["data"]["result"][0]["value"][1], expected, "{query}: {answer}");
        counting.gets.load(Ordering::Relaxed)
    };
    let all = (STREAMS * LINES).to_string();
    assert_eq!(
        requests(r#"sum(count_over_time({app=~".+"}[1h]))"#, &all).await,
        0,
        "the index has these counts"
    );
    let half = (STREAMS * (LINES / 2 - 1)).to_string();
    let columns = requests(r#"sum(count_over_time({app=~".+"}[100s]))"#, &half).await;
    assert!((1..=2).contains(&columns), "the columns of all chunks: {columns} requests");
    // The Bloom filters are fetched, and then the one chunk that may match.
    let needle = requests(r#"sum(count_over_time({app=~".+"} |= "1999 of 7: the"[1h]))"#, "1").await;
    assert!((2..=4).contains(&needle), "a needle: {needle} requests");
    let text = requests(r#"sum(count_over_time({app=~".+"} |= "lazy"[1h]))"#, &all).await;
    assert!((1..=STREAMS / 4).contains(&text), "all text: {text} requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_that_are_not_needed_are_not_fetched() {
    let (bed, counting) = bed().await;
    counting.gets.store(0, Ordering::Relaxed);
    let params = [("query", r#"{app=~"s1.?"}"#), ("limit", "3")];
    let answer = bed.get("/loki/api/v1/query_range", &params).await;
    let count = |stream: &serde_json::Value| stream["values"].as_array().unwrap().len();
    assert_eq!(answer["data"]["result"].as_array().unwrap().iter().map(count).sum::<usize>(), 3);
    // Eleven streams end at the same time, so each must be read.
    assert!(counting.gets.load(Ordering::Relaxed) <= 11);
    counting.gets.store(0, Ordering::Relaxed);
    let params = [("query", r#"{app=~".+"} |= "1999 of 7: the""#), ("limit", "3")];
    let answer = bed.get("/loki/api/v1/query_range", &params).await;
    assert_eq!(answer["data"]["result"].as_array().unwrap().iter().map(count).sum::<usize>(), 1);
    let requests = counting.gets.load(Ordering::Relaxed);
    assert!((2..=4).contains(&requests), "filters of all in one, and what they leave: {requests} requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_columns_need_no_request_and_metadata_needs_no_text() {
    let counting = Arc::new(Counting::default());
    let store = ChunkStore::from_object_store(counting.clone(), StoreOptions::default());
    let now = super::reference::NOW;
    let (bed, _) =
        fill(Testbed::open_over(tempfile::tempdir().unwrap(), now, uncached(), Some(store)).await).await;
    for (query, series) in [
        (r#"sum without (detected_level) (count_over_time({app="api"} [1m]))"#, 4),
        (r#"sum by (shard) (sum_over_time({app="api"} | unwrap shard [1m]))"#, 4),
        (r#"sum by (status) (count_over_time({app="api"} | json [1m]))"#, 3),
    ] {
        assert_eq!(run(&bed, query, 0, "60").await["result"].as_array().unwrap().len(), series, "{query}");
    }
    counting.gets.store(0, Ordering::Relaxed);
    let data = run(&bed, r#"sum by (shard) (rate({app="api"} | status="" [2m]))"#, 7, "45").await;
    assert_eq!((data["result"].as_array().unwrap().len(), counting.gets.load(Ordering::Relaxed)), (4, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_by_value_fetches_only_the_chunk_that_has_it() {
    let counting = Arc::new(Counting::default());
    let store = ChunkStore::from_object_store(counting.clone(), StoreOptions::default());
    let flags = uncached();
    let bed = Testbed::open_over(tempfile::tempdir().unwrap(), NOW, flags, Some(store)).await;
    lookup::fill(&bed).await;
    bed.node.compactor.slice(0).await.unwrap();
    for (stream, filter) in
        [(3, "json | trace_id"), (4, "logfmt | trace_id"), (5, "trace_id"), (8, "__any__")]
    {
        // Line 7 exists, and no stream has that many lines for the second ID.
        for (line, lines, requests) in [(7, 1, 1..=3), (1 << 20, 0, 0..=0)] {
            let query = format!(r#"{{app=~".+"}} | {filter}={:?}"#, trace_id(stream, line));
            counting.gets.store(0, Ordering::Relaxed);
            assert_eq!(bed.lines(&query, NOW - 7200 * SECOND, NOW).await.len(), lines, "{query}");
            let gets = counting.gets.load(Ordering::Relaxed);
            assert!(requests.contains(&gets), "{query}: {gets} requests");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_read_cache_saves_requests_survives_damage_and_follows_its_limit() {
    let counting = Arc::new(Counting::default());
    let store = ChunkStore::from_object_store(counting.clone(), StoreOptions::default());
    let bed = Testbed::open_over(tempfile::tempdir().unwrap(), NOW, Vec::new(), Some(store)).await;
    let expected: Vec<String> = (0..STREAMS).map(|stream| format!("s{stream:02}")).collect();
    for name in &expected {
        bed.push(&[(&[("app", name)], NOW - SECOND, name.clone(), Vec::new())]).await;
    }
    bed.flush().await;
    let requests = async || {
        counting.gets.store(0, Ordering::Relaxed);
        assert_eq!(bed.lines(r#"{app=~".+"}"#, NOW - 60 * SECOND, NOW).await, expected);
        counting.gets.load(Ordering::Relaxed)
    };
    let day = bed.node.index.day(Day::of(NOW)).unwrap().unwrap();
    let cached = || day.columns().list().into_iter().find(|file| file.has_key(PAGES));
    assert_eq!([requests().await, requests().await], [1, 0]);

    let path = cached().unwrap().path;
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert_eq!([requests().await, requests().await], [1, 0]);

    let file = format!("data_dir = {:?}", bed.dir.path());
    bed.node.reload(&Config::load(&file, [], uncached()).unwrap()).unwrap();
    bed.node.compactor.slice(0).await.unwrap();
    assert!(requests().await > 0 && cached().is_none());
}

/// A node with one line on each of the last days.
async fn with_days(days: i64) -> (Testbed, Arc<Counting>) {
    let counting = Arc::new(Counting::default());
    let store = ChunkStore::from_object_store(counting.clone(), StoreOptions::default());
    let bed = Testbed::open_over(tempfile::tempdir().unwrap(), NOW, uncached(), Some(store)).await;

    for age in 0..days {
        bed.push(&[(&[("app", "a")], NOW - age * 86_400 * SECOND - 1, format!("line {age}"), Vec::new())])
            .await;
    }
    bed.flush().await;
    (bed, counting)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archived_day_is_reported_and_does_not_stop_the_rebuild_of_later_days() {
    let (bed, counting) = with_days(3).await;
    let store = bed.node.store.clone();
    let (dir, flags) = bed.stop().await;
    std::fs::remove_dir_all(dir.path().join("index")).unwrap();
    *counting.archived.lock().unwrap() = Some("fake/2023-11-12");

    let bed = Testbed::open_over(dir, NOW, flags, Some(store)).await;
    let count = async || {
        bed.node.compactor.reconcile().await.unwrap();
        bed.get("/loki/api/v1/query", &[("query", r#"sum(count_over_time({app="a"}[5d]))"#)]).await
    };
    let partial = count().await;
    assert_eq!(partial["data"]["result"][0]["value"][1], "2");
    assert!(partial["warnings"].to_string().contains("2023-11-12"), "{partial}");

    *counting.archived.lock().unwrap() = None;
    let whole = count().await;
    assert_eq!(whole["data"]["result"][0]["value"][1], "3");
    assert!(whole["warnings"].is_null(), "{whole}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_of_the_store_needs_no_listing_for_each_day() {
    let (bed, counting) = with_days(20).await;
    counting.listings.store(0, Ordering::Relaxed);

    bed.node.compactor.reconcile().await.unwrap();
    assert!((1..10).contains(&counting.listings.load(Ordering::Relaxed)), "{:?}", counting.listings);
}

/// Runs one round for the delete requests, after their cancel period, and returns the number of reads.
async fn delete_round(bed: &Testbed, counting: &Counting) -> usize {
    bed.set_clock(NOW + 25 * 3600 * SECOND);
    counting.gets.store(0, Ordering::Relaxed);
    bed.node.compactor.erase(&bed.node.ingester).await.unwrap();
    counting.gets.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_request_reads_only_the_packs_of_its_streams_and_all_small_ones_in_one_round() {
    let (bed, counting) = with_days(40).await;

    for (query, reads) in [(r#"{app="other"}"#, 0), (r#"{app="a"} |= "absent""#, 40)] {
        bed.set_clock(NOW);
        let id = bed.node.deletes.create("fake", query, 0, NOW).await.unwrap();
        assert_eq!(delete_round(&bed, &counting).await, reads);
        assert!(bed.node.deletes.is_done_here(&bed.node.deletes.find("fake", &id).unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restart_a_delete_request_scans_only_the_days_that_have_changed() {
    let (bed, counting) = with_days(5).await;
    bed.node.deletes.create("fake", r#"{app="a"} |= "line 3""#, 0, NOW).await.unwrap();
    assert_eq!(delete_round(&bed, &counting).await, 5);
    bed.push(&[(&[("app", "a")], NOW - 2, "late".to_owned(), Vec::new())]).await;
    bed.flush().await;

    let store = bed.node.store.clone();
    let (dir, flags) = bed.stop().await;
    let bed = Testbed::open_over(dir, NOW + 25 * 3600 * SECOND, flags, Some(store)).await;
    assert_eq!(delete_round(&bed, &counting).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restart_a_delete_request_does_not_scan_the_packs_that_it_has_rewritten() {
    let (bed, counting) = with_days(1).await;
    bed.push(&["kept", "secret"].map(|line| (&[("app", "a")][..], NOW - 2, line.to_owned(), Vec::new())))
        .await;
    bed.flush().await;
    bed.node.deletes.create("fake", r#"{app="a"} |= "secret""#, 0, NOW).await.unwrap();
    assert_ne!(delete_round(&bed, &counting).await, 0);
    bed.flush().await;

    let store = bed.node.store.clone();
    let (dir, flags) = bed.stop().await;
    let bed = Testbed::open_over(dir, NOW + 25 * 3600 * SECOND, flags, Some(store)).await;
    assert_eq!(delete_round(&bed, &counting).await, 0);
}
