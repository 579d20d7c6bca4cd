//! Reads the messages, levels and common fields of a query's lines, about one block at a time.
//!
//! They come from the bundle of a block where that suffices. Other lines are parsed into the same columns.

mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use grapevine_base::pushdown::{self, ParsedLabel};
use grapevine_base::runtime::budget;
use grapevine_logql::ast::Stage;
use grapevine_logql::columns::{ColumnPlan, LazyBlock, ListedField, listed_fields};
use grapevine_logql::labels::Category;
use grapevine_logql::pipeline::{Pipeline, Wanted};
use grapevine_logql::service::StreamServices;
use grapevine_logql::{formats, search};
use grapevine_storage::columns::{ColumnKey, Values};
use grapevine_storage::pack::Metadata;
use grapevine_storage::scan::LineFilter;

use super::builder::BlockBuilder;
use super::bundles::Bundles;
use super::cache::ColumnCache;
use super::lazy::LazyTask;
use super::lines::TextFilters;
use super::open_parts;
use super::records::{LAYOUT, Needs, find, key_of};
use super::worker::ColumnWorker;
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::{QueryError, stage_error};
use crate::scan::executor::reserve_blocks;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::words::WordFilter;
use crate::scan::{Scanner, Span};

/// The size at which a batch of lines is parsed. Its distinct messages always fit into a column.
const BATCH_ROWS: usize = 2048;
const BATCH_BYTES: usize = 256 << 10;
/// The memory of a row with its columns.
const ROW_BYTES: usize = 256;

/// The `detected_level` of a line, and whether it reports a crash without a level of its own.
type Level = (&'static str, bool);

/// Some consecutive lines. The selected ones are of one stream.
#[derive(Debug)]
pub(crate) struct Rows {
    /// The rows that are in the span and pass the stages.
    pub(crate) selected: Vec<usize>,
    /// The service of the selected rows. It is empty if the stream has only one.
    pub(crate) service: String,
    pub(crate) timestamps: Vec<i64>,
    pub(crate) messages: Values,
    level_cells: Values,
    /// What each of their codes means in the stream.
    levels: Vec<Level>,
    /// Fields, structured metadata and the labels of parsers.
    pub(crate) fields: Vec<(String, Values)>,
}

impl Rows {
    /// The `detected_level` of a row, as a search sees it.
    pub(crate) fn level(&self, row: usize) -> &'static str {
        self.levels[self.level_cells.codes()[row] as usize].0
    }

    /// Whether a row reports a crash without a level of its own.
    pub(super) fn is_crash(&self, row: usize) -> bool {
        self.levels[self.level_cells.codes()[row] as usize].1
    }
}

/// What each code in a column of levels means. `needs` must be those of a plan for messages.
fn levels_of(cells: &Values, needs: &mut Needs<'_>) -> Option<Vec<Level>> {
    let mut buffer = String::new();
    let level = |code: u32| {
        let cell: &str = cells.text(code, &mut buffer);
        Some((needs.stream.level_name(cell)?, needs.stream.is_crash(cell)))
    };

    [Some(("", false))].into_iter().chain((1..=cells.distinct()).map(level)).collect()
}

/// The selected rows of each service. It is empty if the stream has only one.
type RowsByService = BTreeMap<String, Vec<usize>>;

/// Visits the rows of one service at a time.
fn visit_services(mut rows: Rows, services: RowsByService, visit: &mut Visit<'_>) -> Result<(), QueryError> {
    if services.is_empty() {
        return visit(&rows);
    }

    services.into_iter().try_for_each(|service| {
        (rows.service, rows.selected) = service;
        visit(&rows)
    })
}

/// Visits the blocks of a task that have selected rows.
fn visit_blocks(
    blocks: &[Rows],
    task: &ScanTask,
    scanner: &mut Scanner,
    visit: &mut Visit<'_>,
) -> Result<(), QueryError> {
    scanner.stats.blocks += task.block_count();
    scanner.stats.lines += task.entries();

    blocks.iter().try_for_each(|block| {
        scanner.stats.lines_passed += block.selected.len() as u64;
        visit(block)
    })
}

/// The stored columns of some rows, and how they are read.
struct Stored<'a> {
    record: &'a dyn Fn(ColumnKey) -> Option<Bytes>,
    decode: &'a mut dyn FnMut(&Bytes) -> Option<Values>,
}

/// The fields that [`Rows`] have.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WantedFields {
    Only(&'static [&'static str]),
    /// Those whose name passes a test, including the labels of parsers.
    All(fn(&str) -> bool),
}

impl WantedFields {
    /// The wanted ones among the fields of a block, sorted by name.
    fn among(self, mut listed: Vec<ListedField>) -> Vec<ListedField> {
        listed.retain(|field| match self {
            WantedFields::Only(names) => names.contains(&field.name.as_str()),
            WantedFields::All(is_wanted) => is_wanted(&field.name),
        });
        listed.sort_by(|one, other| one.name.cmp(&other.name));
        listed
    }
}

