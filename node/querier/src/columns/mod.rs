//! Scans blocks through columns of their fields instead of line by line.
//!
//! The columns of new packs are built in the background. A query extracts only those of its fields that are missing, and
//! stores them in the column cache. A metric query whose result the columns determine reads no text at all. Any other
//! query uses them to find the lines that can pass its label filters.

mod builder;
mod bundles;
pub mod cache;
mod common;
pub(crate) mod error_counts;
pub(crate) mod error_summaries;
mod lazy;
mod lines;
mod open_parts;
pub mod prebuild;
mod records;
mod report;
pub(crate) mod result_cache;
pub(crate) mod rows;
mod summaries;
mod summary_files;
mod table_scan;
pub(crate) mod tables;
pub mod unflushed;
mod worker;

use std::ops::Range;
use std::sync::Arc;

use grapevine_base::runtime::budget;
use grapevine_logql::ast::{RangeOp, Stage};
use grapevine_logql::columns::{ColumnPlan, RowsNeeded};
use grapevine_logql::plan::Leaf;
use grapevine_logql::range::Accumulator;
use grapevine_logql::reservation::Reservation;
use grapevine_logql::search;
use grapevine_storage::scan::LineFilter;

use self::bundles::Bundles;
use self::cache::ColumnCache;
use self::lazy::LazyTask;
use self::lines::TextFilters;
use self::records::{BlockRecords, Needs, SHAPES};
pub(crate) use self::report::ColumnReport;
use self::report::RowReason;
pub(crate) use self::worker::ColumnWorker;
use super::Querier;
use super::request::pipeline_options::OptionsOf;
use super::response::error::QueryError;
use super::response::result::Stats;

use super::scan::executor::reserve_blocks;
use super::scan::packs::Packs;
use super::scan::words::WordFilter;
use super::scan::{Scanner, Span};
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};

/// The memory for each row while a task is evaluated, and for each row of a column.
const ROW_BYTES: usize = 56;
const CELL_BYTES: usize = 16;

/// How one query uses columns.
#[derive(Debug)]
pub(crate) struct ColumnScan {
    plan: Result<Arc<ColumnPlan>, RowsNeeded>,
    /// Why a metric query does not aggregate on columns.
    not_aggregated: Option<RowsNeeded>,
    /// Whether a line filter spares most lines from being parsed, so that building columns would slow the query down.
    has_line_filter: bool,
    words: Option<Arc<WordFilter>>,
    /// The line filters of a plan that aggregates, for whole blocks.
    filter: Option<LineFilter>,
    /// Whether the query requires text by which Bloom filters may exclude chunks.
    has_literal: bool,
    /// Whether the result depends on the order of lines with the same timestamp, which is that of their streams.
    depends_on_order: bool,
    cache: Arc<ColumnCache>,
    bundles: Bundles,
    packs: Arc<Packs>,
    options: OptionsOf,
}

/// What remains to be done with a task after its columns were evaluated.
#[derive(Debug)]
enum Verdict {
    Done,
    /// Only these rows of each block can pass.
    Selected(Vec<Vec<usize>>),
    Rows(RowReason),
}

/// The state of the worker that scans a task.
pub(crate) struct ScanState<'a> {
    pub(crate) columns: &'a mut ColumnWorker,
    pub(crate) scanner: &'a mut Scanner,
    /// The partial result, if this is a metric query.
    pub(crate) sums: Option<&'a mut Accumulator>,
}

