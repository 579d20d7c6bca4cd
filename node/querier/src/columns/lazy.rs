//! Gives the evaluator the blocks of a scan task. Columns are decoded, and the pack is read, only when it asks for them.

use std::cell::{OnceCell, RefCell};
use std::net::Ipv4Addr;

use bytes::Bytes;
use grapevine_logql::columns::{Column, LazyBlock, LineTest, Origin, View, WordPlaces};
use grapevine_storage::columns::{Codec, Values, decode_timestamps};
use grapevine_storage::pack::FormatError;

use super::builder::BlockBuilder;
use super::lines::TextFilters;
use super::records::{BlockRecords, SHAPES, TIMESTAMPS};
use crate::response::result::Stats;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::stored_blocks::StoredBlock;

/// Lets the evaluator read the storage crate's columns.
pub(super) struct Decoded(pub(super) Values);

impl Column for Decoded {
    fn codes(&self) -> &[u32] {
        self.0.codes()
    }

    fn distinct(&self) -> u32 {
        self.0.distinct()
    }

    fn text<'a>(&'a self, code: u32, buffer: &'a mut String) -> &'a str {
        self.0.text(code, buffer)
    }

    fn number(&self, code: u32) -> Option<f64> {
        self.0.number(code)
    }

    #[inline]
    fn ipv4_address(&self, code: u32) -> Option<Ipv4Addr> {
        self.0.ipv4_address(code)
    }

    fn rows_by_code(&self) -> Option<&[u32]> {
        self.0.rows_by_code()
    }
}

/// Where a block gets what its records lack. A method returns `None` if its part is not available.
pub(super) trait BlockSource {
    fn decode(&self, record: &Bytes, rows: usize) -> Option<Values>;

    fn timestamps(&self, _block: usize) -> Option<Vec<i64>> {
        None
    }

    /// As [`LazyBlock::filter_lines`].
    fn filter_lines(&self, _block: usize, _rows: Vec<usize>, _test: &mut LineTest<'_>) -> Option<Vec<usize>> {
        None
    }
}

/// What the blocks of a task that [is a run](ScanTask::is_run) share.
pub(super) struct LazyTask<'a> {
    packs: &'a Packs,
    task: &'a ScanTask,
    /// `None` before the task's data is fetched. Only the timestamps of a local pack are available then.
    fetched: Option<&'a Fetched>,
    filters: TextFilters<'a>,
    buffers: RefCell<(&'a mut BlockBuilder, &'a mut Stats)>,
    /// Without and with the text.
    stored: [OnceCell<Option<Vec<StoredBlock>>>; 2],
    failure: OnceCell<Unreadable>,
}

