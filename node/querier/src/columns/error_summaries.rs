//! Counts the errors of a task by message, from a summary of each block where that suffices.
//!
//! The summaries of a pack have their own small file. A summary is the result of scanning the rows of its whole block, so
//! both ways give the same counts. It is built in the background, or by the first query that misses it. A low-volume chunk
//! has one only if the table of its pack does not decide its errors.

use std::sync::Arc;

use bincode::config::standard;
use bincode::{BorrowDecode, Encode};
use bytes::Bytes;
use grapevine_logql::ast::Stage;
use grapevine_logql::columns::ColumnPlan;
use grapevine_logql::{formats, search};
use grapevine_storage::scan::LineFilter;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cache::{ColumnCache, is_low_volume};
use super::error_counts::{ErrorCount, ErrorSums, FIELDS};
use super::open_parts;
use super::records::{ERROR_SUMMARY, Records};
use super::rows::{RowScan, Rows, selects_all_lines};
use super::tables::{TableTask, TableUse};
use super::worker::ColumnWorker;
use crate::formats::rewrite::search_stage;
use crate::request::pipeline_options::OptionsOf;
use crate::response::error::QueryError;
use crate::scan::executor::reserve_blocks;
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Scanner, Span};
use crate::view::labels::SITE_LABEL;

/// The search for errors: lines with a severe level, failed requests, and what a format marks as a failure.
/// The web UI has a copy.
pub const ERROR_TERMS: &str = "level>=error OR status:[500 TO 599] OR status_code:[500 TO 599] OR statusCode:[500 TO 599] \
    OR res.statusCode:[500 TO 599] OR http.response.status_code:[500 TO 599] OR log_failure=true";

/// A block with more different errors is scanned every time. Its summary would be about as large as its part of the pack.
const MESSAGES_MAX: usize = 256;
/// Above the size of any summary. It limits what a damaged one can allocate.
const BYTES_MAX: usize = 1 << 20;

pub(super) const ALL_TIME: Span = Span { first: i64::MIN, last: i64::MAX, forward: true };

/// The stored form. A change needs a new version of the columns.
#[derive(Debug, Encode, BorrowDecode)]
struct Summary<'a> {
    /// A hash of the settings, formats and labels that decide what an error and its message are.
    fingerprint: u64,
    /// `None` if there are too many.
    counts: Option<Vec<ErrorCount<'a>>>,
}

impl<'a> Summary<'a> {
    fn decode(record: &'a [u8], fingerprint: u64) -> Option<Self> {
        let (summary, _): (Self, usize) =
            bincode::borrow_decode_from_slice(record, standard().with_limit::<BYTES_MAX>()).ok()?;

        Some(summary).filter(|summary| summary.fingerprint == fingerprint)
    }
}

/// The errors of a block whose summary is being built.
#[derive(Default)]
struct Sums(ErrorSums);

impl Sums {
    /// It never fails, but has the type of a visitor.
    fn add(&mut self, rows: &Rows) -> Result<(), QueryError> {
        if self.0.len() <= MESSAGES_MAX {
            self.0.add(rows);
        }
        Ok(())
    }

    fn encode(&self, fingerprint: u64) -> Bytes {
        let counts = self.0.counts().skip(usize::from(injected::is("skips-first-error-of-summaries")));
        let summary =
            Summary { fingerprint, counts: (self.0.len() <= MESSAGES_MAX).then(|| counts.collect()) };

        bincode::encode_to_vec(summary, standard()).expect("a vector accepts all bytes").into()
    }
}

type Visit<'a> = dyn FnMut(&ErrorCount<'_>) + 'a;

/// The start of a search that makes a plan count the lines that it selects among those that are no errors.
pub(crate) fn without_errors() -> String {
    format!("-({ERROR_TERMS}) ")
}

/// Whether a plan for these stages counts other lines than errors. No summary has those.
pub(crate) fn selects_other_lines(stages: &[Stage]) -> bool {
    stages.iter().filter_map(search::text_of).any(|text| text.starts_with(&without_errors()))
}

/// The plan of one query.
#[derive(Debug)]
pub(crate) struct ErrorScan {
    /// The errors that the query selects, and all errors of a block.
    selected: RowScan,
    all: RowScan,
    plan: ColumnPlan,
    span: Span,
    selects_all_lines: bool,
    selects_other_lines: bool,
    cache: Arc<ColumnCache>,
    options: OptionsOf,
}

