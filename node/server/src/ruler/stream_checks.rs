//! Checks the labels in a rule against the stored logs, to find typos and fields that nothing extracts.

use std::sync::Arc;

use grapevine_logql::ast::{Expr, LogExpr, MatchOp, Matcher, RangeOp, SampleExpr};
use grapevine_logql::print::to_query;
use grapevine_logql::search::notes::{Checks, Note};
use grapevine_logql::series::Series;
use grapevine_querier::response::result::Value;
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_storage::index::TimeRange;

use super::Ruler;
use crate::search_notes::StoredLogs;

impl Ruler {
    /// Returns a warning if the selector, or a search term on a label, matches no stream.
    pub(super) async fn missing(
        &self,
        context: &QueryContext,
        log: &LogExpr,
        range: TimeRange,
    ) -> Option<String> {
        match Box::pin(self.missing_stream(context, &log.selector, range)).await {
            None => Box::pin(self.missing_value(context, log, range)).await,
            warning => warning,
        }
    }

    /// Whether a query is sure to have no lines.
    async fn is_empty(&self, context: &QueryContext, log: LogExpr, range: TimeRange) -> bool {
        let any = LogQuery {
            log,
            start: range.first,
            end: range.last.saturating_add(1),
            limit: 1,
            forward: false,
            interval: 0,
        };
        let result = self.querier(context).lines(context, any).await;
        result.is_ok_and(|result| {
            result.warnings.is_empty() && matches!(result.value, Value::Lines(lines) if lines.is_empty())
        })
    }

    async fn missing_stream(
        &self,
        context: &QueryContext,
        selector: &[Matcher],
        range: TimeRange,
    ) -> Option<String> {
        if !self.is_empty(context, LogExpr { selector: selector.to_vec(), stages: Vec::new() }, range).await {
            return None;
        }
        for matcher in selector.iter().filter(|matcher| matches!(matcher.op, MatchOp::Equal | MatchOp::Regex))
        {
            if self
                .querier(context)
                .series(context, &[vec![matcher.clone()]], range)
                .await
                .ok()?
                .found
                .is_empty()
            {
                return Some(unmatched(matcher));
            }
        }
        Some(format!(
            "no stream has all of {}; list the existing streams with `grapevine series`",
            printed(selector)
        ))
    }

    async fn missing_value(&self, context: &QueryContext, log: &LogExpr, range: TimeRange) -> Option<String> {
        let querier = self.querier(context);
        let notes =
            StoredLogs { querier: &querier, query_context: context, range }.notes(log, Checks::Labels).await;

        notes.into_iter().next().map(|note| note.message)
    }

    /// The notes for the searches of a rule. Unlike its lint warnings, they do not show that it is wrong.
    pub(crate) async fn search_notes(&self, tenant: &str, expr: &str, range: TimeRange) -> Vec<Note> {
        let Ok(expr) = Querier::parse(expr) else { return Vec::new() };
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(tenant)]);
        let querier = self.querier(&context);
        let logs = StoredLogs { querier: &querier, query_context: &context, range };

        let mut notes: Vec<Note> = Vec::new();
        for part in parts(&expr) {
            let SampleExpr::Range(counted) = part else { continue };

            for note in logs.notes(&counted.range.log, Checks::All).await {
                if !notes.contains(&note) {
                    notes.push(note);
                }
            }
        }
        notes
    }

    /// Returns a warning if a rule groups by a label that no series has. `result` is that of the whole expression.
    pub(super) async fn unused_grouping(
        &self,
        context: &QueryContext,
        expr: &Expr,
        result: &[Series],
        times: (i64, i64, i64),
    ) -> Option<String> {
        let (aggregation, labels) = parts(expr).into_iter().find_map(|part| {
            let SampleExpr::Vector(vector) = part else { return None };
            Some((part, &vector.grouping.as_ref().filter(|grouping| !grouping.without)?.labels))
        })?;
        let absent = |all: &[Series]| {
            labels.iter().find(|label| {
                !all.iter()
                    .flat_map(|series| series.labels.pairs())
                    .any(|(name, value)| name == *label && !value.is_empty())
            })
        };
        absent(result)?;
        let (series, missing) =
            self.past_series(context, &Expr::Sample(aggregation.clone()), times).await.ok()?;
        let label = absent(&series).filter(|_| !series.is_empty() && missing.is_empty())?;
        Some(format!(
            "no series has the grouping label `{label}`, so it does not separate the lines; if it is a \
             field, add `| __fields__=\"*\"` or a parser"
        ))
    }
}

fn printed(selector: &[Matcher]) -> String {
    to_query(&Expr::Log(LogExpr { selector: selector.to_vec(), stages: Vec::new() }))
}

fn unmatched(matcher: &Matcher) -> String {
    format!(
        "no stream has {}; list the label's values with `grapevine labels {}`",
        printed(std::slice::from_ref(matcher)),
        matcher.name
    )
}

/// All parts of a metric query, each before those inside it.
pub(super) fn parts(expr: &Expr) -> Vec<&SampleExpr> {
    let Expr::Sample(root) = expr else { return Vec::new() };
    let (mut all, mut pending): (Vec<&SampleExpr>, Vec<&SampleExpr>) = (Vec::new(), vec![root]);
    while let Some(part) = pending.pop() {
        all.push(part);
        match part {
            SampleExpr::Vector(vector) => pending.push(&vector.inner),
            SampleExpr::LabelReplace(replace) => pending.push(&replace.inner),
            SampleExpr::Binary(binary) => pending.extend::<[&SampleExpr; 2]>([&binary.rhs, &binary.lhs]),
            SampleExpr::Range(_) | SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
        }
    }
    all
}

/// The log queries that must match a stream for the expression to return anything, one for each selector.
pub(super) fn log_queries(expr: &Expr) -> Vec<&LogExpr> {
    let mut all: Vec<&LogExpr> = Vec::new();
    for part in parts(expr) {
        if let SampleExpr::Range(range) = part
            && range.op != RangeOp::AbsentOverTime
            && all.iter().all(|log| log.selector != range.range.log.selector)
        {
            all.push(&range.range.log);
        }
    }
    all
}
