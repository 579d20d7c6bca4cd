//! `/loki/api/v1/search_notes`: the terms of a search that probably do not mean what was typed, and an upgrade that
//! can change its result.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::Expr;
use grapevine_logql::search::notes::{Checks, Note, may_have_notes};
use grapevine_logql::search::text_of;
use grapevine_querier::Querier;
use grapevine_querier::upgrade::upgrade_note;
use grapevine_storage::index::TimeRange;
use serde_json::json;

use super::guard::{self, strictest};
use super::query::query_context;
use super::{estimate, partial};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::state::QueryService;
use crate::search_notes::StoredLogs;

/// The range may exceed `max_query_length`, as that of a search that a client runs in parts. The checks have their own timeout.
pub(crate) async fn search_notes(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let text = params.query();
    let expr = Querier::parse(&text)?;
    let Expr::Log(log) = &expr else { return Err(ApiError::bad("only a log query has notes")) };

    let limits = strictest(&service, &tenants);
    guard::check_query(&limits, &expr)?;
    guard::check_blocked(&limits, &text, &expr, partial::tags(&headers))?;

    let now = service.env.clock.now();
    let bounds = guard::look_back(&limits, params.ascending_bounds(now)?, now);
    let mut notes: Vec<Note> = Vec::new();
    if bounds.start < bounds.end && may_have_notes(log) {
        Box::pin(estimate::check(&service, &tenants, &expr, bounds)).await?;

        let context = query_context(&service, &tenants);
        let range = TimeRange { first: bounds.start, last: bounds.end - 1 };
        notes = StoredLogs { querier: &service.querier, query_context: &context, range }
            .notes(log, Checks::All)
            .await;
    }

    let mut notes = Vec::from_iter(notes.iter().map(|note| json!(note)));
    if let Some(message) = upgrade_note(&service.querier, &query_context(&service, &tenants).tenants, log) {
        let search: &str = log.stages.iter().find_map(text_of).unwrap_or_default();
        notes.push(json!({"search": search, "message": message}));
    }

    Ok(respond(&service.env.exec, &headers, &json!({"status": "success", "data": notes})).await)
}
