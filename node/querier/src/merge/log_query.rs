//! Executes log queries: returns the newest or oldest entries across all streams, up to a limit.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use bincode::{Decode, Encode};
use grapevine_base::pushdown::{self, ParsedLabel};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::level::LevelSources;
use grapevine_logql::pipeline::{Options, Pipeline, Wanted, split_leading};
use grapevine_logql::print::to_query;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_storage::index::TimeRange;
use grapevine_storage::scan::LineFilter;
use grapevine_storage::stream::StreamId;

use super::found_lines::{FoundLines, in_items};
use super::line_labels::{FieldFilter, SharedLabels};
use super::log_job::{LogJob, LogWorker};
use super::union::without_copies;
use crate::Querier;
use crate::columns::ColumnScan;
use crate::columns::tables::{Batch, TableJob};
use crate::formats::rewrite::{checked_text, without_formats};
use crate::request::context::QueryContext;
use crate::request::memory::reserve_compiled;
pub use crate::request::pipeline_options::OptionsOf;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::{QueryError, stage_error};
use crate::response::result::{LogLine, Stats};
use crate::scan::executor::{Job, Reading, reserve_blocks};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Scanner, Span};
use crate::sharing::SharedScan;
use crate::subquery::selectors::log_of;
use crate::subquery::site::SiteSubquery;
use crate::subquery::{Subquery, SubqueryContext, Taken};
use crate::view::site_label::SiteLabel;

/// The scan job of a log query.
#[derive(Debug)]
pub(crate) struct LineJob {
    /// The compiled stages.
    pub pipeline: Pipeline,
    /// The line filters that are pushed down to the block scan.
    pub filter: LineFilter,
    /// The values that labels must have after parsing.
    pub parsed_labels: Vec<ParsedLabel>,
    /// The time range and direction.
    pub span: Span,
    /// The maximum number of lines.
    pub limit: usize,
    /// The pipeline options.
    pub options: OptionsOf,
    /// See [`QueryContext::fields`].
    fields: Option<Arc<BTreeSet<String>>>,
    /// The top lines found so far.
    pub best: Mutex<TopLines>,
}

impl OptionsOf {
    /// Creates the options for the tenants of a subquery.
    pub(crate) fn of_context(context: &SubqueryContext) -> Self {
        let levels = context.query.levels.iter();
        let of = |(tenant, levels): (&Arc<str>, &Option<Arc<LevelSources>>)| {
            (tenant.clone(), Options { levels: levels.clone(), now: context.now })
        };
        OptionsOf { by_tenant: levels.map(of).collect() }
    }
}

/// The top lines found so far, each with its stream ID for ordering.
#[derive(Debug, Default)]
pub(crate) struct TopLines {
    lines: Vec<(StreamId, LogLine)>,
    /// How many of them were left by the last truncation. The others are not sorted.
    sorted: usize,
    /// The reservation for the lines, including those that were truncated since the size was last measured.
    memory: Reservation,
    measured_bytes: usize,
}

/// The memory of a line besides its text: its place in a list that has spare capacity and is sorted.
const LINE_BYTES: usize = 160;

/// The approximate memory of lines. Each counts with its share of the labels.
pub fn lines_bytes<'a>(lines: impl IntoIterator<Item = &'a LogLine>) -> usize {
    let of =
        |line: &LogLine| LINE_BYTES + line.line.len() + line.labels.bytes() / Arc::strong_count(&line.labels);
    lines.into_iter().map(of).sum()
}

/// The list may grow to this multiple of the limit before it is sorted and truncated.
const SLACK: usize = 2;
/// The bound is computed again once this fraction of the limit has been added.
const UNSORTED_ONE_IN: usize = 8;

impl TopLines {
    fn add(&mut self, found: Vec<(StreamId, LogLine)>, limit: usize, forward: bool) {
        self.lines.extend(found);
        if self.lines.len() > limit.saturating_mul(SLACK) {
            self.sort_and_truncate(limit, forward);
        }
    }

    /// Sorts and truncates to the limit. The sort is stable: lines with the same stream and timestamp keep their
    /// order.
    fn sort_and_truncate(&mut self, limit: usize, forward: bool) {
        if self.sorted == self.lines.len() {
            return;
        }
        sort(&mut self.lines, forward);
        self.lines.truncate(limit);
        self.sorted = self.lines.len();
        if self.memory.bytes() > self.measured_bytes + self.measured_bytes / 4 + (256 << 10) {
            self.measured_bytes = lines_bytes(self.lines.iter().map(|(_, line)| line));
            self.memory.shrink(self.memory.bytes().saturating_sub(self.measured_bytes));
        }
    }

