//! Turns a delete request with a search into one for exactly the lines that the search matches now.

use std::sync::Arc;

use axum::http::StatusCode;
use grapevine_ingest::deletes::line_set::{LINES_MAX, LineSet, line_hash};
use grapevine_logql::ast::LogExpr;
use grapevine_logql::limits::QUERY_BYTES_MAX;
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::response::warnings::texts_of;
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_storage::index::TimeRange;

use crate::api::codec::error::ApiError;

/// The query to store for a search. If it has too many lines to list, that is the search with the tenant's present formats.
pub(super) async fn stored_query(
    querier: &Querier,
    context: &QueryContext,
    tenant: &Arc<str>,
    search: &LogExpr,
    range: TimeRange,
) -> Result<String, ApiError> {
    let log: LogExpr = querier.tail_query(tenant, search).await;
    let (start, end) = (range.first, range.last.saturating_add(1));
    let query =
        LogQuery { log: search.clone(), start, end, limit: LINES_MAX + 1, forward: true, interval: 0 };

    let result = querier.lines(context, query).await?;
    if !result.warnings.is_empty() {
        let reasons: String = texts_of(&result.warnings).join("; ");
        let text = format!("nothing was deleted, because the search has an incomplete result: {reasons}\n");
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }

    let lines: Vec<LogLine> = if let Value::Lines(lines) = result.value { lines } else { Vec::new() };
    let hash = |line: &LogLine| line_hash(line.timestamp, &line.line, line.labels.merged().into_iter());
    let skipped = usize::from(injected::is("search-spares-a-line"));
    let listed: String = LineSet::new(lines.iter().skip(skipped).map(hash).collect()).query_with(&log);

    Ok(if lines.len() <= LINES_MAX && listed.len() <= QUERY_BYTES_MAX { listed } else { log.to_string() })
}
