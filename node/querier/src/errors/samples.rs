//! Reads the sample lines of all rows with one subquery.

use std::sync::Arc;

use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal};
use grapevine_logql::ast::{LogExpr, Matcher};
use grapevine_storage::index::TimeRange;
use grapevine_storage::stream::StreamId;
use tokio::time::{Instant, timeout, timeout_at};

use crate::frontend::fan_out::FanOut;
use crate::merge::found_lines::{FoundLines, in_items};
use crate::merge::log_query::{LogRequest, LogSubquery};
use crate::request::memory::within_budget;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::response::result::{LogLine, Value};
use crate::response::warnings::Warnings;
use crate::scan::Span;
use crate::subquery::selectors::invalid;
use crate::subquery::{Subquery, SubqueryContext, Taken};
use crate::{LogQuery, Querier, QueryContext};

/// The maximum number of queries in one subquery. A row has one for each group of tenants with the same custom formats.
const QUERIES_MAX: usize = 256;

/// The first line of each query at its timestamp. Earlier queries are read first, and a failure leaves the others without a line.
pub(super) async fn read(
    querier: &Querier,
    context: &QueryContext,
    wanted: &[(LogExpr, i64)],
) -> Vec<Option<LogLine>> {
    let mut lines = match needs_no_site(querier, context, wanted) {
        true => read_together(querier, context, wanted).await.unwrap_or_default(),
        false => read_in_turn(querier, context, wanted).await,
    };

    lines.resize(wanted.len(), None);
    lines
}

/// Sites cannot run the subquery for all rows.
fn needs_no_site(querier: &Querier, context: &QueryContext, wanted: &[(LogExpr, i64)]) -> bool {
    let selectors: Vec<Vec<Matcher>> = wanted.iter().map(|(log, _)| log.selector.clone()).collect();

    querier.targets(&context.tenants, &selectors).is_ok_and(|sites| sites.is_empty())
}

async fn read_in_turn(
    querier: &Querier,
    context: &QueryContext,
    wanted: &[(LogExpr, i64)],
) -> Vec<Option<LogLine>> {
    let deadline = Instant::now() + context.timeout;
    let mut lines: Vec<Option<LogLine>> = Vec::new();

    for (log, start) in wanted.iter().cloned() {
        let query =
            LogQuery { log, start, end: start.saturating_add(1), limit: 1, forward: true, interval: 0 };
        let context =
            QueryContext { timeout: deadline.saturating_duration_since(Instant::now()), ..context.clone() };

        let Ok(Value::Lines(found)) = querier.lines(&context, query).await.map(|result| result.value) else {
            break;
        };
        lines.push(found.into_iter().next());
    }
    lines
}

async fn read_together(
    querier: &Querier,
    context: &QueryContext,
    wanted: &[(LogExpr, i64)],
) -> Result<Vec<Option<LogLine>>, QueryError> {
    let (querier, context) = &querier.route(context, wanted.iter().map(|(log, _)| &log.selector[..]))?;
    let mut rows: Vec<usize> = Vec::new();
    let mut queries: Vec<LogSubquery> = Vec::new();

    for (row, (log, time)) in wanted.iter().enumerate() {
        let mut parts = querier.add_formats(&context.tenants, log, &mut Warnings::default()).await;
        parts.extend(parts.is_empty().then(|| log.clone()));

        for part in parts.into_iter().take(QUERIES_MAX - queries.len()) {
            rows.push(row);
            queries.push(LogSubquery::new(
                Arc::new(part),
                Span { first: *time, last: *time, forward: true },
                1,
            ));
        }
    }
    if queries.is_empty() {
        return Ok(Vec::new());
    }

    let subquery = SampleSubquery(queries);
    let run = || async { FanOut::begin(querier, context, subquery.range()).await.ask(&subquery).await };
    let attempt =
        || async { timeout(context.timeout, Box::pin(run())).await.map_err(|_| QueryError::TimedOut)? };
    let found = within_budget(&querier.env, context.timeout, attempt).await?;

    let mut lines: Vec<Option<LogLine>> = vec![None; wanted.len()];
    for (row, found) in rows.into_iter().zip(found) {
        lines[row] = lines[row].take().or(found.into_iter().next().map(|(_, line)| line));
    }
    Ok(lines)
}

/// Several log queries, each of which has its own result.
#[derive(Clone, Debug)]
pub(crate) struct SampleSubquery(Vec<LogSubquery>);

impl SampleSubquery {
    pub(crate) fn of_wire(requests: Vec<LogRequest>) -> Result<Self, Refusal> {
        if !(1..=QUERIES_MAX).contains(&requests.len()) {
            return Err(invalid(&format!("a request for samples needs 1 to {QUERIES_MAX} queries")));
        }

        requests.into_iter().map(LogRequest::subquery).collect::<Result<_, _>>().map(SampleSubquery)
    }
}

impl Subquery for SampleSubquery {
    const METHOD: Method = methods::READ_SAMPLES;
    type Wire = Vec<LogRequest>;
    type Found = Vec<Vec<(StreamId, LogLine)>>;
    /// The position of a query, and its lines.
    type Item = (usize, FoundLines);

    fn wire(&self) -> Self::Wire {
        self.0.iter().map(LogSubquery::wire).collect()
    }

    fn range(&self) -> TimeRange {
        let ranges = self.0.iter().map(LogSubquery::range);
        let join = |all: TimeRange, one: TimeRange| TimeRange {
            first: all.first.min(one.first),
            last: all.last.max(one.last),
        };

        ranges.reduce(join).expect("a subquery has a query")
    }

    fn nothing(&self, _: &QueryContext) -> Self::Found {
        vec![Vec::new(); self.0.len()]
    }

    async fn read(
        &self,
        querier: &Querier,
        context: &SubqueryContext,
        diagnostics: &mut QueryDiagnostics,
    ) -> Result<Self::Found, QueryError> {
        // On a slow store, the first samples are worth returning without the rest.
        let deadline = Instant::now() + context.query.timeout / 4 * 3;
        let mut found = self.nothing(&context.query);

        for (query, lines) in self.0.iter().zip(&mut found) {
            let Ok(read) = timeout_at(deadline, Box::pin(query.read(querier, context, diagnostics))).await
            else {
                break;
            };
            *lines = read?;
        }
        Ok(found)
    }

    fn items(found: Self::Found) -> impl Iterator<Item = Self::Item> + Send {
        found
            .into_iter()
            .enumerate()
            .flat_map(|(position, lines)| in_items(lines).map(move |item| (position, item)))
    }

    fn take(&self, (position, item): Self::Item, into: &mut Self::Found) -> Result<Taken, QueryError> {
        let Some((query, lines)) = self.0.get(position).zip(into.get_mut(position)) else {
            return Ok(Taken::Unfit("a node sent a sample that was not requested".to_owned()));
        };

        // One query that has enough says nothing about the others.
        Ok(match query.take(item, lines)? {
            Taken::Enough => Taken::More,
            taken => taken,
        })
    }

    fn merge(&self, part: Self::Found, into: &mut Self::Found) -> Result<(), QueryError> {
        self.0.iter().zip(part).zip(into).try_for_each(|((query, part), lines)| query.merge(part, lines))
    }
}
