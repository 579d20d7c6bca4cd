//! Builds the bundles and the error summaries of unflushed lines in the background, so that a page finds them in memory.

use std::sync::Arc;

use grapevine_logql::pipeline::Options;
use grapevine_macros::compile_once;
use grapevine_storage::head::Head;

use super::cache::memory_bytes;
use super::error_summaries::{ALL_TIME, ErrorScan};
use super::open_parts;
use super::prebuild::ColumnPrebuilder;
use super::worker::ColumnWorker;
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::QueryError;
use crate::scan::Scanner;
use crate::scan::scan_task::{Fetched, ScanTask, TaskStream, add_tasks};
use crate::scan::stream_parts::StreamParts;

/// A query parses less unflushed data than this in a few milliseconds.
const NODE_BYTES_MIN: u64 = 1 << 20;
/// A smaller head has too few lines for a stable part.
const HEAD_BYTES_MIN: u64 = 1 << 10;
/// The text that one round parses. A node that receives more also flushes sooner, and builds the columns of its packs.
const ROUND_TEXT_BYTES_MAX: u64 = 32 << 20;
/// A round ends once its bundles fill this part of the cache. With more, it would displace its own.
const CACHE_SHARE: usize = 3;

/// One round.
#[derive(Debug)]
pub struct UnflushedColumns {
    builder: ColumnPrebuilder,
    /// Sorted by tenant.
    heads: Vec<Arc<Head>>,
}

/// The state of a round within one tenant.
struct Round {
    builder: ColumnPrebuilder,
    errors: ErrorScan,
    options: Options,
    scanner: Scanner,
    worker: ColumnWorker,
    cached_bytes: usize,
}

impl UnflushedColumns {
    /// Returns `None` if there are few unflushed lines. It blocks.
    pub fn plan(builder: ColumnPrebuilder) -> Option<Self> {
        let mut heads: Vec<Arc<Head>> = Vec::new();
        let mut node_bytes: u64 = 0;

        for (_, head) in builder.ingester.heads().all() {
            let size = head.size();
            // The work depends on the text of a sealed block, not on its compressed size.
            let text_bytes = || head.extents().iter().flatten().map(|block| block.text_bytes).sum();
            let bytes: u64 = size.open_bytes.max(if size.sealed_bytes > 0 { text_bytes() } else { 0 });

            // A replica that defers its pushes is not the one that queries read.
            if size.parked_bytes == 0 && bytes >= HEAD_BYTES_MIN {
                node_bytes += bytes;
                heads.push(head);
            }
        }
        (node_bytes >= NODE_BYTES_MIN).then_some(UnflushedColumns { builder, heads })
    }

    /// Builds what is missing, one head at a time.
    ///
    /// # Errors
    /// As for a query.
    #[compile_once]
    pub async fn build(self) -> Result<(), QueryError> {
        let (mut scanner, mut cached_bytes) = (Scanner::new(), 0_usize);

        for heads in self.heads.chunk_by(|one, next| one.tenant == next.tenant) {
            let tenant: &Arc<str> = &heads[0].tenant;
            let options = Options { levels: self.builder.limits.of(tenant).level_sources(), now: 0 };
            let by_tenant = [(tenant.clone(), options.clone())].into();
            let mut round = Box::new(Round {
                builder: self.builder.clone(),
                errors: ErrorScan::of_all(&self.builder.cache, OptionsOf { by_tenant }),
                options,
                scanner,
                worker: ColumnWorker::new(0),
                cached_bytes,
            });

            for head in heads {
                if round.is_over() {
                    return Ok(());
                }

                let head: Arc<Head> = head.clone();
                round = self.builder.exec.run_scan(tenant, move || round.add(&head).map(|()| round)).await?;
            }
            (scanner, cached_bytes) = (round.scanner, round.cached_bytes);
        }
        Ok(())
    }
}

impl Round {
    fn is_over(&self) -> bool {
        self.scanner.stats.text_bytes >= ROUND_TEXT_BYTES_MAX
            || self.cached_bytes >= self.builder.cache.unflushed_bytes_max / CACHE_SHARE
    }

    fn add(&mut self, head: &Head) -> Result<(), QueryError> {
        let snapshot = head.snapshot(ALL_TIME.first, ALL_TIME.last);
        let stream = Arc::new(TaskStream::new(head.tenant.clone(), head.id, head.labels.clone()));
        let mut parts = StreamParts { sealed: snapshot.sealed, open: snapshot.open, packed: Vec::new() };
        let mut tasks: Vec<ScanTask> = Vec::new();
        add_tasks(&stream, &mut parts, ALL_TIME, |task| tasks.push(task));

        for task in tasks.iter().filter(|task| task.is_run()) {
            match open_parts::of(task, ALL_TIME) {
                Some(parts) => parts
                    .iter()
                    .filter(|part| part.is_stable)
                    .try_for_each(|part| self.add_block(&part.task))?,
                None if task.is_sealed_run() => self.add_block(task)?,
                None => {}
            }
        }
        Ok(())
    }

    fn add_block(&mut self, task: &ScanTask) -> Result<(), QueryError> {
        if self.is_over() {
            return Ok(());
        }

        let ColumnPrebuilder { cache, packs, .. } = &self.builder;
        let bundle =
            self.worker.unflushed_bundle(cache, (packs, task), &self.options, &mut self.scanner.stats);
        self.cached_bytes += bundle.map_or(0, |bundle| memory_bytes(&bundle));

        // A summary that a query has built with custom formats stays. A query also reports a block that is unreadable.
        if self.errors.load(task, &mut self.worker).is_none() {
            let fingerprint: u64 = self.errors.fingerprint(task);
            drop(self.errors.build(
                (packs, task, &Fetched::new()),
                fingerprint,
                &mut self.scanner,
                &mut self.worker,
            )?);
        }
        Ok(())
    }
}
