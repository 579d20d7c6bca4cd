//! `/errors`: the error messages of each service, and which of them are new.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::Expr;
use grapevine_querier::Querier;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{self, ErrorQuery, ErrorReport, ErrorRow, HISTORY, ServiceRow, Surge};
use serde_json::{Value, json};

use super::changes::check_size;
use super::guard::{self, strictest};
use super::query::query_context;
use super::{estimate, partial};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_tree, json_bytes_of};
use crate::api::state::{QueryService, with_warning_fields};

pub(crate) async fn errors(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let limits = strictest(&service, &tenants);
    let now: i64 = service.env.clock.now();
    let Bounds { start, end } = guard::look_back(&limits, params.ascending_bounds(now)?, now);
    let mut query = ErrorQuery::all(Period { start, end });

    let text: String =
        Some(params.query()).filter(|text| !text.is_empty()).unwrap_or_else(|| query.log.to_string());
    let expr: Expr = Querier::parse(&text)?;
    let Expr::Log(log) = &expr else {
        return Err(ApiError::bad("a metric query has no error messages; use a log query"));
    };
    guard::check_query(&limits, &expr)?;
    guard::check_blocked(&limits, &text, &expr, partial::tags(&headers))?;
    check_size(&service, &tenants, log, query.period).await?;
    query.log = log.clone();

    // `max_query_length` is about the range that a user chooses, so it does not apply to the history.
    let history = Bounds { start: start.saturating_sub(HISTORY).max(0), end: start };
    query.earliest = match Box::pin(estimate::check(&service, &tenants, &expr, history)).await {
        Ok(()) => guard::look_back(&limits, Bounds { start: 0, end }, now).start,
        Err(_) => start,
    };

    let report: ErrorReport =
        errors::find(&service.querier, &query_context(&service, &tenants), query).await?;
    let body: Value = with_warning_fields(body(&report)?, &report.warnings);
    Ok(respond(&service.env.exec, &headers, &body).await)
}

fn body(report: &ErrorReport) -> Result<Value, ApiError> {
    for row in &report.rows {
        let texts = [&row.service, &row.message, &row.query, &row.terms]
            .into_iter()
            .chain(&row.sample)
            .chain(&row.summary)
            .chain(&row.hosts);
        hold_tree(48 + row.hosts.len(), texts.map(|text| json_bytes_of(text.as_bytes())).sum())?;
    }
    hold_tree(
        16 * report.services.len(),
        report.services.iter().map(|row| json_bytes_of(row.service.as_bytes())).sum(),
    )?;

    Ok(json!({"status": "success", "data": {
        "errors": Value::from_iter(report.rows.iter().map(error_row)),
        "services": Value::from_iter(report.services.iter().map(service_row)),
        "history": {"start": report.history_start.to_string(), "complete": report.is_complete},
        "truncated": report.is_truncated,
    }}))
}

fn error_row(row: &ErrorRow) -> Value {
    json!({
        "service": row.service,
        "message": row.message,
        "hosts": row.hosts,
        "count": row.count,
        "first": row.first.to_string(),
        "last": row.last.to_string(),
        "new": row.is_new(),
        "newAt": Value::from_iter(row.new_at.iter().map(i64::to_string)),
        "surge": row.surge.map(|Surge { start, end, peak, usual }| {
            json!({"start": start.to_string(), "end": end.to_string(), "peak": peak, "usual": usual})
        }),
        "severe": row.is_severe,
        "clientError": row.is_client_error,
        "learning": row.is_learning,
        "exact": row.is_exact,
        "sample": row.sample,
        "summary": row.summary,
        "query": row.query,
        "terms": row.terms,
    })
}

fn service_row(row: &ServiceRow) -> Value {
    json!({
        "service": row.service,
        "derived": row.is_derived,
        "count": row.count,
        "messages": row.messages,
        "new": row.new_messages,
        "learning": row.is_learning,
        "truncated": row.is_truncated,
    })
}
