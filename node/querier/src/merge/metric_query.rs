//! Evaluates one leaf of a metric query, by aggregating its entries for each time window.

use std::ops::ControlFlow;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::pushdown::{self, ParsedLabel, Pushed};
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal, RefusalCode};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::eval_error::EvalError;
use grapevine_logql::leaf_scan::{Fate, LeafScan};
use grapevine_logql::parse::parse;
use grapevine_logql::pipeline::split_leading;
use grapevine_logql::plan::{Leaf, MetricPlan, PlanOptions};
use grapevine_logql::range::{Accumulator, Part, SeriesId, Steps};
use grapevine_storage::index::{BlockRecord, TimeRange};
use grapevine_storage::scan::LineFilter;
use xxhash_rust::xxh3::xxh3_64;

use super::counter::Counter;
use super::metric_job::{MetricJob, MetricWorker};
use crate::Querier;
use crate::columns::ColumnScan;
use crate::columns::tables::{Batch, TableJob};
use crate::formats::rewrite::{checked_text, replace_log, without_formats};
use crate::request::context::QueryContext;
use crate::request::memory::reserve_compiled;
use crate::request::pipeline_options::OptionsOf;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::{QueryError, stage_error};
use crate::scan::executor::{Job, reserve_blocks};
use crate::scan::packs::Packs;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::scan::{Edges, Scanner, Span};
use crate::sharing::SharedScan;
use crate::subquery::selectors::invalid;
use crate::subquery::site::SiteSubquery;
use crate::subquery::{ITEM_BYTES, Subquery, SubqueryContext, Taken};
use crate::view::labels::SITE_LABEL;
use crate::view::site_label::SiteLabel;

/// The scan job of one leaf.
#[derive(Debug)]
pub(crate) struct LeafJob {
    /// The compiled leaf.
    pub scan: LeafScan,
    /// Whether the leaf needs the text of the lines.
    pub reads_text: bool,
    /// The line filters that are pushed down to the block scan.
    pub pushed: Pushed,
    /// The values that labels must have after parsing.
    pub parsed_labels: Vec<ParsedLabel>,
    /// The time range that the leaf's windows cover.
    pub span: Span,
    /// The start times of the elementary intervals of the windows.
    pub edges: Arc<[i64]>,
    /// The pipeline options.
    pub options: OptionsOf,
}

/// The state of one worker.
#[derive(Debug)]
pub struct LeafLocal {
    /// The scan buffers.
    pub scanner: Scanner,
    /// The partial aggregates.
    pub sums: Accumulator,
}

/// Returns the start times of the intervals. A window is `(from, to]`, so each starts 1 ns after its boundary.
pub fn edges(leaf_windows: &grapevine_logql::range::Windows) -> Arc<[i64]> {
    leaf_windows.boundaries().iter().map(|edge| edge.saturating_add(1)).collect()
}

/// The time range that the windows cover.
pub fn span(leaf: &Leaf, steps: &Steps) -> Span {
    let (from, to) = leaf.windows(steps).extent();
    Span { first: from.saturating_add(1), last: to, forward: true }
}

impl Job for LeafJob {
    type Local = LeafLocal;

    fn filter(&self) -> &LineFilter {
        &self.pushed.filter
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        &self.parsed_labels
    }

    fn reads_text(&self) -> bool {
        self.reads_text
    }

    fn scanner(local: &mut LeafLocal) -> &mut Scanner {
        &mut local.scanner
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        local: &mut LeafLocal,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        self.scan_task((packs, task, fetched), &mut local.scanner, &mut local.sums)
    }
}