    /// A timestamp beyond which no line can enter the result. It lags, or each of many low-volume streams would cause a sort.
    fn bound(&mut self, limit: usize, forward: bool) -> Option<i64> {
        if self.lines.len() < limit {
            return None;
        }
        if self.sorted < limit || self.lines.len() - limit > limit / UNSORTED_ONE_IN {
            self.sort_and_truncate(limit, forward);
        }
        Some(self.lines.get(limit.checked_sub(1)?)?.1.timestamp)
    }
}

fn sort(lines: &mut [(StreamId, LogLine)], forward: bool) {
    if forward {
        lines.sort_by_key(|(stream, line)| (line.timestamp, *stream));
    } else {
        lines.sort_by_key(|(stream, line)| (std::cmp::Reverse(line.timestamp), *stream));
    }
}

impl LineJob {
    fn best(&self) -> std::sync::MutexGuard<'_, TopLines> {
        self.best.lock().expect("a panic while a query runs ends the process")
    }

    /// Narrows a time span to the part that can still contribute to the result.
    fn remaining_span(&self, part: Span) -> Span {
        match self.best().bound(self.limit, part.forward) {
            Some(bound) if part.forward => Span { last: bound.min(part.last), ..part },
            Some(bound) => Span { first: bound.max(part.first), ..part },
            None => part,
        }
    }

    /// Adds the lines that another replica found. Their memory moves to the top lines, which release it on truncation.
    fn add_received(&self, lines: Vec<(StreamId, LogLine)>) -> Result<(), QueryError> {
        let bytes = lines_bytes(lines.iter().map(|(_, line)| line));
        budget::release(bytes);
        let mut best = self.best();
        best.memory.absorb(budget::reserve(bytes)?);
        best.add(lines, self.limit, self.span.forward);
        Ok(())
    }

    /// Returns the lines in result order.
    pub(crate) fn finish(&self) -> Vec<(StreamId, LogLine)> {
        let mut best = std::mem::take(&mut *self.best());
        best.sort_and_truncate(self.limit, self.span.forward);
        best.lines
    }
}

impl Job for LineJob {
    type Local = Scanner;

    fn filter(&self) -> &LineFilter {
        &self.filter
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        &self.parsed_labels
    }

    fn reading(&self) -> Reading {
        Reading::UntilEnough
    }

    /// Tasks are ordered by the timestamp that the scan reaches first.
    fn is_done_before(&self, task: &ScanTask) -> bool {
        let forward = self.span.forward;
        let bound = self.best().bound(self.limit, forward);
        bound.is_some_and(|bound| if forward { task.first > bound } else { task.last < bound })
    }

    fn scanner(local: &mut Scanner) -> &mut Scanner {
        local
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        scanner: &mut Scanner,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let mut stages = self.pipeline.stream(&labels, &self.options.of(&task.stream.tenant));
        let mut known = SharedLabels::new(FieldFilter::new(self.fields.clone()));
        let (mut found, mut memory, _blocks) = (Vec::new(), budget::reservation(), reserve_blocks(task)?);
        let mut passed = 0;
        let forward = self.span.forward;
        let bound = self.best().bound(self.limit, forward);
        let is_beyond =
            |timestamp| bound.is_some_and(|b| if forward { timestamp > b } else { timestamp < b });
        let read = task.lines::<Option<MemoryExhausted>>(
            packs,
            fetched,
            scanner,
            &self.filter,
            self.span,
            &mut |line| {
                if is_beyond(line.timestamp) {
                    return ControlFlow::Break(None);
                }
                let outcome = stages.process(line.timestamp, line.line, line.metadata);
                let Some(outcome) = outcome else { return ControlFlow::Continue(()) };
                passed += 1;
                let (labels, new_labels) = known.of(outcome.labels);
                if let Err(error) = memory.grow(LINE_BYTES + outcome.line.len() + new_labels) {
                    return ControlFlow::Break(Some(error));
                }
                let line = LogLine { timestamp: line.timestamp, line: outcome.line.to_vec(), labels };
                found.push((task.stream.id, line));
                if found.len() >= self.limit { ControlFlow::Break(None) } else { ControlFlow::Continue(()) }
            },
        );
        scanner.stats.lines_passed += passed;
        if let Ok(ControlFlow::Break(Some(error))) = read {
            return Err(error.into());
        }
        drop(known);
        let mut best = self.best();
        best.memory.absorb(memory);
        best.add(found, self.limit, forward);
        Ok(read.map(drop))
    }
}

