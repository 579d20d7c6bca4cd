//! Counts the lines of a stream's day while the index is read, from the index itself or from summaries. Creating scan tasks
//! would take several times as long.

use std::ops::Range;
use std::sync::Arc;

use grapevine_logql::leaf_scan::Fate;
use grapevine_storage::index::{BlockRecord, StreamRef};

use super::metric_job::{MetricJob, MetricWorker};
use super::metric_query::LeafLocal;
use crate::columns::PlainBlocks;
use crate::response::error::QueryError;
use crate::response::warnings::Warnings;
use crate::scan::Edges;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Unreadable, count_packed, local_or};
use crate::scan::stream_parts::PackedChunk;
use crate::select::batches::InPlace;

/// The maximum number of blocks of a stream's day whose timestamps are read in place. More are worth spreading over threads.
const BLOCKS_READ_MAX: usize = 256;

/// Counts the streams of one tenant whose chunks do not overlap.
pub(super) struct Counter {
    job: Arc<MetricJob>,
    packs: Arc<Packs>,
    tenant: Arc<str>,
    pub(super) worker: MetricWorker,
    pub(super) warnings: Warnings,
    /// The error that ends the query, if any.
    pub(super) failed: Option<QueryError>,
    /// Whether its streams will be selected again, so that it must be replaced.
    pub(super) is_discarded: bool,
}

impl Counter {
    pub(super) fn new(
        job: Arc<MetricJob>,
        packs: Arc<Packs>,
        tenant: Arc<str>,
        worker: MetricWorker,
    ) -> Self {
        Counter {
            job,
            packs,
            tenant,
            worker,
            warnings: Warnings::default(),
            failed: None,
            is_discarded: false,
        }
    }

    fn count(
        &mut self,
        stream: &StreamRef<'_>,
        chunks: &[PackedChunk],
        is_one_of_many: bool,
    ) -> Result<bool, QueryError> {
        let span = self.job.rows.span;
        let is_wanted = |block: &BlockRecord| span.overlaps(block.first_ts, block.last_ts);
        let wanted: Vec<(&PackedChunk, Range<usize>)> = chunks
            .iter()
            .filter_map(|chunk| {
                let blocks = &chunk.chunk.blocks;
                Some((chunk, blocks.iter().position(is_wanted)?..blocks.iter().rposition(is_wanted)? + 1))
            })
            .collect();
        if wanted.is_empty() || !chunks.is_sorted_by(|one, next| one.chunk.last_ts < next.chunk.first_ts) {
            return Ok(false);
        }

        let tenant = self.tenant.clone();
        let plain = PlainBlocks { tenant: &tenant, id: stream.id, labels: stream.labels(), chunks: &wanted };
        let is_counted = self.job.count_summaries(&plain, &mut self.worker)?
            || self.count_entries(&plain, is_one_of_many)?;

        self.worker.rows.scanner.stats.chunks += if is_counted { wanted.len() as u64 } else { 0 };
        Ok(is_counted)
    }

    /// Counts a stream whose labels determine its series.
    fn count_entries(&mut self, plain: &PlainBlocks<'_>, is_one_of_many: bool) -> Result<bool, QueryError> {
        let job = &self.job.rows;
        let is_whole = |block: &BlockRecord| Edges(&job.edges).only(block.first_ts, block.last_ts).is_some();
        let may_read = is_one_of_many
            && plain.records().count() <= BLOCKS_READ_MAX
            && !self.packs.is_remote_from(plain.chunks[0].0.chunk.first_ts);
        if job.reads_text || !(may_read || plain.records().all(is_whole)) {
            return Ok(false);
        }

        let LeafLocal { scanner, sums } = &mut self.worker.rows;
        let Fate::Series(series) = job.scan.settle(plain.labels, &job.options.of(plain.tenant), sums)? else {
            return Ok(false);
        };

        for (chunk, blocks) in plain.chunks {
            let counted = job.count(sums, series, scanner, |scanner, edges, add| {
                count_packed(
                    (plain.id, chunk),
                    blocks.clone(),
                    || local_or(&self.packs, chunk, None),
                    scanner,
                    edges,
                    add,
                )
            });
            if let Err(Unreadable(why)) = counted? {
                self.packs.on_failure(chunk);
                self.warnings.add(why);
            }
        }
        Ok(true)
    }
}

impl InPlace for Counter {
    fn read(&mut self, stream: &StreamRef<'_>, chunks: &[PackedChunk], is_one_of_many: bool) -> bool {
        self.failed.is_some()
            || self.count(stream, chunks, is_one_of_many).unwrap_or_else(|error| {
                self.failed = Some(error);
                true
            })
    }

    fn discard(&mut self) {
        self.is_discarded = true;
    }
}
