//! Loads, builds and stores the columns of one scan task at a time.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_base::runtime::budget;
use grapevine_logql::columns::Outcomes;
use grapevine_logql::pipeline::Options;
use grapevine_storage::columns::{ColumnFile, ColumnKey, ColumnStore};
use grapevine_storage::index::PackId;
use grapevine_storage::pack::FormatError;
use grapevine_storage::stream::StreamId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::builder::BlockBuilder;
use super::bundles::{Bundle, Bundles};
use super::cache::{ColumnCache, is_worth_caching, is_worth_prebuilding};
use super::open_parts;
use super::records::{BUNDLES, BlockRecords, ERROR_SUMMARY, Needs, Records, find};
use super::report::ColumnReport;
use super::summaries::KnownSeries;
use super::summary_files::SummaryFiles;
use crate::response::result::Stats;
use crate::scan::cancellation::is_cancelled;
use crate::scan::known_streams::KnownStreams;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Source, Unreadable};
use crate::scan::stored_blocks::StoredBlock;
use crate::scan::stream_parts::PackedChunk;

/// The maximum memory for the outcomes that a worker remembers. It holds about 100,000 combinations of values.
const OUTCOME_BYTES_MAX: usize = 8 << 20;

/// Identifies a compressed block. The flush does not change it. The same lines can have other services in another stream.
fn sealed_id(stream: StreamId, member: &[u8], column: &[u8]) -> u128 {
    xxh3_128_with_seed(member, xxh3_64(column)) ^ stream.0
}

/// Identifies the block of a task that reads one unflushed block.
fn unflushed_id(task: &ScanTask) -> Option<u128> {
    match &task.parts[..] {
        [(Source::Sealed(block), _)] => Some(sealed_id(task.stream.id, block.member(), block.column_bytes())),
        [(Source::Open(block), _)] => Some(open_parts::hash(block) ^ task.stream.id.0),
        _ => None,
    }
}

/// The column files of the pack that a worker read last.
#[derive(Debug)]
struct OpenPack {
    id: PackId,
    store: Option<ColumnStore>,
    files: Vec<(ColumnKey, ColumnFile)>,
}

impl OpenPack {
    fn read(&mut self, key: ColumnKey, chunk: u32, blocks: Range<usize>) -> Option<Vec<Bytes>> {
        if !self.files.iter().any(|(open, _)| *open == key) {
            let file = self.store.as_ref()?.open(self.id, key)?;
            self.files.push((key, file));
        }
        self.files.iter().find(|(open, _)| *open == key)?.1.read(chunk, blocks)
    }
}

/// The state of one worker of a query.
#[derive(Debug)]
pub(crate) struct ColumnWorker {
    pub(super) outcomes: Outcomes,
    pub(super) series: KnownSeries,
    /// The [class](grapevine_logql::columns::ColumnPlan::stream_class) of each stream, unless its lines are needed.
    pub(super) classes: KnownStreams<Option<u128>>,
    pub(crate) report: ColumnReport,
    pack: Option<OpenPack>,
    summary_files: SummaryFiles,
    /// Created on first use, because many queries read no columns.
    pub(super) builder: Option<Box<BlockBuilder>>,
}

impl ColumnWorker {
    /// Creates the state of a worker that may use `spare_bytes` of memory to be faster.
    pub(crate) fn new(spare_bytes: usize) -> Self {
        let outcomes = Outcomes::new(spare_bytes.min(OUTCOME_BYTES_MAX), budget::reservation());
        ColumnWorker {
            outcomes,
            series: KnownSeries::default(),
            classes: KnownStreams::default(),
            report: ColumnReport::default(),
            pack: None,
            summary_files: SummaryFiles::default(),
            builder: None,
        }
    }

    pub(super) fn builder(&mut self) -> &mut BlockBuilder {
        self.builder.get_or_insert_default()
    }

    fn open(&mut self, cache: &ColumnCache, chunk: &PackedChunk) -> &mut OpenPack {
        self.pack.take_if(|pack| pack.id != chunk.pack);
        self.pack.get_or_insert_with(|| OpenPack {
            id: chunk.pack,
            store: cache.store_of(chunk),
            files: Vec::new(),
        })
    }

    /// The summaries of one kind for some blocks of a chunk, if they were built. Later additions to a file may not be seen.
    pub(super) fn summaries(
        &mut self,
        cache: &ColumnCache,
        key: ColumnKey,
        (chunk, blocks): (&PackedChunk, Range<usize>),
    ) -> Option<Vec<Bytes>> {
        is_worth_prebuilding(chunk)
            .then(|| self.summary_files.of(cache, chunk, key))??
            .read(chunk.chunk.number, blocks)
    }

    /// The summary of the errors of each block of a task. An unflushed block can have one too.
    pub(super) fn error_summaries(&mut self, cache: &ColumnCache, task: &ScanTask) -> Option<Vec<Bytes>> {
        match unflushed_id(task) {
            Some(block) => Some(vec![find(&*cache.of_unflushed(block, *ERROR_SUMMARY)?, *ERROR_SUMMARY)?]),
            None => self.summaries(cache, *ERROR_SUMMARY, task.chunk_blocks()?),
        }
    }