/// Sums the statistics of a query's workers.
pub fn stats_of(scanners: impl IntoIterator<Item = Scanner>) -> Stats {
    let mut stats = Stats::default();
    scanners.into_iter().for_each(|scanner| stats.merge(&scanner.stats));
    stats
}

/// The subquery of a log query.
#[derive(Clone, Debug)]
pub struct LogSubquery {
    log: Arc<LogExpr>,
    span: Span,
    limit: usize,
    /// See [`QueryContext::fields`]. Other nodes send all fields.
    fields: Option<Arc<BTreeSet<String>>>,
    /// The timestamp beyond which no line can enter the result. Set once the limit is reached.
    bound: Arc<Mutex<Option<i64>>>,
}

/// The wire format of [`LogSubquery`].
#[derive(Clone, Debug, Encode, Decode)]
pub struct LogRequest {
    query: String,
    first: i64,
    last: i64,
    forward: bool,
    limit: u64,
}

impl LogRequest {
    /// Converts the request to a subquery.
    ///
    /// # Errors
    /// This node cannot parse the query.
    pub fn subquery(self) -> Result<LogSubquery, Refusal> {
        let span = Span { first: self.first, last: self.last, forward: self.forward };
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        Ok(LogSubquery::new(Arc::new(log_of(&self.query)?), span, limit))
    }
}

impl LogSubquery {
    /// Creates a subquery for the first `limit` lines of a span.
    pub fn new(log: Arc<LogExpr>, span: Span, limit: usize) -> Self {
        LogSubquery { log, span, limit, fields: None, bound: Arc::default() }
    }

    /// Omits the fields that a query does not want.
    pub(crate) fn with_fields_of(self, context: &QueryContext) -> Self {
        LogSubquery { fields: context.fields.clone(), ..self }
    }

    fn bound(&self) -> std::sync::MutexGuard<'_, Option<i64>> {
        self.bound.lock().expect("a panic while a query runs ends the process")
    }
}

impl Subquery for LogSubquery {
    const METHOD: Method = methods::READ_LINES;
    const MAY_OVERLAP: bool = true;
    type Wire = LogRequest;
    type Found = Vec<(StreamId, LogLine)>;
    type Item = FoundLines;

    fn wire(&self) -> LogRequest {
        LogRequest {
            query: to_query(&Expr::Log((*self.log).clone())),
            first: self.span.first,
            last: self.span.last,
            forward: self.span.forward,
            limit: self.limit as u64,
        }
    }

