//! Pattern queries: mines the templates of the selected lines at query time. Nothing is stored for them.
//!
//! One task reads the lines in a fixed order, so the same lines always give the same templates. If there are
//! too many lines, every n-th line is sampled with a weight of n. In a cluster each node mines its own shard,
//! and the counts of equal templates are summed.

pub mod miner;
mod sampler;
pub mod template;
pub(crate) mod timestamp;
pub mod words;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bincode::{Decode, Encode};
use grapevine_base::pushdown;
use grapevine_base::runtime::budget;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::{Expr, LogExpr, Matcher};
use grapevine_logql::formats::is_stage;
use grapevine_logql::level::{LEVEL_LABEL, LevelSources};
use grapevine_logql::pipeline::{Pipeline, Wanted};
use grapevine_logql::print::to_query;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};
use grapevine_logql::search;
use grapevine_macros::compile_once;
use grapevine_storage::index::TimeRange;
use grapevine_storage::scan::{LineFilter, ParsedLabel};
use tokio::time::Instant;

use self::miner::{BUCKET_BYTES, CLUSTERS_MAX, Miner, Pattern};
use self::sampler::Sampler;
use super::Querier;
use super::request::context::QueryContext;
use super::request::memory::reserve_compiled;
use super::request::pipeline_options::OptionsOf;
use super::response::diagnostics::QueryDiagnostics;
use super::response::error::{QueryError, stage_error};
use super::response::result::Stats;
use super::scan::executor::{Job, Reading, drive, reserve_blocks};
use super::scan::packs::Packs;
use super::scan::{Scanner, Span};
use super::subquery::selectors::{Bounds, LabelRequest, log_of};
use super::subquery::{Subquery, SubqueryContext, Taken, runs};
use crate::formats::rewrite::{checked_text, without_formats};
use crate::response::warnings::Warning;
use crate::scan::scan_task::{Fetched, ScanTask, Unreadable};
use crate::subquery::site::SiteSubquery;

/// A pattern query.
#[derive(Clone, Debug)]
pub struct PatternQuery {
    /// The log query that selects the lines.
    pub log: LogExpr,
    /// The start of the time range in nanoseconds, inclusive.
    pub start: i64,
    /// The end of the time range in nanoseconds, exclusive.
    pub end: i64,
    /// The width of the time buckets, in nanoseconds.
    pub step: i64,
}

/// The result of a pattern query.
#[derive(Clone, Debug)]
pub struct PatternResult {
    /// The templates, most frequent first.
    pub patterns: Vec<Pattern>,
    /// One in this many lines was sampled. The counts are already multiplied by it.
    pub one_in: u64,
    /// Warnings about missing data.
    pub warnings: Vec<Warning>,
    /// Execution statistics.
    pub stats: Stats,
}

struct PatternJob {
    pipeline: Pipeline,
    filter: LineFilter,
    span: Span,
    parsed_labels: Vec<ParsedLabel>,
    options: OptionsOf,
    sampler: Sampler,
}

struct PatternLocal {
    scanner: Scanner,
    miner: Miner,
    memory: Reservation,
    /// The number of lines that passed the pipeline.
    passed: u64,
}

/// Line counts by level and template.
#[derive(Clone, Debug)]
pub struct Mined {
    patterns: BTreeMap<(String, String), BTreeMap<i64, u64>>,
    one_in: u64,
}

/// The wire format of templates.
#[derive(Clone, Debug, Encode, Decode)]
pub struct SentPatterns {
    one_in: u64,
    patterns: Vec<SentPattern>,
}

#[derive(Clone, Debug, Encode, Decode)]
struct SentPattern {
    level: String,
    text: String,
    counts: Vec<(i64, u64)>,
}

impl Mined {
    /// Adds the counts of a template. Equal templates are merged.
    fn add(&mut self, level: String, text: String, counts: impl IntoIterator<Item = (i64, u64)>) {
        let sums = self.patterns.entry((level, text)).or_default();
        for (at, lines) in counts {
            let sum = sums.entry(at).or_default();
            *sum = sum.saturating_add(lines);
        }
    }

