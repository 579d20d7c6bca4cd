//! Counts the lines of a task from the summaries of its blocks, which have their own small file for each pack.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::columns::hourly::{self, LevelSeries, SummarizedBlock};
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::stream::StreamId;

use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::select::scan_task::ScanTask;

/// The number of streams for which a worker remembers the series of each level. They take about a megabyte.
const STREAMS_MAX: usize = 4096;

/// The series of the streams that one worker has counted, by stream and tenant.
#[derive(Debug, Default)]
pub(super) struct KnownSeries(BTreeMap<(StreamId, Arc<str>), LevelSeries>);

impl ColumnScan {
    /// Completes a task from summaries if the level of each line decides its series. Returns whether it has.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_levels(
        &self,
        work: &ScanTask,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        let Some(plan) = self.plan.as_deref().ok().filter(|plan| hourly::counts_levels(plan)) else {
            return Ok(false);
        };
        let stream =
            || plan.stream(&Vec::from_iter(work.stream.labels.iter()), &self.options.of(&work.stream.tenant));

        self.count_summaries(work, state, |blocks, worker, sums| {
            let ColumnWorker { series: KnownSeries(known), outcomes, .. } = worker;
            if known.len() >= STREAMS_MAX {
                known.clear();
            }

            let series = known.entry((work.stream.id, work.stream.tenant.clone()));
            Ok(series.or_insert_with(|| LevelSeries::new(&stream())).count(blocks, stream, outcomes, sums)?)
        })
    }

    /// The same if all lines of the task belong to one series.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_all(
        &self,
        work: &ScanTask,
        series: SeriesId,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        self.count_summaries(work, state, |blocks, _, sums| Ok(hourly::count_all(blocks, series, sums)?))
    }

    fn count_summaries(
        &self,
        work: &ScanTask,
        state: &mut ScanState<'_>,
        count: impl FnOnce(
            &[SummarizedBlock<'_>],
            &mut ColumnWorker,
            &mut Accumulator,
        ) -> Result<Option<u64>, QueryError>,
    ) -> Result<bool, QueryError> {
        let is_plain = work.is_sealed_run() && !work.has_deletions();
        let Some((chunk, range)) = work.chunk_blocks().filter(|_| is_plain) else { return Ok(false) };
        let Some(sums) = state.sums.as_deref_mut() else { return Ok(false) };
        let Some(summaries): Option<Vec<Bytes>> = state.columns.summaries(&self.cache, work) else {
            // A query that reads no text must not cause the work of parsing it.
            if self.plan.is_ok() {
                self.cache.request(&self.packs, work);
            }
            return Ok(false);
        };

        let blocks = summaries.iter().zip(&chunk.chunk.blocks[range]);
        let blocks = blocks
            .map(|(summary, block)| SummarizedBlock { summary, time_range: (block.first_ts, block.last_ts) });
        let Some(lines_passed) = count(&Vec::from_iter(blocks), state.columns, sums)? else {
            return Ok(false);
        };

        let blocks = work.block_count();
        state.columns.report.summarized_blocks += blocks;
        state.scanner.stats.merge(&Stats { blocks, lines: work.entries(), lines_passed, ..Stats::default() });
        Ok(true)
    }
}
