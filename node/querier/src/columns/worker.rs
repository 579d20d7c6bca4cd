//! Loads, builds and stores the columns of one scan task at a time.

use std::ops::Range;

use bytes::Bytes;
use grapevine_base::runtime::budget;
use grapevine_base::runtime::exec::lock;
use grapevine_logql::columns::{Extracted, Extractor, Outcomes, StreamColumns};
use grapevine_storage::columns::{
    Codec, ColumnFile, ColumnKey, ColumnStore, ValuesBuilder, encode_timestamps,
};
use grapevine_storage::index::PackId;
use grapevine_storage::pack::column::Column;
use grapevine_storage::pack::{BlockReader, FormatError, Lines, Metadata, TextBuffer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::cache::{ColumnCache, is_worth_caching, key_of};
use super::report::ColumnReport;
use crate::response::result::Stats;
use crate::scan::packs::Packs;
use crate::select::PackedChunk;
use crate::select::scan_task::{Fetched, ScanTask, Source, Unreadable};
use crate::select::stored_blocks::StoredBlock;

/// The name of the column with a block's timestamps.
const TIMESTAMPS: &str = "timestamps";
/// The maximum memory for the outcomes that a worker remembers. It holds about 100,000 combinations of values.
const OUTCOME_BYTES_MAX: usize = 8 << 20;

/// The memory of a cached record besides its bytes.
const RECORD_OVERHEAD: usize = 160;

/// The key of each new column of a task, and its record for each block.
type Built = Vec<(ColumnKey, Vec<Bytes>)>;

/// Identifies the block of a task that reads one unflushed block.
fn unflushed_id(work: &ScanTask) -> Option<u128> {
    let [(Source::Sealed(block), _)] = &work.parts[..] else { return None };
    Some(xxh3_128_with_seed(block.member(), xxh3_64(block.column_bytes())))
}

/// The encoded columns of a task.
#[derive(Debug)]
pub(super) struct TaskRecords {
    /// The key of each column, and its record for each block if they are known.
    columns: Vec<(ColumnKey, Option<Vec<Bytes>>)>,
    /// Whether the last column holds the timestamps.
    has_timestamps: bool,
}

impl TaskRecords {
    pub(super) fn is_complete(&self) -> bool {
        self.columns.iter().all(|(_, records)| records.is_some())
    }

    /// An extractor for the missing columns of values, and whether the timestamps are missing.
    pub(super) fn missing<'p>(&self, stream: &StreamColumns<'p>) -> (Extractor<'p>, bool) {
        let is_missing = |column: &usize| self.columns[*column].1.is_none();
        let columns: Vec<usize> = (0..self.columns()).filter(is_missing).collect();
        (stream.extractor(&columns), self.has_timestamps && is_missing(&self.columns()))
    }

    /// Fills in the missing columns.
    pub(super) fn complete(&mut self, built: &Built) {
        for (key, records) in self.columns.iter_mut().filter(|(_, records)| records.is_none()) {
            *records = built.iter().find(|(other, _)| other == key).map(|(_, built)| built.clone());
        }
    }

    /// The number of columns of values.
    pub(super) fn columns(&self) -> usize {
        self.columns.len() - usize::from(self.has_timestamps)
    }

    /// The records of a block's values, and that of its timestamps. The records must be complete.
    pub(super) fn of_block(&self, block: usize) -> (Vec<&Bytes>, Option<&Bytes>) {
        let mut all: Vec<&Bytes> =
            self.columns.iter().filter_map(|(_, records)| records.as_ref()?.get(block)).collect();
        let timestamps = all.pop_if(|_| self.has_timestamps);
        (all, timestamps)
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
            self.files.push((key, self.store.as_ref()?.open(self.id, key)?));
        }
        self.files.iter().find(|(open, _)| *open == key)?.1.read(chunk, blocks)
    }
}

/// The state of one worker of a query.
#[derive(Debug)]
pub(crate) struct ColumnWorker {
    pub(super) codec: Codec,
    pub(super) outcomes: Outcomes,
    pub(crate) report: ColumnReport,
    pack: Option<OpenPack>,
    /// Created on first use, because most queries build no columns.
    builder: Option<Box<BlockBuilder>>,
}