impl ErrorScan {
    pub(crate) fn new(
        stages: &[Stage],
        span: Span,
        cache: &Arc<ColumnCache>,
        options: OptionsOf,
    ) -> Result<Self, QueryError> {
        let errors = || [search_stage(ERROR_TERMS)].into_iter();
        let selects_other_lines: bool = selects_other_lines(stages);
        let selected =
            Vec::from_iter(errors().filter(|_| !selects_other_lines).chain(stages.iter().cloned()));
        let all =
            Vec::from_iter(errors().chain(stages.iter().filter(|stage| formats::is_stage(stage)).cloned()));

        Ok(ErrorScan {
            selected: RowScan::new(&selected, span, cache, options.clone(), FIELDS)?,
            all: RowScan::new(&all, ALL_TIME, cache, options.clone(), FIELDS)?,
            plan: ColumnPlan::of_messages(&all),
            span,
            selects_all_lines: selects_all_lines(stages),
            selects_other_lines,
            cache: cache.clone(),
            options,
        })
    }

    /// A plan that only [builds](Self::build) summaries.
    pub(super) fn of_all(cache: &Arc<ColumnCache>, options: OptionsOf) -> Self {
        Self::new(&[], ALL_TIME, cache, options).expect("the search for errors is valid")
    }

    pub(crate) fn filter(&self) -> &LineFilter {
        &self.selected.filter
    }

    pub(crate) fn table_use(&self) -> TableUse {
        self.selected.table_use()
    }

    /// Visits the errors of each task that a table decides, and returns the other tasks.
    ///
    /// # Errors
    /// An error that ends the whole query.
    pub(crate) fn read_table(
        &self,
        table: (&Packs, TableTask),
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
        visit: &mut dyn FnMut(&ScanTask, &mut dyn Iterator<Item = ErrorCount<'_>>),
    ) -> Result<Vec<ScanTask>, QueryError> {
        self.selected.read_table(table, scanner, worker, &mut |task, rows| {
            visit(task, &mut ErrorSums::of(rows).counts());
            Ok(())
        })
    }

    /// Visits the errors of a task if its summaries suffice, and returns whether they do.
    pub(crate) fn read_summaries(
        &self,
        task: &ScanTask,
        worker: &mut ColumnWorker,
        visit: &mut Visit<'_>,
    ) -> bool {
        let Some(records) = self.is_summarized(task).then(|| self.load(task, worker)).flatten() else {
            return false;
        };
        let blocks = self.usable(&records, self.fingerprint(task));
        let Some(blocks): Option<Vec<Vec<ErrorCount<'_>>>> = blocks.into_iter().collect() else {
            return false;
        };

        blocks.iter().flatten().for_each(visit);
        true
    }

    /// Visits the errors of any task.
    ///
    /// # Errors
    /// The outer error ends the whole query. Unreadable data is the inner error.
    pub(crate) fn read(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
        visit: &mut Visit<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        if self.is_summarized(task) {
            return self.read_blocks((packs, task, fetched), scanner, worker, visit);
        }
        let Some(parts) = self.selects_all_lines.then(|| open_parts::of(task, self.span)).flatten() else {
            return self.read_rows((packs, task, fetched), scanner, worker, visit);
        };

        for part in parts {
            let read = if part.is_stable { Self::read_blocks } else { Self::read_rows };

            if let Err(unreadable) = read(self, (packs, &part.task, fetched), scanner, worker, visit)? {
                return Ok(Err(unreadable));
            }
        }
        Ok(Ok(()))
    }

    fn is_summarized(&self, task: &ScanTask) -> bool {
        task.is_sealed_run() && !self.selects_other_lines
    }

