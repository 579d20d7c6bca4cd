//! Counts the lines of streams while they are selected, if the index suffices. For a low-volume stream, a scan task would cost as
//! much again.

use std::sync::Arc;

use grapevine_logql::leaf_scan::Fate;

use super::metric_query::{LeafJob, LeafLocal};
use crate::columns::tables::Batch;
use crate::response::error::QueryError;
use crate::scan::scan_task::ScanTask;
use crate::scan::stream_parts::PackedChunk;
use crate::select::Collector;

/// A batch of a metric query.
pub(super) struct Counter {
    job: Arc<LeafJob>,
    batch: Batch,
    /// The result of the counted chunks, and their number.
    counts: Result<LeafLocal, QueryError>,
    chunks: usize,
}

impl Counter {
    pub(super) fn new(job: Arc<LeafJob>, batch: Batch, empty: LeafLocal) -> Self {
        Counter { job, batch, counts: Ok(empty), chunks: 0 }
    }

    /// The tasks, and the result of the chunks that have none.
    ///
    /// # Errors
    /// The query has reached a limit.
    pub(super) fn finish(self) -> Result<(Batch, LeafLocal), QueryError> {
        let mut counts: LeafLocal = self.counts?;

        counts.scanner.stats.chunks += self.chunks as u64;
        Ok((self.batch, counts))
    }

    fn count_chunks(
        &mut self,
        tenant: &str,
        labels: &[(&str, &str)],
        chunks: &[PackedChunk],
    ) -> Result<bool, QueryError> {
        let (job, Ok(counts)) = (&self.job, &mut self.counts) else { return Ok(true) };
        if job.reads_text || !chunks.iter().all(|own| job.are_within_intervals(&own.chunk.blocks)) {
            return Ok(false);
        }

        let Fate::Series(series) = job.scan.settle(labels, &job.options.of(tenant), &mut counts.sums)? else {
            return Ok(false);
        };
        for own in chunks {
            job.count_blocks(series, &own.chunk.blocks, counts)?;
        }
        self.chunks += chunks.len();
        Ok(true)
    }
}

impl Collector for Counter {
    fn add(&mut self, task: ScanTask) {
        self.batch.add(task);
    }

    fn take_chunks(&mut self, tenant: &str, labels: &[(&str, &str)], chunks: &[PackedChunk]) -> bool {
        self.count_chunks(tenant, labels, chunks).unwrap_or_else(|error| {
            self.counts = Err(error);
            true
        })
    }

    fn count(&self) -> usize {
        self.batch.count() + self.chunks
    }

    fn wants_whole_days(&self) -> bool {
        self.batch.wants_whole_days()
    }
}