/// Whether every line passes these stages.
pub(crate) fn selects_all_lines(stages: &[Stage]) -> bool {
    stages.iter().all(|stage| {
        search::text_of(stage).is_some_and(|text| text.trim().is_empty()) || formats::is_stage(stage)
    })
}

/// The plan of one query.
#[derive(Debug)]
pub(crate) struct RowScan {
    pub(crate) filter: LineFilter,
    pub(crate) parsed_labels: Vec<ParsedLabel>,
    plan: ColumnPlan,
    pipeline: Pipeline,
    has_only_searches: bool,
    words: Option<Arc<WordFilter>>,
    span: Span,
    cache: Arc<ColumnCache>,
    bundles: Bundles,
    options: OptionsOf,
    fields: WantedFields,
}

/// Lines that wait to be parsed.
#[derive(Default)]
struct Batch {
    text: Vec<u8>,
    places: Vec<Range<usize>>,
    timestamps: Vec<i64>,
    metadata: Metadata,
    labels: Metadata,
    services: RowsByService,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.places.len() == BATCH_ROWS
            || self.text.len() + self.metadata.memory_bytes() + self.labels.memory_bytes() >= BATCH_BYTES
    }
}

pub(super) type Visit<'a> = dyn FnMut(&Rows) -> Result<(), QueryError> + 'a;

impl RowScan {
    pub(crate) fn new(
        stages: &[Stage],
        span: Span,
        cache: &Arc<ColumnCache>,
        options: OptionsOf,
        fields: WantedFields,
    ) -> Result<Self, QueryError> {
        let is_search = |stage: &Stage| {
            search::text_of(stage).is_some() || search::is_fields_stage(stage) || formats::is_stage(stage)
        };
        let only_filters =
            stages.iter().all(|stage| matches!(stage, Stage::LineFilter(_) | Stage::LabelFilter(_)));
        let wanted = if matches!(fields, WantedFields::All(_)) && !only_filters {
            Wanted::All
        } else {
            Wanted::Only(BTreeSet::new())
        };

        Ok(RowScan {
            pipeline: Pipeline::compile(stages, &wanted)
                .map_err(|error| QueryError::Bad(stage_error(stages, &error)))?,
            filter: pushdown::of_stages(stages)?.filter,
            parsed_labels: pushdown::parsed_labels(stages)?,
            plan: ColumnPlan::of_messages(stages),
            has_only_searches: stages.iter().all(is_search),
            words: WordFilter::of(stages).map(Arc::new),
            span,
            cache: cache.clone(),
            bundles: Bundles::default(),
            options,
            fields,
        })
    }

    /// Visits the rows of a task. Those of one service are in order.
    ///
    /// # Errors
    /// The outer error ends the whole query. Unreadable data is the inner error.
    pub(crate) fn read(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
        visit: &mut Visit<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let _blocks = reserve_blocks(task)?;
        let _rows = budget::reserve(ROW_BYTES * task.block_entries().max().unwrap_or(0))?;
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let options = self.options.of(&task.stream.tenant);

        let mut needs = Needs::new(self.plan.stream(&labels, &options), false);
        if let Some(blocks) = self.of_bundles((packs, task, Some(fetched)), &mut needs, scanner, worker) {
            return visit_blocks(&blocks, task, scanner, visit).map(Ok);
        }

        let mut stages = self.pipeline.stream(&labels, &options);
        let mut batch = Batch::default();
        let mut passed: u64 = 0;
        let mut services = Some(StreamServices::new(&labels)).filter(StreamServices::depends_on_lines);
        let mut finish = |mut batch: Batch| {
            passed += batch.places.len() as u64;
            let services: RowsByService = std::mem::take(&mut batch.services);

            visit_services(self.of_batch(batch, &mut needs, worker.builder()), services, visit)
        };

        scanner.words.clone_from(&self.words);
        let read = task.lines(packs, fetched, scanner, &self.filter, self.span, &mut |line| {
            if let Some(outcome) = stages.process(line.timestamp, line.line, line.metadata) {
                let parsed = outcome.labels.visible().filter(|label| label.category == Category::Parsed);
                batch.labels.push(&Vec::from_iter(parsed.map(|label| (label.name, label.value))));
                if let Some(services) = &mut services {
                    let service: &str = services.of_line(line.line, line.metadata);
                    batch.services.entry(service.to_owned()).or_default().push(batch.places.len());
                }
                batch.metadata.push(line.metadata);
                batch.timestamps.push(line.timestamp);
                batch.places.push(batch.text.len()..batch.text.len() + line.line.len());
                batch.text.extend_from_slice(line.line);
            }

            let finished = if batch.is_full() { finish(std::mem::take(&mut batch)) } else { Ok(()) };
            finished.map_or_else(ControlFlow::Break, ControlFlow::Continue)
        });

        if let Ok(ControlFlow::Break(error)) = read {
            return Err(error);
        }
        if !batch.places.is_empty() {
            finish(batch)?;
        }
        scanner.stats.lines_passed += passed;
        Ok(read.map(drop))
    }