impl<'a> LazyTask<'a> {
    pub(super) fn new(
        (packs, task, fetched): (&'a Packs, &'a ScanTask, Option<&'a Fetched>),
        filters: TextFilters<'a>,
        builder: &'a mut BlockBuilder,
        stats: &'a mut Stats,
    ) -> Self {
        let buffers = RefCell::new((builder, stats));

        LazyTask {
            packs,
            task,
            fetched,
            filters,
            buffers,
            stored: Default::default(),
            failure: OnceCell::new(),
        }
    }

    pub(super) fn blocks<'t>(&'t self, records: &'t [BlockRecords]) -> Vec<RecordBlock<'t>> {
        let (source, range) = &self.task.parts[0];
        let times = source.times();

        let block = |(number, (records, rows)): (usize, (&'t BlockRecords, usize))| {
            RecordBlock::new((self, number), records, rows, times[range.start + number])
        };
        records.iter().zip(self.task.block_entries()).enumerate().map(block).collect()
    }

    /// Fails if a part was not available because the pack could not be read.
    pub(super) fn check(&self) -> Result<(), Unreadable> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    fn read<T>(
        &self,
        block: usize,
        with_text: bool,
        read: impl FnOnce(&StoredBlock, &mut BlockBuilder, &mut Stats) -> Result<T, FormatError>,
    ) -> Option<T> {
        if self.fetched.is_none() && (with_text || self.packs.is_remote()) {
            return None;
        }

        let fail = |unreadable: Unreadable| self.failure.get_or_init(|| unreadable);
        let load = || {
            self.task
                .stored_blocks(self.packs, self.fetched.unwrap_or(&Vec::new()), with_text)
                .map_err(fail)
                .ok()
        };
        let blocks =
            self.stored[1].get().unwrap_or_else(|| self.stored[usize::from(with_text)].get_or_init(load));

        let (builder, stats) = &mut *self.buffers.borrow_mut();
        read(blocks.as_ref()?.get(block)?, builder, stats)
            .map_err(|error| fail(self.task.damaged(self.packs, error)))
            .ok()
    }
}

impl BlockSource for LazyTask<'_> {
    fn decode(&self, record: &Bytes, rows: usize) -> Option<Values> {
        self.buffers.borrow_mut().0.codec.decode(record, rows).ok()?
    }

    fn timestamps(&self, block: usize) -> Option<Vec<i64>> {
        self.read(block, false, |block, builder, _| builder.lines.timestamps(block))
    }

    fn filter_lines(
        &self,
        block: usize,
        mut rows: Vec<usize>,
        test: &mut LineTest<'_>,
    ) -> Option<Vec<usize>> {
        self.read(block, true, |block, builder, stats| {
            builder.lines.begin(block, stats)?;
            builder.lines.inflate(block, stats)?;
            builder.lines.retain(&mut rows, self.filters, test);
            Ok(rows)
        })
    }
}

/// A block that is read from its records. One that cannot be decoded is not available, so the lines decide.
pub(super) struct RecordBlock<'t> {
    source: &'t dyn BlockSource,
    number: usize,
    pub(super) records: &'t BlockRecords,
    rows: usize,
    time_range: (i64, i64),
    columns: Vec<OnceCell<Option<View<Decoded>>>>,
    shapes: OnceCell<Option<View<Decoded>>>,
    timestamps: OnceCell<Option<Vec<i64>>>,
}

impl<'t> RecordBlock<'t> {
    pub(super) fn new(
        (source, number): (&'t dyn BlockSource, usize),
        records: &'t BlockRecords,
        rows: usize,
        time_range: (i64, i64),
    ) -> Self {
        RecordBlock {
            source,
            number,
            records,
            rows,
            time_range,
            columns: records.inputs.iter().map(|_| OnceCell::new()).collect(),
            shapes: OnceCell::new(),
            timestamps: OnceCell::new(),
        }
    }

    pub(super) fn decode(&self, record: &Bytes) -> Option<Values> {
        self.source.decode(record, self.rows)
    }

    fn view(&self, origin: &Origin, record: &Bytes) -> Option<View<Decoded>> {
        Some(origin.view(Some(Decoded(self.decode(record)?)), self.rows))
    }
}

impl LazyBlock for RecordBlock<'_> {
    type Column = View<Decoded>;

    fn rows(&self) -> usize {
        self.rows
    }

    fn time_range(&self) -> (i64, i64) {
        self.time_range
    }

    fn timestamps(&self) -> Option<&[i64]> {
        let read = || match self.records.get_or_read(*TIMESTAMPS) {
            Some(record) => decode_timestamps(&record, self.rows).ok(),
            None => self.source.timestamps(self.number),
        };

        self.timestamps.get_or_init(read).as_deref().filter(|timestamps| timestamps.len() == self.rows)
    }

    fn column(&self, index: usize) -> Option<&Self::Column> {
        let input = Some(&self.records.inputs[index]).filter(|input| !input.is_missing())?;
        let decode = || match &input.record {
            Some(record) => self.view(&input.origin, record),
            None => Some(input.origin.view(None, self.rows)),
        };

        self.columns[index].get_or_init(decode).as_ref()
    }

    fn find_word(&self, index: usize, word: &str) -> WordPlaces {
        let input = &self.records.inputs[index];

        match &input.record {
            Some(record) if Codec::has_only_other_words(record, word) => input.origin.places_of_absent_word(),
            _ => WordPlaces::Anywhere,
        }
    }

    fn shapes(&self) -> Option<&Self::Column> {
        self.shapes.get_or_init(|| self.view(&Origin::OWN, &self.records.get_or_read(*SHAPES)?)).as_ref()
    }

    fn filter_lines(&self, rows: Vec<usize>, test: &mut LineTest<'_>) -> Option<Vec<usize>> {
        self.source.filter_lines(self.number, rows, test)
    }
}