/// Processes the lines of a task.
pub(crate) type ByRows<'a> =
    dyn Fn(&ScanTask, &mut ScanState<'_>) -> Result<Result<(), Unreadable>, QueryError> + 'a;

impl ColumnScan {
    /// Plans the use of columns for a log query.
    pub(crate) fn of_stages(stages: &[Stage], querier: &Querier, options: OptionsOf) -> Self {
        Self::new(ColumnPlan::of_filters(stages), stages, querier, options)
    }

    /// Plans the use of columns for one leaf of a metric query. `filter` has its leading line filters.
    pub(crate) fn of_leaf(leaf: &Leaf, filter: &LineFilter, querier: &Querier, options: OptionsOf) -> Self {
        match ColumnPlan::of_leaf(leaf) {
            Err(reason) => {
                ColumnScan { not_aggregated: Some(reason), ..Self::of_stages(&leaf.stages, querier, options) }
            }
            plan => {
                let scan = Self::new(plan, &leaf.stages, querier, options);
                let has_filters: bool = leaf.stages.iter().any(|stage| matches!(stage, Stage::LineFilter(_)));

                ColumnScan {
                    filter: has_filters.then(|| filter.clone()),
                    has_literal: scan.has_literal || filter.has_demands(),
                    depends_on_order: matches!(
                        leaf.op,
                        RangeOp::FirstOverTime | RangeOp::LastOverTime | RangeOp::RateCounter
                    ),
                    ..scan
                }
            }
        }
    }

    fn new(
        plan: Result<ColumnPlan, RowsNeeded>,
        stages: &[Stage],
        querier: &Querier,
        options: OptionsOf,
    ) -> Self {
        ColumnScan {
            has_line_filter: plan.as_ref().is_ok_and(ColumnPlan::searches_text)
                || stages.iter().any(|stage| matches!(stage, Stage::LineFilter(_))),
            plan: plan.map(Arc::new),
            not_aggregated: None,
            has_literal: stages
                .iter()
                .filter_map(search::text_of)
                .any(|text| !search::required(text).is_empty()),
            words: WordFilter::of(stages).map(Arc::new),
            filter: None,
            depends_on_order: false,
            cache: querier.columns.clone(),
            bundles: Bundles::default(),
            packs: querier.packs.clone(),
            options,
        }
    }

    /// Whether the query can use columns at all.
    pub(crate) fn is_planned(&self) -> bool {
        self.plan.is_ok()
    }

    /// Whether columns can determine the samples of a metric query.
    pub(crate) fn aggregates(&self) -> bool {
        self.plan.as_deref().is_ok_and(ColumnPlan::aggregates)
    }

    /// Whether the shapes of a task can stand in for its text in the query's line filters.
    pub(crate) fn has_deciding_shapes(&self, task: &ScanTask) -> bool {
        self.plan.as_deref().is_ok_and(ColumnPlan::filters_shapes)
            && self
                .bundles
                .of(&self.cache, task)
                .is_some_and(|all| all.iter().all(|bundle| bundle.has(*SHAPES)))
    }

    /// Evaluates a task on cached columns, without reading its text. Returns whether that has completed the task.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn scan_cached(&self, task: &ScanTask, state: &mut ScanState<'_>) -> Result<bool, QueryError> {
        // The Bloom filter of a local chunk excludes a rare value sooner.
        if self.has_literal && !self.packs.is_remote() || !task.is_sealed_run() || task.candidates.is_some() {
            return Ok(false);
        }

        let Ok((_, mut needs)) = self.start(task) else { return Ok(false) };
        let records = state.columns.load(&self.cache, &self.bundles, task, &needs);
        if injected::is("trusts-missing-columns") && !records.iter().all(|block| block.is_complete(&needs)) {
            return Ok(true);
        }

        // The columns that exist may already exclude all rows.
        let is_done = matches!(self.evaluate((task, None), &mut needs, &records, state)?, Ok(Verdict::Done));
        state.columns.report.cached_blocks += if is_done { task.block_count() } else { 0 };
        Ok(is_done)
    }

    /// Scans a task through columns, which it builds if necessary. `by_rows` processes the lines of whatever remains.
    /// A metric query gives its `span`.
    ///
    /// # Errors
    /// The outer error ends the whole query. Unreadable data is the inner error.
    pub(crate) fn scan(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        span: Option<Span>,
        state: &mut ScanState<'_>,
        by_rows: &ByRows<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        state.scanner.words.clone_from(&self.words);
        if let Some(timestamps) = &task.candidates {
            state.columns.report.table_blocks += 1;
            return only_at(timestamps.to_vec(), task, state, by_rows);
        }
        if self.plan.is_err() || task.is_sealed_run() || !task.is_run() {
            return self.scan_blocks((packs, task, fetched), state, by_rows);
        }

        // Other queries read too few of the lines of an open block to gain from columns.
        let counts_all_lines: bool = self.aggregates() && !self.has_line_filter;
        let Some(parts) = span.filter(|_| counts_all_lines).and_then(|span| open_parts::of(task, span))
        else {
            state.columns.report.add_rows(RowReason::Head, 1);
            return by_rows(task, state);
        };

        for part in parts {
            let scanned = if part.is_stable {
                self.scan_blocks((packs, &part.task, fetched), state, by_rows)?
            } else {
                state.columns.report.add_rows(RowReason::Head, 1);
                by_rows(&part.task, state)?
            };
            if scanned.is_err() {
                return Ok(scanned);
            }
        }
        Ok(Ok(()))
    }

    fn scan_blocks(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        state: &mut ScanState<'_>,
        by_rows: &ByRows<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let rows = match self.build_and_evaluate((packs, task, fetched), state)? {
            Err(unreadable) => return Ok(Err(unreadable)),
            Ok(Verdict::Done) => return Ok(Ok(())),
            Ok(Verdict::Selected(rows)) => rows,
            Ok(Verdict::Rows(reason)) => {
                state.columns.report.add_rows(reason, task.block_count());
                return by_rows(task, state);
            }
        };
        let (blocks, timestamps) = match state.columns.timestamps_of((packs, task, fetched), &rows) {
            Ok(selected) => selected,
            Err(unreadable) => return Ok(Err(unreadable)),
        };
        only_at(timestamps, &narrowed(task, blocks), state, by_rows)
    }

    fn build_and_evaluate(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        state: &mut ScanState<'_>,
    ) -> Result<Result<Verdict, Unreadable>, QueryError> {
        let (plan, mut needs) = match self.start(task) {
            Ok(started) => started,
            Err(reason) => return Ok(Ok(Verdict::Rows(reason))),
        };
        let mut records = state.columns.load(&self.cache, &self.bundles, task, &needs);
        let is_cached = records.iter().all(|block| block.is_complete(&needs));

        // One pass over an unflushed block serves all requests of a page.
        if !is_cached
            && task.chunk().is_none()
            && plan.aggregates()
            && plan.parses_text()
            && !self.has_line_filter
        {
            let _blocks = reserve_blocks(task)?;
            let options = self.options.of(&task.stream.tenant);

            state.columns.unflushed_bundle(&self.cache, (packs, task), &options, &mut state.scanner.stats);
            records = state.columns.load(&self.cache, &self.bundles, task, &needs);
        }

        // A log query usually reads too little of a pack to justify building its columns.
        if plan.aggregates()
            && (plan.parses_text() || plan.searches_text())
            && records.iter().any(|block| block.bundle.is_none())
        {
            self.cache.request(packs, task);
        }

        let _blocks = reserve_blocks(task)?;
        if !is_cached && !records.iter().all(|block| block.is_complete(&needs)) {
            // Columns that are used only once pay off only if they spare the text.
            let obstacle =
                if self.has_line_filter { Err(RowReason::LineFilter) } else { self.cache.accepts(task) };
            if let Some(reason) = obstacle.err().filter(|_| plan.parses_text() || self.has_line_filter) {
                return Ok(Ok(Verdict::Rows(reason)));
            }
            let _memory = reserve(task, &needs)?;
            let built = match state.columns.complete(
                (packs, task, fetched),
                &needs,
                &mut records,
                &mut state.scanner.stats,
            ) {
                Ok(built) => built,
                Err(unreadable) => return Ok(Err(unreadable)),
            };
            if obstacle.is_ok() {
                state.columns.store(&self.cache, task, &built);
            }
        }

        let verdict = self.evaluate((task, Some(fetched)), &mut needs, &records, state)?;
        let report = &mut state.columns.report;
        match verdict {
            Ok(Verdict::Rows(_)) | Err(_) => {}
            _ if is_cached => report.cached_blocks += task.block_count(),
            _ => report.built_blocks += task.block_count(),
        }
        Ok(verdict)
    }

    /// Evaluates the records of a task. Once it is fetched, its lines decide what the columns leave open in a search.
    fn evaluate(
        &self,
        (work, fetched): (&ScanTask, Option<&Fetched>),
        needs: &mut Needs<'_>,
        records: &[BlockRecords],
        state: &mut ScanState<'_>,
    ) -> Result<Result<Verdict, Unreadable>, QueryError> {
        let _memory = reserve(work, needs)?;
        let stream = &mut needs.stream;
        let ColumnWorker { builder, outcomes, .. } = &mut *state.columns;
        let stats = &mut state.scanner.stats;
        let task = LazyTask::new(
            (&self.packs, work, fetched),
            TextFilters { words: self.words.as_deref(), lines: self.filter.as_ref() },
            builder.get_or_insert_default(),
            stats,
        );

        let blocks = Vec::from_iter(
            task.blocks(records).into_iter().map(|block| block.records.may_match(stream).then_some(block)),
        );

        let passed = match state.sums.as_deref_mut().filter(|_| self.not_aggregated.is_none()) {
            Some(sums) => stream.aggregate(&Vec::from_iter(blocks.into_iter().flatten()), outcomes, sums)?,
            None => {
                let rows = blocks.into_iter().map(|block| {
                    block.map_or(Some(Vec::new()), |block| stream.select_lazily(&block, outcomes))
                });
                match rows.collect::<Option<Vec<_>>>() {
                    Some(rows) if !rows.iter().all(Vec::is_empty) => return Ok(Ok(Verdict::Selected(rows))),
                    rows => rows.map(|_| 0),
                }
            }
        };

        let Some(lines_passed) = passed else {
            return Ok(task.check().map(|()| Verdict::Rows(RowReason::Irregular)));
        };
        stats.merge(&Stats {
            blocks: work.block_count(),
            lines: work.entries(),
            lines_passed,
            ..Stats::default()
        });
        Ok(Ok(Verdict::Done))
    }

    /// Applies the plan to a task's stream, if the task can be evaluated on columns.
    fn start(&self, task: &ScanTask) -> Result<(&ColumnPlan, Needs<'_>), RowReason> {
        let plan = self.plan.as_deref().map_err(|_| RowReason::NoPlan)?;
        if task.needs_each_line() {
            return Err(RowReason::DeleteRequest);
        }
        if !task.is_run() {
            return Err(RowReason::Overlap);
        }
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let stream = plan.stream(&labels, &self.options.of(&task.stream.tenant));
        if stream.needs_lines() {
            return Err(RowReason::SeveralServices);
        }
        Ok((plan, Needs::new(stream, plan.aggregates() && self.packs.is_remote())))
    }

    /// The `explain` lines: which path the query took, and why.
    pub(crate) fn explain(&self, report: &ColumnReport) -> Vec<String> {
        let plan = match (&self.plan, self.not_aggregated) {
            (Ok(plan), _) if plan.aggregates() => format!("columns that replace the lines: {plan}"),
            (Ok(plan), None) => format!("columns that select the lines: {plan}"),
            (Ok(plan), Some(reason)) => {
                format!("columns that select the lines: {plan}; the lines are read because {reason}")
            }
            (Err(reason), first) => format!("columns: none, because {}", first.unwrap_or(*reason)),
        };

        let summarized = Some(report.summarized_blocks).filter(|blocks| *blocks > 0);
        let summarized = summarized.map(|blocks| format!("blocks counted from summaries: {blocks}"));
        let in_tables = Some(report.table_blocks).filter(|blocks| *blocks > 0);
        let in_tables =
            in_tables.map(|blocks| format!("blocks of low-volume streams in the tables of packs: {blocks}"));

        [Some(plan), self.plan.is_ok().then(|| report.to_string()), summarized, in_tables]
            .into_iter()
            .flatten()
            .collect()
    }
}

/// Processes the lines of a task that have one of these sorted timestamps.
fn only_at(
    timestamps: Vec<i64>,
    task: &ScanTask,
    state: &mut ScanState<'_>,
    by_rows: &ByRows<'_>,
) -> Result<Result<(), Unreadable>, QueryError> {
    state.scanner.restrict_to(Some(timestamps));
    let scanned = by_rows(task, state);

    state.scanner.restrict_to(None);
    scanned
}

fn reserve(task: &ScanTask, needs: &Needs<'_>) -> Result<Reservation, QueryError> {
    Ok(budget::reserve(task.entries() as usize * (ROW_BYTES + CELL_BYTES * needs.keys.len()))?)
}

/// A task for some blocks of a task with one part. `blocks` counts from the first block of that part.
fn narrowed(task: &ScanTask, blocks: Range<usize>) -> ScanTask {
    let mut narrowed = task.clone();
    for (_, range) in &mut narrowed.parts {
        *range = range.start + blocks.start..range.start + blocks.end;
    }
    narrowed
}
