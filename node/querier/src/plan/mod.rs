//! The entry point for log and metric queries: plans a query, sends its subqueries, and merges their results.

mod slice_length;
mod slices;

use std::sync::Arc;

use grapevine_base::policy::selectors;
use grapevine_base::runtime::budget;
use grapevine_logql::ast::Expr;
use grapevine_logql::log_select::{Direction, LineSelection};
use grapevine_logql::plan::{MetricPlan, PlanOptions};
use grapevine_logql::print::to_query;
use grapevine_logql::range::Steps;
use grapevine_macros::compile_once;
use grapevine_storage::index::TimeRange;
use tokio::time::{Instant, timeout, timeout_at};

use self::slices::MetricQuery;
use crate::explain;
use crate::merge::log_query::{LogSubquery, lines_bytes};
use crate::merge::metric_query;
use crate::request::context::QueryContext;
use crate::request::memory::{reserve_compiled, within_budget};
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::{LogLine, QueryResult, Value};
use crate::response::warnings::Warning;
use crate::scan::Span;
use crate::sites::fan_out::SiteFanOut;
use crate::{LogQuery, Querier};

/// The minimum number of lines that a query with an `interval` reads in each round.
const ROUND_LINES: usize = 1000;

impl Querier {
    /// Runs a log query.
    ///
    /// # Errors
    /// The query is invalid or exceeds a limit. Unreadable data causes a warning in the result instead.
    #[compile_once]
    pub async fn lines(&self, context: &QueryContext, query: LogQuery) -> Result<QueryResult, QueryError> {
        let (querier, context) = &self.route(context, [&query.log.selector[..]])?;
        within_budget(&self.env, context.timeout, || querier.find_lines(context, &query)).await
    }

    async fn find_lines(&self, context: &QueryContext, query: &LogQuery) -> Result<QueryResult, QueryError> {
        let began = Instant::now();
        let range = TimeRange { first: query.start, last: query.end.saturating_sub(1) };
        let run = async {
            let mut scatter = SiteFanOut::begin(self, context, range).await;
            if context.explain {
                let order = if query.forward { "oldest" } else { "newest" };
                let head = format!("log query, limit {}, {order} first: {}", query.limit, query.log);
                scatter.ring.diagnostics.explain.push(head);
            }
            let lines = collect_lines(&mut scatter, context, query).await?;
            Ok::<_, QueryError>((lines, scatter.finish()))
        };
        let (lines, mut diagnostics) =
            timeout(context.timeout, run).await.map_err(|_| QueryError::TimedOut)??;
        diagnostics.stats.returned = lines.len() as u64;
        Ok(self.answer(Value::Lines(lines), context, diagnostics, began))
    }

    /// Runs a metric query.
    ///
    /// # Errors
    /// As [`Self::lines`].
    #[compile_once]
    pub async fn numbers(
        &self,
        context: &QueryContext,
        expr: &Expr,
        steps: &Steps,
    ) -> Result<QueryResult, QueryError> {
        let (querier, context) = &self.route(context, selectors(expr))?;
        within_budget(&self.env, context.timeout, || querier.evaluate_metric_query(context, expr, steps))
            .await
    }

    async fn evaluate_metric_query(
        &self,
        context: &QueryContext,
        expr: &Expr,
        steps: &Steps,
    ) -> Result<QueryResult, QueryError> {
        let began = Instant::now();
        let Expr::Sample(sample) = expr else {
            return Err(QueryError::Bad("expected a metric query, but got a log query".into()));
        };
        let query: Arc<str> = to_query(expr).into();
        let _compiled = reserve_compiled(&query)?;
        let options = PlanOptions { discover_levels: context.levels.values().any(Option::is_some) };
        let plan = MetricPlan::new(sample, options).map_err(|error| QueryError::Bad(error.to_string()))?;
        let spans = plan.leaves.iter().map(|leaf| metric_query::span(leaf, steps));
        let range = spans.fold(TimeRange { first: i64::MAX, last: i64::MIN }, |all, span| TimeRange {
            first: all.first.min(span.first),
            last: all.last.max(span.last),
        });
        let deadline = began + context.timeout;
        let scatter = timeout_at(deadline, SiteFanOut::begin(self, context, range)).await;
        let mut scatter = scatter.map_err(|_| QueryError::TimedOut)?;
        if context.explain {
            scatter.ring.diagnostics.explain.extend(plan.to_string().lines().map(str::to_owned));
        }
        let query = MetricQuery {
            querier: self,
            query_context: context,
            text: query,
            plan: Arc::new(plan),
            options,
            deadline,
        };
        let value = query.evaluate(&mut scatter, steps).await?;
        Ok(self.answer(Value::Numbers(value), context, scatter.finish(), began))
    }

    fn answer(
        &self,
        value: Value,
        context: &QueryContext,
        mut diagnostics: QueryDiagnostics,
        began: Instant,
    ) -> QueryResult {
        diagnostics.stats.elapsed = began.elapsed();
        if context.explain {
            diagnostics.explain.extend(explain::read_lines(&diagnostics.stats));
        }
        let (warnings, diagnostics) = self.warnings(diagnostics);
        QueryResult { value, warnings, stats: diagnostics.stats, explain: diagnostics.explain }
    }

    /// Takes the final warnings out of the diagnostics, and counts a partial result in the metrics.
    pub(crate) fn warnings(&self, mut diagnostics: QueryDiagnostics) -> (Vec<Warning>, QueryDiagnostics) {
        let warnings = Vec::from_iter(std::mem::take(&mut diagnostics.warnings).into_details());
        if !warnings.is_empty() {
            self.metrics.incomplete_answers.inc();
        }
        (warnings, diagnostics)
    }
}

/// Collects the lines of a log query. With an `interval`, the number of lines to read is not known in advance, so
/// they are fetched in rounds, each starting where the previous one ended.
async fn collect_lines(
    scatter: &mut SiteFanOut<'_>,
    context: &QueryContext,
    query: &LogQuery,
) -> Result<Vec<LogLine>, QueryError> {
    let forward = query.forward;
    let mut span = Span { first: query.start, last: query.end.saturating_sub(1), forward };
    let log = Arc::new(query.log.clone());
    let subquery = |span, limit| LogSubquery::new(log.clone(), span, limit).with_fields_of(context);
    if query.interval == 0 {
        let found = scatter.ask(&subquery(span, query.limit)).await?;
        return Ok(found.into_iter().map(|(_, line)| line).collect());
    }
    let direction = if forward { Direction::Forward } else { Direction::Backward };
    let mut selection = LineSelection::new(direction, query.limit, query.interval.unsigned_abs());
    let most = query.limit.max(ROUND_LINES);
    let mut chosen: Vec<LogLine> = Vec::new();
    loop {
        let found = scatter.ask(&subquery(span, most)).await?;
        scatter.ring.explain_no_more();
        let is_last = found.len() < most;
        let found = found.into_iter().map(|(_, line)| line);
        chosen.extend(found.filter(|line| selection.offer(line.timestamp)));
        budget::release_held();
        budget::hold(lines_bytes(&chosen))?;
        let Some(last) = chosen.last().filter(|_| !is_last && !selection.is_full()) else { break };
        match forward {
            true => span.first = last.timestamp.saturating_add(query.interval),
            false => span.last = last.timestamp.saturating_sub(query.interval),
        }
    }
    Ok(chosen)
}
