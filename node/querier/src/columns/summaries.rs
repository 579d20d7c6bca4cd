//! Counts lines from the summaries of their blocks. Those have their own small file for each pack, or are in its table.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use grapevine_logql::columns::summary::{self, LevelSeries, SummarizedBlock};
use grapevine_logql::columns::{ColumnPlan, StreamColumns};
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::index::BlockRecord;

use super::cache::has_bundles;
use super::records::SUMMARY;
use super::tables::MergedBlock;
use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::known_streams::KnownStreams;
use crate::scan::scan_task::{ScanTask, TaskStream};

/// The number of classes that a worker remembers. They take a few megabytes at most.
const CLASSES_MAX: usize = 4096;
/// A worker stops trying the summaries for a plan that reads more than levels, once they have failed this much more often
/// than not.
const FAILURES_MAX: isize = 32;

/// What one worker has learned about the streams of a query.
#[derive(Debug, Default)]
pub(super) struct KnownSeries {
    /// The series of each [class](ColumnPlan::stream_class), unless that needs its lines.
    of_classes: BTreeMap<u128, Option<LevelSeries>>,
    /// The streams whose summaries have not sufficed. Their other blocks usually need columns too.
    unsummarized: KnownStreams<()>,
    /// The failed attempts minus the successful ones.
    failures: isize,
}

impl ColumnScan {
    /// Counts a task from its summaries if the level of each line decides its series. Returns whether it has.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_levels(
        &self,
        task: &ScanTask,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        let known: &KnownSeries = &state.columns.series;
        let Some(plan) = self.level_plan(known).filter(|_| known.unsummarized.get(task.stream.id).is_none())
        else {
            return Ok(false);
        };

        self.count_summaries(task, state, |blocks, worker, sums| {
            let lines: Option<u64> = self.add_levels(plan, task, blocks, worker, sums)?;
            if lines.is_none() {
                worker.series.unsummarized.insert(task.stream.id, ());
            }
            Ok(lines)
        })
    }

    /// The same for all rows of a merged block, whose streams are of the same class as that of this task.
    pub(super) fn count_merged_levels(
        &self,
        block: &MergedBlock,
        task: &ScanTask,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        let Some((plan, sums)) = self.level_plan(&state.columns.series).zip(state.sums.as_deref_mut()) else {
            return Ok(false);
        };
        if summary::divides_a_period(sums.windows(), block.time_range(), block.rows()) {
            return Ok(false);
        }
        let Some(record) = block.record(*SUMMARY) else { return Ok(false) };

        let blocks = [SummarizedBlock { summary: &record, time_range: block.time_range() }];
        let lines: Option<u64> = self.add_levels(plan, task, &blocks, state.columns, sums)?;
        state.scanner.stats.lines_passed += lines.unwrap_or(0);
        Ok(lines.is_some())
    }

    /// Counts a task from its summaries if all its lines belong to one series. Returns whether it has.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_all(
        &self,
        task: &ScanTask,
        series: SeriesId,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        self.count_summaries(task, state, |blocks, _, sums| Ok(summary::count_all(blocks, series, sums)?))
    }

    /// The plan, if it is worth trying the summaries for it.
    fn level_plan(&self, known: &KnownSeries) -> Option<&ColumnPlan> {
        let plan: &ColumnPlan = self.plan.as_deref().ok().filter(|plan| summary::counts_levels(plan))?;

        (known.failures <= FAILURES_MAX || !summary::reads_more_than_levels(plan)).then_some(plan)
    }

    /// Returns the number of lines that it has added, or `None` if the summaries do not suffice.
    fn add_levels(
        &self,
        plan: &ColumnPlan,
        task: &ScanTask,
        blocks: &[SummarizedBlock<'_>],
        ColumnWorker { series: known, outcomes, classes, .. }: &mut ColumnWorker,
        sums: &mut Accumulator,
    ) -> Result<Option<u64>, QueryError> {
        if known.of_classes.len() >= CLASSES_MAX {
            known.of_classes.clear();
        }

        // Starting on a stream costs more than counting its blocks, so it happens at most once, and seldom for similar ones.
        let stream: &TaskStream = &task.stream;
        let start = || plan.stream(&Vec::from_iter(stream.labels.iter()), &self.options.of(&stream.tenant));
        let started: Cell<Option<StreamColumns<'_>>> = Cell::new(None);
        let series =
            known.of_classes.entry(self.class_of(plan, (stream.id, task), classes)).or_insert_with(|| {
                let stream = Some(start()).filter(|stream| !stream.needs_lines())?;
                let series = LevelSeries::new(&stream);
                started.set(Some(stream));
                Some(series)
            });

        let count = |series: &mut LevelSeries| {
            series.count(blocks, || started.take().unwrap_or_else(start), outcomes, sums)
        };
        let lines: Option<u64> = series.as_mut().map_or(Ok(None), count)?;
        known.failures += if lines.is_none() { 1 } else { -1 };
        Ok(lines)
    }

    fn count_summaries(
        &self,
        task: &ScanTask,
        state: &mut ScanState<'_>,
        count: impl FnOnce(
            &[SummarizedBlock<'_>],
            &mut ColumnWorker,
            &mut Accumulator,
        ) -> Result<Option<u64>, QueryError>,
    ) -> Result<bool, QueryError> {
        let chunk = task.chunk_blocks().filter(|(chunk, _)| has_bundles(chunk) && task.is_run());
        let Some(((chunk, numbers), sums)) = chunk.zip(state.sums.as_deref_mut()) else { return Ok(false) };
        let records: &[BlockRecord] = &chunk.chunk.blocks[numbers.clone()];
        let time_range = |block: &BlockRecord| (block.first_ts, block.last_ts);
        if records
            .iter()
            .any(|block| summary::divides_a_period(sums.windows(), time_range(block), block.entries as usize))
        {
            return Ok(false);
        }

        let Some(summaries): Option<Vec<Bytes>> =
            state.columns.summaries(&self.cache, *SUMMARY, (chunk, numbers))
        else {
            // A query that reads no text must not cause the work of parsing it.
            if self.plan.is_ok() {
                self.cache.request_pack_of(&self.packs, chunk);
            }
            return Ok(false);
        };

        let blocks = summaries.iter().zip(records);
        let blocks =
            blocks.map(|(summary, block)| SummarizedBlock { summary, time_range: time_range(block) });
        let Some(lines_passed) = count(&Vec::from_iter(blocks), state.columns, sums)? else {
            return Ok(false);
        };

        let blocks = summaries.len() as u64;
        state.columns.report.summarized_blocks += blocks;
        state.scanner.unread_lines += task.entries();
        state.scanner.stats.merge(&Stats { blocks, lines: task.entries(), lines_passed, ..Stats::default() });
        Ok(true)
    }
}