    /// Whether the blocks of a task have bundles.
    pub(super) fn has_bundles(&self, task: &ScanTask) -> bool {
        self.bundles.of(&self.cache, task).is_some()
    }

    /// The blocks that have selected rows, if that needs neither their text nor a download.
    pub(super) fn read_cached(
        &self,
        packs: &Packs,
        task: &ScanTask,
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
    ) -> Option<Vec<Rows>> {
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let options = self.options.of(&task.stream.tenant);
        let mut needs = Needs::new(self.plan.stream(&labels, &options), packs.is_remote());

        self.of_bundles((packs, task, None), &mut needs, scanner, worker)
    }

    /// The blocks that have selected rows, or `None` if the lines must be parsed.
    fn of_bundles(
        &self,
        (packs, work, fetched): (&Packs, &ScanTask, Option<&Fetched>),
        needs: &mut Needs<'_>,
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
    ) -> Option<Vec<Rows>> {
        if !self.has_only_searches || !work.is_run() || needs.stream.has_own_formats() {
            return None;
        }

        let labels: Vec<(&str, &str)> = work.stream.labels.iter().collect();
        if StreamServices::new(&labels).depends_on_lines() {
            return None;
        }

        // Only the stable parts of an open block can have a bundle, and they have no more rows than this.
        if !work.is_sealed_run() && work.entries() as usize > open_parts::ROWS_MAX {
            return None;
        }

        let records = worker.load(&self.cache, &self.bundles, work, needs);
        if records.iter().any(|block| block.bundle.is_none()) {
            self.cache.request(packs, work);
            return None;
        }

        let task = LazyTask::new(
            (packs, work, fetched),
            TextFilters { words: self.words.as_deref(), lines: None },
            worker.builder(),
            &mut scanner.stats,
        );
        let mut all = Vec::new();
        for block in task.blocks(&records) {
            let mut selected = needs.stream.matching_rows(&block)?;
            if selected.is_empty() {
                continue;
            }

            let timestamps = block.timestamps()?.to_vec();
            selected.retain(|row| self.span.contains(timestamps[*row]));
            if selected.is_empty() {
                continue;
            }

            let stored = Stored {
                record: &|key| block.records.get_or_read(key),
                decode: &mut |record| block.decode(record),
            };
            all.push(self.decode(selected, timestamps, stored, needs)?);
        }
        Some(all)
    }

    fn of_batch(&self, batch: Batch, needs: &mut Needs<'_>, builder: &mut BlockBuilder) -> Rows {
        let rows = batch.places.len();
        let mut columns = needs.stream.common_columns(&batch.text);
        builder.common.start();

        for (row, place) in batch.places.into_iter().enumerate() {
            let [metadata, labels] =
                [&batch.metadata, &batch.labels].map(|all| Vec::from_iter(all.pairs(row)));
            builder.common.read(&mut columns, place, &metadata, &labels);
            columns.ignore_irregular_line();
        }

        let built = builder.common.finish(&columns, rows, &mut builder.codec);
        let stored = Stored {
            record: &|key| find(&built, key),
            decode: &mut |record| builder.codec.decode(record, rows).ok()?,
        };
        self.decode((0..rows).collect(), batch.timestamps, stored, needs)
            .expect("the levels, the messages and the layout have just been encoded")
    }

    fn decode(
        &self,
        selected: Vec<usize>,
        timestamps: Vec<i64>,
        stored: Stored<'_>,
        needs: &mut Needs<'_>,
    ) -> Option<Rows> {
        let Stored { record, decode } = stored;
        let mut column = |key: ColumnKey| decode(&record(key)?);
        let level_cells: Values = column(needs.keys[0])?;
        let levels: Vec<Level> = levels_of(&level_cells, needs)?;
        let messages: Values = column(needs.keys[1])?;

        let listed: Vec<ListedField> = match self.fields {
            WantedFields::Only([]) => Vec::new(),
            _ => self.fields.among(listed_fields(&record(*LAYOUT)?)?),
        };

        let mut fields = Vec::new();
        // If both a field and metadata have a name, neither column has all its values.
        for same in listed.chunk_by(|one, other| one.name == other.name) {
            let values = column(key_of(&same[0].column)).filter(|_| same.len() == 1);
            fields.extend(values.map(|values| (same[0].name.clone(), values)));
        }
        Some(Rows { selected, service: String::new(), timestamps, messages, level_cells, levels, fields })
    }
}