    /// Reads what the cache has for each block of a task.
    pub(super) fn load(
        &mut self,
        cache: &ColumnCache,
        bundles: &Bundles,
        task: &ScanTask,
        needs: &Needs<'_>,
    ) -> Vec<BlockRecords> {
        if let Some(block) = unflushed_id(task) {
            let bundle: Option<Bundle> = cache.of_unflushed(block, *BUNDLES).map(Bundle::Unflushed);
            let mut read = |key: ColumnKey| find(&*cache.of_unflushed(block, key)?, key);

            return vec![BlockRecords::load(needs, bundle, &mut read)];
        }

        let mut bundles = bundles.of(cache, task).unwrap_or_default().into_iter();
        let mut read = |block: usize, key: ColumnKey| {
            let (chunk, blocks) = task.chunk_blocks().filter(|(chunk, _)| is_worth_caching(chunk))?;
            let number = blocks.start + block;
            self.open(cache, chunk).read(key, chunk.chunk.number, number..number + 1)?.pop()
        };

        (0..task.block_count() as usize)
            .map(|block| BlockRecords::load(needs, bundles.next(), &mut |key| read(block, key)))
            .collect()
    }

    /// Builds the records that a query lacks, and returns the new ones of each block.
    ///
    /// # Errors
    /// The blocks cannot be read.
    pub(super) fn complete(
        &mut self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        needs: &Needs<'_>,
        records: &mut [BlockRecords],
        stats: &mut Stats,
    ) -> Result<Vec<Records>, Unreadable> {
        let missing: Vec<usize> = records.iter().flat_map(BlockRecords::missing).collect();
        let blocks = task.stored_blocks(packs, fetched, needs.stream.extractor(&missing).may_need_text())?;
        let builder = self.builder();

        let built =
            blocks.iter().zip(records).map(|(block, records)| builder.complete(block, needs, records, stats));
        built.collect::<Result<_, _>>().map_err(|error| task.damaged(packs, error))
    }

    /// Builds the bundle and the summaries of each block of a task.
    ///
    /// # Errors
    /// The blocks cannot be read.
    pub(super) fn build_bundles(
        &mut self,
        cache: &ColumnCache,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        options: &Options,
        stats: &mut Stats,
    ) -> Result<(Vec<Records>, Vec<Records>), Unreadable> {
        let queries =
            Needs::of_bundle(&Vec::from_iter(task.stream.labels.iter()), options, packs.is_remote());
        let blocks = task.stored_blocks(packs, fetched, true)?;
        let builder = self.builder();

        let built = blocks.iter().map(|block| -> Result<(Records, Records), FormatError> {
            let id: Option<u128> =
                block.member.as_ref().map(|member| sealed_id(task.stream.id, member, &block.column));
            let known: Option<Arc<Records>> = id.and_then(|id| cache.of_unflushed(id, *BUNDLES));

            let bundle =
                builder.bundle(block, &queries, options.levels.as_deref(), known.as_deref(), stats)?;
            let summaries: Records = builder.summaries(block, &queries, &bundle)?;
            Ok((bundle, summaries))
        });
        built.collect::<Result<_, _>>().map_err(|error| task.damaged(packs, error))
    }

    /// Returns the bundle of a task that reads one unflushed block, and builds it if necessary. A damaged block has none.
    pub(super) fn unflushed_bundle(
        &mut self,
        cache: &ColumnCache,
        (packs, task): (&Packs, &ScanTask),
        options: &Options,
        stats: &mut Stats,
    ) -> Option<Arc<Records>> {
        let id: u128 = unflushed_id(task)?;

        cache.of_unflushed(id, *BUNDLES).or_else(|| {
            let block: StoredBlock = task.stored_blocks(packs, &Fetched::new(), true).ok()?.pop()?;
            let queries = Needs::of_bundle(&Vec::from_iter(task.stream.labels.iter()), options, false);
            let bundle =
                self.builder().bundle(&block, &queries, options.levels.as_deref(), None, stats).ok()?;

            (!is_cancelled()).then(|| cache.put_unflushed(id, *BUNDLES, &bundle))
        })
    }

    /// Adds the new records of each block of a task to the cache, unless a cancellation may have made them wrong.
    pub(super) fn store(&mut self, cache: &ColumnCache, task: &ScanTask, built: &[Records]) {
        if is_cancelled() {
            return;
        }

        if let Some(block) = unflushed_id(task) {
            for record in built.iter().flatten() {
                cache.put_unflushed(block, record.0, std::slice::from_ref(record));
            }
        }

        let Some((chunk, blocks)) = task.chunk_blocks() else { return };
        let Some(store) = &self.open(cache, chunk).store else { return };
        for (block, records) in blocks.zip(built) {
            records.iter().for_each(|(key, record)| cache.write(store, (chunk, block), *key, record));
        }
    }

    /// For some rows of each block of a task, returns the range of blocks that has them, and their sorted timestamps.
    ///
    /// # Errors
    /// The timestamps cannot be read.
    pub(super) fn timestamps_of(
        &mut self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        rows: &[Vec<usize>],
    ) -> Result<(Range<usize>, Vec<i64>), Unreadable> {
        let (builder, mut selected) = (self.builder(), Vec::new());
        let blocks = task.stored_blocks(packs, fetched, false)?;
        for (block, rows) in blocks.iter().zip(rows).filter(|(_, rows)| !rows.is_empty()) {
            let timestamps = builder.lines.timestamps(block).map_err(|error| task.damaged(packs, error))?;
            selected.extend(rows.iter().filter_map(|row| timestamps.get(*row)));
        }
        selected.sort_unstable();
        let has_rows = |rows: &Vec<usize>| !rows.is_empty();
        let (first, last) =
            rows.iter().position(has_rows).zip(rows.iter().rposition(has_rows)).unwrap_or_default();
        Ok((first..last + 1, selected))
    }
}