    fn range(&self) -> TimeRange {
        self.span.range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some((*self.log).clone())
    }

    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        checked_text(&Expr::Log(log.clone()))?;
        Ok(LogSubquery { log: Arc::new(log), ..self.clone() })
    }

    fn nothing(&self, _: &QueryContext) -> Self::Found {
        Vec::new()
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Self::Found, QueryError> {
        let LogSubquery { log, span, limit, .. } = self;
        let (span, limit) = (*span, *limit);
        let _compiled = reserve_compiled(&log.to_string())?;
        let pipeline = Pipeline::compile(&log.stages, &Wanted::All)
            .map_err(|error| QueryError::Bad(stage_error(&log.stages, &error)))?;
        let filter = pushdown::of_stages(&log.stages)?.filter;
        if span.first > span.last || limit == 0 {
            return Ok(Vec::new());
        }
        let options = OptionsOf::of_context(context);
        let (parsed_labels, best) = (pushdown::parsed_labels(&log.stages)?, Mutex::default());
        let fields = self.fields.clone();
        let job = Arc::new(LineJob { pipeline, filter, parsed_labels, span, limit, options, fields, best });
        let columns = ColumnScan::of_stages(&log.stages, querier, job.options.clone());
        let scan_job = Arc::new(LogJob { rows: job.clone(), columns });
        let workers =
            querier.workers(|| LogWorker { scanner: Scanner::new(), columns: querier.column_worker() });
        let (streams_before, mut streams) = (diagnostics.stats.streams, Vec::new());
        let mut scan = SharedScan::new(querier, (self, context), &scan_job, workers, Some(limit as u64));
        let parts = match querier.delegated_tasks(context, &log.selector).await? {
            Some(tasks) => {
                scan.run_locally(tasks, &mut diagnostics.warnings).await?;
                Vec::new()
            }
            None => querier.split_span(span).await?,
        };
        let empty = || Batch::new(scan_job.table_use(), &querier.columns, &querier.packs);
        for part in parts {
            let mut choice = querier.choose(context, &log.selector, &job.filter, &job.parsed_labels)?;
            while let Some(batch) = choice.next_with(job.remaining_span(part), empty(), diagnostics).await? {
                streams.extend(batch.all_tasks().filter(|_| part != span).map(|task| task.stream.id));
                streams.sort();
                streams.dedup();

                let mut tasks: Vec<ScanTask> = scan.read_tables(batch).await?;
                match span.forward {
                    true => tasks.sort_by_key(|task| task.first),
                    false => tasks.sort_by_key(|task| std::cmp::Reverse(task.last)),
                }
                scan.run(tasks, &choice, &mut diagnostics.warnings, &mut |lines| job.add_received(lines))
                    .await?;
            }
            if part != span {
                // Count each stream once, even if it has lines in several parts of the span.
                diagnostics.stats.streams = streams_before + streams.len() as u64;
            }
            if job.best().bound(limit, span.forward).is_some() {
                break;
            }
        }
        let workers = scan.finish(diagnostics);
        if context.query.explain {
            diagnostics.explain.extend(scan_job.explain(&workers));
        }
        diagnostics.stats.merge(&stats_of(workers.into_iter().map(|worker| worker.scanner)));
        let (pushed, _) = split_leading(&log.stages);
        querier.explain(context, &log.selector, &pushed, span, diagnostics).await?;
        let found = job.finish();
        budget::hold(lines_bytes(found.iter().map(|(_, line)| line)))?;
        Ok(found)
    }

    fn items(found: Self::Found) -> impl Iterator<Item = FoundLines> + Send {
        in_items(found)
    }

    fn take(&self, mut item: FoundLines, into: &mut Self::Found) -> Result<Taken, QueryError> {
        item.retain_fields(FieldFilter::new(self.fields.clone()));

        let mut lines = match item.into_lines() {
            Ok(lines) => lines,
            Err(why) => return Ok(Taken::Unfit(why)),
        };
        let bound = *self.bound();
        let is_beyond = |timestamp: i64| {
            bound.is_some_and(|b| if self.span.forward { timestamp > b } else { timestamp < b })
        };
        // Lines arrive in result order.
        let beyond = lines.iter().position(|(_, line)| is_beyond(line.timestamp));
        lines.truncate(beyond.unwrap_or(lines.len()));
        if into.len() + lines.len() > self.limit
            || !lines.iter().all(|(_, line)| self.span.contains(line.timestamp))
        {
            return Ok(Taken::Unfit("a node sent entries that were not requested".into()));
        }
        budget::hold(lines_bytes(lines.iter().map(|(_, line)| line)))?;
        into.extend(lines);
        Ok(if beyond.is_some() { Taken::Enough } else { Taken::More })
    }

    /// Shards are disjoint, so nothing is deduplicated. Two entries that the pipeline made identical remain two
    /// lines.
    fn merge(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        into.extend(part);
        sort(into, self.span.forward);
        into.truncate(self.limit);
        if into.len() >= self.limit {
            *self.bound() = into.last().map(|(_, line)| line.timestamp);
        }
        Ok(())
    }

    fn merge_overlapping(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        self.unite(part, into)
    }
}

impl SiteSubquery for LogSubquery {
    const IS_ADDITIVE: bool = false;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.log.selector)
    }

    fn text(&self) -> String {
        without_formats(&self.log).to_string()
    }

    fn is_from(&self, site: &str, found: &Self::Found) -> bool {
        let label = SiteLabel::after(&self.log.stages);
        found.iter().all(|(_, line)| label.allows_line(site, line))
    }

    /// Releases the memory of the discarded lines, so that it does not grow with the number of sites.
    fn unite(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        let bytes = |found: &Self::Found| lines_bytes(found.iter().map(|(_, line)| line));
        let before = bytes(&part) + bytes(into);
        self.merge(without_copies(std::mem::take(into), part), into)?;
        budget::release(before.saturating_sub(bytes(into)));
        Ok(())
    }

    fn lines(found: &Self::Found) -> Option<Vec<LogLine>> {
        Some(found.iter().map(|(_, line)| line.clone()).collect())
    }
}
