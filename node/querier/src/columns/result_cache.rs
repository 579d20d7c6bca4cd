//! Caches what each chunk contributes to a metric query, so that a refreshed dashboard scans only new data.
//!
//! **Invariant:** an entry is never stale, so nothing invalidates it. Its key covers everything that it depends on: the
//! content of the pack, the blocks, the query, the tenant's settings, and the edges of the windows within the blocks' time.
//! Blocks that overlap others or that a delete request covers bypass the cache. Late lines, compaction and applied
//! deletions produce new packs, and the index decides for every query which chunks it may read.

use std::hash::Hash;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_logql::ast::{LabelFormatSource, Stage};
use grapevine_logql::plan::Leaf;
use grapevine_logql::range::{Fragment, Windows};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::cache::is_worth_caching;
use crate::request::pipeline_options::OptionsOf;
use crate::scan::lru::Cache;
use crate::scan::scan_task::ScanTask;

/// The memory of an entry besides its fragment.
const ENTRY_BYTES: usize = 160;
/// A fragment is cached if it has at most this size, or this many bytes for each line. A larger one, with nearly as many
/// values as there are lines, would save little time and displace many others.
const FRAGMENT_BYTES: usize = 512;
const FRAGMENT_BYTES_PER_LINE: usize = 4;

/// What a task contributed to a query.
#[derive(Debug)]
pub(crate) struct CachedResult {
    pub(crate) fragment: Fragment,
    pub(crate) lines_passed: u64,
}

/// The cached results of all queries and tenants.
#[derive(Debug)]
pub(crate) struct ResultCache {
    entries: Mutex<Cache<u128, Arc<CachedResult>>>,
    bytes_max: usize,
}

impl ResultCache {
    /// Creates a cache of at most `bytes_max` bytes. With 0, nothing is cached.
    pub(crate) fn new(bytes_max: usize) -> Self {
        ResultCache { entries: Mutex::new(Cache::new(bytes_max)), bytes_max }
    }

    /// The part of the cache for one leaf, or `None` if its results are not cached.
    pub(crate) fn of_leaf(self: &Arc<Self>, leaf: &Leaf, options: &OptionsOf) -> Option<LeafResults> {
        // A template can depend on the current time.
        let has_template = |stage: &Stage| match stage {
            Stage::LabelFormat(formats) => {
                formats.iter().any(|format| matches!(format.source, LabelFormatSource::Template(_)))
            }
            stage => matches!(stage, Stage::LineFormat(_)),
        };
        if self.bytes_max == 0 || leaf.stages.iter().any(has_template) {
            return None;
        }
        // The tenants also determine whether streams have a tenant label.
        let levels: Vec<_> =
            options.by_tenant.iter().map(|(tenant, options)| (tenant, &options.levels)).collect();
        Some(LeafResults { cache: self.clone(), query: xxh3_128(format!("{leaf:?} {levels:?}").as_bytes()) })
    }
}

/// The cached results of one leaf.
#[derive(Debug)]
pub(crate) struct LeafResults {
    cache: Arc<ResultCache>,
    query: u128,
}

/// Identifies the result of one task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResultKey(u128);

impl LeafResults {
    /// The key of a task's result, or `None` if the result is not cached.
    pub(crate) fn key(&self, task: &ScanTask, windows: &Windows) -> Option<ResultKey> {
        let (chunk, blocks) =
            task.chunk_blocks().filter(|(chunk, _)| is_worth_caching(chunk) && task.is_run())?;
        let mut hash = Xxh3::new();
        // The labels depend on the view.
        task.stream.labels.hash(&mut hash);
        let place = [chunk.chunk.number as usize, blocks.start, blocks.end].map(|number| number as u128);
        let is_injected = injected::is("caches-across-packs");
        let pack = if is_injected { 0 } else { chunk.pack.0 };
        [self.query, pack].iter().chain(&place).for_each(|number| hash.update(&number.to_le_bytes()));
        // Hashing many small pieces is slow, and a low-volume stream spans many windows.
        let mut edges: Vec<u8> = Vec::with_capacity(1024);
        for (end, is_covered) in windows.division(task.first, task.last).filter(|_| !is_injected) {
            edges.extend(end.to_le_bytes());
            edges.push(u8::from(is_covered));
        }
        hash.update(&edges);
        Some(ResultKey(hash.digest128()))
    }

    pub(crate) fn get(&self, key: ResultKey) -> Option<Arc<CachedResult>> {
        lock(&self.cache.entries).get(&key.0)
    }

    /// The size of the largest fragment that is worth caching for a task.
    pub(crate) fn fragment_bytes_max(&self, task: &ScanTask) -> usize {
        (task.entries() as usize * FRAGMENT_BYTES_PER_LINE).max(FRAGMENT_BYTES).min(self.cache.bytes_max / 4)
    }

    pub(crate) fn put(&self, key: ResultKey, result: CachedResult) {
        let bytes = ENTRY_BYTES + result.fragment.bytes();
        lock(&self.cache.entries).put(key.0, Arc::new(result), bytes);
    }
}