impl ColumnWorker {
    /// Creates the state of a worker that may use `spare_bytes` of memory to be faster.
    pub(crate) fn new(spare_bytes: usize) -> Self {
        let outcomes = Outcomes::new(spare_bytes.min(OUTCOME_BYTES_MAX), budget::reservation());
        ColumnWorker {
            codec: Codec::default(),
            outcomes,
            report: ColumnReport::default(),
            pack: None,
            builder: None,
        }
    }

    fn open(&mut self, cache: &ColumnCache, chunk: &PackedChunk) -> &mut OpenPack {
        self.pack.take_if(|pack| pack.id != chunk.pack);
        self.pack.get_or_insert_with(|| OpenPack {
            id: chunk.pack,
            store: cache.store_of(chunk),
            files: Vec::new(),
        })
    }

    /// Reads those columns of a task that are in the cache.
    pub(super) fn load(
        &mut self,
        cache: &ColumnCache,
        work: &ScanTask,
        stream: &StreamColumns<'_>,
        has_timestamps: bool,
    ) -> TaskRecords {
        let keys = stream.names().map(|name| key_of(&name)).chain(has_timestamps.then(|| key_of(TIMESTAMPS)));
        let chunk = work.chunk_blocks().filter(|(chunk, _)| is_worth_caching(chunk));
        let unflushed = unflushed_id(work);
        let mut read = |key: ColumnKey| {
            if let Some(block) = unflushed {
                return Some(vec![lock(&cache.unflushed).get(&(block, key.0))?]);
            }
            let (chunk, blocks) = chunk.clone()?;
            self.open(cache, chunk).read(key, chunk.chunk.number, blocks)
        };
        TaskRecords { columns: keys.map(|key| (key, read(key))).collect(), has_timestamps }
    }

    /// Builds the columns of an extractor from a task's blocks. With a cache, it also builds the cheap columns that the
    /// cache lacks.
    ///
    /// # Errors
    /// The blocks cannot be read.
    pub(super) fn build(
        &mut self,
        (packs, work, fetched): (&Packs, &ScanTask, &Fetched),
        (mut extractor, with_timestamps): (Extractor<'_>, bool),
        cache: Option<&ColumnCache>,
        stats: &mut Stats,
    ) -> Result<Built, Unreadable> {
        let mut is_missing = cache.zip(work.chunk_blocks()).and_then(|(cache, (chunk, blocks))| {
            let store = self.open(cache, chunk).store.clone()?;
            Some(move |name: &str| {
                store
                    .open(chunk.pack, key_of(name))
                    .and_then(|file| file.read(chunk.chunk.number, blocks.clone()))
                    .is_none()
            })
        });
        let (builder, codec) = (self.builder.get_or_insert_default(), &mut self.codec);
        let (mut values, mut timestamps): (Vec<Vec<Bytes>>, Vec<Bytes>) = (Vec::new(), Vec::new());
        for block in work.stored_blocks(packs, fetched, extractor.may_need_text())? {
            let damaged = |error: FormatError| work.damaged(packs, error);
            if extractor.values().count() > 0 {
                builder.extract(&block, &mut extractor, is_missing.take(), stats).map_err(damaged)?;
                values.resize(builder.values.len(), Vec::new());
                values
                    .iter_mut()
                    .zip(&builder.values)
                    .for_each(|(records, built)| records.push(codec.encode(built).into()));
            }
            if with_timestamps {
                timestamps.push(
                    builder
                        .timestamps(&block)
                        .and_then(|all| encode_timestamps(&all))
                        .map_err(damaged)?
                        .into(),
                );
            }
        }
        let timestamps = with_timestamps.then(|| (key_of(TIMESTAMPS), timestamps));
        Ok(extractor.names().map(|name| key_of(&name)).zip(values).chain(timestamps).collect())
    }

    /// Adds columns to the cache.
    pub(super) fn store(&mut self, cache: &ColumnCache, work: &ScanTask, built: &Built) {
        if let Some(block) = unflushed_id(work) {
            for (key, record) in built.iter().filter_map(|(key, records)| Some((key, records.first()?))) {
                lock(&cache.unflushed).put(
                    (block, key.0),
                    Bytes::copy_from_slice(record),
                    record.len() + RECORD_OVERHEAD,
                );
            }
        }
        let Some((chunk, blocks)) = work.chunk_blocks() else { return };
        let Some(store) = &self.open(cache, chunk).store else { return };
        built.iter().for_each(|(key, records)| cache.write(store, (chunk, blocks.start), *key, records));
    }

    /// For some rows of each block of a task, returns the range of blocks that has them, and their sorted timestamps.
    ///
    /// # Errors
    /// The timestamps cannot be read.
    pub(super) fn timestamps_of(
        &mut self,
        (packs, work, fetched): (&Packs, &ScanTask, &Fetched),
        rows: &[Vec<usize>],
    ) -> Result<(Range<usize>, Vec<i64>), Unreadable> {
        let (builder, mut selected) = (self.builder.get_or_insert_default(), Vec::new());
        let blocks = work.stored_blocks(packs, fetched, false)?;
        for (block, rows) in blocks.iter().zip(rows).filter(|(_, rows)| !rows.is_empty()) {
            let timestamps = builder.timestamps(block).map_err(|error| work.damaged(packs, error))?;
            selected.extend(rows.iter().filter_map(|row| timestamps.get(*row)));
        }
        selected.sort_unstable();
        let has_rows = |rows: &Vec<usize>| !rows.is_empty();
        let (first, last) =
            rows.iter().position(has_rows).zip(rows.iter().rposition(has_rows)).unwrap_or_default();
        Ok((first..last + 1, selected))
    }
}

/// Buffers for extracting columns from a block.
#[derive(Debug, Default)]
struct BlockBuilder {
    reader: BlockReader,
    text: TextBuffer,
    ends: Vec<u32>,
    values: Vec<ValuesBuilder>,
}

impl BlockBuilder {
    fn timestamps(&mut self, block: &StoredBlock) -> Result<Vec<i64>, FormatError> {
        let mut timestamps = Vec::new();
        self.reader.timestamps(&block.header, &Column::parse(&block.column)?, &mut timestamps)?;
        Ok(timestamps)
    }

