//! A scan that passes each task of a selection to a function, without a pipeline.

use std::sync::Arc;

use grapevine_base::pushdown;
use grapevine_logql::ast::Matcher;
use grapevine_storage::scan::LineFilter;

use crate::Querier;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::scan::executor::{Job, drive, reserve_blocks};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Scanner, Span};
use crate::subquery::SubqueryContext;

/// Adds a task to the result of a worker.
type Visit<T> =
    dyn Fn((&Packs, &ScanTask, &Fetched), &mut Scanner, &mut T) -> Result<(), Unreadable> + Send + Sync;

/// The scan job.
pub(super) struct Survey<T> {
    any_line: LineFilter,
    reads_text: bool,
    visit: Box<Visit<T>>,
}

impl<T: Default + Send + 'static> Survey<T> {
    pub(super) fn new(reads_text: bool, visit: Box<Visit<T>>) -> Result<Self, QueryError> {
        Ok(Survey { any_line: pushdown::of_filters(&[])?.filter, reads_text, visit })
    }

    /// Visits the tasks that `is_wanted` accepts, and returns the result of each worker. The statistics of the query do not
    /// include this scan.
    pub(super) async fn run(
        self,
        (querier, context): (&Querier, &SubqueryContext),
        (selector, span): (&[Matcher], Span),
        is_wanted: impl Fn(&ScanTask) -> bool + Send,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Vec<T>, QueryError> {
        if span.first > span.last {
            return Ok(Vec::new());
        }
        let (job, stats) = (Arc::new(self), diagnostics.stats);
        let mut workers = querier.workers(|| (Scanner::new(), T::default()));
        let mut batches = querier.choose(context, selector, &job.any_line, &[])?;
        while let Some(mut tasks) = batches.next(span, diagnostics).await? {
            tasks.retain(&is_wanted);
            workers =
                drive(&querier.env.exec, &querier.packs, &job, tasks, workers, &mut diagnostics.warnings)
                    .await?;
        }
        diagnostics.stats = stats;
        Ok(workers.into_iter().map(|(_, result)| result).collect())
    }
}

impl<T: Send + 'static> Job for Survey<T> {
    type Local = (Scanner, T);

    fn filter(&self) -> &LineFilter {
        &self.any_line
    }

    fn reads_text(&self) -> bool {
        self.reads_text
    }

    fn scanner((scanner, _): &mut Self::Local) -> &mut Scanner {
        scanner
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        (scanner, result): &mut Self::Local,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let _blocks = reserve_blocks(task)?;
        Ok((self.visit)((packs, task, fetched), scanner, result))
    }
}
