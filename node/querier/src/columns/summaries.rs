//! Counts the lines of a task from the summaries of its blocks, which have their own small file for each pack.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::columns::StreamColumns;
use grapevine_logql::columns::hourly::{self, LevelSeries, SummarizedBlock};
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::stream::StreamId;

use super::records::SUMMARY;
use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::select::scan_task::ScanTask;

/// The number of streams for which a worker remembers the series of each level. They take about a megabyte.
const STREAMS_MAX: usize = 4096;

const HOUR: i64 = 3_600_000_000_000;

/// The series of the streams that one worker has counted, by stream and tenant. A stream has none once its summaries have
/// not sufficed, because its other blocks usually need the same columns.
#[derive(Debug, Default)]
pub(super) struct KnownSeries(BTreeMap<(StreamId, Arc<str>), Option<LevelSeries>>);

/// Whether a window starts or ends inside an hour of a task. An edge is the last nanosecond before the division.
fn divides_an_hour(edges: &[i64], work: &ScanTask) -> bool {
    let mut inside = edges[edges.partition_point(|edge| *edge < work.first)..]
        .iter()
        .take_while(|edge| **edge < work.last);

    inside.any(|edge| (1..HOUR - 1).contains(&edge.rem_euclid(HOUR)))
}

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
        let key = (work.stream.id, work.stream.tenant.clone());
        if matches!(state.columns.series.0.get(&key), Some(None)) {
            return Ok(false);
        }

        let stream =
            || plan.stream(&Vec::from_iter(work.stream.labels.iter()), &self.options.of(&work.stream.tenant));

        self.count_summaries(work, state, |blocks, worker, sums| {
            let ColumnWorker { series: KnownSeries(known), outcomes, .. } = worker;
            if known.len() >= STREAMS_MAX {
                known.clear();
            }

            // Starting on a stream costs more than counting a task, so it happens at most once.
            let started: Cell<Option<StreamColumns<'_>>> = Cell::new(None);
            let series = known.entry(key).or_insert_with(|| {
                let stream = stream();
                let series = LevelSeries::new(&stream);
                started.set(Some(stream));
                Some(series)
            });
            let Some(levels) = series else { return Ok(None) };

            let lines = levels.count(blocks, || started.take().unwrap_or_else(stream), outcomes, sums)?;
            series.take_if(|_| lines.is_none());
            Ok(lines)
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
        if divides_an_hour(sums.windows().boundaries(), work) {
            return Ok(false);
        }

        let Some(summaries): Option<Vec<Bytes>> =
            state.columns.summaries(&self.cache, *SUMMARY, (chunk, range.clone()))
        else {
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
