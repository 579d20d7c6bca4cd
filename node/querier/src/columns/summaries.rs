//! Counts the lines of a stream from the summaries of its blocks, which have their own small file for each pack.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::columns::StreamColumns;
use grapevine_logql::columns::hourly::{self, LevelSeries, SummarizedBlock};
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::index::BlockRecord;
use grapevine_storage::stream::StreamId;

use super::records::SUMMARY;
use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::stream_parts::PackedChunk;

/// The number of streams for which a worker remembers the series of each level. They take a few megabytes at most.
const STREAMS_MAX: usize = 4096;

/// The series of the streams that one worker has counted, by stream and tenant. A stream has none once its summaries have
/// not sufficed, because its other blocks usually need the same columns.
#[derive(Debug, Default)]
pub(super) struct KnownSeries(BTreeMap<(StreamId, Arc<str>), Option<LevelSeries>>);

/// Flushed blocks of one stream, in order. They overlap no others, and no delete request covers them.
#[derive(Debug)]
pub(crate) struct PlainBlocks<'a> {
    pub(crate) tenant: &'a Arc<str>,
    pub(crate) id: StreamId,
    pub(crate) labels: &'a [(&'a str, &'a str)],
    pub(crate) chunks: &'a [(&'a PackedChunk, Range<usize>)],
}

impl PlainBlocks<'_> {
    pub(crate) fn records(&self) -> impl Iterator<Item = &BlockRecord> {
        self.chunks.iter().flat_map(|(chunk, blocks)| &chunk.chunk.blocks[blocks.clone()])
    }
}

impl ColumnScan {
    /// Whether [`Self::count_levels`] can count anything.
    pub(crate) fn counts_levels(&self) -> bool {
        self.plan.as_deref().is_ok_and(hourly::counts_levels)
    }

    /// Counts blocks from their summaries if the level of each line decides its series. Returns whether it has.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_levels(
        &self,
        plain: &PlainBlocks<'_>,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        let Some(plan) = self.plan.as_deref().ok().filter(|plan| hourly::counts_levels(plan)) else {
            return Ok(false);
        };
        let key = (plain.id, plain.tenant.clone());
        if matches!(state.columns.series.0.get(&key), Some(None)) {
            return Ok(false);
        }

        let stream = || plan.stream(plain.labels, &self.options.of(plain.tenant));

        self.count_summaries(plain, state, |blocks, worker, sums| {
            let ColumnWorker { series: KnownSeries(known), outcomes, .. } = worker;
            if known.len() >= STREAMS_MAX {
                known.clear();
            }

            // Starting on a stream costs more than counting its blocks, so it happens at most once.
            let started: Cell<Option<StreamColumns<'_>>> = Cell::new(None);
            let series = known.entry(key).or_insert_with(|| {
                let stream = Some(stream()).filter(|stream| !stream.needs_lines())?;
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

    /// The same if all lines belong to one series.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(crate) fn count_all(
        &self,
        plain: &PlainBlocks<'_>,
        series: SeriesId,
        state: &mut ScanState<'_>,
    ) -> Result<bool, QueryError> {
        self.count_summaries(plain, state, |blocks, _, sums| Ok(hourly::count_all(blocks, series, sums)?))
    }

    fn count_summaries(
        &self,
        plain: &PlainBlocks<'_>,
        state: &mut ScanState<'_>,
        count: impl FnOnce(
            &[SummarizedBlock<'_>],
            &mut ColumnWorker,
            &mut Accumulator,
        ) -> Result<Option<u64>, QueryError>,
    ) -> Result<bool, QueryError> {
        let Some(sums) = state.sums.as_deref_mut() else { return Ok(false) };
        let time_range = |block: &BlockRecord| (block.first_ts, block.last_ts);
        if plain.records().any(|block| hourly::divides_an_hour(sums.windows(), time_range(block))) {
            return Ok(false);
        }

        let mut summaries: Vec<Bytes> = Vec::new();
        for (chunk, blocks) in plain.chunks {
            let Some(found) = state.columns.summaries(&self.cache, *SUMMARY, (chunk, blocks.clone())) else {
                // A query that reads no text must not cause the work of parsing it.
                if self.plan.is_ok() {
                    self.cache.request_pack_of(&self.packs, chunk);
                }
                return Ok(false);
            };
            summaries.extend(found);
        }

        let blocks = summaries.iter().zip(plain.records());
        let blocks =
            blocks.map(|(summary, block)| SummarizedBlock { summary, time_range: time_range(block) });
        let Some(lines_passed) = count(&Vec::from_iter(blocks), state.columns, sums)? else {
            return Ok(false);
        };

        let blocks = summaries.len() as u64;
        let lines = plain.records().map(|block| u64::from(block.entries)).sum();
        state.columns.report.summarized_blocks += blocks;
        state.scanner.stats.merge(&Stats { blocks, lines, lines_passed, ..Stats::default() });
        Ok(true)
    }
}