    fn read_rows(
        &self,
        input: (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
        visit: &mut Visit<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        self.selected.read(input, scanner, worker, &mut |rows| count(rows, visit))
    }

    /// Reads blocks that do not change from their summaries, which it builds if necessary.
    fn read_blocks(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
        visit: &mut Visit<'_>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let fingerprint: u64 = self.fingerprint(task);
        let is_current = |records: &Vec<Bytes>| {
            records.iter().all(|record| Summary::decode(record, fingerprint).is_some())
        };
        let mut records: Option<Vec<Bytes>> = self.load(task, worker).filter(is_current);

        if records.is_none() && self.selects_all_lines && self.cache.accepts_prebuilt(task) {
            // If a block is unreadable, the scan below still counts those before it, and reports it.
            records = self.build((packs, task, fetched), fingerprint, scanner, worker)?.ok();
        }
        let Some(records) = records else {
            return self.read_rows((packs, task, fetched), scanner, worker, visit);
        };

        for (counts, block) in self.usable(&records, fingerprint).into_iter().zip(blocks_of(task)) {
            if let Some(counts) = counts {
                counts.iter().for_each(&mut *visit);
            } else if let Err(unreadable) =
                self.read_rows((packs, &block, fetched), scanner, worker, visit)?
            {
                return Ok(Err(unreadable));
            }
        }
        Ok(Ok(()))
    }

    /// Builds, stores and returns the summaries of a task that [is a run](ScanTask::is_run).
    ///
    /// # Errors
    /// As [`Self::read`].
    pub(super) fn build(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        fingerprint: u64,
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
    ) -> Result<Result<Vec<Bytes>, Unreadable>, QueryError> {
        let mut records: Vec<Bytes> = Vec::new();
        if task.chunk().is_none() {
            let _blocks = reserve_blocks(task)?;
            let options = self.options.of(&task.stream.tenant);
            worker.unflushed_bundle(&self.cache, (packs, task), &options, &mut scanner.stats);
        }

        for block in blocks_of(task) {
            let mut sums = Sums::default();
            let mut add = |rows: &Rows| sums.add(rows);
            if let Err(unreadable) = self.all.read((packs, &block, fetched), scanner, worker, &mut add)? {
                return Ok(Err(unreadable));
            }
            records.push(sums.encode(fingerprint));
        }

        self.store(task, &records, worker);
        Ok(Ok(records))
    }

    /// Like [`Self::build`], if that needs neither the text nor a download. Returns whether it has built them.
    pub(super) fn build_from_bundles(
        &self,
        packs: &Packs,
        task: &ScanTask,
        scanner: &mut Scanner,
        worker: &mut ColumnWorker,
    ) -> bool {
        let fingerprint: u64 = self.fingerprint(task);
        let summarize = |block: ScanTask| {
            let mut sums = Sums::default();
            for rows in self.all.read_cached(packs, &block, scanner, worker)? {
                sums.add(&rows).ok()?;
            }
            scanner.stats.lines += block.entries();
            Some(sums.encode(fingerprint))
        };

        let records: Option<Vec<Bytes>> = blocks_of(task).map(summarize).collect();
        records.inspect(|records| self.store(task, records, worker)).is_some()
    }

    /// Whether the background work should build the summaries of a task. It leaves those of other formats alone.
    pub(super) fn lacks_summaries(&self, task: &ScanTask, worker: &mut ColumnWorker) -> bool {
        self.cache.accepts_prebuilt(task)
            && self.load(task, worker).is_none()
            && (task.chunk().is_some_and(is_low_volume) || self.all.has_bundles(task))
    }

    fn store(&self, task: &ScanTask, records: &[Bytes], worker: &mut ColumnWorker) {
        let built: Vec<Records> =
            records.iter().map(|record| vec![(*ERROR_SUMMARY, record.clone())]).collect();

        worker.store(&self.cache, task, &built);
    }

    /// The stored summary of each block. It may be outdated.
    pub(super) fn load(&self, task: &ScanTask, worker: &mut ColumnWorker) -> Option<Vec<Bytes>> {
        task.is_run().then(|| worker.error_summaries(&self.cache, task))?
    }

    /// The errors that the query selects in each block, where its summary tells them.
    fn usable<'r>(&self, records: &'r [Bytes], fingerprint: u64) -> Vec<Option<Vec<ErrorCount<'r>>>> {
        let usable = |record: &'r Bytes| {
            let mut counts: Vec<ErrorCount<'r>> = Summary::decode(record, fingerprint)?.counts?;
            counts.retain(|count| self.span.overlaps(count.first, count.last));

            let is_selected = |count: &ErrorCount<'_>| {
                self.selects_all_lines && self.span.contains(count.first) && self.span.contains(count.last)
            };
            counts.iter().all(is_selected).then_some(counts)
        };

        records.iter().map(usable).collect()
    }

    pub(super) fn fingerprint(&self, task: &ScanTask) -> u64 {
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let rules: u128 = self.plan.rules_digest(&labels, &self.options.of(&task.stream.tenant));

        // A hub and a query of several tenants add such labels, and must find the same summaries.
        let stored = labels.into_iter().filter(|(name, _)| *name != SITE_LABEL && !name.starts_with("__"));
        let texts = stored.flat_map(|(name, value)| [name, value]).chain([ERROR_TERMS]);
        texts.fold(rules as u64, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash))
    }
}

/// A task for each block of a run.
fn blocks_of(task: &ScanTask) -> impl Iterator<Item = ScanTask> {
    let (source, blocks) = &task.parts[0];

    blocks.clone().map(|block| task.part((source.clone(), block..block + 1), (task.first, task.last)))
}

/// Visits the messages of the selected rows.
fn count(rows: &Rows, visit: &mut Visit<'_>) -> Result<(), QueryError> {
    ErrorSums::of(rows).counts().for_each(|count| visit(&count));
    Ok(())
}