    /// Returns the templates, most frequent first.
    fn into_patterns(self) -> Vec<Pattern> {
        let pattern = |((level, text), counts)| Pattern { text, level, counts };
        let mut patterns: Vec<Pattern> = self.patterns.into_iter().map(pattern).collect();
        patterns
            .sort_by_key(|pattern| Reverse(pattern.counts.values().copied().fold(0, u64::saturating_add)));
        patterns
    }
}

/// The subquery of a pattern query.
#[derive(Clone, Debug)]
pub(crate) struct PatternSubquery {
    log: Arc<LogExpr>,
    span: Span,
    step: i64,
}

impl PatternSubquery {
    /// Creates the subquery from a query's text.
    ///
    /// # Errors
    /// This node cannot parse the query.
    pub(crate) fn of_text(query: &str, (first, last): Bounds, step: i64) -> Result<Self, Refusal> {
        let span = Span { first, last, forward: true };
        Ok(PatternSubquery { log: Arc::new(log_of(query)?), span, step })
    }
}

impl Subquery for PatternSubquery {
    const METHOD: Method = methods::CATALOGUE;
    type Wire = LabelRequest;
    type Found = Mined;
    type Item = SentPatterns;

    fn wire(&self) -> LabelRequest {
        let query = to_query(&Expr::Log((*self.log).clone()));
        LabelRequest::Patterns { query, range: (self.span.first, self.span.last), step: self.step }
    }

    fn range(&self) -> TimeRange {
        self.span.range()
    }

    fn log(&self) -> Option<LogExpr> {
        Some((*self.log).clone())
    }

    fn with_log(&self, log: LogExpr) -> Result<Self, QueryError> {
        checked_text(&Expr::Log(log.clone()))?;
        Ok(PatternSubquery { log: Arc::new(log), ..self.clone() })
    }

    fn nothing(&self, _: &QueryContext) -> Mined {
        Mined { patterns: BTreeMap::new(), one_in: 1 }
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Mined, QueryError> {
        let (log, span) = (&self.log, self.span);
        let _compiled = reserve_compiled(&log.to_string())?;
        let pipeline = Pipeline::compile(&log.stages, &Wanted::All)
            .map_err(|error| QueryError::Bad(stage_error(&log.stages, &error)))?;
        let filter = pushdown::of_stages(&log.stages)?.filter;
        let parsed_labels = pushdown::parsed_labels(&log.stages)?;
        let mut tasks =
            querier.choose(context, &log.selector, &filter, &parsed_labels)?.all(span, diagnostics).await?;
        tasks.sort_by_key(|task| (task.stream.tenant.clone(), task.stream.id, task.first));
        let sampler = Sampler::new(
            tasks.iter().map(ScanTask::entries).sum(),
            log.stages.iter().any(|stage| search::text_of(stage) != Some("") && !is_stage(stage)),
        );
        let options = OptionsOf::of_context(context);
        let job = Arc::new(PatternJob { pipeline, filter, span, parsed_labels, options, sampler });
        let (miner, memory) = (Miner::new(self.step), budget::reservation());
        let local = PatternLocal { scanner: Scanner::new(), miner, memory, passed: 0 };
        let (exec, packs) = (&querier.env.exec, &querier.packs);
        let done = drive(exec, packs, &job, tasks, vec![local], &mut diagnostics.warnings).await?;
        let mut mined = self.nothing(&context.query);
        for local in done {
            mined.one_in = sampler.weight_max(local.passed);
            diagnostics.stats.merge(&local.scanner.stats);
            budget::hold(local.miner.bytes())?;
            for Pattern { text, level, counts } in local.miner.finish() {
                mined.add(level, text, counts);
            }
        }
        Ok(mined)
    }

    fn items(found: Mined) -> impl Iterator<Item = SentPatterns> + Send {
        let one_in = found.one_in;
        // The ring of a site can have more templates than one response may contain.
        let mut patterns = found.into_patterns();
        patterns.truncate(CLUSTERS_MAX);
        let sent = |Pattern { level, text, counts }| SentPattern {
            level,
            text,
            counts: counts.into_iter().collect(),
        };
        let weight = |pattern: &SentPattern| {
            pattern.level.len() + pattern.text.len() + size_of_val(&pattern.counts[..])
        };
        let patterns = runs(patterns.into_iter().map(sent), weight);
        patterns.map(move |patterns| SentPatterns { one_in, patterns })
    }

    fn take(&self, item: SentPatterns, into: &mut Mined) -> Result<Taken, QueryError> {
        into.one_in = into.one_in.max(item.one_in);
        for SentPattern { level, text, counts } in item.patterns {
            budget::hold(text.len() + counts.len() * BUCKET_BYTES)?;
            into.add(level, text, counts);
        }
        match into.patterns.len() <= CLUSTERS_MAX {
            true => Ok(Taken::More),
            false => Ok(Taken::Unfit(format!("a node returned more than {CLUSTERS_MAX} patterns"))),
        }
    }

    fn merge(&self, part: Mined, into: &mut Mined) -> Result<(), QueryError> {
        into.one_in = into.one_in.max(part.one_in);
        part.patterns.into_iter().for_each(|((level, text), counts)| into.add(level, text, counts));
        Ok(())
    }
}

impl SiteSubquery for PatternSubquery {
    const IS_ADDITIVE: bool = true;