    /// Fills `values`. The text is decompressed only if a value depends on it. With `is_missing`, it then adds cheap
    /// fields to the extractor.
    fn extract(
        &mut self,
        block: &StoredBlock,
        extractor: &mut Extractor<'_>,
        is_missing: Option<impl FnMut(&str) -> bool>,
        stats: &mut Stats,
    ) -> Result<(), FormatError> {
        let (column, rows) = (Column::parse(&block.column)?, block.header.entries as usize);
        let metadata = self.reader.metadata(&block.header, &column)?;
        stats.metadata_bytes += metadata.memory_bytes() as u64;
        let mut extracted = fill(&mut self.values, extractor, &metadata, std::iter::repeat(None), rows);
        if let (Extracted::NeedsText, Some(member)) = (extracted, &block.member) {
            let header = self.reader.inflate(member, &mut self.text)?;
            stats.compressed_bytes += member.len() as u64;
            stats.text_bytes += self.text.len() as u64;
            let has_ends = self.reader.line_ends(&header, &column, &self.text, &mut self.ends)?;
            let lines =
                || Lines::new(&self.text, has_ends.then_some(&self.ends[..])).map(|line| self.text.get(line));
            if let Some(is_missing) = is_missing {
                extractor.add_cheap_fields(lines().flatten(), is_missing);
            }
            extracted = fill(&mut self.values, extractor, &metadata, lines(), rows);
        }
        if extracted != Extracted::Values {
            self.values.iter_mut().for_each(ValuesBuilder::mark_unusable);
        }
        Ok(())
    }
}

/// Reads `rows` lines into one builder for each of the extractor's columns. It stops at the first line without values.
fn fill<'t>(
    builders: &mut Vec<ValuesBuilder>,
    extractor: &mut Extractor<'_>,
    metadata: &Metadata,
    mut lines: impl Iterator<Item = Option<&'t [u8]>>,
    rows: usize,
) -> Extracted {
    builders.resize_with(extractor.values().count(), ValuesBuilder::default);
    builders.iter_mut().for_each(ValuesBuilder::clear);
    let mut pairs = Vec::new();
    for row in 0..rows {
        pairs.clear();
        pairs.extend(metadata.pairs(row));
        match lines.next().map_or(Extracted::Irregular, |line| extractor.read(line, &pairs)) {
            Extracted::Values => {
                builders.iter_mut().zip(extractor.values()).for_each(|(builder, value)| builder.push(value))
            }
            stopped => return stopped,
        }
    }
    Extracted::Values
}
