//! The scan job of a log query. It uses columns to find the lines that can pass the label filters, and processes those.

use std::sync::Arc;

use grapevine_base::pushdown::ParsedLabel;
use grapevine_storage::scan::LineFilter;

use super::disjoint::process_parts;
use crate::columns::tables::{TableJob, TableTask, TableUse};
use crate::columns::{ColumnReport, ColumnScan, ColumnWorker, ScanState};
use crate::response::error::QueryError;
use crate::scan::Scanner;
use crate::scan::executor::{Job, Reading};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};

/// Wraps a job that processes lines.
#[derive(Debug)]
pub(super) struct LogJob<J> {
    pub(super) rows: Arc<J>,
    pub(super) columns: ColumnScan,
}

/// The state of one worker.
#[derive(Debug)]
pub(super) struct LogWorker {
    pub(super) scanner: Scanner,
    pub(super) columns: ColumnWorker,
}

impl LogWorker {
    fn state(&mut self) -> ScanState<'_> {
        ScanState { columns: &mut self.columns, scanner: &mut self.scanner, sums: None }
    }
}

impl<J> LogJob<J> {
    /// The `explain` lines for the paths that the workers took.
    pub(super) fn explain(&self, workers: &[LogWorker]) -> Vec<String> {
        let mut report = ColumnReport::default();
        workers.iter().for_each(|worker| report.merge(&worker.columns.report));
        self.columns.explain(&report)
    }
}

impl<J: Job<Local = Scanner>> Job for LogJob<J> {
    type Local = LogWorker;

    fn filter(&self) -> &LineFilter {
        self.rows.filter()
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        self.rows.parsed_labels()
    }

    fn reads_text(&self) -> bool {
        self.rows.reads_text()
    }

    fn reading(&self) -> Reading {
        self.rows.reading()
    }

    fn is_done_before(&self, task: &ScanTask) -> bool {
        self.rows.is_done_before(task)
    }

    fn scanner(worker: &mut LogWorker) -> &mut Scanner {
        &mut worker.scanner
    }

    fn uses_caches(&self) -> bool {
        self.columns.is_planned()
    }

    fn process_cached(&self, task: &ScanTask, worker: &mut LogWorker) -> Result<bool, QueryError> {
        self.columns.scan_cached(task, &mut worker.state())
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        worker: &mut LogWorker,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        if self.uses_caches()
            && let Some(scanned) = process_parts(self, (packs, task, fetched), worker)?
        {
            return Ok(scanned);
        }
        let by_rows = |task: &ScanTask, state: &mut ScanState<'_>| {
            self.rows.process(packs, task, fetched, state.scanner)
        };
        self.columns.scan((packs, task, fetched), None, &mut worker.state(), &by_rows)
    }
}

impl<J: Job<Local = Scanner>> TableJob for LogJob<J> {
    /// A log query usually reads too little of a pack to justify building its table.
    fn table_use(&self) -> TableUse {
        if self.columns.is_planned() { TableUse::IfBuilt } else { TableUse::Never }
    }

    fn read_table(
        &self,
        _: &Packs,
        table: TableTask,
        worker: &mut LogWorker,
    ) -> Result<Vec<ScanTask>, QueryError> {
        let mut tasks: Vec<ScanTask> =
            self.columns.read_table(table, &mut worker.state(), &mut |_, _, _| Ok(()))?;

        // A low-volume chunk can cover a whole day, and would otherwise be read however soon the query has enough lines.
        for task in &mut tasks {
            if let Some((first, last)) =
                task.candidates.as_ref().and_then(|times| times.first().zip(times.last()))
            {
                (task.first, task.last) = (*first, *last);
            }
        }
        Ok(tasks)
    }
}