    fn selectors(&self) -> &[Vec<Matcher>] {
        std::slice::from_ref(&self.log.selector)
    }

    fn text(&self) -> String {
        without_formats(&self.log).to_string()
    }

    /// Templates have no labels.
    fn is_from(&self, _: &str, _: &Mined) -> bool {
        true
    }
}

impl Querier {
    /// Runs a pattern query.
    ///
    /// # Errors
    /// As [`Querier::lines`].
    #[compile_once]
    pub async fn patterns(
        &self,
        context: &QueryContext,
        query: PatternQuery,
    ) -> Result<PatternResult, QueryError> {
        let began = Instant::now();
        let span = Span { first: query.start, last: query.end.saturating_sub(1), forward: true };
        let (querier, context) = &self.route(context, [&query.log.selector[..]])?;
        let subquery = PatternSubquery { log: Arc::new(query.log), span, step: query.step };
        let range = TimeRange { first: span.first, last: span.last };
        let (mined, diagnostics) = querier.gather(context, range, &subquery).await?;
        let (warnings, QueryDiagnostics { mut stats, .. }) = self.warnings(diagnostics);
        let one_in = mined.one_in;
        let patterns = mined.into_patterns();
        stats.returned = patterns.len() as u64;
        stats.elapsed = began.elapsed();
        Ok(PatternResult { patterns, one_in, warnings, stats })
    }
}

impl Job for PatternJob {
    type Local = PatternLocal;

    fn filter(&self) -> &LineFilter {
        &self.filter
    }

    fn parsed_labels(&self) -> &[ParsedLabel] {
        &self.parsed_labels
    }

    fn reading(&self) -> Reading {
        Reading::InOrder
    }

    fn scanner(local: &mut PatternLocal) -> &mut Scanner {
        &mut local.scanner
    }

    fn process(
        &self,
        packs: &Packs,
        task: &ScanTask,
        fetched: &Fetched,
        local: &mut PatternLocal,
    ) -> Result<Result<(), Unreadable>, QueryError> {
        let PatternLocal { scanner, miner, memory, passed } = local;
        let _blocks = reserve_blocks(task)?;
        let labels: Vec<(&str, &str)> = task.stream.labels.iter().collect();
        let options = self.options.of(&task.stream.tenant);
        let mut stages = self.pipeline.stream(&labels, &options);
        let (levels, mut buffer) = (options.levels.unwrap_or_else(LevelSources::usual), Vec::new());
        let before = *passed;
        let read =
            task.lines::<MemoryExhausted>(packs, fetched, scanner, &self.filter, self.span, &mut |line| {
                let Some(outcome) = stages.process(line.timestamp, line.line, line.metadata) else {
                    return ControlFlow::Continue(());
                };
                if let Some(weight) = self.sampler.weight(*passed) {
                    // After a search, the pipeline has the level that the search sees.
                    let level = outcome
                        .labels
                        .get(LEVEL_LABEL)
                        .unwrap_or_else(|| levels.detect(&labels, line.metadata, line.line, &mut buffer));
                    miner.add(level, line.timestamp, outcome.line, weight);
                }
                *passed += 1;
                memory.resize(miner.bytes()).map_or_else(ControlFlow::Break, ControlFlow::Continue)
            });
        scanner.stats.lines_passed += *passed - before;
        match read {
            Ok(ControlFlow::Break(error)) => Err(error.into()),
            read => Ok(read.map(drop)),
        }
    }
}
