//! Counts the lines of a stream from the summaries of its blocks, which have their own small file for each pack.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::columns::StreamColumns;
use grapevine_logql::columns::summary::{self, LevelSeries, SummarizedBlock};
use grapevine_logql::range::{Accumulator, SeriesId};
use grapevine_storage::index::BlockRecord;
use grapevine_storage::stream::StreamId;

use super::records::SUMMARY;
use super::{ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::response::result::Stats;
use crate::scan::stream_parts::PackedChunk;

/// The number of streams, and of their classes, that a worker remembers. They take a few megabytes at most.
const STREAMS_MAX: usize = 4096;
/// A worker stops trying the summaries for a plan that reads more than levels, once they have failed this much more often
/// than not.
const FAILURES_MAX: isize = 32;

/// What one worker has learned about the streams of a query, by their tenants.
#[derive(Debug, Default)]
pub(super) struct KnownSeries {
    /// The series of each [class](grapevine_logql::columns::ColumnPlan::stream_class), unless that needs its lines.
    of_classes: BTreeMap<(u128, Arc<str>), Option<LevelSeries>>,
    /// The streams whose summaries have not sufficed. Their other blocks usually need columns too.
    unsummarized: BTreeSet<(StreamId, Arc<str>)>,
    /// The failed attempts minus the successful ones.
    failures: isize,
}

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
        self.plan.as_deref().is_ok_and(summary::counts_levels)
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
        let Some(plan) = self.plan.as_deref().ok().filter(|plan| summary::counts_levels(plan)) else {
            return Ok(false);
        };
        let key = (plain.id, plain.tenant.clone());
        let known: &KnownSeries = &state.columns.series;
        if known.unsummarized.contains(&key)
            || known.failures > FAILURES_MAX && summary::reads_more_than_levels(plan)
        {
            return Ok(false);
        }

        self.count_summaries(plain, state, |blocks, worker, sums| {
            let ColumnWorker { series: known, outcomes, .. } = worker;
            if known.of_classes.len().max(known.unsummarized.len()) >= STREAMS_MAX {
                *known = KnownSeries::default();
            }

            // Starting on a stream costs more than counting its blocks, so it happens at most once, and seldom for similar ones.
            let options = self.options.of(plain.tenant);
            let stream = || plan.stream(plain.labels, &options);
            let started: Cell<Option<StreamColumns<'_>>> = Cell::new(None);
            let class = (plan.stream_class(plain.labels, &options), plain.tenant.clone());
            let series = known.of_classes.entry(class).or_insert_with(|| {
                let stream = Some(stream()).filter(|stream| !stream.needs_lines())?;
                let series = LevelSeries::new(&stream);
                started.set(Some(stream));
                Some(series)
            });

            let count = |series: &mut LevelSeries| {
                series.count(blocks, || started.take().unwrap_or_else(stream), outcomes, sums)
            };
            let lines: Option<u64> = series.as_mut().map_or(Ok(None), count)?;
            known.unsummarized.extend(lines.is_none().then_some(key));
            known.failures += if lines.is_none() { 1 } else { -1 };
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
        self.count_summaries(plain, state, |blocks, _, sums| Ok(summary::count_all(blocks, series, sums)?))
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
        if plain
            .records()
            .any(|block| summary::divides_a_period(sums.windows(), time_range(block), block.entries as usize))
        {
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