impl LeafJob {
    /// Counts or processes the lines of one task.
    pub(super) fn scan_task(
        &self,
        (packs, task, fetched): (&Packs, &ScanTask, &Fetched),
        scanner: &mut Scanner,
        sums: &mut Accumulator,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let _blocks = reserve_blocks(task)?;
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let options = self.options.of(&task.stream.tenant);
        // Lines with the same stream and timestamp are in one task. Streams are identified by their token, so the
        // result does not depend on which worker or node reads them.
        sums.set_origin(task.stream.id.token());
        match self.scan.settle(&labels, &options, sums)? {
            Fate::Dropped => Ok(Ok(())),
            Fate::Series(series) if !self.reads_text && !task.needs_each_line() => {
                self.count(sums, series, scanner, |scanner, edges, add| {
                    task.count_entries(packs, fetched, scanner, edges, add)
                })
            }
            Fate::Series(series) if self.pushed.exact && task.is_sealed_run() => {
                self.count(sums, series, scanner, |scanner, edges, add| {
                    task.count_matches(packs, fetched, scanner, &self.pushed.filter, edges, add)
                })
            }
            Fate::Series(series) if self.pushed.exact => {
                self.each_line(packs, task, fetched, scanner, |ts, _, _| {
                    sums.add(series, ts, 1.0)?;
                    Ok(sums.wants(ts))
                })
            }
            Fate::Series(_) | Fate::Lines => {
                let mut stream = self.scan.stream(&labels, &options);
                self.each_line(packs, task, fetched, scanner, |ts, line, metadata| {
                    stream.add(sums, ts, line, metadata)
                })
            }
        }
    }

    /// Whether no interval ends within any of these blocks, so that their records suffice for a count.
    pub(super) fn are_within_intervals(&self, blocks: &[BlockRecord]) -> bool {
        blocks.iter().all(|block| Edges(&self.edges).only(block.first_ts, block.last_ts).is_some())
    }

    /// Adds the lines of such blocks to a series.
    pub(super) fn count_blocks(
        &self,
        series: SeriesId,
        blocks: &[BlockRecord],
        LeafLocal { scanner, sums }: &mut LeafLocal,
    ) -> Result<(), QueryError> {
        let counted = self.count(sums, series, scanner, |scanner, edges, add| {
            for block in blocks {
                scanner.count_whole((block.first_ts, block.last_ts), block.entries, edges, add);
                scanner.unread_lines += u64::from(block.entries);
            }
            Ok(())
        });
        counted.map(drop)
    }

    /// Runs a count and adds the results to a series.
    pub(super) fn count(
        &self,
        sums: &mut Accumulator,
        series: SeriesId,
        scanner: &mut Scanner,
        count: impl FnOnce(&mut Scanner, &Edges<'_>, &mut dyn FnMut(usize, u64)) -> Result<(), Unreadable>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let (mut failed, mut passed): (Result<(), EvalError>, u64) = (Ok(()), 0);
        let counted = count(scanner, &Edges(&self.edges), &mut |interval, lines| {
            if failed.is_ok() {
                failed = sums.add_count(series, interval, lines);
            }
            passed += if sums.windows().is_covered(interval) { lines } else { 0 };
        });
        failed?;
        scanner.stats.lines_passed += passed;
        Ok(counted)
    }

    /// Calls `add` for each line that passes the pushed-down filters. `add` returns whether the line counts.
    fn each_line(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        scanner: &mut Scanner,
        mut add: impl FnMut(i64, &[u8], &[(&str, &str)]) -> Result<bool, EvalError>,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let mut passed = 0;
        let read = task.lines(packs, fetched, scanner, &self.pushed.filter, self.span, &mut |line| {
            let added = add(line.timestamp, line.line, line.metadata);
            passed += u64::from(matches!(added, Ok(true)));
            added.map_or_else(ControlFlow::Break, |_| ControlFlow::Continue(()))
        });
        scanner.stats.lines_passed += passed;
        match read {
            Ok(ControlFlow::Break(error)) => Err(error.into()),
            Ok(ControlFlow::Continue(())) => Ok(Ok(())),
            Err(unreadable) => Ok(Err(unreadable)),
        }
    }
}

/// The subquery for one leaf of a metric query.
#[derive(Clone, Debug)]
pub struct MetricSubquery {
    query: Arc<str>,
    number: usize,
    leaf: Arc<Leaf>,
    steps: Steps,
    options: PlanOptions,
}

/// The wire format of [`MetricSubquery`]: the whole query, and the index of the leaf in its plan.
#[derive(Clone, Debug, Encode, Decode)]
pub struct MetricRequest {
    query: String,
    discover_levels: bool,
    leaf: u32,
    /// A hash of the leaf's description. A node with a different plan must fail rather than aggregate something else.
    fingerprint: u64,
    start: i64,
    end: i64,
    /// 0 for an instant query.
    step: i64,
}

fn fingerprint(leaf: &Leaf) -> u64 {
    xxh3_64(leaf.to_string().as_bytes())
}

fn log_of_leaf(leaf: &Leaf) -> LogExpr {
    LogExpr { selector: leaf.selector.clone(), stages: leaf.stages.clone() }
}

impl MetricRequest {
    /// Converts the request to a subquery.
    ///
    /// # Errors
    /// This node cannot parse the query, or builds a different plan.
    pub fn subquery(self) -> Result<MetricSubquery, Refusal> {
        let expr = parse(&self.query).map_err(|error| invalid(&error))?;
        let Expr::Sample(sample) = &expr else {
            return Err(invalid(&"expected a metric query, but got a log query"));
        };
        let options = PlanOptions { discover_levels: self.discover_levels };
        let plan = MetricPlan::new(sample, options).map_err(|error| invalid(&error))?;
        let number = self.leaf as usize;
        let leaf = plan.leaves.into_iter().nth(number).filter(|leaf| fingerprint(leaf) == self.fingerprint);
        let leaf = leaf.ok_or_else(|| {
            let text = "this node built a different query plan because it runs a different version";
            Refusal::new(RefusalCode::UnknownVersion, text)
        })?;
        let steps = match self.step {
            0 => Steps::instant(self.start),
            step => Steps::range(self.start, self.end, step).map_err(|error| invalid(&error))?,
        };
        Ok(MetricSubquery { query: self.query.into(), number, leaf: Arc::new(leaf), steps, options })
    }
}

impl MetricSubquery {
    /// Creates the subquery for leaf `number` of a query's plan.
    pub fn new(
        query: Arc<str>,
        plan: &MetricPlan,
        number: usize,
        steps: Steps,
        options: PlanOptions,
    ) -> Self {
        MetricSubquery { query, number, leaf: Arc::new(plan.leaves[number].clone()), steps, options }
    }
}

impl Subquery for MetricSubquery {
    const METHOD: Method = methods::READ_LEAF;
    type Wire = MetricRequest;
    type Found = Accumulator;
    type Item = Part;

    fn wire(&self) -> MetricRequest {
        MetricRequest {
            query: self.query.to_string(),
            discover_levels: self.options.discover_levels,
            leaf: self.number as u32,
            fingerprint: fingerprint(&self.leaf),
            start: self.steps.time(0),
            end: self.steps.time(self.steps.count() - 1),
            step: if self.steps.is_instant() { 0 } else { self.steps.step() },
        }
    }

    fn range(&self) -> TimeRange {
        span(&self.leaf, &self.steps).range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some(log_of_leaf(&self.leaf))
    }

    /// The other log queries stay as they are, so the text does not repeat the custom formats for each of them.
    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        let failed =
            || QueryError::Bad("failed to apply log formats; remove `__formats__` from the query".into());
        let plan = |sample: &_| {
            MetricPlan::new(sample, self.options).map_err(|error| QueryError::Bad(error.to_string()))
        };
        let Expr::Sample(mut sample) = Querier::parse(&self.query)? else { return Err(failed()) };

        let before = plan(&sample)?;
        replace_log(&mut sample, &log_of_leaf(before.leaves.get(self.number).ok_or_else(failed)?), &log);

        // Leaves keep their numbers unless two of them have become equal.
        let after = plan(&sample)?;
        if after.leaves.len() != before.leaves.len() || log_of_leaf(&after.leaves[self.number]) != log {
            return Err(failed());
        }

        let text = checked_text(&Expr::Sample(sample))?;
        Ok(Self::new(text.into(), &after, self.number, self.steps, self.options))
    }

    fn nothing(&self, context: &QueryContext) -> Accumulator {
        Accumulator::new(&self.leaf, self.leaf.windows(&self.steps), context.limits)
            .with_reservation(budget::reservation())
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Accumulator, QueryError> {
        let leaf = &Arc::new(self.leaf.simplified(self.options));
        // The querying node has reserved this already, unless it is another node.
        let _compiled = budget::current()
            .filter(|account| account.is_subquery())
            .map(|_| reserve_compiled(&self.query))
            .transpose()?;
        let windows = leaf.windows(&self.steps);
        let scan =
            LeafScan::compile(leaf).map_err(|error| QueryError::Bad(stage_error(&leaf.stages, &error)))?;
        let filters = leaf.hit_filters.clone().unwrap_or_else(|| split_leading(&leaf.stages).0);
        let span = span(leaf, &self.steps);
        let job = Arc::new(LeafJob {
            scan,
            reads_text: leaf.reads_text,
            pushed: pushdown::of_filters(&filters)?,
            parsed_labels: pushdown::parsed_labels(&leaf.stages)?,
            span,
            edges: edges(&windows),
            options: OptionsOf::of_context(context),
        });
        let local = || LeafLocal { scanner: Scanner::new(), sums: self.nothing(&context.query) };
        let scan_job = Arc::new(MetricJob {
            leaf: leaf.clone(),
            rows: job.clone(),
            columns: ColumnScan::of_leaf(leaf, &job.pushed.filter, querier, job.options.clone()),
            results: querier.results.of_leaf(leaf, &job.options),
            needs_text: job.scan.needs_text(self.options.discover_levels),
        });
        let workers = querier.workers(|| MetricWorker::new(local(), querier.column_worker()));
        let mut scan = SharedScan::new(querier, (self, context), &scan_job, workers, None);
        let mut total = self.nothing(&context.query);
        if let Some(tasks) = querier.delegated_tasks(context, &leaf.selector).await? {
            scan.run_locally(tasks, &mut diagnostics.warnings).await?;
        } else {
            let mut choice =
                querier.choose(context, &leaf.selector, &job.pushed.filter, &job.parsed_labels)?;
            let batch = || Batch::new(scan_job.table_use(), &querier.columns, &querier.packs);
            let empty = || Counter::new(job.clone(), batch(), local());
            while let Some(counter) = choice.next_with(span, empty(), diagnostics).await? {
                let (batch, counts) = counter.finish()?;
                diagnostics.stats.merge(&counts.scanner.stats);
                total.merge(counts.sums)?;

                let tasks: Vec<ScanTask> = scan.read_tables(batch).await?;
                scan.run(tasks, &choice, &mut diagnostics.warnings, &mut |part| self.merge(part, &mut total))
                    .await?;
            }
        }
        let workers = scan.finish(diagnostics);
        if context.query.explain {
            diagnostics.explain.extend(scan_job.explain(&workers));
        }
        for local in workers.into_iter().map(|worker| worker.rows) {
            diagnostics.stats.merge(&local.scanner.stats);
            total.merge(local.sums)?;
        }
        querier.explain(context, &leaf.selector, &filters, span, diagnostics).await?;
        Ok(total)
    }

    fn items(found: Accumulator) -> impl Iterator<Item = Part> + Send {
        found.into_parts(ITEM_BYTES)
    }

    fn take(&self, item: Part, into: &mut Accumulator) -> Result<Taken, QueryError> {
        Ok(match into.take_part(item)? {
            Ok(()) => Taken::More,
            Err(unfit) => Taken::Unfit(unfit.to_string()),
        })
    }

    fn merge(&self, part: Accumulator, into: &mut Accumulator) -> Result<(), QueryError> {
        Ok(into.merge(part)?)
    }
}

impl SiteSubquery for MetricSubquery {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.leaf.selector)
    }

    fn text(&self) -> String {
        let log = without_formats(&log_of_leaf(&self.leaf));
        let has_formats = log.stages.len() < self.leaf.stages.len();
        let plain = has_formats.then(|| self.with_log(log).ok()).flatten();

        plain.as_ref().unwrap_or(self).query.to_string()
    }

    fn is_from(&self, site: &str, found: &Accumulator) -> bool {
        let label = SiteLabel::after(&self.leaf.stages).kept_if(self.leaf.by.keeps(SITE_LABEL));
        found.labels().all(|labels| label.allows(site, labels.iter()))
    }

    fn can_be_split(&self) -> bool {
        self.steps.count() > 1
    }
}
